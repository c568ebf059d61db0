"""Starts QEMU in a sandbox, and finds the running QEMU processes after clusterd-guests restarts.

The sandbox gives QEMU no root privileges and no access to files or the network. With systemd, each QEMU process runs in
an instance of clusterd-guest@.service, with its own user, control group and sandbox. Without systemd, and in labs, it
is an ordinary process. If root starts that process, it runs as `nobody`, with an empty root directory and network.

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
from guests.qemu.monitor import QemuGone, QemuRefused
from guests.qemu.other_files import NeedsOtherFile, count_nodes, require_no_other_file
from guests.qemu.paths import HostPaths, Process, read_record, write_record
from guests.qemu.programs import QEMU, find_program, run_program
from guests.qemu.starter import Launch, send_launch
from guests.qemu.tap import Tap, open_tap
from guests.qemu.volumes import Image, Volumes

_KVM = Path("/dev/kvm")
_CGROUPS = Path("/sys/fs/cgroup")
_START_TIMEOUT = 60.0  # seconds
_MAX_LOG = 65536  # bytes that are searched for an error message
_NO_GUEST = {"text": "", "down": 0}
"""The fields of the file `launch` for a QEMU process that runs no VM."""

_Prepare = Callable[[Path, ExitStack], tuple[list[str], Descriptors]]
"""A function that opens QEMU's file descriptors, and returns QEMU's arguments and those descriptors.

It gets QEMU's directory, and an ExitStack that closes the descriptors in this process once QEMU has them.
"""


def unit_of(name: str) -> str:
    return f"clusterd-guest@{name}.service"


def check_hardware(machine: Machine) -> None:
    """Raise ConfigRefused if this host or its QEMU does not support a VM's hardware. Blocks for a moment."""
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
        listing = run_program(QEMU, "-machine", "help")
        supported = [line.partition(" ")[0] for line in listing.splitlines()]
        if machine.chipset not in supported:
            family = "q35" if "q35" in machine.chipset else "pc"
            hint = f"use `machine: {family}`, or install a newer QEMU"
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
        running = {}
        for folder in self._paths.run.iterdir():
            if not folder.is_dir():
                continue
            if process := self._paths.process(folder.name):
                running[folder.name] = Instance(folder, process, self._on_change)
            else:
                shutil.rmtree(folder)
        return running

    async def launch_guest(
        self, machine: Machine, text: str, volumes: Mapping[str, Volume], *, incoming: bool, grace_period: int
    ) -> Instance:
        """Start a VM's QEMU, paused. Raises ClientError and OSError.

        text:         the VM's configuration file.
        volumes:      disk key -> volume.
        incoming:     True if the VM is migrating to this node.
        grace_period: seconds without a majority after which the VM is killed; 0 if it is not an HA guest.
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
            # Only this process has the write end, so the pipe closes even if this process is killed.
            lifeline, write_end = os.pipe()
            _keep(opened, lifeline)
            _keep(opened, write_end)

            prepare = partial(_prepare_disks, images, lifeline)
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
        """Open the file descriptors for a VM's QEMU. With the first four arguments bound, this is a `_Prepare`."""
        check_hardware(machine)

        # The fencer must know an HA guest from the moment its process exists.
        if grace_period:
            write_record(folder / "patience", grace_period)

        images = self._open_images(machine, volumes, folder, opened)
        tpm_sockets: tuple[int, ...] = ()
        if TPM_DISK in images:
            tpm_sockets = tuple(opened.enter_context(end).fileno() for end in socket.socketpair())
        taps = self._open_taps(machine, opened)

        console_path = self._paths.console(machine.vmid)
        console_path.unlink(missing_ok=True)
        console = _keep(opened, _open_log(console_path)) if machine.serials else None

        ports = [f"serial{number}" for number in machine.serials]
        if machine.agent:
            ports.append("agent")
        listeners = _listen(folder, opened, ports)

        given = Descriptors(listeners, images, taps, console, tpm=tpm_sockets)
        return command_line.guest_arguments(machine, given, incoming=incoming), given

    def _open_images(
        self, machine: Machine, volumes: Mapping[str, Volume], folder: Path, opened: ExitStack
    ) -> dict[str, Image]:
        """Open a VM's disks, its seed for cloud-init and its firmware. Their order here numbers QEMU's fd sets."""
        images = {}
        for disk in machine.disks:
            if disk.volume:
                image = self._volumes.open(volumes[disk.key], direct=disk.direct, read_only=disk.read_only)
                images[disk.key] = _keep_image(opened, image)

        for disk in machine.disks:
            if disk.seed:
                images[disk.key] = _keep_image(opened, media.open_seed(machine.seed, folder))

        if machine.firmware:
            images[FIRMWARE] = _keep_image(opened, media.open_code(machine.firmware))
            if EFI_DISK not in images:
                images[EFI_DISK] = _keep_image(opened, media.open_variables(machine.firmware))
        return images

    def _open_taps(self, machine: Machine, opened: ExitStack) -> dict[str, Tap]:
        taps = {}
        for nic in machine.nics:
            # A lab's nodes share a host, so the kernel must choose a free name.
            name = "tap%d" if self._paths.in_lab else f"tap{machine.vmid}i{nic.index}"
            tap = open_tap(name, nic, vhost=machine.kvm and nic.model == "virtio")
            taps[nic.key] = tap
            for descriptor in (tap.descriptor, tap.vhost):
                if descriptor:
                    _keep(opened, descriptor)
        return taps

    async def _launch(
        self, log: Path, name: str, machine: Machine | None, record: Mapping[str, object], prepare: _Prepare
    ) -> Instance:
        """Start QEMU, and wait until its monitor responds.

        machine: the VM's hardware, or None if the process only copies disks.
        record:  the caller's fields for the file `launch`.
        """
        folder = self._paths.run / name
        if self._paths.process(name):
            raise Failed(f"an earlier QEMU process ({name}) has not exited", "check whether its storage hangs")

        # Skip the messages of earlier processes. A log inside QEMU's directory is about to be removed.
        log_offset = 0
        if log.exists() and log.parent != folder:
            log_offset = log.stat().st_size

        process = await asyncio.to_thread(self._spawn, folder, log, machine, record, prepare)
        instance = Instance(folder, process, self._on_change)
        try:
            answer = await instance.execute("query-status", timeout=_START_TIMEOUT)
            instance.status = answer["status"]
            await require_no_other_file(instance, read_record(folder / "launch")["nodes"])
        except (NeedsOtherFile, QemuRefused):
            await instance.kill()
            raise
        except QemuGone as error:
            await instance.kill()
            await instance.wait_for_output()
            reason = last_message(log, log_offset) or error.message
            raise Failed(f"QEMU did not start: {reason}") from None
        return instance

    def _clear(self, folder: Path) -> None:
        """Remove the directory of a QEMU that has exited.

        Its systemd unit is stopped first, because the unit needs the directory while it is stopping.
        """
        if self.uses_systemd:
            run_program("systemctl", "stop", unit_of(folder.name))
        shutil.rmtree(folder, ignore_errors=True)

    def _spawn(
        self, folder: Path, log_path: Path, machine: Machine | None, record: Mapping[str, object], prepare: _Prepare
    ) -> Process:
        """Create QEMU's directory, open its files, and start its process. This call blocks."""
        self._clear(folder)
        folder.mkdir(0o700)
        key_folder = folder / "keys"
        key_folder.mkdir()
        key_folder.chmod(0o755)  # QEMU's user reaches it only through the descriptor

        with ExitStack() as opened:
            arguments, given = prepare(folder, opened)
            keys = _keep(opened, os.open(key_folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))
            descriptors = [keys, *_list_descriptors(given)]
            _record_launch(folder, record, given, keys)

            log = _keep(opened, _open_log(log_path))
            lock = _keep(opened, os.open(folder / "output", os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o600))
            fcntl.flock(lock, fcntl.LOCK_EX)

            limits = compute_limits(machine, given.images.values())
            launch = Launch(
                command=[find_program(QEMU), *arguments],
                descriptors=descriptors,
                log=log,
                console=given.console,
                lock=lock,
                limits=[(resource.RLIMIT_FSIZE, limits.file_size), (resource.RLIMIT_CORE, 0)],
                lifeline=given.lifeline,
                tpm=_tpm_arguments(machine, given),
            )
            if self.uses_systemd:
                return _start_unit(folder, launch, limits)
            return _start_process(folder, launch, limits)


