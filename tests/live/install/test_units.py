"""The services of a host, with the command lines, users and capabilities that their units give them."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.admin.processes.service import UNITS
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.units import PACKAGES, python_for_all_users, unit_command, write_program
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
KEY, CONFIG, PRIVATE = "nodes/hp1/pve-ssl.key", "corosync.conf", "priv/pve-root-ca.key"


class UnitHost:
    """A host in a cluster of its own. Its services run as their units start them."""

    def __init__(self, host: NamespaceHost, programs: Path) -> None:
        self.host, self._programs = host, programs
        python = python_for_all_users()
        host.environment["PYTHONPATH"] = os.pathsep.join(PACKAGES)
        self.ctl = write_program("clusterctl", programs, python)
        for name in UNITS:
            write_program(name, programs, python)
        for user in ("clusterd", "clusterd-web"):
            host.run("useradd", "--system", "--user-group", user)
        host.run("install", "-d", "-o", "clusterd", "-g", "clusterd", "-m", "750", "/etc/clusterd", "/var/lib/clusterd")
        host.run(self.ctl, "create", "prod")
        host.control_service("stop")
        for name in UNITS:
            self.start(name)
        wait_until(lambda: self.sh("test -s /etc/pve/.members && test -w /etc/pve/local").returncode == 0)

    def start(self, name: str) -> None:
        """Start a service. It ends with the host."""
        with (self._programs / f"{name}.log").open("ab") as log:
            subprocess.Popen(self.host.command(*unit_command(name, self._programs)), cwd="/", stdout=log, stderr=log)

    def sh(self, script: str, shell: str = "sh") -> subprocess.CompletedProcess[str]:
        return self.host.run(shell, "-c", script, check=False)

    def revision(self) -> int:
        """Return the number of changes to the tree so far."""
        return int(json.loads(self.host.run(self.ctl, "status", "--json").stdout)["store"]["revision"])

    def readers(self, path: str) -> dict[str, tuple[bool, bool]]:
        """Return for each user whether the file can be read through the mount, and through the local socket."""
        found = {}
        for user in ("root", "www-data", "clusterd-web", "nobody"):
            words = ("setpriv", "--reuid", user, "--regid", str(self._group(user)), "--clear-groups")
            both = (("cat", f"/etc/pve/{path}"), (self.ctl, "fs", "cat", path))
            mount, socket = (self.host.run(*words, *command, check=False).returncode == 0 for command in both)
            found[user] = mount, socket
        return found

    def _group(self, user: str) -> int:
        return int(self.host.run("id", "-g", user).stdout)


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[UnitHost]:
    with (
        tempfile.TemporaryDirectory(prefix="clusterd-units-") as programs,
        hosts(tmp_path_factory.mktemp("units"), ["hp1"]) as (host,),
    ):
        Path(programs).chmod(0o755)
        yield UnitHost(host, Path(programs))


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("script", "writes"),
    [
        ("echo text > /etc/pve/file", 1),
        ("cat /etc/hosts > /etc/pve/file", 1),
        ("{ /bin/echo one; /bin/echo two; } > /etc/pve/file", 2),
        ("(echo one; /bin/echo two) > /etc/pve/file", 2),
        ("exec > /etc/pve/file; echo one; echo two", 2),
    ],
)
def test_each_write_of_a_redirection_is_one_change(script: str, writes: int, shell: str, served: UnitHost) -> None:
    """Opening the file is not a change of its own, so other nodes never see the file empty."""
    served.sh("rm -f /etc/pve/file")
    for _ in range(2):
        before = served.revision()
        assert served.sh(script, shell).returncode == 0
        assert served.revision() == before + writes


def test_a_shell_can_overwrite_the_configuration(served: UnitHost) -> None:
    """`cat good > /etc/pve/corosync.conf` activates the new version."""
    script = "sed 's/config_version: .*/config_version: 50/' /etc/pve/corosync.conf > /run/new"
    done = served.sh(f"{script} && cat /run/new > /etc/pve/corosync.conf")
    assert (done.returncode, done.stderr) == (0, "")
    assert "config_version: 50" in served.sh("cat /etc/clusterd/corosync.conf").stdout


def test_doctor_recognizes_the_services(served: UnitHost) -> None:
    """`doctor` has no complaints about the mount and the web service."""
    checks = json.loads(served.host.run(served.ctl, "doctor", "--json", check=False).stdout)["checks"]
    found = {row["name"]: row["message"] for row in checks}
    assert (found["files"], found["web service"]) == ("mounted in /etc/pve", "listens on TCP port 8006")


def test_the_web_interface_works_without_rights_of_its_own(served: UnitHost) -> None:
    """A link from the console logs in a browser, although the service's own user may read no file."""
    link = json.loads(served.host.run(served.ctl, "web", "--json").stdout)["url"]
    address, _, once = link.partition("/login?once=")
    browser = "curl --silent --insecure --cookie /run/jar --cookie-jar /run/jar --header 'Sec-Fetch-Site: same-origin'"
    wait_until(
        lambda: served.sh(f"{browser} {address}/login").returncode == 0
    )  # it loads its certificate after its start
    served.sh(f"{browser} --data once={once} {address}/login")
    for page, text in (("", "Quorate"), ("files/corosync.conf", "totem {"), ("static/style.css", "color-scheme")):
        assert text in served.sh(f"{browser} {address}/{page}").stdout, page
    name = json.loads(served.host.run(served.ctl, "status", "--json").stdout)["node"]["name"]
    preview = served.sh(f"{browser} '{address}/change/remove-node?NODE={name}&--leave=yes'").stdout
    assert f"{name} is this node, which cannot remove itself" in preview  # reported by the worker


@pytest.mark.system
def test_the_mount_and_the_socket_have_the_same_readers(served: UnitHost) -> None:
    """Whoever may not read a file through the local socket cannot read it through the mount either."""
    nobody_else = {"root": (True, True)} | dict.fromkeys(("www-data", "clusterd-web", "nobody"), (False, False))
    for path in (KEY, CONFIG, PRIVATE):
        assert served.readers(path) == nobody_else, path
    served.sh("printf 'uidgid {\\n    gid: www-data\\n}\\n' >> /etc/clusterd/corosync.conf")
    served.host.run(served.ctl, "stop")  # only the daemon: this command did not start the others
    served.start("clusterd")
    wait_until(lambda: served.sh("test $(stat -c %G /etc/pve/corosync.conf) = www-data").returncode == 0)
    assert served.readers(CONFIG) == nobody_else | {"www-data": (True, True)}
    for path in (KEY, PRIVATE):
        assert served.readers(path) == nobody_else, path
