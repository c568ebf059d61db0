"""The documented lines for NUT and apcupsd power a host off in every state of its daemon.

They run on a test host, whose `poweroff` only leaves a file. NUT and apcupsd themselves do not run.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.harness.examples import example
from tests.harness.hosts import NamespaceHost, hosts

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]

POWERED_OFF = "/run/powered-off"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[NamespaceHost]:
    """Yield a cluster of one host, with a stand-in for `poweroff`."""
    with hosts(tmp_path, ["hp1"]) as (made,):
        stand_in = tmp_path / "bin" / "poweroff"
        stand_in.write_text(f"#!/bin/sh\ntouch {POWERED_OFF}\n")
        stand_in.chmod(0o755)
        assert made.run_line("command -v poweroff").stdout.strip() == str(stand_in)
        made.ctl("create", "prod")
        yield made


def run_as_nut(host: NamespaceHost) -> str:
    """Pass the setting to a shell, as upsmon does. Return the output."""
    _, command = shlex.split(example("docs/how-to/plan-maintenance.md", "SHUTDOWNCMD"))
    return host.run_line(command).stdout


def run_as_apcupsd(host: NamespaceHost) -> str:
    """Run the script, as apccontrol does. Return the output."""
    host.run("tee", "/etc/doshutdown", stdin=example("docs/how-to/plan-maintenance.md", "#!/bin/sh"))
    host.run("chmod", "+x", "/etc/doshutdown")
    return host.run("/etc/doshutdown").stdout


@pytest.mark.parametrize("run", [run_as_nut, run_as_apcupsd])
@pytest.mark.parametrize("daemon", ["runs", "is down", "hangs"])
def test_a_ups_powers_the_host_off(host: NamespaceHost, run: Callable[[NamespaceHost], str], daemon: str) -> None:
    if daemon == "is down":
        host.control_service("stop")
    elif daemon == "hangs":
        pid = json.loads(host.ctl("status", "--json").stdout)["node"]["pid"]
        host.run_line(f"kill -STOP {pid}")
    output = run(host)
    assert ("the shutdown has begun" in output) == (daemon == "runs")
    host.run("test", "-e", POWERED_OFF)
