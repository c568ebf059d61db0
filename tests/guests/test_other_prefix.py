"""QEMU's empty root includes the program that starts it, wherever that is installed."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.guests.site import needs_qemu
from tests.guests.test_installed import wait_counting
from tests.harness.hosts import hosts
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.needs("root"), pytest.mark.timeout(600)]


def test_a_program_outside_of_usr_can_start_a_vm(tmp_path: Path) -> None:
    program = "/var/lib/elsewhere/lib/clusterd"
    with hosts(tmp_path, ["uno"]) as (made,):
        made.environment["CC"] = "none"  # compiling takes minutes
        made.run("make", "-C", str(ROOT), "install", "PREFIX=/var/lib/elsewhere", timeout=240)
        with boot_systemd(made) as host:
            ctl = f"{program}/bin/clusterctl"
            host.run(ctl, "create", "prod")
            host.run_line("systemctl enable --now clusterd-guests")
            wait_until(lambda: host.run(ctl, "guest", "create", "106", "--demo", check=False).returncode == 0)
            host.run(ctl, "guest", "start", "106")
            wait_counting(host)
