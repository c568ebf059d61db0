"""Tests the compiled copy: its sources, when it exists, which runs use it, and how differences are reported."""

from __future__ import annotations

import fcntl
import sys
from collections.abc import Callable
from dataclasses import FrozenInstanceError, fields, is_dataclass, replace
from pathlib import Path
from types import FunctionType
from typing import IO, Any, get_args, get_type_hints

import pytest

from compile.copies import BUILT_BY, KEPT, LOCK, MAKING, ROOT, CompiledCopies
from compile.rewrite import rewrite_source
from quorum.options import QuorumOptions
from tests.sim import sweep
from tests.sim.cases import Case
from tests.sim.cluster import Cluster
from tests.sim.compiling.both import CHECKED, Both, can_compile, compare
from tests.sim.compiling.build import COMPILED, TAPPED, is_compiled
from tests.sim.compiling.sources import BUILD, key, sources
from tests.sim.fault_plan import Fault
from tests.sim.history import Violation
from tests.sim.network import Conditions
from tests.sim.plan import Plan, draw
from tests.sim.replaced_methods import replace_method
from tests.sim.report import Report
from tests.sim.runs import SAME, failure_lines
from tests.sim.trace import Trace

PLAIN = 0x1001  # not a multiple of CHECKED


def some_sources(root: Path) -> None:
    texts = {
        "tests/sim/worker.py": "from core import ring\nimport tests.sim.clock\n",
        "tests/sim/clock.py": "import struct\n",
        "tests/sim/test_clock.py": "from tests.sim import clock\n",
        "core/__init__.py": "",
        "core/ring.py": "def token():\n    from core.codec import Reader\n",
        "core/codec.py": "",
        "core/shell.py": "",
    }
    for name, text in {**texts, **dict.fromkeys((*BUILT_BY, BUILD), "")}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_a_copy_depends_on_everything_a_run_loads(tmp_path: Path) -> None:
    """A copy is identified by all sources that the simulator imports and by the build scripts, but not by other
    files."""
    some_sources(tmp_path)
    loaded = ["core/__init__.py", "core/codec.py", "core/ring.py", "tests/sim/clock.py", "tests/sim/worker.py"]
    assert sources(tmp_path) == loaded
    before = key(tmp_path)
    assert key(tmp_path) == before
    for name in ("core/shell.py", "tests/sim/test_clock.py"):
        (tmp_path / name).write_text("changed = 1\n")
    assert key(tmp_path) == before
    seen = {before}
    for name in (*loaded, *BUILT_BY, BUILD):
        text = (tmp_path / name).read_text()
        (tmp_path / name).write_text(text + "changed = 1\n")
        seen.add(key(tmp_path))
        (tmp_path / name).write_text(text)
    assert len(seen) == 2 + len(loaded) + len(BUILT_BY)


@pytest.mark.full
def test_every_core_is_compiled_but_not_the_disk() -> None:
    """Every core is compiled, but not the simulated disk, because compiled objects do not support the deep copies of
    snapshots."""
    compiled = [name for name in sources() if is_compiled(name)]
    assert {"transport/totem/ring.py", "transport/link/path.py", "quorum/lease.py", "cfs/replica.py"} <= {*compiled}
    assert not {"tests/sim/disk.py", "tests/sim/generation.py", "tests/sim/restored.py"} & {*compiled}
    assert all((ROOT / name).is_file() for name in COMPILED if "*" not in name)


def test_stored_plans_can_be_read_by_compiled_code() -> None:
    """Reading a plan needs the annotations of its classes, so compiled classes may use only plain types."""
    left: list[type] = [Plan]
    seen: set[type] = set()
    while left:
        kind = left.pop()
        seen.add(kind)
        hints = get_type_hints(kind)
        if is_compiled(f"{kind.__module__.replace('.', '/')}.py"):
            assert {*hints.values()} <= {int, float, str, bool}, kind
        inside = [part for hint in hints.values() for part in (hint, *get_args(hint))]
        left += [part for part in inside if is_dataclass(part) and isinstance(part, type) and part not in seen]
    assert {Conditions, QuorumOptions} <= seen


MAKER = "import sys; open(sys.argv[1] + '/made', 'w').close()"


@pytest.fixture
def copies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CompiledCopies:
    """Return an empty folder for copies, with everything needed to build one."""
    monkeypatch.setattr("compile.copies.missing_requirement", lambda: "")
    return copies_of(tmp_path / "compiled", MAKER)


