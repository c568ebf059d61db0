"""A build fails if the compiler has changed a constant."""

from __future__ import annotations

from pathlib import Path

import pytest

from compile.build import compile_copy
from compile.constants import find_differences

SOURCE = """
import re, struct
from dataclasses import dataclass
from enum import Flag
from typing import ClassVar

class Right(Flag):
    READ = 1
    WRITE = 2
    BOTH = READ | WRITE

@dataclass(frozen=True)
class Limits:
    size: int

class Ring:
    WINDOW: ClassVar[int] = 50

TIMEOUT = 0.6
_HEAD = struct.Struct("!I")
NAME = re.compile("[a-z]")
LIMITS = Limits(7)
TABLE = {"names": frozenset({"a", "b", "c"}), "read": lambda: 0}
"""


def write_module(folder: Path, text: str) -> Path:
    folder.mkdir()
    (folder / "rules.py").write_text(text)
    return folder


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        ("READ | WRITE", "0", "Right.BOTH"),
        ("50", "0", "Ring.WINDOW"),
        ("0.6", "0.0", "TIMEOUT"),
        ("TIMEOUT = 0.6", "", "TIMEOUT"),
        ("!I", "!H", "_HEAD"),
        ("[a-z]", ".", "NAME"),
        ("(7)", "(0)", "LIMITS"),
        ('"c"', '"d"', "TABLE"),
    ],
)
def test_a_changed_constant_is_named(tmp_path: Path, old: str, new: str, name: str) -> None:
    folders = write_module(tmp_path / "source", SOURCE), write_module(tmp_path / "copy", SOURCE.replace(old, new))
    assert [line.split()[0] for line in find_differences(*folders, ["rules.py"])] == [f"rules.{name}"]


@pytest.mark.system
@pytest.mark.needs("gcc")
def test_a_build_with_a_wrong_constant_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a member of `Caller` once made every local user an administrator."""
    monkeypatch.chdir(tmp_path)  # undoes the build's own change of directory
    with pytest.raises(SystemExit) as failure:
        compile_copy(write_module(tmp_path / "source", SOURCE), tmp_path / "copy", ["rules.py"], ["rules.py"])
    assert str(failure.value).splitlines()[1:] == [
        "rules.Right.BOTH is Right(3) in the source, but Right(0) when compiled"
    ]
