"""Starts QEMU in a sandbox, and finds the running QEMU processes after clusterd-guests restarts.

The sandbox gives QEMU no root privileges and no access to files or the network. With systemd, each QEMU process runs in
an instance of clusterd-guest@.service, with its own user, control group and sandbox. Without systemd, and in labs, it
is an ordinary process. If root starts that process, it runs as `nobody` in an empty network namespace.

In both cases, starter.py executes QEMU and applies the limits that do not require a control group.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from clusterd.client import ConfigRefused, Failed
from clusterd.control import sockets
from clusterd.host.children import NOBODY
from clusterd.host.process_stat import read_stat
from clusterd.host.program import module_command, module_environment
from guests.config.devices import EFI_DISK, TPM_DISK
from guests.config.machine import Machine
from guests.config.storage import Volume
from guests.qemu import command_line, media
from guests.qemu.answers import clean_text
from guests.qemu.command_line import FIRMWARE, Descriptors
from guests.qemu.instance import Instance
from guests.qemu.limits import Limits, compute_limits, read_size
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import HostPaths, Process, write_record
from guests.qemu.programs import QEMU, find_program, run_program
from guests.qemu.starter import Launch, send_launch
from guests.qemu.tap import open_tap
from guests.qemu.volumes import Image, Volumes

_KVM, _CGROUPS = Path("/dev/kvm"), Path("/sys/fs/cgroup")
_START_TIMEOUT = 60.0
_NO_GUEST = {"text": "", "down": 0}


def unit_of(name: str) -> str:
    return f"clusterd-guest@{name}.service"


def check_hardware(machine: Machine) -> None:
    """Raise ConfigRefused if this host or its QEMU does not support a guest's hardware. Blocks for a moment."""
    find_program(QEMU)
    if machine.kvm and not _KVM.exists():
        command = f"clusterctl guest set {machine.vmid} kvm=0"
        hint = f"enable virtualization in the host's firmware, or emulate the CPU with `{command}`"
        raise ConfigRefused(f"{machine.vmid}.conf: kvm: this host has no {_KVM}", hint)
    if machine.firmware:
        media.find_code(machine.firmware)
    if machine.disk(TPM_DISK):
        find_program("swtpm")
    if machine.seed:
        find_program("genisoimage")
    if machine.chipset not in ("pc", "q35"):
        known = [line.partition(" ")[0] for line in run_program(QEMU, "-machine", "help").splitlines()]
        if machine.chipset not in known:
            hint = f"use `machine: {'q35' if 'q35' in machine.chipset else 'pc'}`, or install a newer QEMU"
            raise ConfigRefused(f"{machine.vmid}.conf: machine: this host's QEMU lacks {machine.chipset}", hint)


