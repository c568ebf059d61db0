"""Owner, group, mode and time of mounted files, and of the links and special files in the root directory."""

from __future__ import annotations

import pytest

from clusterd.mount.fuse import requests
from clusterd.mount.ownership import Ownership
from tests.clusterd.mount.daemon import Mount, Store
from tests.clusterd.mount.kernel_model import ATTRIBUTES, ENTRY, ROOT, Ask, Call

ME = 7
OTHER_VALUES = [requests.SetAttributes(mode=0o100600), requests.SetAttributes(uid=1, gid=1)]


def send_request(mount: Mount, node: int, body: requests.Body) -> bytes:
    """Send a request and return the content of the answer. Raises OSError."""

    def call() -> Call[bytes]:
        return (yield Ask(node, body))

    return bytes(mount.run(ME, call()))


def node_of(mount: Mount, name: str) -> int:
    """Return the node number of an entry in the root directory."""
    return ROOT if not name else int(ENTRY.unpack_from(send_request(mount, ROOT, requests.Lookup(name.encode())))[0])


def attributes(mount: Mount, node: int) -> tuple[int, ...]:
    return ATTRIBUTES.unpack(send_request(mount, node, requests.GetAttributes(None))[16:])


@pytest.mark.parametrize("body", OTHER_VALUES, ids=["chmod", "chown"])
@pytest.mark.parametrize("name", ["", "file", "dir", "local", ".members"])
def test_setting_another_mode_or_owner_has_no_effect(store: Store, name: str, body: requests.SetAttributes) -> None:
    """chmod and chown succeed without effect, because programs treat an error as a failed copy."""
    mount = store.mount()
    node = node_of(mount, name)
    before = attributes(mount, node)
    send_request(mount, node, body)
    assert attributes(mount, node) == before


@pytest.mark.parametrize("name", ["", "local", ".members"])
def test_setting_a_time_that_is_not_stored_has_no_effect(store: Store, name: str) -> None:
    """Entries without a time of their own accept any time, because rsync and tar set it for every entry."""
    mount = store.mount()
    node = node_of(mount, name)
    before = attributes(mount, node)
    send_request(mount, node, requests.SetAttributes(mtime=10**9))
    assert attributes(mount, node) == before


def test_links_follow_a_new_name_of_the_node(store: Store) -> None:
    """After the node has been renamed, its links lead to its new directories, and the kernel rereads their size."""
    mount = store.mount()
    link = node_of(mount, "local")
    assert send_request(mount, link, requests.ReadLink()) == b"nodes/n1"
    mount.name = "a-longer-name"
    told = record_notifications(mount)
    mount.follow()
    assert link in told
    assert send_request(mount, link, requests.ReadLink()) == b"nodes/a-longer-name"
    assert attributes(mount, link)[1] == len("nodes/a-longer-name")


def test_all_files_follow_a_new_group(store: Store) -> None:
    """If the daemon names another group, the kernel rereads the attributes of all files."""
    mount = store.mount()
    node = node_of(mount, "file")
    assert attributes(mount, node)[12] == 0
    mount.group = 33
    mount.follow()
    waiting = set()
    while (notification := mount.system.next_mode_notification()) is not None:
        waiting.add(notification.node)
    assert node in waiting
    assert attributes(mount, node)[12] == 33


def test_a_daemon_without_a_group() -> None:
    """Files belong to the group root if the daemon does not report a group."""
    ownership = Ownership(0)
    ownership.update({"node": "n1", "group": None}, writable=True)
    assert ownership.group == 0


def test_a_group_on_the_command_line_is_kept() -> None:
    """`--group` lets a group read files without any other permission in the cluster."""
    ownership = Ownership(0, 33)
    ownership.update({"node": "n1", "group": 44}, writable=True)
    assert ownership.group == 33


def record_notifications(mount: Mount) -> list[int]:
    """Return a list that receives the node number of each notification from now on."""
    told: list[int] = []
    forget = mount._forget_pages

    def record(node: int, offset: int, length: int) -> None:
        told.append(node)
        forget(node, offset, length)

    mount._forget_pages = record  # type: ignore[method-assign]
    return told


def test_a_link_stays_in_the_tree_whatever_name_the_daemon_reports() -> None:
    ownership = Ownership(0, None)
    ownership.node_name = "../../cron.d"
    assert ownership.link_target("local") == b"nodes/______cron.d"
