"""All sources selected for compilation can be compiled. Otherwise, the simulator and the product would silently use
pure Python."""

from __future__ import annotations

import ast
import multiprocessing
from pathlib import Path

import pytest

from compile import build, product
from compile.copies import ROOT, missing_requirement
from tests.sim.compiling.build import TAPPED, is_compiled
from tests.sim.compiling.sources import sources


def translate_all(folder: Path) -> None:
    """Translate all sources to C, and compile the shortest module, whose header contains all classes."""
    simulated = sources()
    compiled = {*filter(is_compiled, simulated), *product.compiled()}
    made = build.translate(ROOT, folder, {*simulated, *product.sources()}, compiled, TAPPED)
    modules = [Path(name) for one in made for name in one.sources if Path(name).name.startswith("__native_")]
    shortest = str(min(modules, key=lambda path: path.stat().st_size))
    if missing := missing_requirement():
        print(f"only mypyc has seen it: {missing}")
    else:
        build._compile(shortest, made[0].include_dirs)


@pytest.mark.full
@pytest.mark.timeout(600)
def test_selected_sources_can_be_compiled(tmp_path: Path) -> None:
    """mypyc translates all selected sources, which takes half a minute; compiling everything would take minutes.

    mypyc finds wrong types that `# type: ignore` hides. The C compiler finds names that conflict with its own: an
    attribute `_thread` becomes `__thread`.
    """
    process = multiprocessing.get_context("spawn").Process(target=translate_all, args=(tmp_path,))
    process.start()
    process.join()
    assert process.exitcode == 0  # the output above has the errors


def creates_slice(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "slice"


@pytest.mark.slow
def test_no_compiled_source_creates_slice_objects() -> None:
    """Compiled code expects a number as the index of bytes: data[PART] fails if PART is slice(8, 16)."""
    trees = {name: ast.parse((ROOT / name).read_text()) for name in product.compiled()}
    assert [name for name, tree in trees.items() if any(map(creates_slice, ast.walk(tree)))] == []


@pytest.mark.slow
def test_compiled_code_is_not_suspended_while_it_handles_an_exception() -> None:
    """It would forget the exception. A cancelled upload that waited for its chunks then crashed the daemon."""
    found = set()
    for name in product.compiled():
        for node in ast.walk(ast.parse((ROOT / name).read_text())):
            if isinstance(node, ast.AsyncWith):
                found.add(f"{name}:{node.lineno}")
            elif isinstance(node, ast.Try):
                inside = (each for part in (*node.handlers, *node.finalbody) for each in ast.walk(part))
                found |= {
                    f"{name}:{one.lineno}" for one in inside if isinstance(one, ast.Await | ast.Yield | ast.YieldFrom)
                }
    assert found == set()
