"""Files are created and changed in the browser, but never over somebody else's change."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from html import unescape

import pytest

from cfs.errors import DiskFailed, Expired
from clusterd.client import Client
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers
from transport.errors import NoQuorum, OutcomeUnknown


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users and the file docs/a."""
    served = serve(users=FakeUsers())
    with Client(served.path) as cluster:
        cluster.mkdir("docs")
        cluster.put("docs/a", b"one\ntwo\n")
    return served


def read(node: ServedNode, path: str) -> bytes:
    with Client(node.path) as cluster:
        return cluster.cat(path)["data"]


def write(node: ServedNode, path: str, data: bytes) -> None:
    with Client(node.path) as cluster:
        cluster.put(path, data)


def fields_of(page: str) -> dict[str, str]:
    """Return the fields of the page's form, as a browser would send them."""
    form = page[page.index('enctype="multipart/form-data"') :]
    hidden = re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', form)
    fields = {name: unescape(value) for name, value in hidden}
    if found := re.search(r"<textarea[^>]*>\n?(.*?)</textarea>", form, re.DOTALL):
        fields["text"] = unescape(found[1]).replace("\r\n", "\n").replace("\n", "\r\n")
    return fields


def open_editor(browser: Browser, path: str) -> tuple[str, dict[str, str]]:
    """Follow the link to the editor. Return the address and the fields of its form."""
    address = browser.get(f"/files/{path}?edit=0").headers["location"]
    return address, fields_of(browser.get(address).text)


def submit(browser: Browser, address: str, fields: dict[str, str], **files: tuple[str, bytes]):
    """Send a form in the way that browsers send forms with files."""
    parts = {name: (None, value) for name, value in fields.items()}
    return browser.post(address, files={**parts, **files})


@pytest.mark.parametrize(
    "data",
    [
        b"one\ntwo\n",
        b"one\r\ntwo\r\n",
        b"no newline at the end",
        b"\n\nfirst lines are empty",
        b"",
        b"\t\x0c\xc3\xa4",
    ],
)
def test_saving_without_changes_keeps_every_byte(node: ServedNode, data: bytes):
    """Browsers send CR LF, and drop the first line break of a text field."""
    write(node, "docs/a", data)
    browser = Browser(node.path)
    saved = submit(browser, *open_editor(browser, "docs/a"))
    assert saved.status_code == 303 and saved.headers["location"] == "/files/docs/a"
    assert read(node, "docs/a") == data


def test_a_change_by_somebody_else_is_never_overwritten(node: ServedNode):
    """Both versions are shown with their difference. Only the next attempt, which has seen theirs, replaces it."""
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    write(node, "docs/a", b"one\ntheirs\n")
    page = submit(browser, address, {**fields, "text": "one\r\nmine\r\n"}).text
    assert read(node, "docs/a") == b"one\ntheirs\n"
    assert "changed in the meantime" in page and "-theirs</span>" in page and "+mine</span>" in page
    assert 'id="theirs"' in page and fields_of(page)["text"] == "one\r\nmine\r\n"
    assert submit(browser, address, fields_of(page)).status_code == 303
    assert read(node, "docs/a") == b"one\nmine\n"


def test_a_file_that_was_removed_is_not_created_again_without_asking(node: ServedNode):
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    with Client(node.path) as cluster:
        cluster.remove("docs/a")
    page = submit(browser, address, fields).text
    assert "removed in the meantime" in page
    assert submit(browser, address, fields_of(page)).status_code == 303 and read(node, "docs/a") == b"one\ntwo\n"


def test_an_unknown_outcome_is_settled_under_the_same_id(node: ServedNode):
    """The page offers nothing else, and the text cannot be changed until then."""
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    node.backend.calls.clear()
    node.backend.fail = partial(OutcomeUnknown, "the ring changed")
    page = submit(browser, address, {**fields, "text": "new"}).text
    assert fields_of(page)["operation_id"] and " readonly>" in page and ">Save<" not in page
    assert re.search("<textarea[^>]* readonly", page)
    assert submit(browser, address, fields_of(page)).status_code == 303 and read(node, "docs/a") == b"new"
    first, second = (call for call in node.backend.calls if call)
    assert first == second


