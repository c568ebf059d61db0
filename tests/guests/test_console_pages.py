"""A VM's console and serial console in a real browser, through the web service of a third node."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from tests.guests.site import Site, needs_qemu
from tests.guests.test_pages import pages  # noqa: F401
from tests.harness.pages import Pages, accessibility_faults, needs_assets
from tests.harness.waiting import wait_until
from tests.live.conftest import browser  # noqa: F401

pytestmark = [pytest.mark.full, needs_qemu, needs_assets, pytest.mark.usefixtures("browser")]
ECHO = (  # a boot sector
    "b81300 cd10 6800a0 07 b03e",  # switch to 320 x 200 pixels; es = their memory; al = `>`
    "baf803 ee",  # show: send al to the serial port
    "240f 31ff b900fa f3aa",  # fill the screen with the color in its low four bits
    "b400 cd16 ebed",  # al = the next key; jump to show
)
COLOR = """() => {
  const canvas = document.querySelector("#screen canvas");
  return canvas?.width ? [...canvas.getContext("2d").getImageData(99, 99, 1, 1).data].map((one) => +(one > 127)) : [];
}"""


def wait_color(page: Page, red: int, green: int, blue: int) -> None:
    wait_until(lambda: page.evaluate(COLOR) == [red, green, blue, 1], f"the color {red} {green} {blue}")


def expect_state(page: Page, text: str) -> None:
    expect(page.locator("#state")).to_contain_text(text)


@pytest.mark.system
def test_r173_a_screen_shows_the_guest_takes_keys_and_follows_a_migration(pages: Pages, site: Site) -> None:  # noqa: F811
    vmid = site.add_guest(shared=True, vga="std")
    with (site.images(vmid, None) / f"vm-{vmid}-disk-0.raw").open("r+b") as disk:
        disk.write(bytes.fromhex("".join(ECHO)))
    pages.expect_in_console("willReadFrequently")  # caused by wait_color
    assert site.begin("vnc", vmid).succeeds()["url"] == pages.address(f"/guests/{vmid}/screen", 3)
    page = pages.open(f"/guests/{vmid}", node=3)
    page.get_by_role("link", name="Console", exact=True).click()
    expect_state(page, f"{vmid} is not running")
    site.begin("start", vmid).succeeds()
    expect_state(page, "Connected to n1")
    wait_color(page, 1, 1, 0)
    page.keyboard.press("a")
    wait_color(page, 0, 0, 1)
    site.begin("migrate", vmid, "n3", "--online").succeeds()
    expect_state(page, "Connected to n3")
    wait_color(page, 0, 0, 1)
    page.keyboard.press("b")
    wait_color(page, 0, 1, 0)
    page.get_by_role("button", name="Send Ctrl+Alt+Del").click()
    wait_color(page, 1, 1, 0)
    assert accessibility_faults(page) == []
    with site.cluster.client(3) as client:
        history = "\n".join(entry["text"] for entry in client.log()["entries"])
    assert sorted(re.findall(rf"the console of VM {vmid} was (\w+)", history)) == ["opened", "opened", "requested"]


def test_a_console_shows_every_count_across_a_migration_and_takes_keys(pages: Pages, site: Site) -> None:  # noqa: F811
    """The key `q` switches this guest off."""
    vmid = site.add_guest(shared=True, vga="std")
    site.begin("start", vmid).succeeds()
    page, received = pages.open(f"/guests/{vmid}", node=3), list[bytes | str]()
    page.on("websocket", lambda socket: socket.on("framereceived", lambda data: received.append(data)))
    page.get_by_role("link", name="Serial console").click()
    expect_state(page, "Connected to n1")
    site.begin("migrate", vmid, "n2", "--online").succeeds()
    expect_state(page, "Connected to n2")
    page.keyboard.press("q")
    expect_state(page, "is not running")
    counts = site.counts(vmid)
    expect(page.locator(".xterm-rows")).to_have_text(re.compile(rf"{counts[-2]}\s*{counts[-1]}\s*$"))
    assert list(map(int, b"".join(one for one in received if isinstance(one, bytes)).split())) == counts
    assert accessibility_faults(page) == []


def test_a_guest_without_a_screen_is_refused(pages: Pages, site: Site) -> None:  # noqa: F811
    vmid = site.add_guest(3)
    site.begin("start", vmid).succeeds()
    assert f"clusterctl guest console {vmid}" in site.begin("vnc", vmid).fails(6)
    expect_state(pages.open(f"/guests/{vmid}/screen", node=3), "without a display")
