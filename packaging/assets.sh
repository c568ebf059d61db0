#!/bin/sh
# Fetches the libraries in packaging/locks/assets.lock with npm, for `make assets`. No code of theirs runs on this host.
#
# They go to clusterd/web/static/assets/KEY. KEY changes with the lock, so no browser mixes files of two versions.
set -eu
umask 022
cd "$(dirname "$0")/.."
lock=packaging/locks/assets.lock
assets=clusterd/web/static/assets
key=$(sha256sum <$lock | cut -c 1-12)

fail() {
    echo "$1" >&2
    exit 1
}

[ ! -d "$assets/$key" ] || exit 0
command -v npm >/dev/null || fail "npm is missing: apt install npm"
[ -d build ] || { mkdir build && chown --reference=. build; }
work=$(mktemp -d "$PWD/build/assets-XXXXXX") # on the same file system, so that they appear all at once
trap 'rm -rf "$work"' EXIT
grep -v '^#' $lock | while read -r folder package hash files; do
    echo "fetching $package" >&2
    archive=$work/$(cd "$work" && npm pack --loglevel=error --ignore-scripts "$package" </dev/null) ||
        fail "could not fetch $package: see above"
    [ "$(sha256sum <"$archive")" = "$hash  -" ] || fail "$package does not have the hash that $lock names"
    mkdir -p "$work/assets/$key/$folder"
    # shellcheck disable=SC2046,SC2086  a list of plain names
    tar -xmzf "$archive" --no-same-owner --no-same-permissions --strip-components=1 -C "$work/assets/$key/$folder" \
        $(printf 'package/%s ' $files)
done
[ "$(id -u)" != 0 ] || chown -R --reference=. "$work" # they belong to the user who called sudo
rm -rf $assets
mv "$work/assets" $assets
