"""The benchmark's HTML page (bench/html) is valid and self-contained, lists missing results, and escapes all text."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Iterable
from html.parser import HTMLParser
from pathlib import Path

import pytest

from bench.html import units
from bench.html.__main__ import main
from bench.html.charts import peaks
from bench.html.distributions import merge
from bench.html.page import render, write
from bench.html.results import NoResults, parse, read
from bench.tests import sample
from bench.tests.sample import Line

MOST = 2_000_000  # bytes
_VOID = {"meta", "br", "img", "link", "input", "hr"}
NASTY = (
    "</style></svg><script>alert(1)</script><img src=http://x.invalid/ onerror=a>&amp; $\\frac{ \x00\ud800\u202e '\"`"
)


FIGURE: Line = {"suite": "idle", "case": "3 nodes", "subject": "clusterd", "measure": "CPU", "unit": "%", "value": 0.8}


class Checked(HTMLParser):
    """A parser that checks that tags are closed correctly, and collects elements, ids and text."""

    def __init__(self, page: str) -> None:
        super().__init__(convert_charrefs=True)
        self.open: list[str] = []
        self.tags: list[str] = []
        self.ids: list[str] = []
        self.attributes: list[tuple[str, str]] = []
        self.text = ""
        self.feed(page)
        self.close()
        assert self.open == []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        assert len({name for name, _ in attrs}) == len(attrs), f"{tag} has an attribute twice"
        self.attributes += [(name, value or "") for name, value in attrs]
        self.ids += [value or "" for name, value in attrs if name == "id"]
        if tag not in _VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.handle_starttag(tag, attrs)
        if tag not in _VOID:
            self.open.pop()

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        self.text += data


@pytest.fixture(scope="module")
def whole() -> str:
    """The page for a run of all suites."""
    return page(sample.lines(samples=500))


def page(lines: Iterable[Line]) -> str:
    return render(parse(json.dumps(line) for line in lines))


@pytest.mark.slow
def test_page_is_well_formed(whole: str) -> None:
    """Tags are closed in order, and every id is unique."""
    found = Checked(whole)
    assert len(found.ids) == len(set(found.ids))
    assert found.tags.count("svg") > 15


def test_page_is_self_contained(whole: str) -> None:
    """The page has no scripts and no URLs, and refers only to its own elements."""
    found = Checked(whole)
    assert not {"script", "link", "img", "iframe", "object", "image"} & set(found.tags)
    assert "://" not in whole
    assert "@import" not in whole
    targets = [value for name, value in found.attributes if name in ("href", "src")]
    targets += re.findall(r"url\(([^)]*)\)", whole)
    assert targets
    assert {target.removeprefix("#") for target in targets} <= set(found.ids)


def test_page_is_small(whole: str) -> None:
    """A page with all suites uses less than a fifth of the size limit."""
    assert len(whole.encode()) < MOST / 5


@pytest.mark.slow
def test_same_results_give_the_same_page() -> None:
    """The same results produce the same page, so that two pages can be compared."""
    lines = [line for line in sample.lines(samples=50) if line["suite"] in ("latency", "links")]
    assert page(lines) == page(lines)


def test_colors_are_the_pages_own(whole: str) -> None:
    """Drawings contain no fixed colors, because these would not suit dark mode."""
    drawings = re.findall(r"<svg.*?</svg>", whole, re.DOTALL)
    assert not re.search(r"(fill|stroke): *#", "".join(drawings))


def test_suites_that_did_not_run_get_no_mention() -> None:
    assert re.findall(r'<section id="(\w+)"', page([FIGURE])) == ["budgets", "idle", "facts"]


def test_unknown_suite_has_a_section_too() -> None:
    """Results of an unknown suite, as in a file from a newer version, get a section too."""
    line = {"suite": "guests", "case": "create", "subject": "clusterd", "unit": "ms", "value": 1.5}
    assert "clusterd 1.50 ms" in Checked(page([line])).text


@pytest.mark.slow
def test_text_is_escaped() -> None:
    """Text from the results file never becomes an element or attribute of the page."""
    kinds = {(line["suite"], *line): line for line in sample.lines(samples=10)}.values()
    names = ("case", "subject", "measure", "peer", "of", "peer_name", "budget", "why", "text", "cpu", "commit")
    lines = [line | {name: NASTY for name in names if name in line} for line in kinds]
    text = page([*lines, FIGURE | {"suite": NASTY}, FIGURE | {"unit": NASTY, "suite": "pps"}])
    found = Checked(text)
    assert found.text.count("alert(1)") > 15
    assert not {"script", "img"} & set(found.tags)
    assert not [name for name, _ in found.attributes if name.startswith("on")]
    assert "\x00" not in text
    text.encode()  # raises for a lone surrogate


@pytest.mark.parametrize(
    "line",
    [
        {"value": 0},
        {"value": -3.5},
        {"value": 1e300},
        {"value": float("nan")},
        {"value": "12"},
        {"value": 10**400},
        {"series": [[0, 1], [1, 0]]},
        {"series": [[0, 1], ["x"], 7, [None, 2]]},
        {"series": "abc"},
        {"p50": 12.0},
        {"p50": 0.0, "p99": 0.0},
        {"histogram": "HISTFAAAAA"},
        {"histogram": 5, "p50": 3.0, "p99": 4.0, "count": 10},
        {"ratio": {"median": "x"}},
        {"ratio": 7},
        {"round": "x", "value": 1.0},
        {"nodes": 0, "value": 1.0},
        {"nodes": 5, "value": 1.0},
    ],
)
@pytest.mark.parametrize("suite", ["latency", "throughput", "jitter", "scale", "idle", "budgets", "facts"])
def test_odd_lines_do_no_harm(suite: str, line: Line) -> None:
    """Invalid lines do not prevent the page from being created."""
    Checked(page([{"suite": suite, "case": "64 B", "subject": "clusterd", "unit": "us", **line}]))


def test_lines_that_are_no_results_are_counted() -> None:
    """Lines that are not results, such as an incomplete last line, are counted."""
    found = parse(['{"suite": "idle", "case": "n1", "value": 1}', '{"suite": "id', "[]", "", '{"case": "x"}'])
    assert (len(found.rows), found.strange) == (1, 3)


@pytest.mark.slow
def test_budget_verdicts_are_shown(whole: str) -> None:
    """Budgets are shown as met, missed, or not judged, in which case the reason is given."""
    text = " ".join(Checked(whole).text.split())
    assert "3 of 4 budgets met." in text
    assert "etcd is not installed: make bench-peers" in text


def test_rounds_are_merged() -> None:
    """p50 and p99 are the medians of the rounds; the tail comes from all samples combined."""
    rng = random.Random(5)
    rounds = [sample.distribution(rng, median, 1000, tail=0.0) for median in (100e3, 200e3, 900e3)]
    found = merge(parse(json.dumps({"suite": "latency", "case": "a", **one}) for one in rounds).rows)
    assert found.count == 3000
    assert found.p50 is not None
    assert found.p50.median == pytest.approx(rounds[1]["p50"] / 1e6)
    assert found.most == pytest.approx(rounds[2]["most"] / 1e6)
    assert found.curve == sorted(found.curve)


def test_percentiles_serve_without_a_histogram() -> None:
    """Without a histogram the curve consists of the percentiles."""
    line = {"suite": "latency", "case": "a", "unit": "us", "p50": 100, "p99": 300, "p999": 900, "count": 50}
    found = merge(parse([json.dumps(line)]).rows)
    assert dict(found.curve) == pytest.approx({0.5: 1e-4, 0.99: 3e-4, 0.999: 9e-4})


def test_long_series_keep_their_peaks() -> None:
    """Long series are reduced without losing peaks."""
    points = [(float(second), 1.0) for second in range(10_000)]
    points[4321] = (4321.0, 99.0)
    thin = peaks(points, 500)
    assert len(thin) <= 500
    assert (4321.0, 99.0) in thin


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0"),
        (463e-6, "463 µs"),
        (0.0016, "1.60 ms"),
        (0.9999, "1.00 s"),
        (7.94, "7.94 s"),
        (61.23, "61.2 s"),
        (4e-8, "40 ns"),
    ],
)
def test_durations_have_the_unit_that_suits_them(seconds: float, text: str) -> None:
    """Durations have a suitable unit and three significant digits; whole numbers have no decimal point."""
    assert units.duration(seconds) == text


def test_command_writes_the_page(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The command writes the page beside the results by default, and leaves no other file."""
    results = tmp_path / "run.jsonl"
    sample.write(results, [FIGURE])
    assert main([str(results)]) == 0
    assert capsys.readouterr().out == f"{tmp_path}/run.html\n"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["run.html", "run.jsonl"]
    write(results, tmp_path / "other.html")
    assert (tmp_path / "other.html").read_text() == (tmp_path / "run.html").read_text()


@pytest.mark.parametrize("text", [None, "", "hello\n", "\x00\xff"])
def test_command_refuses_a_file_without_results(tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str) -> None:
    """A file without results is rejected with one line and exit status 2, and no page is created."""
    results = tmp_path / "run.jsonl"
    if text is not None:
        results.write_text(text, encoding="latin-1")
        with pytest.raises(NoResults):
            read(results)
    with pytest.raises(SystemExit) as ended:
        main([str(results)])
    assert ended.value.code == 2
    assert str(results) in capsys.readouterr().err.splitlines()[-1]
    assert not results.with_suffix(".html").exists()