class Launcher:
    """Starts and finds the QEMU processes on this host.

    on_change: called when a QEMU process changes its run state or exits.
    """

    def __init__(self, paths: HostPaths, volumes: Volumes, on_change: Callable[[], None]) -> None:
        self._paths = paths
        self._volumes = volumes
        self._on_change = on_change
        self.uses_systemd = not paths.in_lab and Path("/run/systemd/system").is_dir()

    def find_running(self) -> dict[str, Instance]:
        """Return the running QEMU processes by name, and remove the runtime files of those that have exited."""
        found = {}
        for folder in filter(Path.is_dir, self._paths.run.iterdir()):
            if process := self._paths.process(folder.name):
                found[folder.name] = Instance(folder, process, self._on_change)
            else:
                shutil.rmtree(folder)
        return found

    async def launch_guest(
        self, machine: Machine, text: str, volumes: Mapping[str, Volume], *, incoming: bool, grace_period: int
    ) -> Instance:
        """Start a guest's QEMU, paused. Raises ClientError and OSError.

        text:     the guest's configuration file.
        volumes:  disk key -> volume.
        incoming: True if the guest is migrating to this node.
        patience: seconds without a majority after which the guest is killed; 0 if the guest is not protected.
        """
        record = {"text": text, "down": machine.startup.down, "level": machine.level, "incoming": incoming}
        prepare = partial(self._prepare_guest, machine, volumes, incoming, grace_period)
        return await self._launch(self._paths.log(machine.vmid), str(machine.vmid), machine, record, prepare)

    async def launch_disks(self, vmid: int, images: Mapping[str, Callable[[], Image]]) -> Instance:
        """Start a QEMU process that only copies disks. Raises ClientError or OSError on failure.

        images: block node name -> a function that opens the image for that node. The functions are called in a thread.
        """
        prepare = partial(_prepare_disks, images, None)
        return await self._launch(self._paths.log(vmid), f"{vmid}-disks", None, _NO_GUEST, prepare)

    @asynccontextmanager
    async def launch_helper(self, name: str, images: Mapping[str, Callable[[], Image]]) -> AsyncIterator[Instance]:
        """Start a QEMU process that only copies disks, and yield it.

        QEMU exits when the `with` block ends or the calling process exits. It leaves no files behind.
        """
        folder = self._paths.run / name
        self._paths.run.mkdir(0o700, parents=True, exist_ok=True)
        with ExitStack() as opened:
            theirs, _ = (_keep(opened, end) for end in os.pipe())
            prepare = partial(_prepare_disks, images, theirs)
            instance = await self._launch(folder / "log", name, None, _NO_GUEST, prepare)
            try:
                yield instance
            finally:
                await instance.quit()
                await asyncio.to_thread(self._clear, folder)

    def _prepare_guest(
        self,
        machine: Machine,
        volumes: Mapping[str, Volume],
        incoming: bool,
        grace_period: int,
        folder: Path,
        opened: ExitStack,
    ) -> tuple[list[str], Descriptors]:
        check_hardware(machine)
        if grace_period:
            write_record(folder / "patience", grace_period)
        images = {
            disk.key: _keep_image(
                opened, self._volumes.open(volumes[disk.key], direct=disk.direct, read_only=disk.read_only)
            )
            for disk in machine.disks
            if disk.volume
        }
        for disk in (disk for disk in machine.disks if disk.seed):
            images[disk.key] = _keep_image(opened, media.open_seed(machine.seed, folder))
        if machine.firmware:
            images[FIRMWARE] = _keep_image(opened, media.open_code(machine.firmware))
            images[EFI_DISK] = images.get(EFI_DISK) or _keep_image(opened, media.open_variables(machine.firmware))
        tpm = [opened.enter_context(end).fileno() for end in socket.socketpair()] if TPM_DISK in images else []
        taps = {}
        for nic in machine.nics:
            name = "tap%d" if self._paths.in_lab else f"tap{machine.vmid}i{nic.index}"  # a lab's nodes share a host
            tap = taps[nic.key] = open_tap(name, nic, vhost=machine.kvm and nic.model == "virtio")
            for descriptor in filter(None, (tap.descriptor, tap.vhost)):
                _keep(opened, descriptor)
        console = self._paths.console(machine.vmid)
        console.unlink(missing_ok=True)
        ports = [*(f"serial{number}" for number in machine.serials), *(["agent"] if machine.agent else [])]
        output = _keep(opened, _open_log(console)) if machine.serials else None
        given = Descriptors(_listen(folder, opened, ports), images, taps, output, tpm=tuple(tpm))
        return command_line.guest_arguments(machine, given, incoming=incoming), given

    async def _launch(
        self,
        log: Path,
        name: str,
        machine: Machine | None,
        record: Mapping[str, object],
        prepare: Callable[[Path, ExitStack], tuple[list[str], Descriptors]],
    ) -> Instance:
        """Start QEMU, and wait until its monitor responds.

        prepare: a function that opens QEMU's file descriptors and returns its command-line arguments.
        """
        folder = self._paths.run / name
        if self._paths.process(name):
            raise Failed(f"an earlier QEMU process ({name}) has not exited", "check whether its storage hangs")
        before = log.stat().st_size if log.exists() and log.parent != folder else 0
        process = await asyncio.to_thread(self._spawn, folder, log, machine, record, prepare)
        instance = Instance(folder, process, self._on_change)
        try:
            instance.status = (await instance.execute("query-status", timeout=_START_TIMEOUT))["status"]
        except QemuGone as error:
            await instance.kill()
            await instance.wait_for_output()
            raise Failed(f"QEMU did not start: {last_message(log, before) or error.message}") from None
        return instance

    def _clear(self, folder: Path) -> None:
        """Remove the directory of a QEMU that has exited.

        Its systemd unit is stopped first, because the unit needs the directory while it is stopping.
        """
        if self.uses_systemd:
            run_program("systemctl", "stop", unit_of(folder.name))
        shutil.rmtree(folder, ignore_errors=True)

    def _spawn(
        self,
        folder: Path,
        log_path: Path,
        machine: Machine | None,
        record: Mapping[str, object],
        prepare: Callable[[Path, ExitStack], tuple[list[str], Descriptors]],
    ) -> Process:
        self._clear(folder)
        folder.mkdir(0o700)
        (folder / "keys").mkdir()
        (folder / "keys").chmod(0o755)  # QEMU's user reaches it only through the descriptor
        with ExitStack() as opened:
            arguments, given = prepare(folder, opened)
            keys = _keep(opened, os.open(folder / "keys", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))
            images = [descriptor for image in given.images.values() for descriptor in image.all_descriptors]
            taps = [descriptor for tap in given.taps.values() for descriptor in (tap.descriptor, tap.vhost)]
            descriptors = [keys, *given.sockets.values(), *images, *given.tpm]
            descriptors += filter(None, [*taps, given.console, given.lifeline])
            sizes = {key: read_size(image) for key, image in given.images.items()}
            found = {"keys": keys, "sizes": sizes, "taps": {key: tap.name for key, tap in given.taps.items()}}
            write_record(folder / "launch", {**record, "since": int(time.time()), **found})
            log = _keep(opened, _open_log(log_path))
            lock = _keep(opened, os.open(folder / "output", os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o600))
            fcntl.flock(lock, fcntl.LOCK_EX)
            limits = compute_limits(machine, given.images.values())
            resources = [(resource.RLIMIT_FSIZE, limits.file_size), (resource.RLIMIT_CORE, 0)]
            command = [find_program(QEMU), *arguments]
            launch = Launch(command, descriptors, log, given.console, lock, resources, given.lifeline)
            if machine and (state := machine.disk(TPM_DISK)):
                swtpm = [find_program("swtpm"), "socket", *(["--tpm2"] if state.version == "v2.0" else [])]
                launch = launch._replace(tpm=(swtpm, given.tpm[1], given.images[TPM_DISK].descriptors[-1]))
            return (_start_unit if self.uses_systemd else _start_process)(folder, launch, limits)


