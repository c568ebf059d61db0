"""Forged images neither fill a storage nor reveal other files, whether they are imported, restored or cloned."""

from __future__ import annotations

import asyncio
import os
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

from clusterd.client import Failed, UsageError
from guests.config.storage import Storages
from guests.qemu import folders, image_import, images
from guests.qemu import volumes as volumes_module
from guests.qemu.free_space import RESERVE, AlmostFull, Space, require_space, space_of, wait_until_full
from guests.qemu.paths import HostPaths
from guests.qemu.volumes import Volumes
from tests.guests.site import Site, needs_qemu

MIB = 1 << 20
GIB = 1 << 30
TIB = 1 << 40
STORAGES = Storages("zfspool: tank\n\tpool tank\n\nlvmthin: thin\n\tvgname pve\n\tthinpool data\n", "n1")


def create(path: Path, form: str, size: int, *options: str, written: str = "64k") -> None:
    """Create an image that has data only at its start."""
    subprocess.run(["qemu-img", "create", "-q", "-f", form, *options, path, str(size)], check=True)
    subprocess.run(["qemu-io", "-f", form, "-c", f"write -q -P 7 0 {written}", path], check=True)


def forge(path: Path, form: str, size: int) -> None:
    """Create an image whose tables all point to its first block."""
    create(path, form, size)
    image = bytearray(path.read_bytes())

    def read(layout: str, offset: int) -> int:
        return struct.unpack_from(layout, image, offset)[0]

    def repeat(offset: int, width: int, count: int) -> None:
        image[offset : offset + width * count] = image[offset : offset + width] * count

    if form == "qcow2":
        repeat(read("!Q", read("!Q", 40)) & ~(1 << 63), 8, 8192)
        repeat(read("!Q", 40), 8, read("!I", 36))
    elif form == "qed":
        repeat(read("<Q", read("<Q", 40)), 8, 32768)
    elif form == "vmdk":
        directory = read("<Q", 56) * 512
        repeat(read("<I", directory) * 512, 4, 512)
        repeat(directory, 4, size // (32 * MIB))
    elif form == "vdi":
        repeat(read("<I", 0x154), 4, read("<I", 0x180))
    elif form == "vpc":
        repeat(read("!Q", 512 + 16), 4, read("!I", 512 + 28))
    elif form == "parallels":
        repeat(64, 4, read("<I", 32))
    elif form == "vhdx":
        repeat(read("<Q", (192 << 10) + 32), 8, 64)
    path.write_bytes(image)


def examine(folder: Path) -> image_import.Source:
    with ExitStack() as opened:
        return image_import.examine_image(HostPaths(folder), str(folder / "image"), opened)


@pytest.mark.parametrize(
    ("form", "size", "data"), [("qcow2", TIB, TIB), ("vdi", GIB, GIB), ("qcow2", 1 << 50, 0)], ids=str
)
def test_an_image_must_be_in_proportion_to_its_file(monkeypatch, form: str, size: int, data: int) -> None:
    async def count_data(*_: object) -> int:
        return data

    monkeypatch.setattr(images, "count_data", count_data)
    with pytest.raises(images.Implausible):
        asyncio.run(images._check_plausible(None, images.ImageFile(Path(), form), size, MIB))


@pytest.mark.parametrize(
    ("storage", "printed", "is_full"),
    [
        ("tank", f"{GIB}\n", False),
        ("tank", f"{MIB}\n", True),
        ("thin", f"  {TIB} 50,00  10,00\n", False),
        ("thin", f"  {10 * TIB} 99.99  10.00\n", True),
        ("thin", f"  {TIB} 50.00  96.00\n", True),
        ("thin", f"  {TIB}\n", False),  # the pool is not active
    ],
)
def test_a_pool_keeps_its_reserve(tmp_path: Path, monkeypatch, storage: str, printed: str, is_full: bool) -> None:
    monkeypatch.setattr(volumes_module, "run_program", lambda *_: printed)
    space = space_of(Volumes(HostPaths(tmp_path)), STORAGES.volume(f"{storage}:vm-100-disk-0"))
    if is_full:
        assert f"storage {storage} is almost full" in asyncio.run(wait_until_full([space])).message
    else:
        require_space(space)


def test_a_private_copy_keeps_holes_and_the_reserve(tmp_path: Path) -> None:
    source = tmp_path / "source"
    with source.open("wb") as file:
        for offset in (0, 9 * MIB + 1):
            file.seek(offset)
            file.write(b"\7" * 5000)
        file.truncate(12 * MIB)

    image_import._copy_file(source, tmp_path / "copy", Space("", "", lambda: GIB))
    assert (tmp_path / "copy").read_bytes() == source.read_bytes()
    assert (tmp_path / "copy").stat().st_blocks * 512 < MIB
    with pytest.raises(AlmostFull):
        image_import._copy_file(source, tmp_path / "copy", Space("", "", lambda: MIB))


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("form", ["qcow2", "qed", "vmdk", "vdi", "vpc", "parallels", "vhdx"])
def test_a_large_image_is_refused_only_if_it_repeats_its_blocks(tmp_path: Path, form: str) -> None:
    create(tmp_path / "image", form, 100 * GIB)
    assert examine(tmp_path).size >= 100 * GIB
    forge(tmp_path / "image", form, 100 * GIB)
    with pytest.raises(UsageError, match="claims at least"):
        examine(tmp_path)


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize(
    "form", ["qcow2 -c", "qcow2 -c -o compression_type=zstd", "qcow -c", "vmdk -o subformat=streamOptimized"]
)
def test_a_compressed_image_is_refused_only_if_it_does_not_fit(tmp_path: Path, monkeypatch, form: str) -> None:
    create(tmp_path / "plain", "qcow2", GIB, written="64M")
    subprocess.run(f"qemu-img convert -O {form} plain image || test -s image", shell=True, cwd=tmp_path, check=True)
    source = examine(tmp_path)
    assert source.growth > 48 * MIB

    volume = STORAGES.volume("local:100/a.raw")
    Volumes(HostPaths(tmp_path)).create(volume, GIB)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=RESERVE + 32 * MIB))
    with pytest.raises(AlmostFull, match="needs at least"):
        image_import.write_image(HostPaths(tmp_path), source, volume, GIB)


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("is_local", [True, False], ids=["storage", "temporary file"])
def test_an_import_ends_when_the_reserve_is_reached(tmp_path: Path, monkeypatch, is_local: bool) -> None:
    forge(tmp_path / "image", "qcow2", 4 * GIB)
    source = image_import.Source("image", tmp_path / "image", "qcow2", 4 * GIB)  # as if it had passed the check
    volume = STORAGES.volume("local:100/a.qcow2")
    Volumes(HostPaths(tmp_path)).create(volume, 4 * GIB)

    free = iter([RESERVE] * 5)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=next(free, 0)))
    if not is_local:
        monkeypatch.setattr(folders, "_LOCAL_SYSTEMS", ())
    with pytest.raises(Failed, match="storage local is almost" if is_local else "the directory .* is almost"):
        image_import.write_image(HostPaths(tmp_path), source, volume, 4 * GIB)
    assert not list((tmp_path / "guests/run").iterdir())


