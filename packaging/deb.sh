#!/bin/sh
# Builds the Debian packages in dist/, for `make deb`: packaging/deb.sh [RELEASE...]     (default: 12 13)
#
# Each release has its own chroot, with its own Python and lintian. The first build downloads it, and compiles the cores
# (minutes); later ones use the copies in ~/.cache/clusterd. pip uses this host's configuration in the chroot.
#
# OUTPUT:             directory for the packages, default dist.
# DEB_BUILD_PROFILES: pkg.clusterd.interpreted leaves out the compiler, for tests.
set -eu
umask 022
cd "$(dirname "$0")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/clusterd
OUTPUT=${OUTPUT:-dist}
TOOLS=build-essential,ca-certificates,debhelper,libpython3-dev,lintian,python3,python3-venv

fail() {
    echo "$1" >&2
    exit 1
}

# For apt, 0.4.0~~dev0~deb12 comes before 0.4.0~deb12.
package_version() { # package_version RELEASE
    echo "$(sed -n 's/\.dev/~~dev/; s/^version = "\(.*\)"/\1/p' pyproject.toml)~deb$1"
}

if [ "${1:-}" = --version ]; then # for the tests
    package_version "$2"
    exit
fi

[ "$(id -u)" = 0 ] || fail "only root can create a chroot: sudo make deb"
command -v mmdebstrap >/dev/null || fail "mmdebstrap is missing: apt install mmdebstrap"

# image RELEASE NAME PACKAGES: print the path of a fresh system with these packages, a month old at most.
image() {
    image=$cache/debian-$1-$2-$(echo "$3" | cksum | cut -d " " -f 1).tar # another list needs another image
    if [ -z "$(find "$image" -mtime -30 2>/dev/null)" ]; then
        echo "downloading Debian $1 ($2) ..." >&2
        mkdir -p "$cache"
        case $1 in 12) suite=bookworm ;; 13) suite=trixie ;; *) fail "unknown release: $1" ;; esac
        mmdebstrap --quiet --dpkgopt=force-unsafe-io --variant=minbase --include="$3" "$suite" "$image.$$.tar" >&2
        mv "$image.$$.tar" "$image"
    fi
    echo "$image"
}

if [ "${1:-}" = --image ]; then # for the tests
    shift
    image "$@"
    exit
fi

packaging/assets.sh

build() { # build RELEASE
    base=$(image "$1" build "$TOOLS")
    work=$(mktemp -d "$cache/build-XXXXXX")
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    tar -xf "$base" -C "$work"
    source=$work/build/clusterd
    mkdir -p "$work/compiled" "$source/build/python" "$cache/debian-$1"/native "$cache/debian-$1"/python
    cp -r guests clusterd cfs quorum transport systemd packaging README.md docs/reference/release-notes.md pyproject.toml setup.py "$source"
    mv "$source/packaging/debian" "$source/debian"
    version=$(package_version "$1")
    cat >"$source/debian/changelog" <<CHANGELOG
clusterd ($version) unstable; urgency=medium

  * See release-notes.md in this directory.

 -- $(sed -n 's/^Maintainer: //p' packaging/debian/control)  $(date -R)
CHANGELOG

    cp /etc/resolv.conf "$work/etc"
    cp "${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}" "$work/etc/ssl/certs/ca-certificates.crt"
    for file in /etc/pip.conf "$HOME/.config/pip/pip.conf"; do
        [ ! -e "$file" ] || install -D "$file" "$work$file"
    done
    echo "building clusterd $version ..."
    # All mounts and processes end with this command.
    WORK=$work SOURCE=$source KEPT=$cache/debian-$1 COMPILE_CACHE=/compiled \
        PIP_CONFIG_FILE=$HOME/.config/pip/pip.conf PIP_CERT=/etc/ssl/certs/ca-certificates.crt \
        unshare --mount --pid --fork --kill-child sh -euc '
        mount --make-rprivate /
        mount -t proc proc "$WORK/proc"
        mount --bind "$KEPT/native" "$WORK/compiled"
        mount --bind "$KEPT/python" "$SOURCE/build/python"
        exec chroot "$WORK" sh -euc "
            cd /build/clusterd
            dpkg-buildpackage --build=binary --no-sign
            lintian --allow-root --fail-on=error,warning ../clusterd_*.changes"' >"$cache/debian-$1/log" 2>&1 ||
        fail "$(tail -n 40 "$cache/debian-$1/log")
The complete output is in $cache/debian-$1/log"
    mkdir -p "$OUTPUT"
    chown --reference=. "$OUTPUT"
    for package in "$work"/build/*.deb; do
        install -m 644 "$package" "$OUTPUT"
        chown --reference=. "$OUTPUT/${package##*/}"
        echo "$OUTPUT/${package##*/}"
    done
}

for release in ${*:-12 13}; do
    (build "$release")
done
