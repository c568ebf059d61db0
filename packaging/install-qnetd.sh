#!/bin/sh
# Installs only the arbiter on this host, for `make install-qnetd`: the commands clusterd-qnetd and clusterctl, the
# service and its user. The checkout is not needed afterwards. --remove uninstalls it, but keeps its state and user.
#
# It uses the host's own Python and its packages `click`, `cryptography` and `structlog`. It compiles nothing, so it
# also suits a Raspberry Pi.
#
# PREFIX:  default /usr/local; the program is installed to PREFIX/share/clusterd-qnetd.
# DESTDIR: collect the files for a package.
# PYTHON:  default /usr/bin/python3; 3.11 or later.
set -eu
umask 022
cd "$(dirname "$0")/.."
PREFIX=${PREFIX:-/usr/local}
DESTDIR=${DESTDIR:-}
PYTHON=${PYTHON:-/usr/bin/python3}
home=$PREFIX/share/clusterd-qnetd
user=clusterd-qnetd
unit=$DESTDIR/etc/systemd/system/clusterd-qnetd.service
page=$DESTDIR$PREFIX/share/man/man8/clusterd-qnetd.8

fail() {
    echo "$1" >&2
    exit 1
}

running() { # whether systemd runs on the host that is changed
    [ -z "$DESTDIR" ] && [ -d /run/systemd/system ]
}

[ -n "$DESTDIR" ] || [ "$(id -u)" = 0 ] || fail "only root can do this: sudo make install-qnetd"

if [ "${1:-}" = --remove ]; then
    [ -e "$DESTDIR$home" ] || fail "there is no clusterd-qnetd in $DESTDIR$home"
    ! running || systemctl disable --now clusterd-qnetd
    if [ "$(readlink "$DESTDIR$PREFIX/bin/clusterctl")" = "$home/bin/clusterctl" ]; then
        rm "$DESTDIR$PREFIX/bin/clusterctl"
    fi
    rm -rf "$DESTDIR$home" "$DESTDIR$PREFIX/bin/clusterd-qnetd" "$unit" "$page"
    ! running || systemctl daemon-reload
    echo "removed clusterd-qnetd; its state stays in /var/lib/clusterd-qnetd"
    exit 0
fi

"$PYTHON" -c 'import sys; sys.exit(sys.version_info < (3, 11))' || fail "$PYTHON is not Python 3.11 or later"
[ -n "$DESTDIR" ] || "$PYTHON" -c 'import click, cryptography, structlog' 2>/dev/null ||
    fail "click, cryptography or structlog is missing: apt install python3-click python3-cryptography python3-structlog"

# Installed beside the old code first, so a starting process finds either all old or all new files.
new=$DESTDIR$home.new
rm -rf "$new" "$DESTDIR$home.old"
mkdir -p "$new/bin" "$DESTDIR$PREFIX/bin" "${unit%/*}" "${page%/*}"
cp -r clusterd cfs quorum transport "$new"
find "$new" \( -name __pycache__ -o -name '*.so' \) -prune -exec rm -rf {} +

launcher() { # name module function
    cat >"$new/bin/$1" <<LAUNCHER
#!$PYTHON -I
import sys

sys.path.insert(0, "$home")

from $2 import $3

sys.exit($3())
LAUNCHER
    chmod 755 "$new/bin/$1"
}
launcher clusterd-qnetd clusterd.qnetd.__main__ main
launcher clusterctl clusterd.cli.main run
[ -n "$DESTDIR" ] || "$PYTHON" -m compileall -q -s "$new" -p "$home" "$new"
[ ! -e "$DESTDIR$home" ] || mv "$DESTDIR$home" "$DESTDIR$home.old"
mv "$new" "$DESTDIR$home"
rm -rf "$DESTDIR$home.old"

ln -sf "$home/bin/clusterd-qnetd" "$DESTDIR$PREFIX/bin"
if [ -z "$DESTDIR" ] && [ ! -e "$PREFIX/bin/clusterctl" ]; then # a node has its own, which shows the arbiter too
    ln -sf "$home/bin/clusterctl" "$PREFIX/bin"
fi
sed "s,@BINDIR@,$home/bin," systemd/clusterd-qnetd.service >"$unit"
PYTHONDONTWRITEBYTECODE=1 "$PYTHON" -c 'import sys
from clusterd.cli.manual_pages import write_pages
write_pages(sys.argv[1], ["clusterd-qnetd"])' "${page%/man8/*}"
[ -z "$DESTDIR" ] || exit 0

id "$user" >/dev/null 2>&1 ||
    useradd --system --user-group --no-create-home --home-dir /var/lib/$user --shell /usr/sbin/nologin $user
if running; then
    systemctl daemon-reload
    systemctl enable --quiet clusterd-qnetd
    systemctl restart clusterd-qnetd
    echo "clusterd-qnetd is running. To let a cluster use it, run: clusterd-qnetd invite"
else
    echo "installed clusterd-qnetd. Without systemd, start it as user $user; see clusterd-qnetd --help"
fi