@pytest.mark.parametrize("refusal", [NoQuorum("1 of 3 votes"), DiskFailed("the disk is full")])
def test_an_unknown_outcome_stays_unknown(node: ServedNode, monkeypatch: pytest.MonkeyPatch, refusal: Exception):
    monkeypatch.setattr("clusterd.client.aiocalls._REPEAT_DELAY", 100.0)  # no time for another attempt
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    node.backend.fail = partial(OutcomeUnknown, "the ring changed")
    unknown = fields_of(submit(browser, address, fields).text)
    node.backend.fail = refusal
    page = submit(browser, address, unknown).text
    assert " readonly>" in page and fields_of(page)["operation_id"] == unknown["operation_id"]


def test_a_text_is_kept_without_quorum(node: ServedNode):
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    node.run_in_loop(lambda: node.backend.set_quorate(False))
    page = submit(browser, address, {**fields, "text": "typed"}).text
    assert "Not saved" in page and "of 3 votes, 2 needed" in page and fields_of(page)["text"] == "typed"
    assert "disabled" not in page  # this page is not updated live, so the button must work once quorum returns


def test_a_text_is_kept_without_a_daemon(node: ServedNode):
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    node.stop()
    answer = submit(browser, address, {**fields, "text": "typed <b>"})
    assert answer.status_code == 503 and "no daemon is listening" in answer.text
    assert fields_of(answer.text) == {**fields, "text": "typed <b>"}


@pytest.mark.parametrize("user", ["", "removed"])
def test_a_text_is_kept_after_the_session_has_ended(node: ServedNode, user: str):
    address, fields = open_editor(Browser(node.path), "docs/a")
    answer = submit(Browser(node.path, user=user), address, {**fields, "text": "typed"})
    assert answer.status_code == 403 and "Log in in a new tab" in answer.text
    assert fields_of(answer.text)["text"] == "typed" and read(node, "docs/a") == b"one\ntwo\n"


def test_an_open_editor_receives_only_a_hint(node: ServedNode):
    """The text field is not part of a live update."""
    browser = Browser(node.path)
    address, _ = open_editor(browser, "docs/a")
    write(node, "docs/a", b"theirs")
    parts = browser.get(address, headers={"x-parts": ""}).json()["parts"]
    assert "just been changed" in parts["changed"][1] and "textarea" not in str(parts)
    with Client(node.path) as cluster:
        cluster.remove("docs/a")
    assert "just been removed" in browser.get(address, headers={"x-parts": ""}).json()["parts"]["changed"][1]


def test_a_change_names_its_user(node: ServedNode):
    browser = Browser(node.path)
    submit(browser, *open_editor(browser, "docs/a"))
    entry = node.backend.entries[-1]
    assert entry["user"] == "admin@pve" and entry["text"] == "admin@pve from 10.0.0.9: changed docs/a"


def test_a_new_file_ends_with_a_line_break(node: ServedNode):
    """Unless it is empty. Its name can contain anything that the tree accepts."""
    browser = Browser(node.path)
    fields = fields_of(browser.get("/files/docs?new").text)
    created = submit(browser, "/files/docs?new", {**fields, "name": "a&b\n?#%", "text": "x"})
    assert created.headers["location"] == "/files/docs/a%26b%0A%3F%23%25"
    assert read(node, "docs/a&b\n?#%") == b"x\n" and "<pre" in browser.get(created.headers["location"]).text


def test_a_new_file_does_not_replace_another_one(node: ServedNode):
    page = submit(Browser(node.path), "/files/docs?new", {"name": "a", "text": "x"}).text
    assert "created in the meantime" in page and read(node, "docs/a") == b"one\ntwo\n"


def test_a_file_from_the_users_computer_keeps_its_name_and_content(node: ServedNode):
    data = bytes(range(256)) * 2000
    browser = Browser(node.path)
    sent = submit(browser, "/files/docs?new", {"name": ""}, file=("logo.png", data))
    assert sent.headers["location"] == "/files/docs/logo.png" and read(node, "docs/logo.png") == data
    assert "is not text" in browser.get("/files/docs/logo.png").text


def test_a_chosen_file_is_kept_if_it_cannot_be_saved(node: ServedNode):
    """The browser does not choose it again."""
    browser, data = Browser(node.path), b"\0\r\n\xff"
    node.backend.fail = NoQuorum("1 of 3 votes")
    page = submit(browser, "/files/docs?new", {"name": "b"}, file=("b", data)).text
    assert submit(browser, "/files/docs?new", {**fields_of(page), "name": "b"}).status_code == 303
    assert read(node, "docs/b") == data


def test_a_file_with_mixed_line_endings_is_not_edited(node: ServedNode):
    """A browser would change them."""
    write(node, "docs/a", b"one\r\ntwo\n")
    browser = Browser(node.path)
    address = browser.get("/files/docs/a?edit=0").headers["location"]
    page = browser.get(address).text
    assert 'type="file"' in page and "<textarea" not in page