def _list_descriptors(given: Descriptors) -> list[int]:
    descriptors = list(given.sockets.values())
    for image in given.images.values():
        descriptors.extend(image.all_descriptors)
    descriptors.extend(given.tpm)

    optional: list[int | None] = []
    for tap in given.taps.values():
        optional += [tap.descriptor, tap.vhost]
    optional += [given.console, given.lifeline]
    return descriptors + [descriptor for descriptor in optional if descriptor]


def _record_launch(folder: Path, record: Mapping[str, object], given: Descriptors, keys: int) -> None:
    """Write the file `launch`, which Instance reads. keys: the descriptor of the directory for TLS keys."""
    sizes = {key: read_size(image) for key, image in given.images.items()}
    taps = {key: tap.name for key, tap in given.taps.items()}
    record = {**record, "nodes": count_nodes(given.images.values())}
    write_record(folder / "launch", {**record, "since": int(time.time()), "keys": keys, "sizes": sizes, "taps": taps})


def _tpm_arguments(machine: Machine | None, given: Descriptors) -> tuple[list[str], int, int] | None:
    """Return the arguments of `start_tpm`, or None if there is no TPM."""
    state = machine.disk(TPM_DISK) if machine else None
    if state is None:
        return None

    command = [find_program("swtpm"), "socket"]
    if state.version == "v2.0":
        command.append("--tpm2")
    control = given.tpm[1]
    writable_volume = given.images[TPM_DISK].descriptors[-1]
    return command, control, writable_volume


