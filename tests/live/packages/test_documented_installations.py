"""Runs the examples of the documentation that install software, each on a fresh Debian 12.

The hosts have no internet, so the packages of Debian and PyPI are downloaded for them first. apt installs no
recommended packages, and nothing is compiled. Apart from that, only placeholders are replaced.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd import __version__
from compile.product import PACKAGES
from compile.wheel import pack
from tests.harness.examples import command_lines, example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.packages.test_debian_package import BUILD, SYSTEM, check_pacemaker, is_complete

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(1200),  # the first run downloads two systems
    pytest.mark.needs("root", "mmdebstrap", "git", "apt-ftparchive", "gpg"),
]
TOOLS, MAKE_DEB = command_lines(example("docs/start/install.md", "make deb"))
PACKAGE = example("docs/start/install.md", "apt install ./")
SOURCES = example("docs/how-to/install-from-source.md", "git clone")
PACEMAKER = example("docs/how-to/run-pacemaker.md", "apt install")
GUESTS = example("docs/how-to/run-a-vm.md", "apt install")
DLM, *_ = command_lines(example("docs/how-to/use-shared-storage.md", "apt install"))  # tests/vm runs the other lines
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": "/root",
    "PYTHONPATH": "",
    "DEBIAN_FRONTEND": "noninteractive",
    "PIP_NO_INDEX": "1",
    "PIP_FIND_LINKS": "/srv/wheels",
    "CC": "none",
}


def follow(host: NamespaceHost, code: str) -> str:
    """Run an example in the directory with the packages, and return its output. Each line must succeed."""
    lines = "".join(f"{line} || exit\n" for line in command_lines(code))
    return host.run("sh", "-c", f"cd /srv/dist\n{lines}", stdin="", timeout=600).stdout


def download(system: Path, *codes: str) -> None:
    """Fill the caches of a system with the locked wheels, and with the Debian packages that these examples name."""
    (system / "etc/apt/apt.conf.d/tests").write_text('APT::Get::Assume-Yes "1";\nAPT::Install-Recommends "0";\n')
    (system / "etc/resolv.conf").unlink(missing_ok=True)
    shutil.copy("/etc/resolv.conf", system / "etc")
    named = [word for code in codes for word in command_lines(code)[0].split()[2:] if not word.startswith("./")]
    for words in (["update"], ["install", "--download-only", *named]):
        subprocess.run(["chroot", system, "apt-get", "--quiet", *words], check=True, stdout=subprocess.DEVNULL)
    wheels = "--only-binary=:all:", "--python-version=3.11", f"--dest={system}/srv/wheels"
    locked = f"--requirement={ROOT}/packaging/locks/base.lock"
    subprocess.run([sys.executable, "-m", "pip", "download", "--quiet", *wheels, locked], check=True)


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield the files of a fresh system, with clusterd's packages in /srv/dist."""
    made = tmp_path_factory.mktemp("system")
    made.chmod(0o755)
    image = subprocess.check_output([BUILD, "--image", "12", "node", SYSTEM], text=True).strip()
    subprocess.run(["tar", "-xf", image, "-C", made], check=True)
    options = {"RELEASE": "12", "OUTPUT": f"{made}/srv/dist", "DEB_BUILD_PROFILES": "pkg.clusterd.interpreted"}
    subprocess.run(MAKE_DEB.split(), cwd=ROOT, env={**os.environ, **options}, check=True)
    download(made, TOOLS, SOURCES, PACEMAKER, GUESTS, DLM)
    yield made
    shutil.rmtree(made)


@pytest.fixture
def host(system: Path, tmp_path: Path) -> Iterator[NamespaceHost]:
    with hosts(tmp_path, ["hp1"]) as (made,), boot_systemd(made, system) as booted:
        booted.environment = ENVIRONMENT
        yield booted


def files_of(host: NamespaceHost) -> Path:
    return Path(f"/proc/{host.pid}/root")


def copy_sources(place: Path, *names: str) -> Path:
    for name in names:
        shutil.copytree(ROOT / name, place / name, ignore=shutil.ignore_patterns("__pycache__"))
    return place


