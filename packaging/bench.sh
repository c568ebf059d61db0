#!/bin/sh
# Creates or updates the benchmark's environment, .venv-bench: bench.sh bench|dev   (dev can compile; see venv.sh)
#
# It uses the system's Python if possible, as the packages do. Distributions build theirs with profile-guided
# optimization, which pyenv omits by default. PYTHON selects another one.
set -eu
cd "$(dirname "$0")/.."
complete='import ensurepip, os, sys, sysconfig
os.stat(sysconfig.get_path("include") + "/Python.h")
sys.exit(sys.version_info < (3, 11))'
if [ -z "${PYTHON:-}" ] && /usr/bin/python3 -c "$complete" 2>/dev/null; then
    export PYTHON=/usr/bin/python3
fi
VENV=.venv-bench exec packaging/venv.sh "$1"
