#!/usr/bin/env bash
# Runs vitest on Node 24 with better-sqlite3 13, as users of that version get it. Needs the network the first time.
#
#   test/node-24.sh [options of vitest]
#
# It works in a copy of the repository, because the driver in node_modules is compiled for one version of Node.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
cache=$root/node_modules/.cache/node-24

npm run --silent build
node=$(npx --yes node@24 --print process.execPath)
if [ ! -d "$cache/node_modules/better-sqlite3" ]; then
  npm install --prefix "$cache" --silent --ignore-scripts --no-audit --no-fund better-sqlite3@13
fi

copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
tar -c --exclude=node_modules --exclude=.git --exclude=.cache . | tar -x -C "$copy"
mkdir "$copy/node_modules"
ln -s "$root"/node_modules/{*,.bin} "$copy/node_modules"
ln -sfn "$cache/node_modules/better-sqlite3" "$copy/node_modules/better-sqlite3"

cd "$copy"
# The tests start hundreds of processes. With the compile cache, each of them starts sooner.
PATH="$(dirname "$node"):$PATH" NODE_COMPILE_CACHE="$copy/.cache/compiled" node_modules/.bin/vitest run "$@"
