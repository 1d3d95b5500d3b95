#!/usr/bin/env bash
# Installs the other queues, Redis and PostgreSQL, unless they are there.
set -euo pipefail
cd "$(dirname "$0")"

[ node_modules -nt package-lock.json ] || npm ci --no-audit --no-fund --ignore-scripts --loglevel=error

missing=''
command -v redis-server >/dev/null || missing+=' redis-server'
command -v initdb >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=' postgresql'
[ -n "$missing" ] || exit 0
if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
  echo "Missing:$missing. Install that, and try again. On Debian: sudo apt-get install$missing" >&2
  exit 1
fi
apt-get update && apt-get install -y --no-install-recommends $missing
