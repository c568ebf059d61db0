#!/bin/sh
# Installs the Debian packages for the benchmark's comparisons: corosync, etcd and the tools to run them. Without root
# it only lists what is missing. Their services are not started, neither now nor at the next boot.
set -eu
missing=
need() { # need PACKAGE COMMAND...: the command fails if the package is missing
    package=$1
    shift
    "$@" >/dev/null 2>&1 || missing="$missing $package"
}
PATH=$PATH:/usr/sbin:/sbin
need corosync command -v corosync
need corosync-qdevice command -v corosync-qdevice
need corosync-qnetd command -v corosync-qnetd
need etcd-server command -v etcd
need libcpg-dev test -e /usr/include/corosync/cpg.h
need libquorum-dev test -e /usr/include/corosync/quorum.h
need gcc command -v cc
need libc6-dev test -e /usr/include/stdio.h # gcc only recommends it
need python3-dev /usr/bin/python3 -c 'import os, sysconfig; os.stat(sysconfig.get_path("include") + "/Python.h")'
need python3-venv /usr/bin/python3 -c 'import ensurepip'
need iproute2 command -v ip
need nftables command -v nft
if [ -z "$missing" ]; then
    echo "the benchmark's peers are installed"
    exit 0
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "not root, so nothing is installed; the benchmark skips what needs$missing (apt install$missing)"
    exit 0
fi
if ! command -v apt-get >/dev/null 2>&1; then
    echo "apt-get is missing: the benchmark skips what needs$missing"
    exit 0
fi
echo "installing$missing"
# shellcheck disable=SC2086  a list of package names
"$(dirname "$0")/apt.sh" $missing || echo "could not install$missing: the benchmark skips what needs them"
