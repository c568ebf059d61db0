"""Defines the store's limits. They are part of the replicated state, so they are the same on every node.

TreeState holds the active values. They are set when the store is created, or by a SET_LIMITS operation in the log. A
node's own configuration never influences how an operation is applied.
"""

from __future__ import annotations

from dataclasses import dataclass, fields

from transport.codec import Reader, Writer
from transport.errors import BadArgument

KIB = 1 << 10
MIB = 1 << 20

INLINE_BYTES = 256 * KIB  # maximum data in one ordered message; larger files are uploaded in chunks of this size
NAME_BYTES = 255  # maximum length of one part of a path, in UTF-8
PATH_BYTES = 4096  # maximum length of a whole path, in UTF-8
OUTCOMES = 65_536  # log indexes for which outcomes are kept, so that retries are applied only once
LEVEL = 3  # the highest `level` that this program supports
FILES_LEVEL = 2  # the lowest level with everything that mounted file systems and corosync.conf need
DEVICE_LEVEL = 3  # the lowest level at which a quorum device decides between halves of the data


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of one tree. `check` rejects values below FLOORS or above CEILINGS.

    file_bytes:                   size of one file.
    total_bytes:                  total size of all files.
    entries:                      number of files and directories, excluding the root.
    depth:                        number of components in a path.
    staging_bytes, staging_count: total size and number of uploads in progress. Beyond these limits, the upload that has
                                  been idle longest is dropped.
    delete_entries:               number of entries that one recursive delete may remove. This bounds how long one
                                  operation blocks every node's event loop.
    level:                        the feature level, which determines the operations and rules that the log may use.

    The level starts at 1, which every version of clusterd supports. When a node needs a higher level, a RAISE operation
    in the log increases it. That happens only once all configured nodes are present and support the new level. This
    way, a cluster can be upgraded node by node, and no node ever misinterprets the log.
    """

    file_bytes: int = 1 * MIB
    total_bytes: int = 128 * MIB
    entries: int = 262_144
    depth: int = 32
    staging_bytes: int = 16 * MIB
    staging_count: int = 64
    delete_entries: int = 32_768
    level: int = 1

    def check(self) -> None:
        """Raise BadArgument if a value is out of range, or if staging_bytes is less than file_bytes."""
        for field in fields(self):
            value, low, high = (getattr(limits, field.name) for limits in (self, FLOORS, CEILINGS))
            if not low <= value <= high:
                raise BadArgument(f"limit {field.name} is {value}, but must be between {low} and {high}")
        if self.staging_bytes < self.file_bytes:
            raise BadArgument(
                f"limit staging_bytes is {self.staging_bytes}, but must be at least file_bytes ({self.file_bytes})"
            )

    def encode(self) -> bytes:
        """Encode the limits: seven u64 values in field order, plus the level as an eighth if it is above 1."""
        writer = Writer()
        for field in fields(self):
            if field.name != "level" or self.level > 1:
                writer.u64(getattr(self, field.name))
        return writer.done()

    @classmethod
    def decode(cls, data: bytes) -> Limits:
        """Decode the limits. Raises WireError if the length is wrong. Call `check` to validate the values."""
        reader = Reader(data)
        values = [reader.u64() for _ in range(len(fields(cls)) - 1)]
        values.append(reader.u64() if reader.left else 1)
        limits = cls(*values)
        reader.expect_end()
        return limits


FLOORS = Limits(0, 0, 0, 1, 0, 1, 1, 1)
CEILINGS = Limits(16 * MIB, 1024 * MIB, 1_048_576, 64, 256 * MIB, 1024, 65_536, LEVEL)
