"""Runs the examples of the documentation for guests on a lab. Only the names of nodes and guests are replaced."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from clusterd.cli.main import main
from guests.config.counter import counter_disk
from tests.guests.site import Site, needs_qemu
from tests.guests.test_ha_and_replication import lose
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


def follow(site: Site, code: str, vmid: int) -> None:
    for line in command_lines(re.sub(r"\b100\b", str(vmid), code).replace("hp", "n")):
        _, group, *words = line.split()
        attempt = {"guest": site.attempt, "ha": site.ha}[group]
        attempt(*words, *(["--yes"] if words[0] in ("recover", "release") else [])).succeeds()


def test_moving_and_replicating(site: Site) -> None:
    vmid = site.start_guest()
    follow(site, example("docs/how-to/migrate-a-vm.md", "guest drain"), vmid)
    assert site.qemus(vmid) in ([1], [3])
    follow(site, example("docs/how-to/replicate-a-vm.md", "replicate"), vmid)
    assert site.volumes(vmid, 2)


def test_protecting(site: Site) -> None:
    vmid = site.start_guest(shared=True, direct=True)
    follow(site, example("docs/how-to/set-up-high-availability.md", "ha add"), vmid)
    assert site.read(f"ha/guests/{vmid}")


def test_taking_from_a_dead_node(site: Site) -> None:
    vmid = site.start_guest(shared=True, direct=True)
    lose(site)
    follow(site, example("docs/failures/a-vm-is-down.md", "guest recover"), vmid)
    assert site.qemus(vmid) == [3]


def test_releasing(site: Site) -> None:
    vmid = site.add_guest()
    site.put(f"ha/held/{vmid}", "")
    follow(site, example("docs/failures/a-vm-is-down.md", "release"), vmid)
    wait_until(lambda: site.qemus(vmid) == [1])


def test_maintaining_a_node(site: Site) -> None:
    """The guest never misses a count, and is back in the end."""
    vmid = site.start_guest(2)
    lines = command_lines(example("docs/how-to/plan-maintenance.md", "node maintenance"))
    on, off = (line.replace("hp", "n").split()[1:] for line in lines)
    assert main(["--socket", site.cluster.lab.socket(1), *on]) == 0
    assert site.qemus(vmid) in ([1], [3])
    assert "n2 is in maintenance" in site.attempt("migrate", vmid, "n2", "--online").fails(6)
    assert main(["--socket", site.cluster.lab.socket(3), *off]) == 0
    site.check_runs_only_on(vmid, 2)


def test_backing_up_and_restoring(site: Site) -> None:
    vmid = site.start_guest()
    follow(site, example("docs/how-to/back-up-a-vm.md", "--every"), vmid)
    (row,) = site.run("backups", vmid)["backups"]
    code = example("docs/how-to/back-up-a-vm.md", "guest restore")
    follow(site, re.sub(r"local:backup/\S+", row["backup"], code), vmid)
    assert site.owner(200) == "n2"


def test_placing(site: Site) -> None:
    vmid, other = site.add_guest(), site.add_guest(2)
    follow(site, example("docs/how-to/set-affinity-rules.md", "rule").replace("101", str(other)), vmid)
    assert site.run("rule", vmid)["rules"] == [
        {"id": vmid, "nodes": ["n1", "n2"], "sites": [], "together": [], "apart": [other], "broken": []}
    ]
    site.run("rule", other, "--remove")
    assert site.run("rule", vmid)["rules"][0]["apart"] == []


@pytest.mark.needs("genisoimage", "/usr/share/OVMF")
def test_cloning_a_cloud_image(site: Site, tmp_path: Path) -> None:
    """The image only counts, and the guest is emulated and has no network."""
    (tmp_path / "image").write_bytes(counter_disk())
    (tmp_path / "id_ed25519.pub").write_text("ssh-ed25519 AAAAC3Nz\n")
    code = example("docs/how-to/clone-a-cloud-image.md", "template").replace("id_ed", f"{tmp_path}/id_ed")
    code = re.sub(r"--net \S+ --import \S+", f"--emulate --memory 128 --import {tmp_path}/image", code)
    code = code.replace(" cipassword=-", "")
    for line in command_lines(code):
        site.run(*line.removeprefix("clusterctl guest ").split(), node=1)
    assert site.qemus(100) == [1]
