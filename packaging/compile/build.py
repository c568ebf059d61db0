"""Compiles Python sources to machine code with mypyc, several files in parallel.

The sources are copied. Those to be compiled get a library beside them, which Python prefers. It is made from a
rewritten text (rewrite.py). Everything else in the copy stays Python. A process started in the copy loads all modules
from there.
"""

from __future__ import annotations

import ast
import contextlib
import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from compile.constants import find_differences
from compile.lines import map_lines, restore_lines
from compile.rewrite import ReplacedMethods, rewrite_tree

FLAGS = ("-O1", "-fPIC", "-fvisibility=hidden", "-fwrapv", "-DNDEBUG", "-w")
"""-O2 takes twice as long to compile, and is no faster. -Os is smaller, but slower. Hidden symbols need no tables."""
SETTINGS = """[mypy]
namespace_packages = True
explicit_package_bases = True
"""
ENTRY = "__attribute__((optimize(0))) "
"""Marks code that is long, runs once at import, and need not be fast."""


def compile_copy(
    root: Path, folder: Path, files: Iterable[str], compiled: Collection[str], tapped: ReplacedMethods | None = None
) -> None:
    """Copy `files` from `root` to `folder`, and compile those that are in `compiled`.

    files, compiled: names relative to `root`.
    tapped:          see `rewrite_source` (rewrite.py).
    Raises SystemExit if mypyc or the C compiler reports an error, or if a compiled constant differs from its source.
    The files created so far are kept.
    """
    made = translate(root, folder, files, compiled, tapped)
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for extension in made:
            _link(extension, list(pool.map(partial(_compile, include=extension.include_dirs), extension.sources)))
    shutil.rmtree("build")
    if differences := find_differences(root, folder, compiled):
        raise SystemExit("\n".join(["the compiler has changed constants; write their values out:", *differences]))


def translate(
    root: Path, folder: Path, files: Iterable[str], compiled: Collection[str], tapped: ReplacedMethods | None = None
) -> list[Any]:
    """Create the C sources below `folder`, without running the C compiler.

    Return the libraries with their sources (setuptools.Extension). Changes the working directory to `folder`.
    """
    sources, lines = {name: (root / name).read_text() for name in files}, {}
    for name, text in sources.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        written = text
        if name in compiled:
            written = ast.unparse(tree := rewrite_tree(text, tapped)) + "\n"
            lines[name] = map_lines(tree, written)
        (folder / name).write_text(written)
    (folder / "mypy.ini").write_text(SETTINGS)
    os.chdir(folder)
    with contextlib.redirect_stdout(sys.stderr):
        # Imported by name, so that the project's type check does not include mypyc's sources.
        mypycify = import_module("mypyc.build").mypycify
        made: list[Any] = mypycify(["--config-file=mypy.ini", *sorted(compiled)], multi_file=True, target_dir="build")
    for name in lines:
        Path(name).write_text(sources[name])
    for path in {Path(source) for extension in made for source in extension.sources}:
        path.write_text(restore_lines(path.read_text(), lines))
    return made


def compiler_command() -> str:
    """Return the command that runs the C compiler."""
    return os.environ.get("CC", "cc")


def _compile(source: str, include: list[str]) -> str:
    path = Path(source)
    text = path.read_text()
    if "____top_level__(void) {" in text:
        path.write_text(_unhurried(text))
    made = str(path.with_suffix(".o"))
    places = [*include, "build", sysconfig.get_path("include"), sysconfig.get_path("platinclude")]
    _cc(*FLAGS, *(f"-I{each}" for each in places), "-c", source, "-o", made)
    return made


def _unhurried(text: str) -> str:
    lines = text.split("\n")
    return "\n".join(
        ENTRY + line if line.startswith("char CPyDef_") and line.endswith("____top_level__(void) {") else line
        for line in lines
    )


def _link(extension: Any, objects: list[str]) -> None:
    path = Path(*extension.name.split(".")).with_suffix(sysconfig.get_config_var("EXT_SUFFIX"))
    _cc("-shared", *objects, "-o", str(path))


def _cc(*arguments: str) -> None:
    done = subprocess.run([compiler_command(), *arguments], check=False)
    if done.returncode != 0:
        raise SystemExit(f"{compiler_command()} exited with status {done.returncode} for {arguments[-1]}")
