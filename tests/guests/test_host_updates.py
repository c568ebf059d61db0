"""Tests the warnings after an update of QEMU or the kernel, and the consoles' socket, under the installed units."""

from __future__ import annotations

import json
import os
import re
from typing import Any

import pytest

from guests.config.machine import parse_machine
from guests.qemu.replaced_files import list_files
from tests.guests.site import needs_qemu
from tests.guests.test_installed import SCREEN, main_pid, nodes  # noqa: F401
from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, package  # noqa: F401

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.timeout(600), pytest.mark.needs("root")]
FLOOD = """
import socket
try:
    while True:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect("/run/clusterd-consoles.sock")
        print("connected", flush=True)
except PermissionError:
    print("denied")
"""
UPDATE_LIBRARY = """
    cp -p /usr/lib/*-linux-gnu/libz.so.1 /usr/local/lib/
    unshare --mount sh -c 'mount -t tmpfs tmpfs /var/cache && ldconfig -X'
"""
"""/usr/lib belongs to this machine, so the host gets the new library in a directory that is searched earlier."""


def problems(host: NamespaceHost, code: str) -> list[dict[str, Any]]:
    status = json.loads(host.run(CTL, "status", "--json").stdout)
    return [one for one in status["problems"] if one["code"] == code]


def commands(problem: dict[str, Any]) -> list[str]:
    return re.findall(r"`([^`]+)`", problem["fix"])


@pytest.mark.parametrize("display", ["std", "qxl", "virtio"])
def test_all_files_that_qemu_has_loaded_are_watched(nodes: list[NamespaceHost], display: str) -> None:  # noqa: F811
    one, _ = nodes
    text = f"kvm: 0\nmemory: 32\nvga: {display}\n"
    one.run("tee", "/etc/pve/qemu-server/108.conf", stdin=text)
    one.run_line("qm start 108")
    maps = one.run("cat", f"/proc/{main_pid(one, 'clusterd-guest@108.service')}/maps").stdout
    one.run_line(f"qm stop 108 && {CTL} guest destroy 108 --yes")

    # In QEMU's root, /lib is a mount instead of a link to /usr/lib.
    loaded = {os.path.realpath(path) for path in re.findall(r" r-xp .* (/(?:usr|lib)\S+)", maps)}
    watched = {str(path.resolve()) for path in list_files(parse_machine(108, text))}
    plugins = {path for path in loaded if re.search("/sasl2/|/libdb-", path)}  # SPICE loads them, and is not used
    assert loaded - plugins == watched


def test_a_local_user_cannot_block_the_consoles(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    one, _ = nodes
    flood = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", f"{PROGRAM}/bin/python", "-c", FLOOD]
    assert one.run("timeout", "5", *flood, check=False).stdout[:100] == "denied\n"

    one.run_line("printf 'kvm: 0\\nmemory: 32\\nname: seen\\n' > /etc/pve/qemu-server/107.conf && qm start 107")
    assert "QEMU (seen)" in one.run(f"{PROGRAM}/bin/python", "-c", SCREEN).stdout
    one.run_line(f"qm stop 107 && {CTL} guest destroy 107 --yes")


def test_a_replaced_qemu_is_reported_until_the_advice_is_followed(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    """VM 105 cannot migrate, because the other node lacks its bridge."""
    one, tre = nodes
    one.run_line("ip link add vmbr1 up type bridge")
    one.run(CTL, "guest", "create", "105", "--demo", "--net", "vmbr1")
    one.run_line("qm start 105")
    assert not problems(tre, "guest_qemu_outdated")

    one.run_line(UPDATE_LIBRARY)
    wait_until(lambda: problems(tre, "guest_qemu_outdated"))
    (problem,) = problems(tre, "guest_qemu_outdated")
    assert "VMs 105, 106 on uno: libz.so.1 " in problem["text"]

    begin, end, restart = commands(problem)
    assert "105 cannot be migrated" in tre.run_line(begin, check=False).stderr
    tre.run_line(end)
    wait_until(lambda: [found for found in problems(tre, "guest_qemu_outdated") if "VM 105 on" in found["text"]])
    tre.run_line(restart)
    wait_until(lambda: not problems(tre, "guest_qemu_outdated"))
    one.run_line(f"qm stop 105 && {CTL} guest destroy 105 --yes")


def test_a_needed_reboot_is_reported_on_all_nodes_and_blocks_nothing(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    one, tre = nodes
    assert not problems(tre, "reboot_needed")
    one.run_line("rm /run/systemd/container; touch /boot/vmlinuz-99.1.0-1-amd64")
    wait_until(lambda: problems(tre, "reboot_needed"))
    (problem,) = problems(tre, "reboot_needed")
    assert problem["text"].startswith("uno needs a reboot: kernel 99.1.0-1-amd64 is installed")

    pause, begin, end = commands(problem)
    tre.run_line(pause)
    tre.run_line(begin)
    one.run(CTL, "node", "restart")
    one.run_line("rm /boot/vmlinuz-99.1.0-1-amd64; touch /run/reboot-required; echo dbus > /run/reboot-required.pkgs")
    wait_until(lambda: [found for found in problems(tre, "reboot_needed") if "dbus" in found["text"]])
    one.run_line("rm /run/reboot-required")
    wait_until(lambda: not problems(tre, "reboot_needed"))
    tre.run_line(end)
