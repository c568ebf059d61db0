"""A QEMU that its guest has compromised can exhaust neither the host nor the service."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.host.process_stat import read_stat
from guests.config.machine import parse_machine
from guests.qemu import command_line, launcher, output, starter
from guests.qemu.limits import compute_limits
from guests.qemu.monitor import Monitor, QemuGone, QemuRefused
from guests.qemu.paths import HostPaths, Process
from guests.qemu.volumes import Image
from guests.service.transfer.disk_transfer import read_nodes, read_sizes
from tests.harness.waiting import wait_until

MIB, GIB = 1 << 20, 1 << 30
ATTACK = """
import ctypes, errno, fcntl, mmap, os, socket, sys
console, disk = map(int, sys.argv[1:])
def allocate():
    if ctypes.CDLL(None, use_errno=True).fallocate(disk, 1, ctypes.c_long(0), ctypes.c_long(1 << 20)):
        raise OSError(ctypes.get_errno(), "")
for _ in range(100):
    for descriptor in (1, 2, console):
        os.write(descriptor, b"x" * 50_000)
for name, attempt in {
    "disk": lambda: os.pwrite(disk, b"x", 0),
    "beyond": lambda: os.pwrite(disk, b"x", 1 << 30),
    "allocate": allocate,
    "memory": lambda: mmap.mmap(-1, 1 << 30, mmap.MAP_PRIVATE),
    "more": lambda: mmap.mmap(-1, 8 << 30, mmap.MAP_PRIVATE | 0x4000),  # MAP_NORESERVE
    "connect": lambda: socket.socket().connect(("127.0.0.1", 9)),
    "fast": lambda: socket.socket().sendto(b"x", socket.MSG_FASTOPEN, ("127.0.0.1", 9)),
    "address": lambda: fcntl.ioctl(console, 0x8924, bytes(40)),  # SIOCSIFHWADDR; without the filter, ENOTTY
    "persist": lambda: fcntl.ioctl(console, 0x400454CB, 1),  # TUNSETPERSIST
    "attach": lambda: fcntl.ioctl(console, 0x400454CA, bytes(40)),  # TUNSETIFF
    "create": lambda: os.close(os.open("/dev/shm" if os.path.exists("/dev/shm") else "/", os.O_TMPFILE | os.O_WRONLY)),
}.items():
    try:
        attempt()
        os.write(console, f" {name}=ok".encode())
    except OSError as error:
        os.write(console, f" {name}={errno.errorcode[error.errno]}".encode())
"""


def test_the_limits_hold_without_systemd_and_without_the_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Python stands in for QEMU. It keeps its user, who may be the only one that can execute it."""
    paths, is_root = HostPaths(tmp_path), os.geteuid() == 0
    for folder in (paths.run, paths.state):
        folder.mkdir(parents=True)
    (tmp_path / "disk").write_bytes(bytes(512))

    def prepare(_: Path, opened: Any) -> Any:
        console = launcher._keep(opened, launcher._open_log(paths.console(1)))
        modes = os.O_RDONLY, os.O_RDWR
        disk = Image(tuple(os.open(tmp_path / "disk", mode) for mode in modes), "raw", False, False)
        given = launcher.Descriptors({}, {"scsi0": launcher._keep_image(opened, disk)}, {}, console)
        return ["-I", "-S", "-c", ATTACK, str(console), str(disk.descriptors[1])], given

    monkeypatch.setattr(launcher, "find_program", lambda _: os.path.realpath(sys.executable))
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    starting: Any = launcher.Launcher(paths, None, lambda: None)  # type: ignore[arg-type]
    os.waitpid(starting._spawn(paths.run / "1", paths.log(1), None, {}, prepare).pid, 0)
    wait_until(lambda: b"create=" in paths.console(1).read_bytes())
    assert paths.console(1).read_text().split()[1:] == [
        *("disk=ok", "beyond=EFBIG", "allocate=EPERM", "memory=ok", "more=ENOMEM", "connect=EPERM", "fast=EPERM"),
        *("address=EPERM", "persist=EPERM", "attach=EPERM"),
        "create=EROFS" if is_root else "create=ok",
    ]
    for path in (paths.console(1), paths.log(1)):
        assert 0 < path.stat().st_size <= output.LIMIT


