"""Speaks to the QEMU guest agent. All functions block. Source: QEMU's guest agent protocol reference.

The agent is part of the guest, so its answers are not trusted: they are limited in size and time, and checked.
"""

from __future__ import annotations

import ipaddress
import json
import os
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from clusterd.control import sockets

_MAX_ANSWER = 256 << 10  # bytes
_MAX_ADDRESSES = 4
_RESET = b"\xff"  # makes the agent's parser forget an incomplete command, and precedes its answer to a sync


class RefusalError(OSError):
    """The agent has answered a command with an error."""


def ask_agent(folder: Path, command: str, timeout: float, *, is_answered: bool = True) -> Any:
    """Run a command and return its result. Raises OSError if there is no agent, or no valid answer within `timeout`.

    The command is sent only after the agent has answered, so one that starts later never executes it.

    folder: the directory of the guest's QEMU.
    """
    deadline, number = time.monotonic() + timeout, int.from_bytes(os.urandom(6), "big")
    with sockets.connect(str(folder / "agent"), timeout) as connection:
        sync = {"execute": "guest-sync-delimited", "arguments": {"id": number}}
        connection.sendall(_RESET + json.dumps(sync).encode() + b"\n")
        _receive_until(connection, b"%d}\n" % number, deadline)
        connection.sendall(json.dumps({"execute": command}).encode() + b"\n")
        if not is_answered:
            connection.shutdown(socket.SHUT_WR)
            return connection.recv(1)  # QEMU disconnects once the guest has the command
        try:
            if "error" in (answer := json.loads(_receive_until(connection, b"\n", deadline))):
                raise RefusalError(f"the guest agent has refused {command}")
            return answer["return"]
        except (ValueError, LookupError, TypeError, RecursionError):
            raise OSError(f"the answer of the guest agent to {command} is invalid") from None


def request_shutdown(folder: Path) -> None:
    """Ask the agent to shut the guest down, if there is one."""
    with suppress(OSError):
        ask_agent(folder, "guest-shutdown", 1.0, is_answered=False)


def read_addresses(folder: Path) -> list[str]:
    """Return a few of the guest's IP addresses, IPv4 first. The list is empty if the agent does not answer."""
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        nics = ask_agent(folder, "guest-network-get-interfaces", 1.0)
        texts = (one["ip-address"].partition("%")[0] for nic in nics for one in nic.get("ip-addresses", ()))
        found = [one for one in map(ipaddress.ip_address, texts) if not (one.is_loopback or one.is_link_local)]
        return list(map(str, sorted(found, key=lambda one: one.version)[:_MAX_ADDRESSES]))
    return []


def _receive_until(connection: socket.socket, end: bytes, deadline: float) -> bytes:
    received = b""
    while not received.endswith(end):
        connection.settimeout(max(1e-3, deadline - time.monotonic()))
        more = connection.recv(_MAX_ANSWER)
        if not more or len(received := received + more) > _MAX_ANSWER or time.monotonic() > deadline:
            raise OSError("the guest agent is not responding")
    return received
