#!/bin/sh
# Creates signed repositories of the packages in dist/, for `make repo DIR=...`: packaging/repo.sh DIRECTORY
#
# Each release has its own flat repository, DIRECTORY/RELEASE, because apt would choose the newest release's package on
# every host. Any web server can serve them, and apt can read them as plain directories (file:). Packages that are
# already there stay.
#
# KEYS:   the directory of the signing key, default ~/.config/clusterd/repository. The key is created on first use.
# OUTPUT: the directory with the packages, default dist.
set -eu
cd "$(dirname "$0")/.."
OUTPUT=${OUTPUT:-dist}

fail() {
    echo "$1" >&2
    exit 1
}

[ -n "${1:-}" ] || fail "usage: make repo DIR=DIRECTORY"
ls "$OUTPUT"/*.deb >/dev/null 2>&1 || fail "$OUTPUT contains no packages: run make deb"
for pair in apt-ftparchive:apt-utils gpg:gpg; do
    command -v "${pair%:*}" >/dev/null || fail "${pair%:*} is missing: apt install ${pair#*:}"
done
folder=$(realpath -m "$1")
GNUPGHOME=$(realpath -m "${KEYS:-${XDG_CONFIG_HOME:-$HOME/.config}/clusterd/repository}")
export GNUPGHOME
case $GNUPGHOME/ in "$folder"/*) fail "KEYS must not be in $folder, which the hosts can read" ;; esac
mkdir -p "$folder" "$GNUPGHOME"
chmod 700 "$GNUPGHOME"
trap 'gpgconf --kill gpg-agent' EXIT
if ! gpg --quiet --list-secret-keys --with-colons | grep -q ^sec; then
    gpg --batch --quiet --passphrase '' --quick-generate-key 'clusterd packages' ed25519 sign never
    echo "created the signing key in $GNUPGHOME"
fi
gpg --export >"$folder/clusterd.gpg"

for package in "$OUTPUT"/*.deb; do
    release=${package##*~deb}
    mkdir -p "$folder/${release%%_*}"
    cp "$package" "$folder/${release%%_*}"
done
for repository in "$folder"/*/; do
    cd "$repository"
    apt-ftparchive packages . >Packages
    apt-ftparchive -o APT::FTPArchive::Release::Origin=clusterd release . |
        gpg --batch --yes --clearsign --output InRelease.new
    mv InRelease.new InRelease
done
cat <<TEXT
The repositories in $folder are signed with the key in $GNUPGHOME. On each host, run as root:

  cp $folder/clusterd.gpg /etc/apt/keyrings/
  . /etc/os-release
  echo "deb [signed-by=/etc/apt/keyrings/clusterd.gpg] file:$folder/\$VERSION_ID ./" >/etc/apt/sources.list.d/clusterd.list
  apt update && apt install clusterd

If a web server serves the directory, use its address instead of file:$folder.
TEXT