@pytest.mark.parametrize(
    ("form", "writable", "least", "most"),
    [("raw", True, 8 * GIB, 10 * GIB), ("qcow2", True, 24 * GIB, 27 * GIB), ("raw", False, 0, GIB)],
)
def test_a_file_may_hold_the_whole_disk_beside_its_snapshots(
    tmp_path: Path, form: str, writable: bool, least: int, most: int
) -> None:
    with (tmp_path / "disk").open("w+b", buffering=0) as file:
        file.write(b"QFI\xfb".ljust(24, b"\0") + (16 * GIB).to_bytes(8))
        file.truncate(8 * GIB)
        image = Image((file.fileno(),) * (1 + writable), form, False, False)
        assert least < compute_limits(None, [image]).file_size < most


@pytest.mark.parametrize("in_memory", [False, True])
def test_a_forged_header_hardly_raises_the_memory_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_memory: bool
) -> None:
    monkeypatch.setattr("guests.qemu.limits._is_in_memory", lambda _: in_memory)
    monkeypatch.setattr(os, "fstatvfs", lambda _: SimpleNamespace(f_blocks=1024, f_frsize=MIB))
    with (tmp_path / "disk").open("w+b", buffering=0) as file:
        file.write(b"QFI\xfb".ljust(24, b"\0") + (1 << 51).to_bytes(8))
        image = Image((file.fileno(),) * 2, "qcow2", False, False)
        assert compute_limits(None, [image]).memory < 5 * GIB


def test_a_unit_gets_its_limits_before_it_becomes_qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[Any] = []

    def systemctl(_: str, *words: str) -> str:
        if words[0] == "start":
            unit.connect(f"/proc/self/fd/{folder}/starter")
        steps.append(words)
        return str(os.getpid())

    monkeypatch.setattr(launcher, "run_program", systemctl)
    monkeypatch.setattr(launcher, "send_launch", lambda *_: steps.append("launch"))
    limits = compute_limits(parse_machine(100, "memory: 8192\ncores: 4"), [])
    folder = os.open(tmp_path, os.O_PATH)
    with socket.socket(socket.AF_UNIX) as unit:
        launcher._start_unit(tmp_path, starter.Launch([], [], 0, None, 0, []), limits)
    os.close(folder)
    memory = 10 * GIB + 256 * MIB
    assert steps[-2][3:] == (f"MemoryMax={memory}", f"MemorySwapMax={memory}", "TasksMax=264")
    assert steps[-1] == "launch"


