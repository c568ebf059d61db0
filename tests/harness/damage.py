"""Damage a file in the four ways that a disk or an operator does."""

from collections.abc import Callable
from pathlib import Path


def flip_bit(path: Path, offset: int | None = None) -> None:
    """Flip the lowest bit of the byte at `offset`, by default in the middle. An empty file stays as it is."""
    data = bytearray(path.read_bytes())
    if data:
        data[len(data) // 2 if offset is None else offset] ^= 1
        path.write_bytes(data)


def cut(path: Path) -> None:
    """Keep the first half of the file."""
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def empty(path: Path) -> None:
    """Keep the file, without its content."""
    path.write_bytes(b"")


DAMAGES: dict[str, Callable[[Path], None]] = {"missing": Path.unlink, "empty": empty, "cut": cut, "flipped": flip_bit}
