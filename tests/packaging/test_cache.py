"""The product is compiled again if, and only if, something that the compiler reads has changed."""

from __future__ import annotations

import os
from importlib import import_module
from pathlib import Path

import pytest

from compile import product
from compile.copies import BUILT_BY, ROOT

READ = {
    "transport/__init__.py": "",
    "transport/ring.py": "def token():\n    from clusterd.config import limits\n",
    "clusterd/__init__.py": "",
    "clusterd/config/__init__.py": "",
    "clusterd/config/limits.py": "if TYPE_CHECKING:\n    import clusterd.config.sizes\n",
    "clusterd/config/sizes.py": "",
    **dict.fromkeys((*BUILT_BY, product.SCRIPT), ""),
}
NOT_READ = {"clusterd/cli/root.py": "import transport.ring\n", "guests/cli.py": "", "clusterd/config/other.py": ""}


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    for name, text in {**READ, **NOT_READ}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize("name", [*READ, *NOT_READ])
def test_only_the_compilers_input_changes_the_key(checkout: Path, name: str) -> None:
    before = product.key(checkout)
    with (checkout / name).open("a") as file:
        file.write("changed = 1\n")
    assert (product.key(checkout) != before) == (name in READ)


def test_another_c_compiler_changes_the_key(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compiler = checkout / "cc"
    monkeypatch.setenv("CC", str(compiler))
    keys = set()
    for version in (12, 13):
        compiler.write_text(f"#!/bin/sh\necho cc {version}\n")
        compiler.chmod(0o755)
        keys.add(product.key(checkout))
    assert len(keys) == 2


@pytest.mark.slow
def test_the_compiler_reads_no_command_page_or_guest_code() -> None:
    """These change most often, and one import from a core would make each change cost minutes."""
    folders = ("clusterd/cli/", "clusterd/web/", "clusterd/admin/", "guests/")
    assert [name for name in product.compiler_inputs() if name.startswith(folders)] == []


@pytest.mark.full
def test_mypy_reads_only_the_files_of_the_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """mypyc finds its input through mypy."""
    monkeypatch.chdir(ROOT)
    arguments = ["--config-file=", "--explicit-package-bases", f"--cache-dir={os.devnull}", *product.compiled()]
    sources, options = import_module("mypy.main").process_options(arguments)
    options.semantic_analysis_only = True
    graph = import_module("mypy.build").build(sources, options).graph
    read = {os.path.relpath(state.path) for module, state in graph.items() if module.split(".")[0] in product.PACKAGES}
    assert set(product.compiled()) < read <= set(product.compiler_inputs())
