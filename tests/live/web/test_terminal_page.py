"""The terminal of the web interface in a real browser. The tests play the part of the terminal's program."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, WebSocketRoute, expect

from clusterd.web.terminal.messages import MAX_LINE
from clusterd.web.terminal.session import MAX_KEYS
from tests.harness.pages import Pages, accessibility_faults, needs_assets, paste
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_assets]


class FakeProgram:
    """Shows output on a terminal, and collects what the browser sends."""

    def __init__(self, pages: Pages) -> None:
        self.page: Page = pages.open("/nodes/n2", color_scheme="dark")
        self.received: list[dict[str, Any]] = []
        self.longest = 0
        self.page.route_web_socket("**/nodes/n2/terminal", self._connect)
        self.page.goto(pages.address("/nodes/n2/terminal"))
        self.screen = self.page.locator("#terminal .xterm-rows")
        expect(self.page.get_by_role("status").first).to_have_text("Connected")

    def _connect(self, route: WebSocketRoute) -> None:
        self._route = route
        route.on_message(self._on_message)

    def _on_message(self, text: str) -> None:
        self.received.append(json.loads(text))
        self.longest = max(self.longest, len(text.encode()))

    def write(self, text: str) -> None:
        self._route.send(text.encode())

    def wait(self, condition: Callable[[], bool]) -> None:
        """Wait until the browser has sent what the condition needs."""

        def received() -> bool:
            self.page.wait_for_timeout(1)  # Playwright delivers messages only while it is called
            return condition()

        wait_until(received)

    def keys(self) -> str:
        return "".join(message.get("keys", "") for message in self.received)

    def close(self) -> None:
        self._route.close()


@pytest.fixture
def program(pages: Pages) -> FakeProgram:
    return FakeProgram(pages)


def test_output_appears_with_its_colors(program: FakeProgram) -> None:
    program.write("plain \x1b[38;5;46mgreen\x1b[0m <b>text</b>\r\n")
    expect(program.screen).to_contain_text("plain green <b>text</b>")
    expect(program.screen.get_by_text("green", exact=True)).to_have_css("color", "rgb(0, 255, 0)")
    assert accessibility_faults(program.page) == []


def test_keys_are_sent_as_xterm_sends_them(program: FakeProgram) -> None:
    keyboard = program.page.keyboard
    keyboard.type("lä\n")
    for key in ("ArrowUp", "Control+ArrowLeft", "Delete", "F1", "F5", "Shift+Tab", "Alt+x", "Control+c", "Backspace"):
        keyboard.press(key)
    program.write("\x1b[?1hready")
    expect(program.screen).to_contain_text("ready")
    keyboard.press("ArrowUp")
    expected = "lä\r\x1b[A\x1b[1;5D\x1b[3~\x1bOP\x1b[15~\x1b[Z\x1bx\x03\x7f\x1bOA"
    program.wait(lambda: program.keys() == expected)


def test_selected_text_can_be_copied_and_pasted(program: FakeProgram) -> None:
    """The second Ctrl+C is for the program. Programs such as vim can tell pasted text from typed keys."""
    program.write("\x1b[?2004hone two\r\nthree")
    program.screen.get_by_text("one two").dblclick(position={"x": 5, "y": 5}, force=True)
    for key in ("Control+c", "Control+c", "Control+Shift+v"):
        program.page.keyboard.press(key)
    program.wait(lambda: program.keys() == "\x03\x1b[200~one\x1b[201~")


def test_a_long_paste_arrives_whole_in_messages_that_the_node_accepts(program: FakeProgram) -> None:
    text = "\x01é😀" * 50_000
    paste(program.page, text)
    program.wait(lambda: program.keys() == text)
    assert program.longest < MAX_LINE


def test_a_paste_that_the_node_would_cut_off_is_refused(program: FakeProgram) -> None:
    paste(program.page, "x" * (MAX_KEYS + 1))
    expect(program.page.get_by_role("status").first).to_contain_text("Nothing was pasted")
    program.page.keyboard.type("y")
    program.wait(lambda: program.keys() == "y")


def test_the_keyboard_can_leave_the_terminal(program: FakeProgram) -> None:
    program.page.keyboard.press("Control+.")
    expect(program.page.get_by_role("link", name="Nodes").last).to_be_focused()


def test_the_program_knows_the_size_and_what_was_shown(program: FakeProgram) -> None:
    """The browser confirms output, so that a program that writes without end has to wait for it."""
    program.wait(lambda: bool(program.received))
    rows, columns = program.received[0]["size"]
    assert rows > 10 and columns > 80
    program.write("x" * 20_000 + "\r\nend")
    expect(program.screen).to_contain_text("end")
    program.wait(lambda: {"shown": 20_005} in program.received)
    program.page.set_viewport_size({"width": 500, "height": 600})
    program.wait(lambda: program.received[-1].get("size", [0, columns])[1] < columns)


def test_a_closed_terminal_can_be_opened_again(program: FakeProgram) -> None:
    program.write("first")
    program.close()
    program.page.get_by_role("button", name="Open again").click()
    expect(program.page.get_by_role("status").first).to_have_text("Connected")
    expect(program.screen).not_to_contain_text("first")