@asynccontextmanager
async def monitor_of(folder: Path, answer: bytes, on_event: Callable[[str], None]) -> AsyncIterator[Monitor]:
    """Yield the monitor of a QEMU that sends these bytes for each command, with its id in the place of ID."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'{"QMP":{"version":{"qemu":{"major":7,"minor":2,"micro":0},"package":""},"capabilities":[]}}\n')
        with suppress(OSError):
            await reader.read(4096)
            writer.write(b'{"return": {}}\n')
            while request := await reader.read(4096):
                writer.write(answer.replace(b"ID", json.dumps(json.loads(request)["id"]).encode()) + b"\n")
        writer.transport.abort()

    async with await asyncio.start_unix_server(serve, sock=launcher.sockets.listen(str(folder / "monitor"))):
        monitor = Monitor(folder / "monitor", on_event)
        try:
            yield monitor
        finally:
            await monitor.close()


@pytest.mark.parametrize(
    ("command", "value"),
    [
        ("query-status", []),
        ("query-status", {"status": ["running"]}),
        ("query-status", {"status": "running", "more": "x" * 2 * MIB}),
        ("query-jobs", [{"id": "a", "status": "ready", "current-progress": 1, "total-progress": 1}] * 600),
        ("query-migrate", {"ram": {"dirty-sync-count": 1 << 70, "remaining": 0, "total": 0}}),
        ("query-migrate", {"ram": {"dirty-sync-count": 1 << 62, "remaining": 0, "total": 0}}),
        ("qom-get", "../../etc/shadow"),
    ],
    ids=["shape", "type", "size", "count", "number", "summand", "path"],
)
async def test_an_invalid_answer_counts_as_none(tmp_path: Path, command: str, value: object) -> None:
    async with monitor_of(tmp_path, b'{"id": ID, "return": %s}' % json.dumps(value).encode(), print) as monitor:
        with pytest.raises(QemuGone):
            await monitor.execute(command)


async def test_a_flood_of_events_leaves_time_for_other_work(tmp_path: Path) -> None:
    events: list[str] = []
    flooded = asyncio.Event()
    flood = b'{"event": "STOP"}\n' * 5000
    async with monitor_of(tmp_path, flood, lambda name: (events.append(name), flooded.set())) as monitor:
        asking = asyncio.create_task(monitor.execute("query-status"))
        await flooded.wait()
        asking.cancel()
        assert len(events) < 100


@pytest.mark.parametrize("answer", [b"x" * MIB, b"[" * 9999 + b"\n", b"7\n", b'{"id": 1, "return": 7}\n'], ids=len)
def test_the_shutdown_of_the_host_survives_any_answer(tmp_path: Path, answer: bytes) -> None:
    def serve() -> None:
        with listener.accept()[0] as connection, suppress(OSError):
            connection.sendall(answer)
            while connection.recv(4096):
                pass

    with launcher.sockets.listen(str(tmp_path / "power")) as listener:
        listener.setblocking(True)
        threading.Thread(target=serve, daemon=True).start()
        folder = os.open(tmp_path, os.O_PATH)
        assert starter.execute_once(Path(f"/proc/self/fd/{folder}"), "query-status") == {}
        os.close(folder)


async def test_qemu_does_not_choose_the_size_of_volumes_on_other_nodes() -> None:
    async def lie(*_: object) -> object:
        return [{"node-name": "scsi0", "image": {"virtual-size": 1 << 50}}]

    instance: Any = SimpleNamespace(sizes={"scsi0": 512}, execute=lie)
    assert read_sizes(instance, ["scsi0"]) == {"scsi0": 512}


async def test_a_refusal_is_one_printable_line(tmp_path: Path) -> None:
    answer = rb'{"id": ID, "error": {"class": "GenericError", "desc": "a\nb\u001bc\ud800"}}'
    async with monitor_of(tmp_path, answer, print) as monitor:
        with pytest.raises(QemuRefused) as refusal:
            await monitor.execute("cont")
    assert refusal.value.message == "QEMU: abc"


async def test_a_disk_that_qemu_denies_is_no_internal_error() -> None:
    async def deny(*_: object) -> object:
        return []

    instance: Any = SimpleNamespace(execute=deny)
    with pytest.raises(QemuGone, match="scsi0"):
        (await read_nodes(instance))["scsi0"]


def test_a_lock_on_a_cd_image_keeps_no_other_guest_from_starting() -> None:
    machine = parse_machine(100, "ide2: local:iso/a.iso,media=cdrom\nide0: local:100/vm-100-disk-0.raw")
    images = {"ide2": Image((5,), "raw", False, False), "ide0": Image((6, 7), "raw", False, False)}
    given = command_line.Descriptors({"monitor": 3, "power": 4}, images, {})
    nodes = [json.loads(one) for one in command_line.guest_arguments(machine, given, incoming=False) if one[0] == "{"]
    assert {node["node-name"]: node["file"]["locking"] for node in nodes} == {"ide2": "off", "ide0": "on"}


def test_a_vm_locks_neither_its_template_nor_a_read_only_disk() -> None:
    machine = parse_machine(100, "scsi0: local:100/a.qcow2\nscsi1: local:99/b.raw,ro=1")
    base = Image((5,), "qcow2", False, False)
    images = {"scsi0": Image((6, 7), "qcow2", False, False, base=base), "scsi1": Image((8,), "raw", False, False)}
    given = command_line.Descriptors({"monitor": 3, "power": 4}, images, {})
    arguments = command_line.guest_arguments(machine, given, incoming=False)
    clone, read_only = [json.loads(one) for one in arguments if one[0] == "{"]
    assert [node["file"]["locking"] for node in (clone, clone["backing"], read_only)] == ["on", "off", "off"]


def test_a_qemu_whose_threads_keep_changing_has_not_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """A listing of its threads stops at one that ends meanwhile, and then has only the main thread."""
    code = "import ctypes, os, threading; threading.Thread(target=os.read, args=(0, 1)).start()"
    code += "; ctypes.CDLL(None).pthread_exit(0)"
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", code], stdin=subprocess.PIPE) as child:
        wait_until(lambda: read_stat(child.pid).ended)
        process = Process(child.pid, read_stat(child.pid).start)
        monkeypatch.setattr(os, "listdir", lambda _: [str(child.pid)])
        assert process.exists()
        child.kill()
        wait_until(lambda: not process.exists())
