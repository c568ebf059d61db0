#!/bin/sh
# Creates or updates .venv from the hash-locked requirements: venv.sh [base|bench|build|dev|docs|fuzz]   (default base)
#
# .venv stays unchanged if its stamp matches the locks, its Python and this directory. It is created again only if it
# does not work. Only wheels are installed, nothing is built. The project runs from the source tree, with a .pth file,
# launchers and entry points.
#
# PYTHON: default python3 in PATH, then /usr/bin/python3; 3.11 or later.
# VENV, BINDIR, SOURCE: for install.sh: another directory, the final path of its bin, and the location of the project.
set -eu
cd "$(dirname "$0")/.."
want=${1:-base}
venv=${VENV:-.venv}

fail() {
    echo "$1" >&2
    exit 1
}

modern() {
    "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null
}

find_python() {
    if [ -n "${PYTHON:-}" ]; then
        command -v "$PYTHON" >/dev/null 2>&1 || fail "PYTHON=$PYTHON does not exist: set it to Python 3.11 or later"
        modern "$PYTHON" || fail "PYTHON=$PYTHON is not Python 3.11 or later, or does not run"
        echo "$PYTHON"
        return
    fi
    for candidate in python3 /usr/bin/python3 python3.14 python3.13 python3.12 python3.11; do
        if command -v "$candidate" >/dev/null 2>&1 && modern "$candidate"; then
            echo "$candidate"
            return
        fi
    done
    command -v python3 >/dev/null 2>&1 || fail "python3 is missing: apt install python3 python3-venv"
    fail "python3 is older than 3.11 or does not run: install python 3.11 or later, or set PYTHON="
}

healthy() {
    [ -x "$venv/bin/python" ] && modern "$venv/bin/python" && "$venv/bin/python" -m pip --version >/dev/null 2>&1
}

same_as_asked() { # an explicit PYTHON= of another version requires another environment
    [ -z "${PYTHON:-}" ] || [ "$("$venv/bin/python" -V 2>&1)" = "$("$PYTHON" -V 2>&1)" ]
}

key() {
    { cat packaging/venv.sh pyproject.toml "$@"; pwd; "$venv/bin/python" -VV; } 2>/dev/null | sha256sum | cut -d' ' -f1
}

# The path may be long or contain spaces, so /bin/sh runs the first two lines, and Python reads the whole file. -I
# ignores the caller's PYTHONPATH and PYTHONHOME, which could load other code, perhaps as root.
launcher() { # name module function
    cat >"$venv/bin/$1" <<LAUNCHER
#!/bin/sh
'''exec' "${BINDIR:-$(cd -P "$venv/bin" && pwd)}/python" -I "\$0" "\$@"
' '''
import sys

from $2 import $3

sys.exit($3())
LAUNCHER
    chmod 755 "$venv/bin/$1"
}

launchers() {
    launcher clusterd clusterd.__main__ main
    launcher clusterctl clusterd.cli.main run
    launcher clusterd-mount clusterd.mount.__main__ main
    launcher clusterd-web clusterd.web.__main__ main
    launcher clusterd-firewall clusterd.firewall.__main__ main
    launcher clusterd-compat clusterd.compat.listener.__main__ main
    launcher clusterd-qnetd clusterd.qnetd.__main__ main
    launcher clusterd-terminal clusterd.web.terminal.__main__ main
    launcher pvecm clusterd.cli.pvecm.__main__ run
    launcher clusterd-guests guests.__main__ main
    launcher qm guests.cli.qm run
}

entry_points() { # as pip would install them from pyproject.toml
    "$venv/bin/python" -I - <<'PYTHON'
import pathlib, sysconfig, tomllib

project = tomllib.loads(pathlib.Path("pyproject.toml").read_text())["project"]
folder = pathlib.Path(sysconfig.get_path("purelib"), "clusterd_source-0.dist-info")
folder.mkdir(exist_ok=True)
(folder / "METADATA").write_text("Metadata-Version: 2.1\nName: clusterd-source\nVersion: 0\n")
with (folder / "entry_points.txt").open("w") as file:
    for group, entries in project["entry-points"].items():
        print(f"[{group}]", *(f"{name} = {reference}" for name, reference in entries.items()), sep="\n", file=file)
PYTHON
}

install() { # install LOCK: only wheels, only with the hashes in the lock
    "$venv/bin/python" -m pip install --quiet --quiet --no-input --no-cache-dir --disable-pip-version-check \
        --no-warn-script-location --require-hashes --only-binary :all: -r "$1" ||
        fail "could not install $1 into $venv: see above (the first run needs a package index)"
}

bytecode() { # created here, as later users may have no write access; without it clusterctl is half as fast
    [ -n "${SOURCE:-}" ] || [ ! -w clusterd ] || "$venv/bin/python" -m compileall -q guests clusterd cfs quorum transport
}

case $want in
base) locks="packaging/locks/base.lock" ;;
build) locks="packaging/locks/base.lock packaging/locks/build.lock" ;;
bench) locks="packaging/locks/base.lock packaging/locks/bench.lock" ;;
dev) locks="packaging/locks/base.lock packaging/locks/bench.lock packaging/locks/dev.lock" ;;
docs) locks="packaging/locks/base.lock packaging/locks/docs.lock" ;;
fuzz) locks="packaging/locks/base.lock packaging/locks/bench.lock packaging/locks/dev.lock packaging/locks/fuzz.lock" ;;
*) fail "usage: packaging/venv.sh [base|bench|build|dev|docs|fuzz]" ;;
esac

if command -v flock >/dev/null 2>&1; then # simultaneous calls run one after the other
    exec 9<packaging
    flock 9
fi
stamp=$venv/stamp-$want
# shellcheck disable=SC2086  the locks are plain names
if healthy && same_as_asked; then
    if [ "$(cat "$stamp" 2>/dev/null)" = "$(key $locks)" ]; then
        [ -x "$venv/bin/clusterd" ] || launchers # removed together with an installed wheel
        bytecode
        exit 0
    fi
else
    python=$(find_python)
    "$python" -c 'import venv, ensurepip' 2>/dev/null || fail "python3-venv is missing: apt install python3-venv"
    echo "creating $venv with $("$python" -V)" >&2
    "$python" -m venv --clear "$venv" || fail "could not create $venv: see above"
fi
[ -w "$venv" ] || fail "$venv belongs to another user: remove it, or use your own clone"
echo "installing the locked requirements ($want) into $venv" >&2
for lock in $locks; do
    install "$lock"
done
# Relative to site-packages, because Python reads the file in the locale's encoding, which may not support this path.
# The second line is for packaging/compile/, which only a checkout has.
root=${SOURCE:-../../../..}
(cd "$venv"/lib/python3.*/site-packages && printf '%s\n' "$root" "$root/packaging" >clusterd-source.pth)
launchers
entry_points
bytecode
# shellcheck disable=SC2086
key $locks >"$stamp"
