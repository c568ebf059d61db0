#!/bin/sh
# Installs clusterd for all users of this host, for `make install`. The checkout is not needed afterwards.
# --remove uninstalls it. `clusterctl install` does the part that pip users need too: commands, services and users.
#
# PREFIX:  default /usr/local; clusterd is installed to PREFIX/lib/clusterd.
# DESTDIR: collect the files for a package.
# WHEEL:   install a wheel of `make wheel` instead of these sources.
# COMPAT:  if not empty, also provide the sockets of corosync and pmxcfs (docs/reference/corosync-programs.md).
# CC:      the C compiler, default cc. If it or Python's headers are missing, nothing is compiled.
# PYTHON:  a Python that every user can run; default /usr/bin/python3.
set -eu
umask 022 # the daemon runs as a user of its own
cd "$(dirname "$0")/.."
PREFIX=${PREFIX:-/usr/local}
DESTDIR=${DESTDIR:-}
home=$DESTDIR$PREFIX/lib/clusterd

fail() {
    echo "$1" >&2
    exit 1
}

[ -n "$DESTDIR" ] || [ "$(id -u)" = 0 ] || fail "only root can do this: sudo make install"

if [ "${1:-}" = --remove ]; then
    [ -x "$home/bin/python" ] || fail "there is no clusterd in $home"
    "$home/bin/python" -I -m clusterd.cli uninstall --destdir "$DESTDIR"
    rm -rf "$home"
    echo "removed $home"
    exit 0
fi

PYTHON=${PYTHON:-/usr/bin/python3}
mkdir -p "$home"
VENV=$home BINDIR=$PREFIX/lib/clusterd/bin SOURCE=../../../code PYTHON=$PYTHON packaging/venv.sh base

# Compiled cores need half the processor time. Compiling takes minutes, the next time only if they have changed.
compile() {
    lacking=$(PYTHONPATH=packaging "$home/bin/python" -B -c 'from compile.copies import missing_compiler as find; print(find())')
    if [ -n "$lacking" ]; then
        echo "not compiling clusterd, which would make it twice as fast: $lacking" >&2
        return
    fi
    tools=build/python made=$(mktemp -d)
    mkdir -p "$tools"
    if VENV=$tools SOURCE=../../../../.. PYTHON=$PYTHON packaging/venv.sh build &&
        "$tools/bin/python" -B -m compile.wheel "$made"; then
        WHEEL=$(echo "$made"/*.whl)
    fi
    chown -R --reference=. build # it belongs to the user who called sudo
}
made=
trap 'rm -rf "$made"' EXIT
[ -n "${WHEEL:-}" ] || compile

# Installed beside the old code first, so a running process finds either all old or all new files.
new=$home/code.new
rm -rf "$new" "$home/code.old"
mkdir "$new"
if [ -n "${WHEEL:-}" ]; then
    for wheel in $WHEEL; do # may be a pattern
        [ -f "$wheel" ] || fail "$wheel does not exist: run make wheel"
        "$home/bin/python" -m zipfile -e "$wheel" "$new"
    done
else
    cp -r guests clusterd cfs quorum transport "$new"
    cp -r systemd "$new/clusterd"
    find "$new" -name __pycache__ -type d -prune -exec rm -rf {} +
fi
[ -d "$new/clusterd/web/static/assets" ] ||
    echo "the browser will have no VM consoles or terminals: run make assets, then install again" >&2
"$home/bin/python" -m compileall -q -s "$new" -p "$PREFIX/lib/clusterd/code" "$new"
[ ! -e "$home/code" ] || mv "$home/code" "$home/code.old"
mv "$new" "$home/code"
rm -rf "$home/code.old"

"$home/bin/python" -I -m clusterd --version | sed 's/^/installed /'
"$home/bin/python" -I -m clusterd.cli install --destdir "$DESTDIR" ${COMPAT:+--compat}
