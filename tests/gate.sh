#!/bin/sh
# Runs what every commit must pass, for `make ci`, as root: gate.sh [STEP...]      (default: test slow system)
#
# test:   `make test`, as an ordinary user.
# slow:   `make test-slow`, as the same user.
# system: the system tier, as root, on the compiled cores of a wheel.
#
# The checkout, root's home and root's Python may be closed to other users. So each of the two users gets a copy of the
# checkout, uncommitted changes included, and the system's Python. Root runs nothing from the other user's copy.
set -eu
umask 022
cd "$(dirname "$0")/.."
steps=${*:-test slow system}
user=65534 # nobody
export PYTHON=/usr/bin/python3
unset PYTHONPATH PYTHONHOME MAKEFLAGS MAKELEVEL

fail() {
    echo "$1" >&2
    exit 1
}

for step in $steps; do
    case $step in test | slow | system) ;; *) fail "no such step: $step; there are test, slow and system" ;; esac
done
[ "$(id -u)" = 0 ] || fail "only root can run the system tier and change users: sudo make ci"

work=$(mktemp -d /tmp/clusterd-gate.XXXXXX)
chmod 755 "$work"
times=
report() {
    status=$?
    printf '\n%b%-12s %4d s\n' "$times" total $(($(date +%s) - start))
    if [ $status = 0 ]; then
        rm -rf "$work"
    else
        echo "the step \`$step\` has failed; its files are in $work" >&2
    fi
}
start=$(date +%s)
trap report EXIT
trap 'exit 130' HUP INT TERM

timed() { # timed STEP
    step=$1 began=$(date +%s)
    echo "== $step"
    "run_$step"
    times="$times$(printf '%-12s %4d s' "$step" $(($(date +%s) - began)))\n"
}

# The user's processes end with the command, and its files in /var/tmp, such as the list of labs, are its own.
as_user() {
    setpriv --pdeathsig KILL unshare --mount --pid --fork --kill-child --mount-proc sh -euc '
        mount -t tmpfs tmpfs /var/tmp
        "$@"' sh setpriv --reuid $user --regid $user --clear-groups \
        env -i -C "$work/user/clusterd" HOME="$work/user" PATH=/usr/bin:/bin LANG=C.UTF-8 PYTHON=$PYTHON PIP_NO_INDEX=1 "$@"
}

run_packages() {
    packaging/test-deps.sh
}

run_environment() {
    mkdir "$work/root" "$work/user"
    git ls-files -z --cached --others --exclude-standard >"$work/files"
    tar -c --null --ignore-failed-read -T "$work/files" | tar -x --no-same-owner -C "$work/root"
    chmod -R a+rX "$work/root"
    make -C "$work/root" venv-dev
    cp -a "$work/root" "$work/user/clusterd"
    chown -R $user:$user "$work/user"
    echo "gitdir: $(git rev-parse --absolute-git-dir)" >"$work/root/.git" # upgrades start from an earlier commit
}

run_test() {
    as_user make test
}

run_slow() {
    as_user make test-slow
}

run_compile() { # root's cache keeps the libraries until the compiler's input changes (packaging/compile/product.py)
    make -C "$work/root" wheel
    $PYTHON -m zipfile --extract "$work"/root/dist/*.whl "$work/wheel"
    (cd "$work/wheel" && find . -name '*.so' -exec cp --parents --target-directory "$work/root" {} +)
}

run_system() {
    PYTEST_ADDOPTS="--compiled ${PYTEST_ADDOPTS:-}" make -C "$work/root" test-system
}

timed packages
timed environment
for each in $steps; do
    [ "$each" != system ] || timed compile
    timed "$each"
done
