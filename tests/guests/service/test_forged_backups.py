"""Tests what a restore makes of a forged guest.conf, and that no QEMU keeps a file that it was not given."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client import Failed
from guests.config.guest_file import guest_path, read_keys
from guests.service.activity import Caller
from guests.service.backup import backups
from guests.service.lifecycle import power
from tests.guests.service.fake_qemu import FakeQemu
from tests.guests.service.rack import Rack

MAC = "BC:24:11:00:00:01"


def restore(rack: Rack, *lines: str) -> str:
    """Restore a backup with these lines as VM 102, whose original is gone. Return all that the user is told."""
    rack.put(guest_path("n1", 101), "\n".join(lines))
    name = rack.n1.call(backups.back_up, "shared", False, vmid=101)["backup"]
    rack.put(guest_path("n1", 101), "kvm: 0\n")
    told = []

    async def receive(kind: str, text: str) -> None:
        told.append(f"{kind} {text}\n")

    caller = Caller(SimpleNamespace(send=receive, lost=False, cancelled=False))
    rack.n1.run(backups.restore(rack.n1.host, caller, name, 102, None))
    return "".join(told)


def test_a_restored_vm_does_not_start_at_boot(rack: Rack) -> None:
    told = restore(rack, "onboot: yes", "startup: order=1")
    assert read_keys(rack.file(102).text) == {"startup": "order=1"}
    assert "warning onboot was not restored" in told and "guest set 102 onboot=1" in told


def test_a_restore_shows_what_reaches_beyond_the_vm(rack: Rack) -> None:
    padding = "," * 500
    lines = [f"net0: virtio={MAC}{padding}bridge=admin0,tag=7", f"startup: {padding}up=2000000000", "memory: 999999"]
    told = restore(rack, *lines, "protection: 1", f"tags: {'a' * 5000}", "cipassword: $6$secret$hash", "ostype: l26")
    for expected in (f"bridge admin0, VLAN 7, MAC address {MAC}", "600 s later", "999999 MiB", "protection: 1", "tags"):
        assert expected in told
    assert "secret" not in told and "ostype" not in told and len(told) < 1000


def test_a_restored_file_has_no_control_sequences(rack: Rack) -> None:
    restore(rack, "description: one\ttwo\x1b[2K\x9b")
    assert read_keys(rack.file(102).text) == {"description": "one\ttwo?[2K?"}


def test_a_restore_mentions_a_huge_value_and_keeps_the_direction_of_text(rack: Rack) -> None:
    told = restore(rack, f"meta: {'a' * 20000}", "tags: a\u202eb")
    assert "meta is unusually long" in told and "tags: a?b" in told


def test_a_decoy_does_not_hide_the_mac_address_of_another_vm(rack: Rack) -> None:
    rack.put(guest_path("n1", 100), f"net0: virtio={MAC},bridge=vmbr0\n")
    restore(rack, f"net0: rate=02:00:00:00:00:00,virtio={MAC},bridge=vmbr0")
    assert MAC not in rack.file(102).text


def test_a_vm_does_not_run_if_its_qemu_has_opened_another_file(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    execute = FakeQemu.execute

    async def with_data_file(qemu: FakeQemu, command: str, *arguments: Any, **named: Any) -> Any:
        answer = await execute(qemu, command, *arguments, **named)
        return answer * 3 if command == "query-named-block-nodes" else answer

    monkeypatch.setattr(FakeQemu, "execute", with_data_file)
    rack.add_guest()
    with pytest.raises(Failed, match="refers to other files"):
        rack.n1.call(power.start)
    assert rack.n1.condition() == "killed" and not rack.n1.qemus["100"].has_run