def test_from_a_repository(host: NamespaceHost, system: Path, tmp_path: Path) -> None:
    publish = example("docs/how-to/host-a-repository.md", "make repo").replace("/srv/", f"{tmp_path}/")
    options = {"OUTPUT": f"{system}/srv/dist", "KEYS": f"{tmp_path}/keys"}
    subprocess.run(publish.split(), cwd=ROOT, env={**os.environ, **options}, check=True)
    shutil.copytree(tmp_path / "clusterd", files_of(host) / "srv/clusterd")
    follow(host, f"{TOOLS}\nrm /etc/apt/sources.list")  # Debian's servers are out of reach
    follow(host, example("docs/how-to/host-a-repository.md", "apt update"))
    follow(host, "clusterctl create prod")
    wait_until(lambda: is_complete(host))


def test_from_the_sources_through_an_update_to_the_package(host: NamespaceHost, tmp_path: Path) -> None:
    """The node runs each new program, and keeps its files."""
    origin = copy_sources(files_of(host) / "srv/origin", *PACKAGES, "packaging", "systemd")
    (origin / "tests").mkdir()
    for name in ("Makefile", "pyproject.toml", "tests/areas.mk"):
        shutil.copy(ROOT / name, origin / name)
    commit = "git add . && git -c user.name=n -c user.email=n@example.org commit --quiet --message=version"
    shutil.copytree(origin, tmp_path / "origin")
    subprocess.run(f"git init --quiet && {commit}", shell=True, cwd=tmp_path / "origin", check=True)
    shutil.copytree(tmp_path / "origin/.git", origin / ".git")
    follow(host, SOURCES.replace("...", "/srv/origin"))
    follow(host, "clusterctl create prod\necho kept > /etc/pve/file")

    follow(host, f"cd /srv/origin\nsed -i '/^__version__/s/\"$/.post1\"/' clusterd/__init__.py\n{commit}")
    follow(host, "cd clusterd\n" + example("docs/how-to/update-a-cluster.md", "git pull"))
    wait_until(lambda: is_complete(host, f"{__version__}.post1"))

    follow(host, PACKAGE + example("docs/how-to/install-from-source.md", "uninstall"))
    wait_until(lambda: is_complete(host))
    assert json.loads(follow(host, "clusterctl status --json"))["node"]["version"] == __version__
    assert follow(host, "command -v clusterctl\ncat /etc/pve/file") == "/usr/bin/clusterctl\nkept\n"
    assert " /etc/" not in follow(
        host, "dpkg --verify clusterd"
    )  # such as the rule that spares guests from needrestart


def test_with_pip(host: NamespaceHost, tmp_path: Path) -> None:
    wheel = pack(copy_sources(tmp_path / "copy", *PACKAGES), files_of(host) / "srv/dist")
    follow(host, "apt install python3-venv")
    code = example("docs/how-to/install-from-source.md", "pip install")
    follow(host, re.sub(r"clusterd-\S+\.whl", wheel.name, code) + "clusterctl create prod")
    wait_until(lambda: is_complete(host))


def test_an_arbiter_on_another_port(host: NamespaceHost) -> None:
    assert f"setup {host.address()}" in follow(host, example("docs/how-to/install-an-arbiter.md", "apt install"))
    unit = example("docs/how-to/install-an-arbiter.md", "[Service]")
    host.run("install", "-D", "/dev/stdin", "/etc/systemd/system/clusterd-qnetd.service.d/override.conf", stdin=unit)
    follow(host, "systemctl daemon-reload\nsystemctl restart clusterd-qnetd")
    wait_until(lambda: set(re.findall(r":(540\d) ", follow(host, "ss --listening --tcp --numeric"))) == {"5404"})


def test_other_programs_on_a_node(host: NamespaceHost) -> None:
    """The packages for Pacemaker, shared storage and guests leave the node as it is."""
    follow(host, f"{PACKAGE}clusterctl create prod\n{PACEMAKER}")
    check_pacemaker(host)
    assert "hp1" in follow(host, "pcs status corosync")
    follow(host, f"{DLM}\n{GUESTS}")
    wait_until(lambda: host.run("clusterctl", "guest", "next-id", "--dry-run", check=False).returncode == 0)
    assert is_complete(host)
