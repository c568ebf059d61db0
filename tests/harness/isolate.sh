#!/bin/sh
# Runs a command in network, mount, pid and IPC namespaces of its own, as root: isolate.sh COMMAND [ARGUMENT...]
#
# The only network is a private loopback interface. All processes, mounts, bridges and firewall rules end with the
# command, even if this script is killed. The temporary files of pytest are kept only if the command fails.
set -eu
[ "$(id -u)" = 0 ] || { echo "only root can create namespaces: use sudo" >&2 && exit 1; }

labs=/var/tmp/clusterd-lab-0 # the list of labs holds pids, which mean something else in another namespace
mkdir -p -m 700 "$labs"
# Some tests open their directories to other users, and every start of pytest closes its default directory again.
files=$(mktemp -d "${TMPDIR:-/tmp}/clusterd.XXXXXX")
chmod 755 "$files"
export PYTEST_ADDOPTS="--basetemp=$files/t ${PYTEST_ADDOPTS:-}"

# The inner shell is process 1, and reaps orphans while it waits. The traps leave Ctrl-C to the command.
trap : INT
setpriv --pdeathsig KILL unshare --net --mount --pid --ipc --fork --kill-child --mount-proc sh -euc '
    mount -t tmpfs -o mode=755 tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    mount -t tmpfs -o mode=700 tmpfs "$0"
    ip link set lo up
    ip address add 127.0.0.2/8 dev lo # with 127.0.0.1 alone, getaddrinfo may assume that there is no IPv4
    trap : INT
    "$@"' "$labs" "$@" || {
    status=$?
    echo "the files and logs of the tests are in $files" >&2
    exit $status
}
rm -rf "$files"
