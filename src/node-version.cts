/**
 * This check runs first, possibly on an unsupported Node version. So this file and bin.cts use only syntax from 2018.
 */
const manifest: { readonly version: string; readonly engines: { readonly node: string } } = require('../package.json');

/** @returns an error message if the Node version is too old, otherwise null */
function tooOld(found: string): string | null {
  const needed = manifest.engines.node.replace('>=', '');
  if (Number.parseInt(found.replace('v', ''), 10) >= Number(needed)) return null;
  return (
    `ebbmark ${manifest.version} needs Node.js ${needed} or newer, but this is Node.js ${found.replace('v', '')}. ` +
    `Install a newer version from https://nodejs.org, or switch to one, for example with: nvm install ${needed}`
  );
}

export = { tooOld };
