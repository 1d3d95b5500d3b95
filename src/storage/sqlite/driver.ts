/** The driver better-sqlite3. npm installs version 13 on Node 22 and newer, and version 12 on Node 20. */
import Database from 'better-sqlite3';

/**
 * Refuses version 13 on Node 20, where opening a database would crash the process. Package managers other than npm may
 * install that combination.
 * @param driver the prototype of the driver's databases. Its method `explain` identifies version 13
 * @throws Error if the driver does not run on this version of Node
 */
export function checkDriver(driver: object = Database.prototype, node = process.versions.node): void {
  if (!('explain' in driver) || Number.parseInt(node, 10) >= 22) return;
  throw new Error(
    `better-sqlite3 13 needs Node.js 22 or newer, but this is Node.js ${node}. Upgrade Node.js, or add better-sqlite3@12 to your project.`,
  );
}
