#!/bin/sh
# Updates the lock files: exact versions, the hashes of every published wheel, and no address of a package index.
set -eu
cd "$(dirname "$0")"
python=../../.venv/bin/python
"$python" -m piptools --version >/dev/null 2>&1 || "$python" -m pip install --quiet pip-tools
for name in base bench build dev docs fuzz; do
    CUSTOM_COMPILE_COMMAND="make lock" "$python" -m piptools compile --quiet --upgrade --generate-hashes --allow-unsafe \
        --strip-extras --no-emit-index-url --no-emit-find-links --no-emit-trusted-host --no-emit-options \
        --output-file "$name.lock" "$name.in"
    if grep -v '^#' "$name.lock" | grep -nE '^ *(--(index|extra-index|find-links|trusted)|.*(file:|https?:))'; then
        echo "packaging/locks/$name.lock contains the address of a package index; do not commit it" >&2
        exit 1
    fi
done
