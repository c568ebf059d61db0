"""Defines mutants: small changes to the product's source that break a promise, applied in one process only.

Files on disk are not changed. An import hook replaces the source of the module. `apply` must run before any import of
the product, so each mutant needs its own process (tests/mutants/runs.py).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
FIRST = 0x1000  # first seed for each mutant


class DoesNotApply(Exception):  # noqa: N818 the message has the reason
    """The text to replace does not exist exactly once: the mutant must be updated or removed."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A small change to the product that breaks a promise.

    file:    a file of the product, such as `cfs/replication/primary.py`.
    old:     text that occurs in it exactly once.
    new:     its replacement.
    also:    further (file, old, new) replacements that are needed with it.
    breaks:  the promise whose checker must detect it (docs/reference/guarantees.md;
             tests/transport/totem/evs.py for E1 to E15).
             Several only if chance decides which one fails first.
    several: the reason for several promises.
    why:     the wrong behavior, in one sentence.
    within:  one of this many seeds detects it.
    harness: `sim`, `ring`, `store:PROFILE` (also `store:episodes`), `votes`, `arbiter` or `keys`; or, without seeds, a
             story such as `story:test_an_even_split_of_four`, or a test such as `test:cfs/log/test_log.py`. See
             tests/mutants/harness.py.
    nodes:   cluster size for `sim`, instead of the seed's own.
    where:   for `sim`, use only seeds whose plan meets this condition.
    """

    name: str
    file: str
    old: str
    new: str
    breaks: str | tuple[str, ...]
    why: str
    within: int = 30
    harness: str = "sim"
    nodes: int | None = None
    where: Callable[[Any], bool] | None = None
    also: tuple[tuple[str, str, str], ...] = ()
    several: str = ""

    @property
    def promises(self) -> tuple[str, ...]:
        return (self.breaks,) if isinstance(self.breaks, str) else self.breaks

    @property
    def seeds(self) -> int:
        """The number of seeds to try."""
        return 1 if self.harness.startswith(("story:", "test:")) else self.within

    @property
    def edits(self) -> tuple[tuple[str, str, str], ...]:
        return ((self.file, self.old, self.new), *self.also)


def patched(mutant: Mutant) -> dict[str, str]:
    """Return path -> changed text. Raises DoesNotApply."""
    texts: dict[str, str] = {}
    for file, old, new in mutant.edits:
        text = texts.get(file)
        if text is None:
            text = (ROOT / file).read_text()
        count = text.count(old)
        if count != 1:
            raise DoesNotApply(
                f"{mutant.name}: its text occurs {count} times in {file}, not once: {old.splitlines()[0]!r}"
            )
        texts[file] = text.replace(old, new)
    return texts


def module_name(file: str) -> str:
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


class _Loader(SourceFileLoader):
    """Compiles the given text. Bytecode of the real file is neither used nor written."""

    def __init__(self, fullname: str, path: str, text: str) -> None:
        super().__init__(fullname, path)
        self._text = text

    def get_code(self, fullname: str) -> CodeType:
        made: CodeType = compile(self._text, self.path, "exec", dont_inherit=True)
        return made


class _Finder(MetaPathFinder):
    def __init__(self, texts: dict[str, str]) -> None:
        self._texts = {module_name(file): (str(ROOT / file), text) for file, text in texts.items()}

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        found = self._texts.get(fullname)
        if found is None:
            return None
        return spec_from_file_location(fullname, found[0], loader=_Loader(fullname, *found))


def apply(mutant: Mutant) -> None:
    """Let this process import the product with the mutant. Raises DoesNotApply."""
    texts = patched(mutant)
    early = sorted(name for name in map(module_name, texts) if name in sys.modules)
    if early:
        raise RuntimeError(f"{mutant.name}: {', '.join(early)} was imported before the mutant was applied")
    sys.meta_path.insert(0, _Finder(texts))
