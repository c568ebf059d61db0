"""A compiled copy has the repository's sources, and its tracebacks name their lines."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from compile.lines import map_lines
from compile.rewrite import rewrite_tree

SOURCE = '''"""A module."""

from __future__ import annotations

from dataclasses import dataclass

LIMIT, OTHER = 4, 5  # two statements for the compiler


@dataclass(slots=True)
class Box:
    size: int

    # a comment, which the compiler never sees
    def check(self) -> None:
        if self.size > LIMIT:
            raise ValueError(
                "too large",
            )
'''
RAISE = SOURCE.splitlines().index("            raise ValueError(") + 1


def test_statements_are_traced_back_to_the_source() -> None:
    tree = rewrite_tree(SOURCE)
    written = ast.unparse(tree)
    line = next(number for number, text in enumerate(written.splitlines(), 1) if "raise ValueError" in text)
    assert line != RAISE and map_lines(tree, written)[line] == RAISE


@pytest.mark.system
@pytest.mark.needs("cc")
def test_a_traceback_of_compiled_code_shows_the_right_line(tmp_path: Path) -> None:
    root, copy = tmp_path / "root", tmp_path / "copy"
    (root / "shelf").mkdir(parents=True)
    (root / "shelf/box.py").write_text(SOURCE)
    (root / "shelf/lid.py").write_text("")  # a single module is built in another way
    build = "import sys; from pathlib import Path; from compile.build import compile_copy\n"
    build += "files = ['shelf/box.py', 'shelf/lid.py']\n"
    build += "compile_copy(Path(sys.argv[1]), Path(sys.argv[2]), files, files)"
    subprocess.run([sys.executable, "-c", build, root, copy], check=True)
    use = "from shelf import box; print(box.__file__); box.Box(9).check()"
    done = subprocess.run([sys.executable, "-c", use], cwd=copy, capture_output=True, text=True, check=False)
    assert done.stdout.endswith(".so\n") and (copy / "shelf/box.py").read_text() == SOURCE
    assert f'File "shelf/box.py", line {RAISE}, in check' in done.stderr