def _prepare_disks(
    images: Mapping[str, Callable[[], Image]], lifeline: int | None, folder: Path, opened: ExitStack
) -> tuple[list[str], Descriptors]:
    """Open the file descriptors for a QEMU process that only copies disks, and return its command-line arguments."""
    kept = {key: _keep_image(opened, open_image()) for key, open_image in images.items()}
    given = Descriptors(_listen(folder, opened, []), kept, {}, lifeline=lifeline)
    return command_line.disks_arguments(folder.name, given), given


def _attach_lifeline(launch: Launch, process: Process) -> None:
    """Make the kernel kill QEMU when the write end of the pipe `launch.lifeline` is closed.

    The pipe is set up for signal-driven I/O, with SIGKILL in place of SIGIO (fcntl(2)).
    """
    if launch.lifeline is not None:
        fcntl.fcntl(launch.lifeline, fcntl.F_SETOWN, process.pid)
        fcntl.fcntl(launch.lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(launch.lifeline, fcntl.F_SETFL, os.O_ASYNC)


def _start_unit(folder: Path, launch: Launch, limits: Limits) -> Process:
    unit = unit_of(folder.name)
    with sockets.listen(str(folder / "starter"), 0o600) as listener:
        listener.settimeout(_START_TIMEOUT)
        run_program("systemctl", "start", unit)
        pid = run_program("systemctl", "show", "--value", "--property=MainPID", unit)
        process = _record_process(folder, int(pid))
        _attach_lifeline(launch, process)
        with listener.accept()[0] as connection:
            write_record(folder / "starter", None)  # systemd opens it for ExecStop too
            settings = f"MemoryMax={limits.memory}", f"MemorySwapMax={limits.memory}", f"TasksMax={limits.tasks}"
            run_program("systemctl", "set-property", "--runtime", unit, *settings)
            send_launch(connection, launch if _can_limit_memory() else _limit_mappings(launch, limits))
    return process


def _start_process(folder: Path, launch: Launch, limits: Limits) -> Process:
    if os.geteuid() == 0:
        groups = f"--groups={_KVM.stat().st_gid}" if _KVM.exists() and _KVM.stat().st_gid else "--clear-groups"
        user = [f"--reuid={NOBODY}", f"--regid={NOBODY}", groups, "--no-new-privs"]
        sandbox = [find_program("unshare"), "--net", "--ipc", find_program("setpriv"), *user]
        launch = launch._replace(command=[*sandbox, *launch.command])
    connection, theirs = socket.socketpair()
    with connection:
        with theirs:
            command, given, log = [*module_command("guests"), "qemu"], theirs.fileno(), launch.log
            child = subprocess.Popen(command, stdin=given, stdout=log, stderr=log, cwd="/", env=module_environment())
        child.returncode = 0  # prevents a warning: Instance waits for it, or it outlives this process
        process = _record_process(folder, child.pid)
        _attach_lifeline(launch, process)
        send_launch(connection, _limit_mappings(launch, limits))
    return process


def _can_limit_memory() -> bool:
    """Return True if the cgroup memory controller is available, in either cgroup v1 or v2."""
    listed = _CGROUPS / "cgroup.controllers"
    return "memory" in listed.read_text().split() if listed.exists() else (_CGROUPS / "memory").is_dir()


def _limit_mappings(launch: Launch, limits: Limits) -> Launch:
    return launch._replace(limits=[*launch.limits, (resource.RLIMIT_DATA, limits.mapped)])


def _record_process(folder: Path, pid: int) -> Process:
    process = Process(pid, read_stat(pid).start)
    write_record(folder / "process", process)
    return process


def _listen(folder: Path, opened: ExitStack, ports: list[str]) -> dict[str, int]:
    listeners: dict[str, socket.socket] = {
        name: opened.enter_context(sockets.listen(str(folder / name), 0o600)) for name in ("monitor", "power", *ports)
    }
    return {name: listener.fileno() for name, listener in listeners.items()}


def _keep(opened: ExitStack, descriptor: int) -> int:
    opened.callback(os.close, descriptor)
    return descriptor


def _keep_image(opened: ExitStack, image: Image) -> Image:
    opened.callback(image.close)
    return image


def _open_log(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)


def last_message(log: Path, offset: int, *, only_errors: bool = False) -> str:
    """Return the last error message in QEMU's log after `offset`.

    The prefix that QEMU adds, consisting of its program name and the offending option, is removed.

    only_errors: False to return any last line if QEMU has written no error.
    """
    with suppress(OSError), log.open("rb") as file:
        file.seek(offset)
        lines = (text := file.read(65536).decode(errors="replace")).splitlines()
        if "support requested features" in text:  # fixed format
            lacking = ", ".join(re.findall(r"requested feature: \S*?[A-D]X\.(\S+)", text)[:20])  # fixed format
            return f"cpu: this host's CPUs lack {lacking or 'some of its features'}"
        lines = [line for line in lines if ": info: " not in line]
        errors = [line for line in lines if f"{QEMU}:" in line and "warning:" not in line]
        errors = errors or ([] if only_errors else lines[-1:])
        return clean_text(errors[-1].rpartition(f"{QEMU}: ")[2].rpartition("}: ")[2][-300:]) if errors else ""
    return ""
