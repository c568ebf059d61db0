"""Speaks to the QEMU guest agent. All functions block. Source: QEMU's guest agent protocol reference.

The agent is part of the VM, so its answers are not trusted: they are limited in size and time, and checked.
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
_SHORT_TIMEOUT = 1.0  # seconds
_RESET = b"\xff"  # makes the agent's parser forget an incomplete command, and precedes its answer to a sync


class RefusalError(OSError):
    """The agent has answered a command with an error."""


def ask_agent(folder: Path, command: str, timeout: float, *, is_answered: bool = True) -> Any:
    """Run a command and return its result. Raises OSError if there is no agent, or no valid answer within `timeout`.

    The command is sent only after the agent has answered, so one that starts later never executes it.

    folder:      the directory of the VM's QEMU.
    is_answered: False for a command to which the agent sends no answer.
    """
    deadline = time.monotonic() + timeout
    sync_id = int.from_bytes(os.urandom(6), "big")
    with sockets.connect(str(folder / "agent"), timeout) as connection:
        # The agent echoes the ID. Anything before that is left over from earlier commands.
        sync = {"execute": "guest-sync-delimited", "arguments": {"id": sync_id}}
        connection.sendall(_RESET + json.dumps(sync).encode() + b"\n")
        _receive_until(connection, b"%d}\n" % sync_id, deadline)

        connection.sendall(json.dumps({"execute": command}).encode() + b"\n")
        if not is_answered:
            connection.shutdown(socket.SHUT_WR)
            return connection.recv(1)  # QEMU disconnects once the VM has the command

        try:
            answer = json.loads(_receive_until(connection, b"\n", deadline))
            if "error" in answer:
                raise RefusalError(f"the guest agent has refused {command}")
            return answer["return"]
        except (ValueError, LookupError, TypeError, RecursionError):
            raise OSError(f"the answer of the guest agent to {command} is invalid") from None


def request_shutdown(folder: Path) -> None:
    """Ask the agent to shut the VM down, if there is an agent."""
    with suppress(OSError):
        ask_agent(folder, "guest-shutdown", _SHORT_TIMEOUT, is_answered=False)


def read_addresses(folder: Path) -> list[str]:
    """Return a few of the VM's IP addresses, IPv4 first. The list is empty if the agent is not responding."""
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        nics = ask_agent(folder, "guest-network-get-interfaces", _SHORT_TIMEOUT)

        addresses = []
        for nic in nics:
            for entry in nic.get("ip-addresses", ()):
                without_zone = entry["ip-address"].partition("%")[0]
                address = ipaddress.ip_address(without_zone)
                if not (address.is_loopback or address.is_link_local):
                    addresses.append(address)

        addresses.sort(key=lambda address: address.version)
        return [str(address) for address in addresses[:_MAX_ADDRESSES]]
    return []


def _receive_until(connection: socket.socket, end: bytes, deadline: float) -> bytes:
    received = b""
    while not received.endswith(end):
        connection.settimeout(max(1e-3, deadline - time.monotonic()))
        more = connection.recv(_MAX_ANSWER)
        received += more
        if not more or len(received) > _MAX_ANSWER or time.monotonic() > deadline:
            raise OSError("the guest agent is not responding")
    return received
