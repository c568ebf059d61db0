"""Runs swtpm beside a VM's QEMU, in the same sandbox, and keeps its state on the volume `tpmstate0`.

swtpm opens its state by name, and the sandbox's user may open no volume. It therefore works on a copy in memory. A
small process writes each change to the volume, whose descriptor it has inherited. The format is swtpm's own, as in
Proxmox VE.
"""

from __future__ import annotations

import mmap
import os
import select
import subprocess
from collections.abc import Sequence
from contextlib import suppress

from clusterd.host import kernel
from guests.qemu.output import LIMIT, isolate

INTERVAL = 0.1
"""Seconds after which a change of the state is written to the volume."""
_EXIT_TIMEOUT = 1.0  # seconds


def start_tpm(command: Sequence[str], control: int, volume: int) -> None:
    """Fork a process that runs swtpm for as long as this process lives. Raises OSError.

    command: swtpm and its options, except for those that name the control socket and the state.
    control: one end of a socket pair, whose other end is QEMU's. It is closed in this process.
    volume:  the descriptor of the volume, open for reading and writing, perhaps with O_DIRECT.
    """
    qemu = kernel.open_process(os.getpid())  # this process is about to become QEMU
    state = kernel.create_memory_file("tpm")

    if os.fork() == 0:
        try:
            isolate({0, 2, control, volume, qemu, state})
            _run(command, control, volume, qemu, state)
        except OSError as error:
            os.write(2, f"the TPM has stopped: {error}\n".encode())
        finally:
            os._exit(0)

    for descriptor in (control, qemu, state):
        os.close(descriptor)


def _run(command: Sequence[str], control: int, volume: int, qemu: int, state: int) -> None:
    """Run swtpm until it or QEMU exits, and write each change of its state to the volume.

    qemu:  a descriptor that becomes readable when QEMU has exited.
    state: the descriptor of the file in memory on which swtpm works.
    """
    buffer = mmap.mmap(-1, LIMIT)  # aligned, as O_DIRECT requires; a state has less than a quarter of this size
    os.preadv(volume, [buffer], 0)
    stored = buffer[:]
    os.pwrite(state, stored, 0)

    options = ["--ctrl", f"type=unixio,clientfd={control}", "--tpmstate", f"backend-uri=file:///proc/self/fd/{state}"]
    with subprocess.Popen([*command, *options], stdout=2, pass_fds=(control, state), env={}) as swtpm:
        os.close(control)
        try:
            while swtpm.returncode is None:
                has_qemu_exited = bool(select.select([qemu], [], [], INTERVAL)[0])
                if has_qemu_exited:
                    swtpm.terminate()
                    with suppress(subprocess.TimeoutExpired):
                        swtpm.wait(_EXIT_TIMEOUT)
                    swtpm.kill()
                swtpm.poll()

                # A second read shows that swtpm was not in the middle of a change.
                current = os.pread(state, LIMIT, 0)
                if current != stored and current == os.pread(state, LIMIT, 0):
                    buffer[:] = current.ljust(LIMIT, b"\0")
                    os.pwritev(volume, [buffer], 0)
                    os.fdatasync(volume)
                    stored = current
        finally:
            swtpm.kill()  # a TPM whose changes cannot be stored must not accept more