def copies_of(place: Path, maker: str) -> CompiledCopies:
    made = CompiledCopies(place, lambda: "state1", "maker")
    made.command = [sys.executable, "-I", "-S", "-c", maker]
    return made


def test_pure_python_runs_without_a_compiler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a compiler the simulator runs in pure Python, and one line names what is missing."""
    monkeypatch.setenv("CC", "no-such-compiler")
    lines: list[str] = []
    copies = copies_of(tmp_path / "compiled", MAKER)
    assert copies.find_or_create(lines.append) is None
    assert len(lines) == 1 and "no C compiler found (no-such-compiler; apt install gcc)" in lines[0]
    assert not copies.place.exists()


def test_a_copy_is_built_once_per_state(copies: CompiledCopies) -> None:
    """The build time is printed once, and the most recently used copies are kept."""
    lines: list[str] = []
    assert copies.find() is None
    copy = copies.find_or_create(lines.append)
    assert copy is not None and (copy / "made").is_file() and copies.find() == copy
    assert [line.split(" in ")[0] for line in lines] == ["compiling these sources (only once) ...", "compiled"]
    assert copies.find_or_create(lines.append) == copy and len(lines) == 2
    for number in range(2, KEPT + 4):
        copies.key = lambda name=f"state{number}": name  # type: ignore[misc]
        assert copies.find_or_create(lines.append) == copies.place / f"state{number}"
    assert len(list(copies.place.glob("state*"))) == KEPT and (copies.place / f"state{KEPT + 3}").is_dir()


def test_a_failed_build_is_reported_and_leaves_no_files(copies: CompiledCopies) -> None:
    """If a build fails, or the sources change during it, the simulator runs in pure Python and no files are left."""
    lines: list[str] = []
    copies.command = [sys.executable, "-I", "-S", "-c", "raise SystemExit('ring.py:3: error')"]
    assert copies.find_or_create(lines.append) is None
    assert lines[1:] == [f"compilation failed; using pure Python:\nring.py:3: error\n{copies.full_output_hint}"]
    copies.command = [sys.executable, "-I", "-S", "-c", ""]
    names = iter(["state1", "state1", "state1", "state2"])
    copies.key = lambda: next(names)
    assert copies.find_or_create(lines.append) is None and "changed during compilation" in lines[-1]
    assert [each.name for each in copies.place.iterdir()] == [LOCK]


def test_two_processes_build_one_copy(copies: CompiledCopies, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second process waits and uses the copy of the first. Files left by a killed build are removed."""
    left = copies.place / f"{MAKING}left"
    left.mkdir(parents=True)
    lines: list[str] = []
    asked: list[int] = []

    def turn(lock: IO[str], how: int) -> None:
        asked.append(how)
        if how & fcntl.LOCK_NB:
            raise BlockingIOError
        (copies.place / "state1").mkdir()

    with monkeypatch.context() as held:
        held.setattr(fcntl, "flock", turn)
        assert copies.find_or_create(lines.append) == copies.place / "state1"
    assert lines == ["waiting for another process that is compiling ..."] and len(asked) == 2
    assert left.is_dir()
    copies.key = lambda: "state2"
    assert copies.find_or_create(lines.append) == copies.place / "state2" and not left.exists()


def report(seed: int, trace: str = "1-a", failure: Violation | None = None, **counts: float) -> Report:
    return Report(seed, 3, failure, fingerprint=trace, counts=counts)


def run(case: Case, compiled: Report, pure: Report, every: int = CHECKED) -> tuple[Report, list[str], Both]:
    """Return the report of the case, the runs that were made, and the counts."""
    made: list[str] = []

    def runner(what: str, found: Report) -> Callable[[Case], Report]:
        def run_it(_: Case) -> Report:
            made.append(what)
            return found

        return run_it

    both = Both(every)
    return both.run(case, runner("compiled", compiled), runner("pure", pure)), made, both


def test_a_successful_run_is_compiled_and_some_are_repeated() -> None:
    """A successful run is compiled. One in CHECKED seeds, and every stored plan, is repeated in pure Python."""
    for seed, every, wanted in ((PLAIN, CHECKED, 1), (CHECKED * 5, CHECKED, 2), (PLAIN, 1, 2)):
        result, made, _ = run(Case(seed), report(seed), report(seed), every)
        assert result.failure is None and made == ["compiled", "pure"][:wanted]


