"""Counts the bytes of data on a disk image without reading them.

The tables of a forged image can point to the same block again and again, so that a tiny file unpacks to terabytes.
QEMU interprets those tables, and answers over NBD. Source: the NBD project's doc/proto.md, "Metadata querying".
"""

from __future__ import annotations

import asyncio
import struct
import uuid
from contextlib import closing
from pathlib import Path
from typing import Any, BinaryIO

from clusterd.client import Failed
from clusterd.control import sockets
from guests.qemu.instance import Instance

_GREETING_SIZE = 18  # bytes
_CLIENT_FLAGS = struct.pack("!I", 3)  # the fixed new style of negotiation, without padding
_OPTION = struct.Struct("!8sII")  # magic, option, length
_OPTION_REPLY = struct.Struct("!12xII")  # type, length
_EXPORT_SIZE = 10  # bytes
_REQUEST = struct.Struct("!I2xH8xQI")  # magic, command, offset, length
_REPLY = struct.Struct("!6xH8xI")  # type, length
_EXTENT = struct.Struct("!II")  # length, flags
_REQUEST_MAGIC = 0x25609513
_EXPORT_NAME = 1
_STRUCTURED_REPLIES = 8
_SET_CONTEXT = 10
_ACKNOWLEDGED = 1
_CONTEXT = 4
_BLOCK_STATUS = 7
_EXTENTS = 5
_READS_AS_ZEROS = 2
_MAX_RANGE = 1 << 30  # bytes of the disk in one request
_MAX_REPLY = 2 << 20  # bytes

_VHDX_REGIONS = 192 << 10  # the offset of the region table
_VHDX_TABLE_SIZE = 64 << 10  # bytes
_VHDX_ENTRY_SIZE = 32  # bytes, in both kinds of tables
_VHDX_BLOCK_TABLE = uuid.UUID("2DC27766-F623-4200-9D64-115E9BFD4A08").bytes_le
_VHDX_METADATA = uuid.UUID("8B7CA206-4790-4B9A-B8FE-575F050F886E").bytes_le
_VHDX_PARAMETERS = uuid.UUID("CAA16737-FA36-4D43-B3B6-33F0AA44E76B").bytes_le
_VHDX_PRESENT = 6  # the state of a block, in the lowest three bits of its entry
_PIECE = 1 << 20  # bytes


async def count_data(qemu: Instance, node: str, size: int, limit: int) -> int:
    """Return how many of the `size` bytes of a block node are not known to be zeros. Raises Failed.

    limit: the counting ends as soon as the result exceeds it.
    """
    path = str(qemu.folder / "nbd")
    with sockets.listen(path, 0o600) as listener:
        await qemu.execute("getfd", {"fdname": "nbd"}, descriptor=listener.fileno())
    await qemu.execute("nbd-server-start", {"addr": {"type": "fd", "data": {"str": "nbd"}}})
    await qemu.execute("block-export-add", {"type": "nbd", "id": "tables", "node-name": node})

    reader, writer = await asyncio.open_unix_connection(sock=sockets.connect(path, 0))
    with closing(writer):
        try:
            await _negotiate(reader, writer, node.encode())
            return await _add_up_extents(reader, writer, size, limit)
        except (EOFError, OSError, ValueError, struct.error):
            raise Failed("QEMU cannot read the image's tables") from None


async def _negotiate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, export: bytes) -> None:
    await reader.readexactly(_GREETING_SIZE)
    writer.write(_CLIENT_FLAGS)

    _send_option(writer, _STRUCTURED_REPLIES, b"")
    await _receive(reader, _OPTION_REPLY, _ACKNOWLEDGED)

    one_query = struct.pack("!I", 1) + _with_length(b"base:allocation")
    _send_option(writer, _SET_CONTEXT, _with_length(export) + one_query)
    await _receive(reader, _OPTION_REPLY, _CONTEXT)
    await _receive(reader, _OPTION_REPLY, _ACKNOWLEDGED)

    _send_option(writer, _EXPORT_NAME, export)
    await reader.readexactly(_EXPORT_SIZE)


async def _add_up_extents(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, size: int, limit: int) -> int:
    offset = 0
    data = 0
    while offset < size and data <= limit:
        writer.write(_REQUEST.pack(_REQUEST_MAGIC, _BLOCK_STATUS, offset, min(_MAX_RANGE, size - offset)))
        reply = await _receive(reader, _REPLY, _EXTENTS)
        for length, flags in _EXTENT.iter_unpack(reply[4:]):  # after the context's ID
            offset += length
            if not flags & _READS_AS_ZEROS:
                data += length
    return data


def _send_option(writer: asyncio.StreamWriter, option: int, data: bytes) -> None:
    writer.write(_OPTION.pack(b"IHAVEOPT", option, len(data)) + data)


def _with_length(text: bytes) -> bytes:
    return struct.pack("!I", len(text)) + text


async def _receive(reader: asyncio.StreamReader, header: struct.Struct, expected_type: int) -> bytes:
    """Return the data of the next reply. Raises ValueError if the reply has another type or is too long."""
    reply_type, length = header.unpack(await reader.readexactly(header.size))
    if reply_type != expected_type or length > _MAX_REPLY:
        raise ValueError("unexpected reply")
    return await reader.readexactly(length)


def count_vhdx_data(path: Path) -> int:
    """Do the same as `count_data` for a VHDX image, all of which QEMU reports as data. This call blocks.

    Pass only an image that QEMU has accepted. Source: Microsoft's [MS-VHDX], sections 2.2.3, 2.5 and 2.6.
    """
    with path.open("rb") as file:
        table_offset, table_size = _find_entry(file, _VHDX_REGIONS, 16, _VHDX_BLOCK_TABLE, "<QI")
        metadata, _ = _find_entry(file, _VHDX_REGIONS, 16, _VHDX_METADATA, "<QI")
        parameters, _ = _find_entry(file, metadata, 32, _VHDX_PARAMETERS, "<II")
        file.seek(metadata + parameters)
        block_size = int.from_bytes(file.read(4), "little")

        blocks = 0
        file.seek(table_offset)
        for start in range(0, table_size, _PIECE):
            piece = file.read(min(_PIECE, table_size - start))
            blocks += sum(lowest_byte & 7 == _VHDX_PRESENT for lowest_byte in piece[::8])
        return blocks * block_size


def _find_entry(file: BinaryIO, offset: int, header_size: int, guid: bytes, layout: str) -> tuple[Any, ...]:
    """Return the fields that follow `guid` in the VHDX table at `offset`. Raises Failed if there is no such entry."""
    file.seek(offset)
    table = file.read(_VHDX_TABLE_SIZE).ljust(_VHDX_TABLE_SIZE + _VHDX_ENTRY_SIZE, b"\0")
    for start in range(header_size, _VHDX_TABLE_SIZE, _VHDX_ENTRY_SIZE):
        if table.startswith(guid, start):
            return struct.unpack_from(layout, table, start + len(guid))
    raise Failed("the image's tables are incomplete")