def back_up(site: Site, vmid: int) -> tuple[str, Path]:
    """Return the name of a new backup on the shared storage, and its directory."""
    name = site.run("backup", vmid, "shared")["backup"]
    return name, site.folder / "shared/dump" / name.partition("/")[2]


def check_nothing_is_left(site: Site, vmid: int) -> None:
    assert "no guest" in site.attempt("status", vmid).fails(7)
    assert not list(site.folder.glob(f"**/vm-{vmid}-disk-*"))


@pytest.mark.full
@needs_qemu
def test_an_image_that_repeats_its_blocks_is_neither_imported_nor_restored(site: Site) -> None:
    name, folder = back_up(site, site.add_guest())
    image = folder / "ide0.qcow2"
    old_size = image.stat().st_size
    forge(image, "qcow2", 2 * GIB)
    manifest = folder / "backup.json"
    manifest.write_text(manifest.read_text().replace(str(old_size), str(image.stat().st_size)))
    subprocess.run("sha256sum backup.json guest.conf ide0.qcow2 > SHA256SUMS", shell=True, cwd=folder, check=True)

    new = site.next_vmid()
    assert "is damaged or forged: ide0 claims at least" in site.attempt("restore", name, new).fails(1)
    check_nothing_is_left(site, new)
    assert "claims at least" in site.attempt("create", new, "--import", image).fails(2)
    check_nothing_is_left(site, new)


@pytest.fixture(params=["another disk", "a file that QEMU can see"])
def victim(request: pytest.FixtureRequest) -> Iterator[Path]:
    """Yield a file outside all storages that every user may read."""
    if request.param != "another disk":
        yield Path("/usr/bin/env")
        return
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as file:
        file.write(os.urandom(MIB))
        file.flush()
        os.fchmod(file.fileno(), 0o644)
        yield Path(file.name)


def point_to(image: Path, victim: Path, size: int, scratch: Path) -> None:
    """Rewrite an image in place, so that its data is the content of `victim`."""
    options = f"data_file={scratch}/data,data_file_raw=on"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", "-o", options, scratch / "new", str(size)], check=True)
    subprocess.run(["qemu-img", "amend", "-o", f"data_file={victim}", scratch / "new"], check=True)
    image.write_bytes((scratch / "new").read_bytes())


@pytest.mark.full
@needs_qemu
@pytest.mark.parametrize("command", ["restore", "clone"])
def test_a_header_that_is_rewritten_after_its_check_fails_the_copy(
    site: Site, tmp_path: Path, victim: Path, command: str
) -> None:
    vmid = site.add_guest(3, shared=True, form="qcow2")
    source: object = vmid
    image = site.images(vmid, None) / f"vm-{vmid}-disk-0.qcow2"
    if command == "restore":
        source, folder = back_up(site, vmid)
        image = folder / "ide0.qcow2"

    new = site.next_vmid()
    with site.holding(3, "opened") as reached:
        copying = site.begin(command, source, new)
        reached()
        point_to(image, victim, int.from_bytes(image.read_bytes()[24:32]), tmp_path)

    # QEMU fails by itself if its sandbox hides the file.
    error = copying.fails(1)
    assert "refers to other files" in error or (str(victim) in error and not victim.is_relative_to("/usr"))
    check_nothing_is_left(site, new)
