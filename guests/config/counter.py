"""Provides a 512-byte VM for demos and tests: a boot sector that runs a counter.

The VM increments the counter 100 times per second. It writes each value to the second sector of its disk, and prints
it on its serial port. After a restart, it continues from the value on the disk. A skipped or repeated value therefore
reveals a faulty migration. The VM prints `E` after a disk error. The power button or the `q` key switches it off.
"""

from __future__ import annotations

import struct

SIZE = 1 << 20
"""The size of the disk, in bytes."""
MAX_DIRTY_PAGES = 128
_PROGRAM = (  # 16-bit x86, loaded at 0x7c00
    "ea057c0000",  # jmp 0:0x7c05
    "31c0 8ed8 8ed0 bc007c",  # ds = ss = 0; sp = 0x7c00
    "89d5",  # bp = the boot drive
    "b034 e643 b09c e640 b02e e640",  # the timer ticks 100 times per second
    "ba0206 b80001 ef",  # enable the ACPI power button
    "fb",  # sti
    "b442 e86900",  # read the counter to 0x8000: call disk
    "66ff060080",  # tick: increment it
    "b80043 e85e00",  # write it: call disk
    "66a10080",  # eax = the counter
    "8b0ef07d e30e",  # cx = the pages to dirty; if none, jump to print
    "bb0010 8ec3 2666a30000 fec7 e2f5",  # store eax in cx pages, from 0x10000 on
    "6a0a 6a0d b102 66bb0a000000",  # print: push LF and CR; cx = 2; ebx = 10
    "6631d2 66f7f3 80c230 52 41 6685c0 75f0",  # push the decimal digits, and count them in cx
    "baf803 58 ee e2fc",  # pop cx characters to the serial port
    "b2fd ec a801 7407",  # without input, jump to sleep
    "b2f8 ec 3c71 740c",  # if the input is `q`, jump to off
    "ba0006 ed f6c401 7503",  # sleep: if the power button was pressed, jump to off
    "f4 eba0",  # wait for the timer; jump to tick
    "ba0406 b80020 ef ebeb",  # off: enter the ACPI state S5; jump to sleep
    "89ea bee07d cd13 7201 c3",  # disk: call the BIOS with the packet at 0x7de0; return on success
    "baf803 b045 ee c3",  # print `E`; return
)


def counter_disk(dirty_pages: int = 0) -> bytes:
    """Return the disk image of the counter VM.

    dirty_pages: how many memory pages the VM modifies per increment; at most MAX_DIRTY_PAGES.
    """
    assert 0 <= dirty_pages <= MAX_DIRTY_PAGES
    packet = struct.pack("<BBHHHQ", 16, 0, 1, 0x8000, 0, 1)  # one sector, in memory at 0x8000, on disk at number 1
    sector = bytes.fromhex("".join(_PROGRAM)).ljust(0x1E0, b"\0") + packet + struct.pack("<H", dirty_pages)
    return (sector.ljust(510, b"\0") + b"\x55\xaa").ljust(SIZE, b"\0")
