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
from typing import NamedTuple

from clusterd.host import kernel
from guests.qemu.bpf import AND, IF_EQUAL, LOAD_WORD, RETURN, program, step

_CALL_NUMBERS = {
    "x86_64": {
        "connect": 42,
        "bind": 49,
        "io_uring_setup": 425,
        "sendto": 44,
        "sendmsg": 46,
        "sendmmsg": 307,
        "fallocate": 285,
        "ioctl": 16,
    },
    "aarch64": {
        "connect": 203,
        "bind": 200,
        "io_uring_setup": 425,
        "sendto": 206,
        "sendmsg": 211,
        "sendmmsg": 269,
        "fallocate": 47,
        "ioctl": 29,
    },
}

# The modes of fallocate(2).
_KEEP_SIZE = 1
_PUNCH_HOLE = 2
_INSERT_RANGE = 32

# The layout of `struct seccomp_data`, in bytes.
_CALL_OFFSET = 0
_ARGUMENTS_OFFSET = 16
_ARGUMENT_SIZE = 8

_ALLOW = step(RETURN, 0x7FFF0000)  # SECCOMP_RET_ALLOW
_REFUSE = step(RETURN, 0x00050000 | errno.EPERM)  # SECCOMP_RET_ERRNO


class _Rule(NamedTuple):
    """Forbids a system call if `arguments[argument] & mask == value`. With the defaults, that is always true."""

    call: str
    argument: int = 0
    mask: int = 0
    value: int = 0


_FORBIDDEN = (
    _Rule("connect"),
    _Rule("bind"),
    _Rule("io_uring_setup"),  # its operations pass no filter; QEMU uses epoll instead
    _Rule("sendto", argument=3, mask=socket.MSG_FASTOPEN, value=socket.MSG_FASTOPEN),  # this connects too
    _Rule("sendmsg", argument=2, mask=socket.MSG_FASTOPEN, value=socket.MSG_FASTOPEN),
    _Rule("sendmmsg", argument=3, mask=socket.MSG_FASTOPEN, value=socket.MSG_FASTOPEN),
    _Rule("fallocate", argument=1, mask=_KEEP_SIZE | _PUNCH_HOLE, value=_KEEP_SIZE),
    _Rule("fallocate", argument=1, mask=_INSERT_RANGE, value=_INSERT_RANGE),
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x5828),  # FS_IOC_RESVSP
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x582A),  # FS_IOC_RESVSP64
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x5839),  # FS_IOC_ZERO_RANGE
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x54CA),  # TUNSETIFF
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x54CB),  # TUNSETPERSIST
    _Rule("ioctl", argument=1, mask=0xFFFF, value=0x8924),  # SIOCSIFHWADDR
)


def install_filter() -> None:
    """Install the system call filter for this process and the programs that it executes. Raises OSError.

    Do nothing on unsupported architectures. Calls through a secondary ABI, such as i386, are blocked by QEMU's own
    filter.
    """
    is_32_bit = sys.maxsize < 1 << 32
    if is_32_bit:
        return
    call_numbers = _CALL_NUMBERS.get(os.uname().machine)
    if call_numbers is None:
        return

    # Both jumps lead to the first step of the next rule.
    steps = []
    for rule in _FORBIDDEN:
        steps += [
            step(LOAD_WORD, _CALL_OFFSET),
            step(IF_EQUAL, call_numbers[rule.call], skip_if_false=4),
            step(LOAD_WORD, _ARGUMENTS_OFFSET + _ARGUMENT_SIZE * rule.argument),
            step(AND, rule.mask),
            step(IF_EQUAL, rule.value, skip_if_false=1),
            _REFUSE,
        ]
    steps.append(_ALLOW)

    with program(steps) as code:
        kernel.filter_system_calls(code)
