"""Real users walk the tables of docs/reference/security.md on an installed host, through socket, mount and HTTP."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import check_build
from tests.harness.rights import PATHS
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, package, provide_program  # noqa: F401

pytestmark = [pytest.mark.system, pytest.mark.timeout(300), pytest.mark.needs("root"), pytest.mark.hardware("FUSE")]


@pytest.fixture(scope="module")
def host(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceHost]:  # noqa: F811
    """Yield a node whose `uidgid` names the group of the user `app`."""
    with hosts(tmp_path_factory.mktemp("rights"), ["hp1"]) as (made,):
        provide_program(made, package)
        made.run(f"{PROGRAM}/bin/clusterctl", "install")
        made.run_line("groupadd apps; useradd --groups apps app")
        made.run(CTL, "create", "prod")
        made.run_line("printf 'uidgid {\\n    gid: apps\\n}\\n' >> /etc/clusterd/corosync.conf")
        restart(made, "apps")
        yield made


def restart(host: NamespaceHost, group: str) -> None:
    """Restart all services, and wait until the mounted files belong to this group."""
    host.run(CTL, "stop")
    host.run(CTL, "start")
    is_ready = f"test $(stat -c %G /etc/pve/corosync.conf) = {group} -a -w /etc/pve/local"
    wait_until(lambda: host.run_line(is_ready, check=False).returncode == 0)
    check_build(json.loads(host.run(CTL, "status", "--json").stdout))


def walk(host: NamespaceHost, role: str, user: str, doors: str, token: str = "") -> list[str]:
    """Return the attempts whose result differs from the tables."""
    for file in (Path("/etc/pve", path) for path in PATHS.values()):
        host.run_line(f"mkdir -p {file.with_name('empty')}; rm -rf {file}; touch {file}")
    command = sys.executable, "-m", "tests.live.install.walker", role, user, *doors.split()
    return host.run(*command, stdin=token, timeout=200).stdout.splitlines()


@pytest.mark.parametrize(
    ("role", "user", "doors"),
    [
        ("stranger", "nobody", "http"),
        ("local user", "nobody", "mount socket"),
        ("local user", "www-data", "mount socket"),
        ("web service", "clusterd-web", "mount socket"),
        ("group", "app", "mount socket"),
        ("administrator", "root", "mount socket"),
    ],
)
def test_local_users_have_the_rights_of_the_table(host: NamespaceHost, role: str, user: str, doors: str) -> None:
    assert walk(host, role, user, doors) == []


@pytest.mark.parametrize(("role", "given"), [("viewer", "viewer"), ("administrator", "admin")])
def test_tokens_have_the_rights_of_the_table(host: NamespaceHost, role: str, given: str) -> None:
    token = json.loads(host.run(CTL, "api-token", "create", given, "--role", given, "--json").stdout)["token"]
    assert walk(host, role, "nobody", "http", token) == []
    assert walk(host, role, "clusterd-web", "socket", token) == []


def test_the_web_server_of_proxmox_has_the_rights_of_the_table(host: NamespaceHost) -> None:
    host.run("touch", "/usr/local/sbin/pveproxy")
    try:
        restart(host, "www-data")
        assert walk(host, "www-data", "www-data", "mount socket") == []
    finally:
        host.run("rm", "/usr/local/sbin/pveproxy")
        restart(host, "apps")