@pytest.mark.parametrize("data", [b"<script>alert(1)</script>", b"\xff\xfe"])
def test_a_download_is_never_shown_as_a_page(node: ServedNode, data: bytes):
    write(node, 'docs/a"\n.html', data)
    answer = Browser(node.path).get("/files/docs/a%22%0A.html?download")
    assert answer.content == data and answer.headers["content-type"] == "application/octet-stream"
    assert answer.headers["content-disposition"] == "attachment; filename*=UTF-8''a%22%0A.html"
    assert answer.headers["x-content-type-options"] == "nosniff"


@pytest.mark.parametrize("action", ["edit=0", "download", "since=0", "new"])
@pytest.mark.parametrize("path", ["priv/key", "%2e%2e/priv/key", "priv//key", "nodes/n1/priv/k", "a%00b", "a/" * 1000])
def test_hostile_paths_are_refused(node: ServedNode, path: str, action: str):
    with Client(node.path) as cluster:
        cluster.mkdir("priv")
        cluster.put("priv/key", b"very secret")
    browser = Browser(node.path)
    shown = browser.get(f"/files/{path}?{action}")
    assert shown.status_code in (400, 403, 404) and "very secret" not in shown.text
    sent = submit(browser, f"/files/{path}?{action}", {"name": "x"})
    assert sent.status_code != 303 and "very secret" not in sent.text


def test_a_text_for_a_private_path_is_refused_and_kept(node: ServedNode):
    page = submit(Browser(node.path), "/files?new", {"name": "priv/x", "text": "typed"}).text
    assert "private files are not shown" in page and "typed" in page


def test_a_form_that_is_too_large_is_refused(node: ServedNode):
    answer = submit(Browser(node.path), "/files/docs?new", {"name": "b"}, file=("b", b"x" * 2_500_000))
    assert answer.status_code == 400 and "larger than" in answer.text


@pytest.mark.parametrize("body", [b"", b"--b", b"--b\r\n\r\n--b--", b"--b\r\nx: y\r\n\r\n\r\n--b--"])
def test_invalid_forms_are_refused(node: ServedNode, body: bytes):
    headers = {"content-type": "multipart/form-data; boundary=b"}
    assert Browser(node.path).post("/files/docs?new", content=body, headers=headers).status_code == 400


def test_viewers_see_files_but_cannot_change_them(node: ServedNode):
    browser = Browser(node.path, user="anna")
    page = browser.get("/files/docs/a").text
    assert "Only administrators" in page and "?edit=" not in page
    assert "Not saved" in submit(browser, "/files/docs/a?edit=1", {"revision": "2", "text": "x"}).text
    assert read(node, "docs/a") == b"one\ntwo\n"


def test_the_large_form_of_a_viewer_is_not_read(node: ServedNode):
    answer = submit(Browser(node.path, user="anna"), "/files/docs?new", {"name": "b", "text": "x" * 500_000})
    assert answer.status_code >= 400 and len(answer.text) < 50_000


def test_an_unknown_line_ending_is_not_repeated(node: ServedNode):
    page = submit(Browser(node.path), "/files/docs?new", {"name": "a", "text": "x", "ending": "<" * 1000}).text
    assert fields_of(page)["ending"] == "lf"


def test_a_deleted_file_can_be_restored(node: ServedNode):
    """Its page remains, and names the last revision that had it."""
    with Client(node.path) as cluster:
        removed = cluster.remove("docs/a")["revision"]
    page = Browser(node.path).get("/files/docs/a").text
    assert "This was deleted" in page and f"/change/restore-file?PATH=docs/a&amp;--revision={removed - 1}" in page


def test_no_link_leads_to_restoring_a_private_file(node: ServedNode):
    page = Browser(node.path).get("/change/restore-file?PATH=priv//web/tokens/old&--revision=1").text
    assert "private files are not shown" in page and "Restore revision" not in page


def test_a_renamed_file_leads_to_its_new_name(node: ServedNode):
    with Client(node.path) as cluster:
        cluster.move("docs/a", "docs/b")
    assert 'href="/files/docs/b"' in Browser(node.path).get("/files/docs/a").text


