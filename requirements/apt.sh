#!/bin/sh
# Installs Debian packages without starting their services, neither now nor at the next boot: apt.sh PACKAGE...
set -eu
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then # packages run it to check whether they may start their services
    trap 'rm -f "$policy"' EXIT
    trap 'exit 1' HUP INT TERM
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
fi
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=300 "$@" >/dev/null
for package in "$@"; do
    case $package in
    corosync | corosync-notifyd | corosync-qdevice | corosync-qnetd | ctdb | pacemaker | prometheus | prometheus-hacluster-exporter | rrdcached)
        service=$package
        ;;
    pcs) service="pcsd pcsd-ruby" ;;
    etcd-server) service=etcd ;;
    openssh-server) service=ssh ;;
    *) continue ;;
    esac
    # shellcheck disable=SC2086  one or two unit names
    if command -v systemctl >/dev/null; then systemctl disable --quiet $service; fi
done
