#!/bin/sh
# Installs the Debian packages that `make test-system` and `make test-full` need, without starting or enabling services.
# With --check it installs nothing, and fails if something is missing.
set -eu
PATH=$PATH:/usr/sbin:/sbin

# A program or a file, and its package.
TOOLS="
    systemctl:systemd ip:iproute2 nft:nftables ps:procps strace:strace fusermount3:fuse3 git:git gcc:gcc curl:curl
    ping:iputils-ping
    unshare:util-linux setpriv:util-linux fsfreeze:util-linux mkfs.ext4:e2fsprogs
    /usr/include/stdio.h:libc6-dev /usr/include/qb/qbipcc.h:libqb-dev
    /usr/share/doc/python3-venv:python3-venv /usr/share/doc/python3-dev:python3-dev
    /usr/share/doc/python3-click:python3-click /usr/share/doc/python3-structlog:python3-structlog
    iptables:iptables ufw:ufw dbus-daemon:dbus-daemon firewalld:firewalld
    mmdebstrap:mmdebstrap apt-ftparchive:apt-utils gpg:gpg gpg-agent:gpg-agent groff:groff-base
    vim:vim nano:nano tmux:tmux rsync:rsync sqlite3:sqlite3 perl:perl
    promtool:prometheus chromium:chromium qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils
    /usr/share/OVMF:ovmf swtpm:swtpm genisoimage:genisoimage mcopy:mtools syslinux:syslinux cpio:cpio sfdisk:fdisk
    sshd:openssh-server ssh:openssh-client rrdcached:rrdcached
    corosync:corosync corosync-qdevice:corosync-qdevice corosync-qnetd:corosync-qnetd corosync-notifyd:corosync-notifyd
    ha_cluster_exporter:prometheus-hacluster-exporter dlm_controld:dlm-controld ctdbd:ctdb
    needrestart:needrestart npm:npm
    age:age certbot:certbot pebble:pebble nginx:nginx fail2ban-server:fail2ban /usr/share/doc/python3-systemd:python3-systemd
    pacemakerd:pacemaker crm_mon:pacemaker-cli-utils pcs:pcs crm:crmsh
"

fail() {
    echo "$1" >&2
    exit 1
}

missing=
for pair in $TOOLS; do
    tool=${pair%%:*}
    case $tool in
    /*) [ -e "$tool" ] ;;
    *) command -v "$tool" >/dev/null ;;
    esac || missing="$missing ${pair#*:}"
done

if [ "${1:-}" = --check ]; then
    [ -z "$missing" ] || fail "these Debian packages are missing:$missing
install them with: sudo make test-deps"
    [ "$(id -u)" = 0 ] || fail "only root can create namespaces and mounts: sudo make test-system"
elif [ -z "$missing" ]; then
    echo "all packages for the tests are installed"
else
    command -v apt-get >/dev/null || fail "this system has no apt: install its equivalents of$missing"
    [ "$(id -u)" = 0 ] || fail "only root can install packages: sudo make test-deps"
    echo "installing$missing"
    # shellcheck disable=SC2086  a list of package names
    "$(dirname "$0")/apt.sh" $missing
fi
