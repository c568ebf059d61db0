"""Images that are not trusted are read only by a confined QEMU."""

from __future__ import annotations

import bz2
import gzip
import lzma
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from clusterd.client import Failed, UsageError
from clusterd.host.children import NOBODY
from guests.qemu import image_import, images
from guests.qemu.images import ImageFile
from guests.qemu.launcher import Launcher
from guests.qemu.other_files import NeedsOtherFile
from guests.qemu.paths import HostPaths
from guests.qemu.volumes import Volumes
from tests.guests.site import needs_qemu
from tests.harness.waiting import wait_until

MIB = 1 << 20
CONTENT = b"\7" * 4096 + bytes(2 * MIB - 8192) + b"\5" * 4096
HANGING = """
import asyncio, pathlib, sys
from guests.qemu import launcher, paths
async def main():
    async with launcher.Launcher(paths.HostPaths(pathlib.Path(sys.argv[1])), None, int).launch_helper("a", {}):
        print(flush=True)
        await asyncio.Event().wait()
asyncio.run(main())
"""


@pytest.fixture
def launcher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Launcher:
    monkeypatch.chdir(tmp_path)
    Path("raw").write_bytes(CONTENT)
    return Launcher(HostPaths(tmp_path), Volumes(HostPaths(tmp_path)), lambda: None)


def run(line: str) -> None:
    subprocess.run(line, shell=True, check=True)


@pytest.mark.parametrize(
    "start",
    [
        b"QFI\xfb\0\0\0\3" + (512).to_bytes(8),
        b"QFI\xfb\0\0\0\3".ljust(79, b"\0") + b"\4",
        b"KDMV\1\0\0\0\3\0\0\0" + bytes(8),
        b'# Disk DescriptorFile\r\n \r\nversion=1\r\nRW 8 FLAT "/etc/passwd" 0\n',
    ],
    ids=["backing", "data", "embedded extents", "extents"],
)
def test_an_image_that_would_open_another_file_is_refused_before_qemu_sees_it(tmp_path: Path, start: bytes) -> None:
    (tmp_path / "image").write_bytes(start)
    with pytest.raises(NeedsOtherFile):
        images.detect_format(tmp_path / "image")


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize(
    "form",
    [
        *("raw", "qcow", "qcow2 -c", "qed", "vmdk", "vmdk -o subformat=streamOptimized", "vhdx", "vdi", "parallels"),
        "vpc -o force_size",
    ],
)
def test_an_image_replaces_the_start_of_a_larger_one(launcher: Launcher, form: str) -> None:
    run(f"qemu-img convert -O {form} raw image")
    Path("target").write_bytes(b"\1" * 3 * MIB)
    source = ImageFile(Path("image"), images.detect_format(Path("image")))
    images.convert_image(launcher, "a", source, ImageFile(Path("target"), "raw"))
    assert Path("target").read_bytes() == CONTENT + b"\1" * MIB
    assert not list(Path("guests/run").iterdir())


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("form", ["qcow", "qed", "vmdk"])
def test_a_backing_file_is_refused_without_being_opened(launcher: Launcher, tmp_path: Path, form: str) -> None:
    run(f"qemu-img convert -O {form} raw base && qemu-img create -q -f {form} -F {form} -b $PWD/base image && rm base")
    with pytest.raises(UsageError, match="refers to other files"), ExitStack() as opened:
        image_import.examine_image(HostPaths(tmp_path), "image", opened)


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("options", ["compat=1.1", "cluster_size=512", "extended_l2=on"])
def test_an_incomplete_download_is_refused(launcher: Launcher, tmp_path: Path, options: str) -> None:
    Path("raw").write_bytes(b"\7" * 2 * MIB)
    run(f"qemu-img convert -O qcow2 -o {options} raw image")
    with ExitStack() as opened:
        assert image_import.examine_image(HostPaths(tmp_path), "image", opened).size == 2 * MIB
    os.truncate("image", MIB)
    with pytest.raises(UsageError, match="is incomplete"), ExitStack() as opened:
        image_import.examine_image(HostPaths(tmp_path), "image", opened)


@pytest.mark.parametrize("pack", [gzip.compress, lzma.compress, bz2.compress])
def test_a_packed_image_is_not_taken_for_a_raw_one(tmp_path: Path, pack: Callable[[bytes], bytes]) -> None:
    (tmp_path / "image").write_bytes(pack(CONTENT))
    with pytest.raises(UsageError, match="is compressed"), ExitStack() as opened:
        image_import.examine_image(HostPaths(tmp_path), str(tmp_path / "image"), opened)


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("form", ["raw", "qcow2", "qcow2 -o cluster_size=2M"])
def test_a_merge_changes_only_the_blocks_that_were_written_or_zeroed(launcher: Launcher, form: str) -> None:
    run(f"qemu-img convert -O {form} raw base && qemu-img create -q -f qcow2 delta 2M")
    run("qemu-io -c 'write -q -z 0 64k' -c 'write -q -P 9 64k 64k' delta")
    for _ in range(2):
        images.merge_image(launcher, "a", Path("delta"), ImageFile(Path("base"), form.split()[0]))
    run("qemu-img convert base merged")
    assert Path("merged").read_bytes() == bytes(65536) + b"\x09" * 65536 + CONTENT[131072:]


@pytest.mark.full
@needs_qemu
def test_an_image_that_cannot_be_read_to_its_end_is_an_error(launcher: Launcher) -> None:
    run("qemu-img convert -c -O qcow2 raw image && cp raw target")
    Path("image").write_bytes(Path("image").read_bytes()[: 5 << 16] + b"\xff" * 65536)
    with pytest.raises(Failed, match="cannot copy"):
        images.convert_image(launcher, "a", ImageFile(Path("image"), "qcow2"), ImageFile(Path("target"), "raw"))


@pytest.mark.system
@pytest.mark.needs("root")
@needs_qemu
def test_the_reader_of_an_image_has_no_rights(launcher: Launcher, tmp_path: Path, monkeypatch) -> None:
    add_source, seen = images._add_source, {}

    async def look(qemu: Any, *words: Any) -> int:
        process = Path(f"/proc/{qemu.process.pid}")
        seen.update(line.split()[:2] for line in (process / "status").read_text().splitlines() if line.split()[1:])
        seen["network"] = (process / "ns/net").readlink()
        return await add_source(qemu, *words)

    monkeypatch.setattr(images, "_add_source", look)
    Path("raw").chmod(0o600)
    with ExitStack() as opened:
        assert image_import.examine_image(HostPaths(tmp_path), "raw", opened).size == len(CONTENT)
    assert [seen[key] for key in ("Uid:", "CapPrm:", "NoNewPrivs:", "Seccomp:")] == [str(NOBODY), "0" * 16, "1", "2"]
    assert seen["network"] != Path("/proc/self/ns/net").readlink()


@pytest.mark.full
@needs_qemu
def test_the_reader_ends_with_a_caller_that_is_killed(tmp_path: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", HANGING, tmp_path], stdout=subprocess.PIPE) as caller:
        assert caller.stdout and caller.stdout.readline()
        qemu = HostPaths(tmp_path).process("a")
        os.kill(caller.pid, signal.SIGKILL)
    assert qemu is not None
    wait_until(lambda: not qemu.exists())
