"""`doctor` finds the links and images that guests may not use."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from guests.admin import doctor
from guests.qemu import allow_list, paths
from guests.qemu.paths import HostPaths
from tests.clusterd.admin.doctor.rows import shown


@pytest.fixture
def facts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a healthy node n1, on which guest 100 runs with a disk in `disks`."""
    monkeypatch.setattr(paths, "ALLOWED", tmp_path / "allowed")
    monkeypatch.setattr(HostPaths, "run", tmp_path / "run")
    allow_list.write_allowed(paths.ALLOWED, [str(tmp_path / "disks")])
    for folder in ("disks/images/100", "run/100"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "disks/images/100/a.qcow2").touch()
    files = {
        "storage.cfg": f"dir: disks\n\tpath {tmp_path}/disks\n",
        "nodes/n1/qemu-server/100.conf": "virtio0: disks:100/a.qcow2\n",
    }

    def query(operation: str, argument: Any) -> object:
        if operation == "special":
            return {"text": json.dumps({"ids": {"100": {"node": "n1", "type": "qemu"}}})}
        return {"files": [{"data": files[argument[0]].encode()}]}

    return SimpleNamespace(status={"node": {"name": "n1"}}, is_host=True, query=query)


def find(facts: Any) -> dict[str, str]:
    return {
        name: f"{shown(found)['message']} {shown(found)['advice']}"
        for name, check in doctor.CHECKS
        if (found := check(facts))
    }


def test_a_healthy_node_has_no_finding(facts: Any) -> None:
    assert find(facts) == {}


@pytest.mark.parametrize(
    ("path", "check", "words"),
    [
        ("images", "storage links", "mount --bind"),
        ("images/100", "storage links", "mount --bind"),
        ("images/100/a.qcow2", "volumes", "VM 100"),
    ],
)
def test_a_link_is_reported_once(facts: Any, tmp_path: Path, path: str, check: str, words: str) -> None:
    link = tmp_path / "disks" / path
    link.symlink_to(link.rename(tmp_path / "elsewhere"))
    ((name, text),) = find(facts).items()
    assert name == check and str(link) in text and words in text


def test_an_image_with_a_backing_file_is_reported(facts: Any, tmp_path: Path) -> None:
    (tmp_path / "disks/images/100/a.qcow2").write_bytes(b"QFI\xfb" + (3).to_bytes(4) + (512).to_bytes(8))
    assert "refers to another file" in find(facts)["volumes"]
