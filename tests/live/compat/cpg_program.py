"""A program of Debian's libcpg, controlled through its standard input and output.

    python -m tests.live.compat.cpg_program GROUP

It joins the group, and prints each event as a line of JSON. Commands, one per line:

    send COUNT SIZE   send COUNT messages of SIZE bytes
    leave             leave the group
    exit              end without leaving the group
"""

from __future__ import annotations

import ctypes
import ctypes.util
import json
import os
import select
import sys
import time
from typing import Any
from zlib import crc32

NAME = ctypes.util.find_library("cpg") or ""
OK, TRY_AGAIN = 1, 6
DISPATCH_ALL = 2
AGREED = 2


class Group(ctypes.Structure):
    _fields_ = [("length", ctypes.c_uint32), ("value", ctypes.c_char * 128)]


class Address(ctypes.Structure):
    _fields_ = [("node", ctypes.c_uint32), ("pid", ctypes.c_uint32), ("reason", ctypes.c_uint32)]


class Ring(ctypes.Structure):
    _fields_ = [("node", ctypes.c_uint32), ("seq", ctypes.c_uint64)]


class Part(ctypes.Structure):
    _fields_ = [("base", ctypes.c_char_p), ("size", ctypes.c_size_t)]


HANDLE, SIZE, MEMBERS = ctypes.c_uint64, ctypes.c_size_t, ctypes.POINTER(Address)
ON_MESSAGE = ctypes.CFUNCTYPE(
    None, HANDLE, ctypes.POINTER(Group), ctypes.c_uint32, ctypes.c_uint32, ctypes.c_void_p, SIZE
)
ON_CHANGE = ctypes.CFUNCTYPE(None, HANDLE, ctypes.POINTER(Group), MEMBERS, SIZE, MEMBERS, SIZE, MEMBERS, SIZE)
ON_RING = ctypes.CFUNCTYPE(None, HANDLE, Ring, ctypes.c_uint32, ctypes.POINTER(ctypes.c_uint32))


class Model(ctypes.Structure):
    _fields_ = [
        ("model", ctypes.c_int),
        ("on_message", ON_MESSAGE),
        ("on_change", ON_CHANGE),
        ("on_ring", ON_RING),
        ("flags", ctypes.c_uint),
    ]


def show(**event: Any) -> None:
    print(json.dumps(event), flush=True)


def rows(members: Any, count: int) -> list[tuple[int, int]]:
    """Return the node and the reason of each member."""
    return [(members[index].node, members[index].reason) for index in range(count)]


@ON_MESSAGE
def on_message(handle: int, group: Any, node: int, pid: int, data: int, size: int) -> None:
    show(message=[node, size, crc32(ctypes.string_at(data, size))])


@ON_CHANGE
def on_change(handle: int, group: Any, members: Any, present: int, left: Any, gone: int, joined: Any, new: int) -> None:
    nodes = [node for node, _ in rows(members, present)]
    show(members=nodes, joined=rows(joined, new), left=rows(left, gone))


@ON_RING
def on_ring(handle: int, ring: Ring, count: int, members: Any) -> None:
    show(ring=[ring.node, ring.seq], nodes=members[:count])


def check(error: int) -> None:
    if error != OK:
        raise SystemExit(f"libcpg reported the error {error}")


def send(library: Any, handle: Any, payload: bytes) -> None:
    part = Part(payload, len(payload))
    while (error := library.cpg_mcast_joined(handle, AGREED, ctypes.byref(part), 1)) == TRY_AGAIN:
        check(library.cpg_dispatch(handle, DISPATCH_ALL))
        time.sleep(0.001)
    check(error)


def main(name: str) -> None:
    library = ctypes.CDLL(NAME)
    handle, descriptor = HANDLE(), ctypes.c_int()
    model = Model(1, on_message, on_change, on_ring, 1)
    while (error := library.cpg_model_initialize(ctypes.byref(handle), 1, ctypes.byref(model), None)) == TRY_AGAIN:
        time.sleep(0.05)  # the node is not yet in a ring
    check(error)
    group = Group(len(name), name.encode())
    check(library.cpg_join(handle, ctypes.byref(group)))
    check(library.cpg_fd_get(handle, ctypes.byref(descriptor)))
    while True:
        ready, _, _ = select.select([0, descriptor.value], [], [])
        if descriptor.value in ready:
            check(library.cpg_dispatch(handle, DISPATCH_ALL))
        if 0 not in ready:
            continue
        if not (commands := os.read(0, 4096).decode()):
            return
        for command, *numbers in map(str.split, commands.splitlines()):
            if command == "leave":
                check(library.cpg_leave(handle, ctypes.byref(group)))
            elif command == "exit":
                return
            else:
                count, size = map(int, numbers)
                for number in range(count):
                    send(library, handle, (b"%d " % number).ljust(size, b"."))


if __name__ == "__main__":
    main(sys.argv[1])
