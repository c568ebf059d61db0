"""Blocks the system calls that would let QEMU misuse the file descriptors it is given. Source: seccomp(2).

With only its own filter and systemd's, a compromised QEMU process could:
- allocate blocks beyond the end of a disk image, which bypasses the file size limit;
- reconnect a transfer's TCP socket to any address, because that socket is in the host's network namespace;
- make a tap device persistent;
- change a tap device's MAC address to one that the bridge adopts, which interrupts the host's connections.
"""

from __future__ import annotations

import errno
import os
import socket
import sys

from clusterd.host import kernel
from guests.qemu.bpf import AND, IF_EQUAL, LOAD_WORD, RETURN, program, step

_NAMES = ("connect", "bind", "io_uring_setup", "sendto", "sendmsg", "sendmmsg", "fallocate", "ioctl")
_NUMBERS = {"x86_64": (42, 49, 425, 44, 46, 307, 285, 16), "aarch64": (203, 200, 425, 206, 211, 269, 47, 29)}
_KEEP_SIZE, _PUNCH_HOLE, _INSERT_RANGE = 1, 2, 32
_FORBIDDEN = (  # a call is forbidden if these bits of this argument have this value
    ("connect", 0, 0, 0),
    ("bind", 0, 0, 0),
    ("io_uring_setup", 0, 0, 0),  # its operations pass no filter; QEMU uses epoll instead
    ("sendto", 3, socket.MSG_FASTOPEN, socket.MSG_FASTOPEN),  # this connects too
    ("sendmsg", 2, socket.MSG_FASTOPEN, socket.MSG_FASTOPEN),
    ("sendmmsg", 3, socket.MSG_FASTOPEN, socket.MSG_FASTOPEN),
    ("fallocate", 1, _KEEP_SIZE | _PUNCH_HOLE, _KEEP_SIZE),
    ("fallocate", 1, _INSERT_RANGE, _INSERT_RANGE),
    *(("ioctl", 1, 0xFFFF, request) for request in (0x5828, 0x582A, 0x5839)),  # FS_IOC_RESVSP, RESVSP64, ZERO_RANGE
    *(("ioctl", 1, 0xFFFF, request) for request in (0x54CA, 0x54CB, 0x8924)),  # TUNSETIFF, TUNSETPERSIST, SIOCSIFHWADDR
)
_ALLOW, _REFUSE = step(RETURN, 0x7FFF0000), step(RETURN, 0x00050000 | errno.EPERM)
_CALL, _ARGUMENTS = 0, 16  # offsets in `struct seccomp_data`


def install_filter() -> None:
    """Install the system call filter for this process and the programs that it executes. Raises OSError.

    Do nothing on unsupported architectures. Calls through a secondary ABI, such as i386, are blocked by QEMU's own
    filter.
    """
    if sys.maxsize < 1 << 32 or (numbers := _NUMBERS.get(os.uname().machine)) is None:
        return
    steps = []
    for name, argument, bits, value in _FORBIDDEN:
        steps += [step(LOAD_WORD, _CALL), step(IF_EQUAL, numbers[_NAMES.index(name)], 0, 4)]
        steps += [step(LOAD_WORD, _ARGUMENTS + 8 * argument), step(AND, bits), step(IF_EQUAL, value, 0, 1), _REFUSE]
    with program([*steps, _ALLOW]) as code:
        kernel.filter_system_calls(code)
