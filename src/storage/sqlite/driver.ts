/** The driver better-sqlite3. npm installs version 13 on Node 22 and newer, and version 12 on Node 20. */
import Database from 'better-sqlite3';

/** The version of Node-API that the binaries of better-sqlite3 13 are built for. */
const NODE_API = 10;

/**
 * Refuses better-sqlite3 13 if Node lacks Node-API 10, because opening a database would crash the process. This happens
 * with npm on Node 22.0 to 22.13, and may happen with other package managers on Node 20.
 * @param driver the prototype of the driver's databases. Its method `explain` identifies version 13
 * @throws Error if the driver does not run on this version of Node
 */
export function checkDriver(
  driver: object = Database.prototype,
  { node, napi }: { node: string; napi?: string } = process.versions,
): void {
  if (!('explain' in driver) || Number(napi) >= NODE_API) return;
  throw new Error(
    `better-sqlite3 13 needs Node.js 22.14 or newer (23.6 in the line 23), but this is Node.js ${node}. Upgrade Node.js, or add better-sqlite3@12 to your project.`,
  );
}
