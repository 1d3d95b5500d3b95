#!/usr/bin/env bash
# Checks and tests the Python client against the real server. Needs python3 (3.15 or later) and, the first time, the network.
#
#   clients/python/test.sh [--long] [more options of pytest]     about two minutes; --long has higher counts
#
# PYTHON chooses the interpreter. With --install, it only installs the packages.
set -euo pipefail
cd "$(dirname "$0")"

python=${PYTHON:-python3}
# Python warns at each start if the path of its environment contains `..`.
venv=$(cd ../.. && pwd)/node_modules/.cache/python-$("$python" -c 'import sys; print("%d.%d" % sys.version_info[:2])')
if ! cmp -s pyproject.toml "$venv/pyproject.toml"; then
  "$python" -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --group dev --editable .
  # Their own tests run against our adapters.
  for package in kombu scrapy; do
    version=$("$venv/bin/python" -c "from importlib.metadata import version; print(version('$package'))")
    "$venv/bin/pip" download --quiet --no-deps --no-binary "$package" --dest "$venv/sources" "$package==$version"
    tar -xzf "$venv/sources/$package-$version.tar.gz" -C "$venv/sources"
  done
  cp pyproject.toml "$venv/"
fi
[ "${1:-}" = --install ] && exit
(cd ../.. && npm run --silent build)

export PATH="$venv/bin:$PATH"
ruff check --quiet .
ruff format --check --quiet .
mypy
pyright
# Most tests wait for other processes, so more of them than cores run at once.
exec pytest -q -n 3 "$@"