def test_a_failure_is_reported_as_in_pure_python() -> None:
    """A failure of a compiled run is repeated in pure Python, and the second report counts."""
    failures = [Violation(2.0, "S3", "node 1 lost it") for _ in range(2)]
    pure = report(PLAIN, "1-a", failures[1])
    result, made, both = run(Case(PLAIN), report(PLAIN, "1-a", failures[0]), pure)
    assert result is pure and made == ["compiled", "pure"]
    assert both.did == {"compiled": 1, "both": 1}


def test_a_difference_is_a_failure() -> None:
    """A different violation, trace or count is reported with the command for the compiled run."""
    broken = Violation(2.0, "no exception", "TypeError: frozenset object expected; got set")
    result, _, both = run(Case(PLAIN), report(PLAIN, "1-b", broken), report(PLAIN))
    assert result.failure is not None and result.failure.promise == SAME and result.failure.at == 2.0
    assert result.failure.text.startswith("compiled: trace 1-b, no exception: TypeError")
    assert result.failure.text.endswith("in pure Python: trace 1-a, no failure")
    assert both.did["differ"] == 1
    assert failure_lines(result, Case(PLAIN))[1] == "replay: python -m tests.sim --seed 001001 --compiled"
    assert SAME in sweep.ELSEWHERE  # cannot be reduced in pure Python
    for other in (report(PLAIN, "1-b"), report(PLAIN, acked=4)):
        found = compare(other, report(PLAIN, acked=5)).failure
        assert found is not None and found.promise == SAME
    assert "compiled: acked 4; in pure Python: acked 5" in str(found)


def test_a_failure_in_pure_python_is_kept() -> None:
    """A failure in pure Python is reported even if the compiled run had another one, which is added to the details."""
    merged = compare(report(PLAIN, "1-b", Violation(1.0, "E6", "x")), report(PLAIN, "1-a", Violation(2.0, "S3", "y")))
    assert merged.failure is not None and merged.failure.promise == "S3"
    assert "compiled: trace 1-b, E6: x at 1.000000 s" in merged.details


def test_a_restored_machine_runs_in_pure_python_only() -> None:
    """A restored machine runs in pure Python only, because compiled objects do not support deep copies."""
    plan, _ = draw(PLAIN, 3)
    assert can_compile(replace(plan, faults=()))
    assert not can_compile(replace(plan, faults=(Fault("snapshot", 5.0, 6.0, (1,)),)))
    seed = next(seed for seed in range(0x1000, 0x1100) if not can_compile(draw(seed)[0]))
    _, made, both = run(Case(seed), report(seed), report(seed))
    assert made == ["pure"] and both.did == {"pure": 1}


DATACLASSES = """
from __future__ import annotations
from dataclasses import dataclass, field

LIMIT = 4
ONE, OTHER = 1, 2

@dataclass(slots=True)
class Token:
    seq: int
    seen: list[int] = field(default_factory=list)
    by: dict[int, int] = field(default_factory=lambda: {1: LIMIT})
    note: str = field(default="", compare=False)
    twice: int = 0

    def __post_init__(self) -> None:
        self.twice = 2 * self.seq

@dataclass(frozen=True, slots=True)
class Ring:
    '''A ring.'''
    representative: int
    seq: int = LIMIT
    names: dict[int, str] = field(default_factory=dict, hash=False)

@dataclass(frozen=True, slots=True, order=True)
class Place:
    line: int
    column: int = 0

@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    wait: bool = False

@dataclass(slots=True, eq=False)
class Same:
    at: float
"""


def loaded(text: str) -> dict[str, Any]:
    made: dict[str, Any] = {"__name__": __name__}
    exec(compile(text, "module", "exec"), made)
    return made


