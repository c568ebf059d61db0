"""The files of 33 real guests (data/guests.jsonl) start, or are refused with the key that does not work."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from guests.config.devices import VOLUME_KEY
from guests.config.editing import volume_of
from guests.config.guest_file import format_keys, guest_path
from tests.guests.site import Site, needs_qemu

pytestmark = [
    pytest.mark.full,
    needs_qemu,
    pytest.mark.needs("root", "swtpm", "genisoimage", "/usr/share/OVMF"),
    pytest.mark.hardware("tap devices"),
    pytest.mark.timeout(900),
]
FILES = [json.loads(line) for line in (Path(__file__).parent / "data/guests.jsonl").read_text().splitlines()]


def add_file(site: Site, keys: dict[str, str], vmid: int) -> None:
    """Write a guest's file for this host: emulated, small, with files for volumes, and QEMU 7.2's machine."""
    keys = {**keys, "kvm": "0", "memory": "128"}
    for key, value in keys.items():
        value = re.sub(r"volumes:([^,]*)", r"volumes:100/\1.raw", value).replace("vmbr0", "br-files")
        value = keys[key] = re.sub(r"(?<=[:-])(100|9000)(?=[/-])", str(vmid), value)
        if key == "machine":
            keys[key] = re.sub(r"-[89]\.\d", "-7.2", value)
        storage, _, name = volume_of(value).partition(":")
        if VOLUME_KEY.fullmatch(key) and name and "cloudinit" not in name:
            path = site.folder / "n1/guests/storage" / storage / ("template" if "iso/" in name else "images") / name
            path.parent.mkdir(parents=True, exist_ok=True)
            form = "qcow2" if name.endswith("qcow2") else "raw"
            if not path.exists():
                subprocess.run(["qemu-img", "create", "-q", "-f", form, path, "4M"], check=True)
    site.put(guest_path("n1", vmid), format_keys(keys))


def test_real_files_start(site: Site) -> None:
    site.put("storage.cfg", "dir: images\n\tpath /srv/images\ndir: volumes\n\tpath /srv/volumes\n")
    subprocess.run(["ip", "link", "add", "br-files", "up", "type", "bridge"], check=True)
    subprocess.run(["ip", "link", "set", "br-files", "type", "bridge", "vlan_filtering", "1"], check=False)
    refused = []
    try:
        for keys in FILES:
            add_file(site, keys, vmid := site.next_vmid())
            if keys.get("template") == "1":
                vmid = site.run("clone", vmid, site.next_vmid())["id"]
            status, answer = site.attempt("start", vmid).wait()
            if status:
                refused.append(answer["error"]["message"].removeprefix(f"{vmid}.conf: "))
            else:
                assert site.run("status", vmid)["state"] == "running"
                site.run("stop", vmid)
    finally:
        subprocess.run(["ip", "link", "delete", "br-files"], check=True)
    refused = [text for text in refused if "net0: tag=10 needs a VLAN-aware bridge" not in text]  # not in every kernel
    assert refused == ["virtio0: sata0 has the same volume", "efidisk0: virtio1 has the same volume"]
