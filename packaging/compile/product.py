"""Creates a compiled copy of the product: python -m compile.product DIRECTORY

The copy contains all packages, with all hot paths as machine code. A process with DIRECTORY
first on its path uses it. Compiled code behaves like pure Python and takes about half the time.
"""

from __future__ import annotations

import compileall
import os
import sys
from pathlib import Path

from compile import cores
from compile.build import compile_copy
from compile.copies import ROOT, CompiledCopies, source_key

PACKAGES = ("guests", "clusterd", "cfs", "quorum", "transport")


def sources() -> list[str]:
    """Return all sources of the product, relative to the root."""
    return sorted(str(path.relative_to(ROOT)) for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


COPIES = CompiledCopies(
    ROOT / ".native", lambda: source_key(ROOT, (*sources(), "packaging/compile/product.py")), "compile.product"
)


def compiled() -> list[str]:
    """Return the sources that are compiled."""
    return [*cores.select_sources(sources(), cores.CORES, cores.LEFT_OUT), *cores.WRITE_PATH]


def link_data(folder: Path) -> None:
    """Link directories without Python files, such as the templates of web pages, into a copy.

    Links are always up to date, while each change of a source compiles a new copy.
    """
    for parent in {Path(name).parent for name in sources()}:
        for path in (ROOT / parent).iterdir():
            if path.is_dir() and path.name != "__pycache__" and not any(path.rglob("*.py")):
                place = folder / parent
                place.mkdir(parents=True, exist_ok=True)
                (place / path.name).symlink_to(os.path.relpath(path, place), target_is_directory=True)


def main(folder: Path) -> None:
    """Create the copy. Raises SystemExit (see `compile_copy`)."""
    link_data(folder)
    compile_copy(ROOT, folder, sources(), compiled())
    for package in PACKAGES:  # as in an installation; compiling at each start would leave the heap larger
        compileall.compile_dir(folder / package, quiet=1)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