def test_a_rewritten_dataclass_behaves_the_same() -> None:
    """Instances of a rewritten dataclass are created, compared, hashed, printed and replaced in the same way as
    before."""
    plain, written = loaded(DATACLASSES), loaded(rewrite_source(DATACLASSES))

    def results(module: dict[str, Any]) -> list[object]:
        token, ring, place = module["Token"], module["Ring"], module["Place"]
        some = [
            token(3),
            token(3, [1], note="x"),
            ring(1),
            ring(2, 3, {1: "a"}),
            place(1),
            module["Options"](wait=True),
        ]
        return [
            [repr(each) for each in some],
            [one == other for one in some for other in some],
            [[field.name for field in fields(each)] for each in some],
            [hash(each) for each in some[2:]],
            [repr(replace(some[0], seq=5)), repr(replace(some[3], seq=9))],
            token(3, note="a") == token(3, note="b"),
            token(1).seen is token(1).seen,
            place(1) < place(1, 2),
            module["Same"](1.0) == module["Same"](1.0),
            token.__hash__ is None,
            ring.__match_args__,
        ]

    assert results(plain) == results(written)
    for module in (plain, written):
        with pytest.raises(TypeError):
            module["Options"](True)
    with pytest.raises(FrozenInstanceError):
        plain["Ring"](1).seq = 2
    assert "LIMIT: Final = 4" in rewrite_source(DATACLASSES) and "OTHER: Final = 2" in rewrite_source(DATACLASSES)


def test_methods_replaced_by_the_simulator_can_be_replaced() -> None:
    """TAPPED lists exactly the methods that are replaced in a started process, and each still works."""
    plan = next(plan for seed in range(0x1000, 0x1100) if (plan := draw(seed, 1)[0]).settings.durability != "memory")
    host = Cluster(plan, plan.random("run"), Trace()).hosts[1]
    host.start()
    assert host.node is not None
    for part in (host.node.endpoint, host.node.endpoint.srp, host.node.votequorum):
        tapped = [name for name, value in vars(part).items() if isinstance(value, FunctionType)]
        assert sorted(name for name in tapped if hasattr(type(part), name)) == sorted(TAPPED[type(part).__name__])


def test_a_replaced_method_is_called_through_the_base_class() -> None:
    """The rewritten method still overrides that of its base class, and calls its replacement."""
    text = """
class Base:
    def set_progress(self, value, *, safe=False): ...
class Srp(Base):
    def __init__(self):
        "Made."
    def set_progress(self, value, *, safe=False):
        self.at = value, safe
"""
    module = loaded(rewrite_source(text, {"Srp": ("set_progress",)}))
    made, seen = module["Srp"](), []
    previous = replace_method(made, "set_progress", lambda value, safe: seen.append((value, safe)))
    made.set_progress(3, safe=True)
    assert seen == [(3, True)] and not hasattr(made, "at")
    previous(4)
    assert made.at == (4, False)
    assert module["Srp"].set_progress is not module["Base"].set_progress


def test_a_union_in_isinstance_becomes_a_tuple() -> None:
    """Compiled code would create the union for each call."""
    assert "isinstance(x, (a.A, B, C))" in rewrite_source("isinstance(x, a.A | B | C)")


def test_library_functions_are_looked_up_once() -> None:
    """A name that the module also uses for something else, and a type in an annotation, stay as they are."""
    text = """
import struct
import time
import zlib
_HEAD = struct.Struct("!H")
def check(data, time):
    head: struct.Struct = _HEAD
    return zlib.crc32(_HEAD.pack(_HEAD.size) + data), zlib.DEFLATED, time.hex()
"""
    written = rewrite_source(text)
    assert "zlib__crc32(_HEAD__pack(_HEAD__size) + data), zlib__DEFLATED, time.hex()" in written
    assert "head: struct.Struct" in written
    assert loaded(written)["check"](b"x", 1.0) == loaded(text)["check"](b"x", 1.0)


def test_a_dataclass_that_is_created_by_name_is_final() -> None:
    """The class method of a subclass would return an object of the base class."""
    text = "@dataclass\nclass Want:\n    seq: int\n    @classmethod\n    def decode(cls): return cls(1)"
    written = rewrite_source(text)
    assert "return Want(1)" in written and "@final\n" in written
    assert "@final" not in rewrite_source(text.replace("cls(1)", "1"))


def test_a_constant_changed_by_the_simulator_stays_a_variable() -> None:
    """Locks must expire within a run of twenty seconds, so compiled code must not contain their lifetime as a
    constant."""
    text = (ROOT / "cfs/tree/locks.py").read_text()
    assert "LOCK_TIMEOUT: Final = 120.0" in rewrite_source(text)
    assert "LOCK_TIMEOUT = 120.0" in rewrite_source(text, TAPPED) and "MEMBER_DELAY: Final = 1.0" in rewrite_source(
        text, TAPPED
    )
