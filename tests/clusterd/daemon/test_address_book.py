"""Tests that host names keep their last addresses while the name server is down."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from clusterd.config.schema import NodeSelector, load_config
from clusterd.daemon import address_book, config_loader
from clusterd.daemon.config_loader import ConfigLoader
from tests.clusterd.daemon.name_server import NameServer, name_server, open_book
from tests.clusterd.memory import MemoryCluster, config_text
from tests.harness.waiting import wait_until_async
from transport.checksum import append_checksum

__all__ = ["name_server"]


def with_host_name(text: bytes) -> tuple[bytes, str]:
    """Return a configuration that lists node 2 as two.lan, and the address that this replaces."""
    address = re.findall(rb"ring0_addr: (\S+)", text)[1]
    return text.replace(address, b"two.lan"), address.decode()


async def test_a_hanging_name_server_costs_one_thread_and_its_late_answer_counts(
    name_server: NameServer, tmp_path: Path
) -> None:
    name_server.names["pi"] = ["10.0.0.9", "fd00::9"]
    assert await open_book(tmp_path).resolve("pi", "ipv6-4") == ["fd00::9", "10.0.0.9"]
    name_server.fail(hangs=True)
    book = open_book(tmp_path)
    for _ in range(3):
        assert await book.resolve("pi", "ipv4") == ["10.0.0.9"]
    name_server.names["pi"] = ["10.0.0.10"]
    name_server.answers.set()
    await wait_until_async(lambda: open_book(tmp_path).get("pi", "ipv4") == ["10.0.0.10"])
    assert name_server.asked == ["pi"] * 2


@pytest.mark.parametrize("content", [b"junk", *map(append_checksum, (b"[1]", b'{"pi": 1}', b'{"pi": ["pi", 1]}'))])
def test_a_damaged_file_counts_as_empty(content: bytes, tmp_path: Path) -> None:
    (tmp_path / address_book.NAME).write_bytes(content)
    assert open_book(tmp_path).get("pi", "ipv4") == []


@pytest.mark.parametrize("stored", [["10.0.0.2"], []])
async def test_a_node_starts_with_the_last_address_and_follows_the_first_answer(
    name_server: NameServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stored: list[str]
) -> None:
    """The name server starts after the cluster, and the address has changed meanwhile or was never known."""
    monkeypatch.setattr(config_loader, "RETRY", 0.01)
    name_server.names["two.lan"] = stored
    await open_book(tmp_path).resolve("two.lan", "ipv4")
    name_server.fail(hangs=False)
    me, changed = NodeSelector(id=1), asyncio.Event()
    config = load_config(with_host_name(config_text(2))[0], me)
    loader = ConfigLoader(asyncio.get_running_loop(), me, tmp_path, open_book(tmp_path), changed.set)

    def addresses() -> list[str]:
        return [ip for (node, _), (ip, _) in loader.resolve(config).items() if node == 2]

    await loader.resolve_names(config)
    following = asyncio.create_task(loader.follow_names(lambda: config))
    await wait_until_async(lambda: len(name_server.asked) > 3)
    assert (addresses(), changed.is_set()) == (stored, False)
    name_server.names["two.lan"] = ["10.0.0.22"]
    await wait_until_async(changed.is_set)
    following.cancel()
    assert addresses() == ["10.0.0.22"]


def test_a_running_node_uses_a_name_that_was_resolved_late() -> None:
    text, address = with_host_name(config_text(2))
    cluster = MemoryCluster(2, text)
    cluster.run(1.0)
    assert not cluster.hosts[1].node.quorate(cluster.now)
    cluster.names["two.lan"] = address
    for n, host in cluster.hosts.items():
        cluster.run_action(n, lambda host=host: host.node.on_names_resolved(cluster.now))  # type: ignore[misc]
    cluster.run(2.0)
    assert cluster.hosts[1].node.quorate(cluster.now)
