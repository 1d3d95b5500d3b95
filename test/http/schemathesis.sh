#!/usr/bin/env bash
# Runs Schemathesis (https://schemathesis.io) against a server of its own: requests made from the OpenAPI document, right
# and wrong ones, of which none may be answered by a 5xx, by a status or a body that the document doesn't know, or taken
# though it is wrong. Needs python3 and, the first time, the network.
#
#   test/http/schemathesis.sh [more options of `schemathesis run`]
#
# With --install, it only installs Schemathesis.
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD

venv=node_modules/.cache/schemathesis
if ! [ -x "$venv/bin/schemathesis" ]; then
  python3 -m venv "$venv"
  "$venv/bin/pip" install --quiet 'schemathesis>=4.32,<5'
fi
[ "${1:-}" = --install ] && exit

work=$(mktemp -d)
# There before anybody reads it: the server in the background may begin a moment later.
: >"$work/log"
node --import tsx src/cli.ts serve --listen 127.0.0.1:0 --store "sqlite:$work/queue.db" >"$work/log" &
server=$!
stop() {
  kill "$server" 2>/dev/null || true
  wait "$server" || echo "the server ended with $?"
  rm -rf "$work"
}
trap stop EXIT

url=
while [ -z "$url" ]; do
  kill -0 "$server" || { cat "$work/log"; exit 1; }
  url=$(sed -n 's/.*"url":"\([^"]*\)".*/\1/p' "$work/log")
  sleep 0.1
done

# Not among the checks: positive_data_acceptance and missing_required_header (a right shape may still name a task that is
# not there), use_after_free (a purged topic still is there), and ignored_auth (keys are off here; test/http/access.test.ts asks every route for them).
# `presence` answers only when the server stops.
# It runs in the work folder: it leaves files where it runs.
cd "$work"
SCHEMATHESIS_HOOKS="$root/test/http/schemathesis_hooks.py" \
  "$root/$venv/bin/schemathesis" --config-file "$root/test/http/schemathesis.toml" run "$url/docs/json" \
  --checks not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance,negative_data_rejection,unsupported_method,allow_header_conformance \
  --exclude-operation-id presence \
  --phases examples,coverage,fuzzing,stateful --max-examples 50 --continue-on-failure --request-timeout 20 \
  --generation-database none --no-color "$@"

grep -q '"level":"\(error\|fatal\)"' "$work/log" && { grep '"level":"\(error\|fatal\)"' "$work/log"; exit 1; }
echo 'No error in the log of the server.'