def _prepare_disks(
    images: Mapping[str, Callable[[], Image]], lifeline: int | None, folder: Path, opened: ExitStack
) -> tuple[list[str], Descriptors]:
    """Open the file descriptors for a QEMU process that only copies disks, and return its command-line arguments."""
    open_images = {key: _keep_image(opened, open_image()) for key, open_image in images.items()}
    listeners = _listen(folder, opened, [])
    given = Descriptors(listeners, open_images, taps={}, lifeline=lifeline)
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
    """Start QEMU in its own systemd unit."""
    unit = unit_of(folder.name)
    with sockets.listen(str(folder / "starter"), 0o600) as listener:
        listener.settimeout(_START_TIMEOUT)
        run_program("systemctl", "start", unit)
        pid = run_program("systemctl", "show", "--value", "--property=MainPID", unit)
        process = _record_process(folder, int(pid))
        _attach_lifeline(launch, process)

        connection, _ = listener.accept()
        with connection:
            # Replace the socket with a plain file, because systemd opens this path for ExecStop too.
            write_record(folder / "starter", None)

            # The process waits for `send_launch`, so its limits apply before it becomes QEMU.
            settings = [f"MemoryMax={limits.memory}", f"MemorySwapMax={limits.memory}", f"TasksMax={limits.tasks}"]
            run_program("systemctl", "set-property", "--runtime", unit, *settings)
            if not _can_limit_memory():
                launch = _limit_mappings(launch, limits)
            send_launch(connection, launch)
    return process


def _start_process(folder: Path, launch: Launch, limits: Limits) -> Process:
    """Start QEMU as a child process, without systemd."""
    if os.geteuid() == 0:
        launch = launch._replace(command=[*_sandbox_command(), *launch.command])

    connection, child_end = socket.socketpair()
    with connection:
        with child_end:
            child = subprocess.Popen(
                [*module_command("guests"), "qemu"],
                stdin=child_end.fileno(),
                stdout=launch.log,
                stderr=launch.log,
                cwd="/",
                env=module_environment(),
            )
        child.returncode = 0  # prevents a warning: Instance waits for it, or it outlives this process

        process = _record_process(folder, child.pid)
        _attach_lifeline(launch, process)
        send_launch(connection, _limit_mappings(launch, limits))
    return process


def _sandbox_command() -> list[str]:
    """Return the prefix that runs a command as `nobody`, with access to KVM but not to the network."""
    kvm_group = _KVM.stat().st_gid if _KVM.exists() else 0
    groups = f"--groups={kvm_group}" if kvm_group else "--clear-groups"  # never root's group
    user = [f"--reuid={NOBODY}", f"--regid={NOBODY}", groups, "--no-new-privs"]
    return [find_program("unshare"), "--net", "--ipc", find_program("setpriv"), *user]


def _can_limit_memory() -> bool:
    """Return True if the cgroup memory controller is available, in either cgroup v1 or v2."""
    v2_controllers = _CGROUPS / "cgroup.controllers"
    if v2_controllers.exists():
        return "memory" in v2_controllers.read_text().split()
    return (_CGROUPS / "memory").is_dir()


def _limit_mappings(launch: Launch, limits: Limits) -> Launch:
    """Add a limit for the memory that QEMU may reserve, which replaces the memory limit of a control group."""
    return launch._replace(limits=[*launch.limits, (resource.RLIMIT_DATA, limits.mapped)])


def _record_process(folder: Path, pid: int) -> Process:
    process = Process(pid, read_stat(pid).start)
    write_record(folder / "process", process)
    return process


def _listen(folder: Path, opened: ExitStack, ports: list[str]) -> dict[str, int]:
    """Create the sockets of both monitors and of `ports` in QEMU's directory, and return their descriptors by name."""
    descriptors = {}
    for name in ("monitor", "power", *ports):
        listener = opened.enter_context(sockets.listen(str(folder / name), 0o600))
        descriptors[name] = listener.fileno()
    return descriptors


def _keep(opened: ExitStack, descriptor: int) -> int:
    """Keep a descriptor open until `opened` is closed, and return it."""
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

    only_errors: if QEMU has written no error, True returns "", and False returns the last line.
    """
    with suppress(OSError), log.open("rb") as file:
        file.seek(offset)
        text = file.read(_MAX_LOG).decode(errors="replace")
        return _find_last_message(text, only_errors=only_errors)
    return ""


def _find_last_message(text: str, *, only_errors: bool) -> str:
    # QEMU names the missing CPU features in warnings before its error.
    if "support requested features" in text:  # fixed format
        features = re.findall(r"requested feature: \S*?[A-D]X\.(\S+)", text)  # fixed format
        lacking = ", ".join(features[:20]) or "some of its features"
        return f"cpu: this host's CPUs lack {lacking}"

    lines = [line for line in text.splitlines() if ": info: " not in line]
    errors = [line for line in lines if f"{QEMU}:" in line and "warning:" not in line]
    if errors:
        message = errors[-1]
    elif lines and not only_errors:
        message = lines[-1]
    else:
        return ""

    message = message.rpartition(f"{QEMU}: ")[2]
    message = message.rpartition("}: ")[2]  # the end of an option in JSON
    return clean_text(message[-300:])