def test_an_earlier_version_is_compared_with_the_current_one(node: ServedNode):
    """The comparison runs once, not with each live update."""
    seen = node.backend.revision
    write(node, "docs/a", b"one\nthree\n")
    browser, address = Browser(node.path), f"/files/docs/a?since={seen}"
    assert "-two</span>" in (page := browser.get(address).text) and "+three</span>" in page
    assert f"Restore revision {seen}" in page
    assert "three" not in browser.get(address, headers={"x-parts": ""}).text


def test_a_file_that_was_private_is_not_compared(node: ServedNode):
    with Client(node.path) as cluster:
        cluster.mkdir("priv")
        seen = cluster.put("priv/key", b"very secret")["revision"]
        cluster.move("priv/key", "docs/key")
    answer = Browser(node.path).get(f"/files/docs/key?since={seen}")
    assert answer.status_code == 403 and "very secret" not in answer.text


async def test_deleting_names_its_effect(node: ServedNode):
    """A file is deleted only if it still has the revision that the user has seen."""
    browser = Browser(node.path)
    assert "1 entry (8\xa0bytes)" in browser.get("/change/delete-file?PATH=docs").text
    revision = node.backend.tree["docs/a"]["revision"]
    assert f"clusterctl fs rm docs/a --revision {revision}" in browser.get("/change/delete-file?PATH=docs/a").text


@pytest.mark.parametrize("path", ["priv/key", "nodes", "nodes/n1", "", "nodes/n1/x.key"])
def test_private_files_are_not_renamed_to_public_ones(node: ServedNode, path: str):
    assert Browser(node.path).get(f"/change/move-file?FROM={path}").status_code == 403


def test_a_dialog_changes_exactly_the_file_that_led_to_it(node: ServedNode):
    """Its name can end with a line break, which browsers change when they send a form."""
    write(node, "docs/a\n", b"x")
    browser, address = Browser(node.path), "/change/delete-file?PATH=docs/a%0A"
    revision = node.backend.tree["docs/a\n"]["revision"]
    page = browser.post(address, data={"PATH": "docs/a\r\n", "--revision": str(revision)}).text
    assert f"clusterctl fs rm &#39;docs/a\n&#39; --revision {revision}" in page


def test_a_quarantined_file_can_be_restored(node: ServedNode):
    """Its content, and its difference to the current file, are shown first."""
    node.backend.quarantined = {"docs/a": b"one\nold\n", "docs/b": b"\0", "priv/key": b"very secret"}
    browser = Browser(node.path)
    assert "?quarantine=1.1a4" in browser.get("/files?quarantine").text
    listed = browser.get("/files?quarantine=1.1a4").text
    assert "/files/docs/a?quarantine=1.1a4" in listed and "priv/key" not in listed
    page = browser.get("/files/docs/a?quarantine=1.1a4").text
    assert "-two</span>" in page and "+old</span>" in page
    address = re.search(r'action="(/files/docs/a[^"]*)"', page)
    assert address is not None
    assert submit(browser, address[1], fields_of(page)).status_code == 303 and read(node, "docs/a") == b"one\nold\n"


def test_a_quarantined_file_does_not_replace_a_newer_one(node: ServedNode):
    node.backend.quarantined = {"docs/a": b"old"}
    browser = Browser(node.path)
    fields = fields_of(browser.get("/files/docs/a?quarantine=1.1a4").text)
    write(node, "docs/a", b"newer")
    assert "changed in the meantime" in submit(browser, "/files/docs/a?edit=2", fields).text
    assert read(node, "docs/a") == b"newer"


def test_viewers_do_not_see_quarantined_files(node: ServedNode):
    """They can be from a time when a file was private."""
    node.backend.quarantined = {"docs/a": b"old"}
    assert Browser(node.path, user="anna").get("/files/docs/a?quarantine=1.1a4").status_code == 403
    assert Browser(node.path).get("/files/priv/key?quarantine=1.1a4").status_code == 403


def test_an_expired_attempt_is_settled_by_the_current_version(node: ServedNode):
    """Asking again would have no effect."""
    browser = Browser(node.path)
    address, fields = open_editor(browser, "docs/a")
    node.backend.fail = partial(OutcomeUnknown, "the ring changed")
    unknown = fields_of(submit(browser, address, {**fields, "text": "new"}).text)
    node.backend.fail = Expired("too old")
    page = submit(browser, address, unknown).text
    assert "still has its previous content" in page and "operation_id" not in fields_of(page)
    assert submit(browser, address, fields_of(page)).status_code == 303 and read(node, "docs/a") == b"new"


def test_an_impossible_quarantine_starts_no_process(node: ServedNode):
    assert Browser(node.path).get("/files?quarantine=%00").status_code == 400
