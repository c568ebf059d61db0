#!/bin/sh
# Installs the Debian packages that the live tests use, without starting their services. Without root it only lists what
# is missing.
set -eu
missing=
# The second line has the programs that are tested on the mounted tree (tests/mounted/programs.py). firewalld would start
# at once on a host with systemd, and change its firewall.
[ -d /run/systemd/system ] || firewalld="dbus-daemon:dbus-daemon firewalld:firewalld"
for pair in systemctl:systemd nft:nftables ip:iproute2 ps:procps strace:strace fusermount3:fuse3 iptables:iptables ufw:ufw \
    ${firewalld:-} mmdebstrap:mmdebstrap apt-ftparchive:apt-utils vim:vim nano:nano tmux:tmux rsync:rsync git:git sqlite3:sqlite3 perl:perl \
    promtool:prometheus chromium:chromium qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils \
    sshd:openssh-server ssh:openssh-client corosync:corosync corosync-qdevice:corosync-qdevice corosync-qnetd:corosync-qnetd \
    rrdcached:rrdcached corosync-notifyd:corosync-notifyd ha_cluster_exporter:prometheus-hacluster-exporter \
    pacemakerd:pacemaker crm_mon:pacemaker-cli-utils pcs:pcs crm:crmsh dlm_controld:dlm-controld ctdbd:ctdb; do
    PATH=$PATH:/usr/sbin:/sbin command -v "${pair%%:*}" >/dev/null 2>&1 || missing="$missing ${pair#*:}"
done
[ -e /usr/include/qb/qbipcc.h ] || missing="$missing libqb-dev"
if [ "$(id -u)" -ne 0 ]; then
    echo "not root: tests that need network namespaces or nft rules are skipped"
    [ -z "$missing" ] || echo "not installed (apt install$missing):$missing"
    exit 0
fi
[ -n "$missing" ] || exit 0
if ! command -v apt-get >/dev/null 2>&1; then
    echo "apt-get is missing: tests that need$missing are skipped"
    exit 0
fi
echo "installing$missing"
# shellcheck disable=SC2086  a list of package names
"$(dirname "$0")/apt.sh" $missing || echo "could not install$missing: tests that need them are skipped"
