"""Metrics are stored in the RRD files that the installed version of Proxmox VE reads."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.compat.listener import rrd_files
from clusterd.compat.listener.rrd_files import VERSION_8, VERSION_9, Layout, parse_line

NODE_8 = "pve2-node/hp1:5000::1798149385:0.5:4:0.1:0:100:50:10:1:200:20:7000:8000"
NODE_9 = NODE_8.replace("pve2-node", "pve-node-9.0") + ":40:0:0.1:0.2:0.3:0.4:0.5"


@pytest.mark.parametrize(
    "line, layout, file, values",
    [
        (NODE_8, VERSION_8, "pve2-node/hp1", "0.5:4:0.1:0:100:50:10:1:200:20:7000:8000"),
        (NODE_9, VERSION_8, "pve2-node/hp1", "0.5:4:0.1:0:100:50:10:1:200:20:7000:8000"),
        (NODE_8, VERSION_9, "pve-node-9.0/hp1", "0.5:4:0.1:0:100:50:10:1:200:20:7000:8000:U:U:U:U:U:U:U"),
        (NODE_9 + ":new", VERSION_9, "pve-node-9.0/hp1", NODE_9.partition("1798149385:")[2]),
        ("pve2.3-vm/100:9:web:running:0:1798149385:1:U:3", VERSION_8, "pve2-vm/100", "1:U:3:U:U:U:U:U:U:U"),
        ("pve-vm-9.0/100:9:web:running:0:1798149385:1", VERSION_9, "pve-vm-9.0/100", "1" + ":U" * 16),
        ("pve2-storage/hp1/local:1798149385:9:1", VERSION_8, "pve2-storage/hp1/local", "9:1"),
        ("pve-storage-9.0/hp1/local:1798149385:9:1", VERSION_9, "pve-storage-9.0/hp1/local", "9:1"),
    ],
)
def test_values_are_stored_in_the_columns_of_the_installed_version(
    line: str, layout: Layout, file: str, values: str
) -> None:
    """Missing columns are unknown, and additional ones are omitted."""
    sample = parse_line(line, layout)
    assert sample is not None
    assert (sample.file, sample.time, sample.values) == (file, 1798149385, f"1798149385:{values}")


@pytest.mark.parametrize(
    "line",
    [
        "other:1:2",
        "pve2-disk/hp1:1798149385:9:1",
        "pve2-storage/../passwd:1798149385:9:1",
        "pve2-storage/hp1/../../x:1798149385:9:1",
        "pve2-storage/hp1/a b:1798149385:9:1",
        "pve2-storage/hp1/local:1798149385:9:1 2",
        "pve2-storage/hp1/local:U:9:1",
        "pve2-storage/hp1/local",
        "pve2-node/hp1:1",
    ],
)
def test_other_lines_are_ignored(line: str) -> None:
    """Neither a path nor a value can contain anything that rrdcached or the file system would interpret."""
    assert parse_line(line, VERSION_8) is None


@pytest.mark.parametrize("text, layout", [("8.4.21", VERSION_8), ("9.2.11", VERSION_9), ("10.0.1", VERSION_9)])
def test_the_layout_is_that_of_the_installed_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, layout: Layout
) -> None:
    file = tmp_path / "pvecfg.pm"
    monkeypatch.setattr(rrd_files, "PROXMOX_VERSION", file)
    assert rrd_files.installed_layout() is VERSION_8
    file.write_text(f"package PVE::pvecfg;\n\nsub version {{\n    return '{text}';\n}}\n")
    assert rrd_files.installed_layout() is layout
