#!/bin/sh
# Installs Debian packages without starting their services, neither now nor at the next boot: apt.sh PACKAGE...
set -eu
policy=/usr/sbin/policy-rc.d
own_policy=

installed() {
    dpkg-query -W -f '${db:Status-Status} ${binary:Package}\n' | sed -n 's/^installed //p'
}

# Dependencies bring services too, so this looks at every package that is new, not only at those that were asked for.
disable_new_services() {
    for package in $(installed | grep -vxF "$before"); do
        dpkg-query -L "$package" | while read -r file; do
            case $file in
            */systemd/system/*/* | *@.*) ;;
            */systemd/system/*.service | */systemd/system/*.socket | */systemd/system/*.timer | */systemd/system/*.path | \
                */systemd/system/*.target | */systemd/system/*.mount)
                if command -v systemctl >/dev/null; then systemctl disable --quiet --no-reload "${file##*/}" 2>/dev/null || true; fi
                ;;
            /etc/init.d/?*) update-rc.d "${file##*/}" disable 2>/dev/null || true ;;
            esac
        done
    done
}

clean_up() { # also after a failure, which may leave some of the packages installed
    disable_new_services
    [ -z "$own_policy" ] || rm -f "$policy"
}

before=$(installed)
trap clean_up EXIT
trap 'exit 1' HUP INT TERM
if [ ! -e "$policy" ]; then # packages run it to check whether they may start their services
    own_policy=yes
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
fi
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=300 "$@" >/dev/null
