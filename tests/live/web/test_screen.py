"""The emulation of a terminal in the browser: the rows that the output of programs leads to."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

from clusterd.web.app import HERE

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.full
ORIGIN = "http://screen.test"
SHOW = """
([outputs, rows, columns, size]) => import("/screen.js").then(({Screen}) => {
  const answers = [], screen = new Screen(rows, columns, (answer) => answers.push(answer));
  for (const output of outputs) screen.write(output);
  if (size) screen.resize(...size);
  const text = (list) => list.map((row) => row.chars.join("").trimEnd());
  return {rows: text(screen.rows), history: text(screen.scrolled), cursor: [screen.x, screen.y], answers,
          pens: screen.rows[0].pens};
})
"""


@pytest.fixture(scope="module")
def page(browser: Browser) -> Iterator[Page]:
    """Yield a page that can import screen.js."""
    opened = browser.new_page()
    script = (HERE / "static/screen.js").read_text()
    opened.route(f"{ORIGIN}/", lambda route: route.fulfill(body="", content_type="text/html"))
    opened.route(f"{ORIGIN}/screen.js", lambda route: route.fulfill(body=script, content_type="text/javascript"))
    opened.goto(f"{ORIGIN}/")
    yield opened
    opened.close()


def show(page: Page, *outputs: str, rows: int = 4, columns: int = 10, size: tuple[int, int] | None = None) -> Any:
    return page.evaluate(SHOW, [outputs, rows, columns, size])


@pytest.mark.parametrize(
    ("output", "rows"),
    [
        ("one\r\ntwo\r\n", ["one", "two", "", ""]),
        ("0123456789AB", ["0123456789", "AB", "", ""]),
        ("0123456789\r\nA", ["0123456789", "A", "", ""]),  # a full row does not cause an empty one
        ("\x1b[?7l0123456789AB", ["012345678B", "", "", ""]),
        ("abc\b\bX\tY", ["aXc     Y", "", "", ""]),
        ("\x1b[3;5Hx\x1b[Hy\x1b[2Bz", ["y", "", " z  x", ""]),
        ("abcdef\x1b[3G\x1b[K", ["ab", "", "", ""]),
        ("abcdef\x1b[3G\x1b[1K", ["   def", "", "", ""]),
        ("abcdef\x1b[3G\x1b[2P\x1b[2@\x1b[X", ["ab  ef", "", "", ""]),
        ("a\r\nb\r\nc\x1b[2;1H\x1b[L", ["a", "", "b", "c"]),
        ("a\r\nb\r\nc\x1b[2;1H\x1b[M", ["a", "c", "", ""]),
        ("a\r\nb\r\nc\x1b[2;1H\x1b[J", ["a", "", "", ""]),
        ("a\r\nb\r\nc\r\nd\x1b[2;3r\x1b[3;1H\nX", ["a", "c", "X", "d"]),  # only rows between the margins move
        ("a\r\nb\r\nc\r\nd\x1b[2;3r\x1b[2;1H\x1bMX", ["a", "X", "b", "d"]),
        ("a\x1b[5b", ["aaaaaa", "", "", ""]),
        ("\x1b(0lqk\x1b(Bq", ["\u250c\u2500\u2510q", "", "", ""]),
        ("\u4f60\u597dx\x1b[2Gy", [" y\u597dx", "", "", ""]),  # half of a wide character is overwritten
        ("123456789\u4f60", ["123456789", "\u4f60", "", ""]),
        ("e\u0301x", ["e\u0301x", "", "", ""]),
        ("\x1b]0;a title\x07\x1bP+q\x1b\\\x1b[>4;2m\x1b[?12;25hx", ["x", "", "", ""]),
        ("\x1b[4habc\x1b[Hx", ["xabc", "", "", ""]),
        ("main\x1b[?1049h\x1b[Hother\x1b[?1049l!", ["main!", "", "", ""]),
        ("\x1b[?1049h\x1b[Hother", ["other", "", "", ""]),
        ("\x1b7ab\x1b8X", ["Xb", "", "", ""]),
    ],
)
def test_output_leads_to_these_rows(page: Page, output: str, rows: list[str]) -> None:
    """The same if each character arrives alone."""
    assert show(page, output)["rows"] == rows
    assert show(page, *output)["rows"] == rows


def test_rows_that_leave_the_screen_are_kept(page: Page) -> None:
    """Those of vim and other programs that use the whole screen are not."""
    shown = show(page, "1\r\n2\r\n3\r\n4\r\n5\r\n6", "\x1b[?1049h", "a\r\n" * 9, "\x1b[?1049l")
    assert (shown["history"], shown["rows"]) == (["1", "2"], ["3", "4", "5", "6"])


def test_a_smaller_screen_keeps_the_rows_above_the_cursor(page: Page) -> None:
    shown = show(page, "1\r\n2\r\n3", size=(2, 5))
    assert (shown["history"], shown["rows"], shown["cursor"]) == (["1"], ["2", "3"], [1, 1])
    assert show(page, "1", size=(2, 5))["rows"] == ["1", ""]


def test_colors(page: Page) -> None:
    output = "\x1b[1;31ma\x1b[38;5;200mb\x1b[48:2::1:2:3mc\x1b[0md\x1b[97;7me\x1b[27;39mf\x1b[38;2;9;8;7mg"
    assert show(page, output)["pens"][:7] == [
        {"bold": True, "color": 1},
        {"bold": True, "color": 200},
        {"bold": True, "color": 200, "back": "rgb(1,2,3)"},
        {},
        {"color": 15, "inverse": True},
        {},
        {"color": "rgb(9,8,7)"},
    ]


def test_programs_receive_answers(page: Page) -> None:
    assert show(page, "ab\x1b[6n\x1b[5n\x1b[c")["answers"] == ["\x1b[1;3R", "\x1b[0n", "\x1b[?1;2c"]


def test_hostile_output_costs_limited_time(page: Page) -> None:
    """Huge numbers, sequences without an end, and numbers that are none."""
    output = "".join(f"\x1b[{'9' * 20}{function}" for function in "@ABCDELMPSTXZbdr") + "\x1b[;;;;m\x1b[:;38m"
    shown = show(page, f"a{output}\x1b]" + "x" * 70000, "\x1b[2J\x1b[Hend")
    assert shown["rows"][0] == "end"
