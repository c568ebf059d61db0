#!/bin/sh
# Fails if a runtime dependency has a known hole: in its locked version, or in the oldest one that pip may install.
set -eu
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
../../.venv/bin/python -m venv "$work/venv" # so that the auditor's own dependencies do not replace locked ones
"$work/venv/bin/pip" install --quiet --disable-pip-version-check pip-audit
sed 's/>=/==/' base.in >"$work/oldest.txt"
for list in base.lock "$work/oldest.txt"; do
    "$work/venv/bin/pip-audit" --strict --no-deps --disable-pip --progress-spinner off --requirement "$list"
done
