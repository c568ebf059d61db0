"""Root's list of allowed storages, and the import of an image."""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from clusterd.cli.main import call
from clusterd.client import ConfigRefused, Denied, UsageError
from guests.admin import storage
from guests.config.storage import Storages
from guests.qemu import allow_list, folders, image_import, images, paths
from guests.qemu.volumes import Volumes
from tests.guests.site import needs_qemu

LOCAL = os.path.realpath("/var/lib/vz")


@pytest.fixture(autouse=True)
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(paths, "ALLOWED", tmp_path / "allowed")
    monkeypatch.delenv("CLUSTERD_SOCKET", raising=False)
    return tmp_path / "allowed"


def adopt(text: str, only_first: bool = False) -> tuple[list[str], list[str]]:
    reports, warnings = [], []
    storage.allow_configured(lambda: (text, "n1"), reports.append, warnings.append, only_first)
    return reports, warnings


def test_a_host_without_the_file_allows_only_the_default_storage(file: Path) -> None:
    assert allow_list.read_allowed(file) == [LOCAL]


@pytest.mark.parametrize(
    "change", ["file", "directory", pytest.param("owner", marks=[pytest.mark.full, pytest.mark.needs("root")])]
)
def test_a_file_that_others_can_change_allows_nothing(file: Path, change: str) -> None:
    allow_list.write_allowed(file, ["/srv/a"])
    if change == "owner":
        os.chown(file, 1, 1)
    else:
        (file if change == "file" else file.parent).chmod(0o775)
    with pytest.raises(ConfigRefused):
        allow_list.read_allowed(file)


def test_the_configured_storages_of_this_node_are_allowed_and_printed(file: Path) -> None:
    text = "nfs: nas\nlvmthin: a\n\tvgname pve\n\tthinpool data\nzfspool: b\n\tpool r/d\nlvm: c\n\tvgname x\n\tnodes n2"
    reports, warnings = adopt(text)
    assert allow_list.read_allowed(file) == [LOCAL, "/mnt/pve/nas", "lvm:pve", "zfs:r/d"]
    assert ([line.split()[1] for line in reports], warnings) == (["/mnt/pve/nas", "lvm:pve", "zfs:r/d"], [])


def test_a_join_names_the_storages_that_are_not_allowed_and_allows_none(file: Path) -> None:
    """Any member can write storage.cfg, so the output is bounded too."""
    warnings: list[str] = []
    storage.create_list()
    text = "dir: bad\n\tpath /etc\n" + "".join(f"nfs: nas{number}\n" for number in range(100))
    storage.show_unallowed(text, "n1", warnings.append)
    assert allow_list.read_allowed(file) == [LOCAL]
    assert "storage allow" not in warnings[0]
    assert warnings[1].endswith("clusterctl storage allow /mnt/pve/nas0")
    assert len(warnings) == 11
    assert adopt(text, only_first=True) == ([], [])


def test_only_the_first_upgrade_allows_anything(file: Path) -> None:
    adopt("", only_first=True)
    adopt("nfs: nas\n", only_first=True)
    assert allow_list.read_allowed(file) == [LOCAL]


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "//etc",
        "/etc/cron.d",
        "/srv/../etc",
        "/bin",
        "/var/lib",
        "/root/.ssh",
        "/var/lib/clusterd/a",
        "/run",
        "/root",
        "/root/vms",
        "/var/log",
        "/var/cache/apt",
        "/var/lib/apt",
        "/var/backups",
        "/home",
        "/home/anna",
        "/opt",
    ],
)
def test_a_directory_of_the_system_is_not_allowed(file: Path, path: str) -> None:
    _, warnings = adopt(f"dir: evil\n\tpath {path}\n")
    assert (allow_list.read_allowed(file), len(warnings)) == ([LOCAL], 1)


@pytest.mark.parametrize("path", ["/srv", "/tank/vms", "/mnt/pve/a", "/var/lib/vz/b", "/home/anna/vms", "/opt/vms"])
def test_the_usual_places_of_data_can_be_allowed(path: str) -> None:
    assert not allow_list.is_dangerous(path)


def test_a_place_is_allowed_and_withdrawn(file: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    monkeypatch.setattr(storage, "_require_root", lambda: None)
    monkeypatch.delenv("CLUSTERD_SOCKET", raising=False)
    for line in ("allow /srv//guests/", "allow lvm:pve", "allow lvm:pve", "withdraw /var/lib/vz"):
        call(["storage", *line.split()])
    assert "already allowed" in capsys.readouterr().out
    for line in ("/etc", "nas", "/srv/a --socket /lab/n1/clusterd.sock"):
        with pytest.raises(UsageError):
            call(["storage", "allow", *line.split()])
    assert allow_list.read_allowed(file) == ["/srv/guests", "lvm:pve"]


def test_an_import_writes_only_to_an_allowed_storage(tmp_path: Path) -> None:
    (disk := tmp_path / "images/100/a.raw").parent.mkdir(parents=True)
    disk.touch()
    volume = Storages(f"dir: s\n\tpath {tmp_path}\n", "n1").volume("s:100/a.raw")
    with pytest.raises(ConfigRefused, match="has not allowed"):
        image_import.write_image(paths.HostPaths(), image_import.Source("", Path(), "raw", 1), volume, 1)


def test_an_import_into_a_symbolic_link_does_not_suggest_root(tmp_path: Path) -> None:
    lab, volume = paths.HostPaths(tmp_path), Storages("", "n1").volume("local:100/a.raw")
    (disk := Volumes(lab).path(volume)).parent.mkdir(parents=True)
    disk.symlink_to("/etc/passwd")
    with pytest.raises(Denied, match="symbolic links") as refusal:
        image_import.write_image(lab, image_import.Source("", Path(), "raw", 1), volume, 1)
    assert "who else can write" in refusal.value.hint


@pytest.mark.full
@needs_qemu
def test_an_import_on_a_file_server_gives_qemu_only_private_files(tmp_path: Path, monkeypatch) -> None:
    volumes, volume = Volumes(paths.HostPaths(tmp_path)), Storages("", "n1").volume("local:100/a.qcow2")
    volumes.create(volume, 1 << 20)
    (source := tmp_path / "source").write_bytes(b"\7" * 512)
    seen, open_image = set[Path](), images._open

    def record(image: images.ImageFile, *modes: int) -> object:
        seen.add(image.path.readlink())
        return open_image(image, *modes)

    monkeypatch.setattr(images, "_open", record)
    monkeypatch.setattr(folders, "_LOCAL_SYSTEMS", ())
    with ExitStack() as opened:
        lab = paths.HostPaths(tmp_path)
        image_import.write_image(lab, image_import.examine_image(lab, str(source), opened), volume, 1 << 20)
    subprocess.run(["qemu-io", "-c", "read -q -P 7 0 512", volumes.path(volume)], check=True)
    assert seen and not seen & {source, volumes.path(volume)}
