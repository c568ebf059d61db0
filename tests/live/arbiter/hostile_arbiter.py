"""An arbiter that misbehaves: python -m tests.live.arbiter.hostile_arbiter ATTACK

It has the certificate of the clusterd-qnetd on the same host, so the nodes accept it. It attacks each node that has
connected, and prints the node's number for each attack.
"""

from __future__ import annotations

import socket
import ssl
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import repeat
from pathlib import Path

from clusterd.host.local_arbiter import STATE_DIRECTORY
from clusterd.qnetd.identity import load_identity
from clusterd.qnetd.state import StateDirectory
from quorum.device.frames import FrameSplitter
from quorum.device.types import DEFAULT_PORT, Vote
from quorum.device.wire import KINDS, SUPPORTED_MESSAGES, SUPPORTED_OPTIONS, Message, MessageKind, Tls, decode, encode
from transport.core import SilentLog
from transport.ids import RingId

_VOTE = encode(Message(MessageKind.VOTE_INFO, seq=1, vote=Vote.ACK, ring=RingId(999_999, 1)))
ATTACKS: dict[str, Callable[[], Iterator[bytes]]] = {
    "garbage": lambda: iter([b"\xff" * 100_000]),
    "half a message": lambda: iter([_VOTE[:10]]),
    "an endless message": lambda: repeat(b"\0\x0e\xff\xff\xff\xff" + bytes(60_000)),
    "votes for another ring": lambda: repeat(_VOTE * 1000),
}
"""Name -> what is sent. The node's messages are not read any more."""


def serve(client: socket.socket, context: ssl.SSLContext, attack: str) -> None:
    """Accept a node, then attack it until it closes the connection."""
    splitter, node = FrameSplitter(KINDS), 0
    with suppress(OSError):
        # The bytes behind STARTTLS belong to TLS.
        while data := client.recv(65536 if isinstance(client, ssl.SSLSocket) else 1):
            splitter.feed(data)
            while (frame := splitter.next_frame()) is not None:
                message = decode(frame)
                if message.kind == MessageKind.PREINIT:
                    reply = Message(
                        MessageKind.PREINIT_REPLY, seq=message.seq, tls=Tls.REQUIRED, certificate_required=True
                    )
                    client.sendall(encode(reply))
                elif message.kind == MessageKind.STARTTLS:
                    client = context.wrap_socket(client, server_side=True)
                elif message.kind == MessageKind.INIT:
                    node = message.node or 0
                    client.sendall(encode(accepted(message)))
                else:
                    print(node, flush=True)
                    for part in ATTACKS[attack]():
                        client.sendall(part)
                    threading.Event().wait()


def accepted(init: Message) -> Message:
    return Message(
        MessageKind.INIT_REPLY,
        seq=init.seq,
        error=0,
        messages=SUPPORTED_MESSAGES,
        options=SUPPORTED_OPTIONS,
        max_request=32768,
        max_reply=32768,
        algorithms=(0, 1, 2, 3),
        witness=init.witness,
    )


def main() -> None:
    context = load_identity(StateDirectory(Path(STATE_DIRECTORY), SilentLog())).context
    server = socket.create_server(("", DEFAULT_PORT))
    while True:
        threading.Thread(target=serve, args=(server.accept()[0], context, sys.argv[1]), daemon=True).start()


if __name__ == "__main__":
    main()
