"""Assembles classic BPF programs, which the kernel uses to filter packets and system calls.

Source: Linux, Documentation/networking/filter.rst.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterator
from contextlib import contextmanager

LOAD_WORD = 0x20  # BPF_LD | BPF_W | BPF_ABS
LOAD_HALF = 0x28  # BPF_LD | BPF_H | BPF_ABS
AND = 0x54  # BPF_ALU | BPF_AND | BPF_K
IF_EQUAL = 0x15  # BPF_JMP | BPF_JEQ | BPF_K
RETURN = 0x06  # BPF_RET | BPF_K


def step(operation: int, value: int, skip_if_true: int = 0, skip_if_false: int = 0) -> bytes:
    """Return one instruction. For a conditional jump, `skip_if_*` is the number of instructions to skip."""
    return struct.pack("HBBI", operation, skip_if_true, skip_if_false, value & 0xFFFFFFFF)


@contextmanager
def program(steps: list[bytes]) -> Iterator[bytes]:
    """Yield a `struct sock_fprog`. It points to memory that is valid only inside the `with` block."""
    code = array("B", b"".join(steps))
    address, _ = code.buffer_info()
    yield struct.pack("HP", len(steps), address)
