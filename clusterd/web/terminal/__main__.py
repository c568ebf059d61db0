"""clusterd-terminal: runs `login` for one terminal in the web interface. `login` asks for an account on this host.

systemd starts this program for each connection from the web service (clusterd-terminal.socket). Each instance runs as
root in its own unit. The daemon decides whether the user may open a terminal, and the cluster log records each use.
"""

from __future__ import annotations

import contextlib
import signal
import socket
import sys
import time
from functools import partial

import click

from clusterd.client import Client, ClientError, Denied, NoDaemon
from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, socket_option, version_option
from clusterd.host.waiting import Deadline
from clusterd.web.terminal.messages import MAX_LINE, InvalidMessage, Opening
from clusterd.web.terminal.session import Session

LOGIN = "/bin/login"
_OPENING_TIMEOUT = 10.0
_NAME = "clusterd-terminal"
_RECORD_WITHIN = 60.0
"""Seconds within which the end is recorded, because the daemon may be restarting."""


@click.command("clusterd-terminal", context_settings=HELP_OPTIONS)
@socket_option
@version_option()
def command(socket_path: str) -> int:
    """Run `login` for a terminal in the web interface. Standard input is the web service's connection.

    To allow terminals, run: clusterctl config set web.terminal on
    """
    log = configure_logging()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    browser = socket.socket(fileno=sys.stdin.fileno())
    try:
        opening = receive_opening(browser)
        user = record_start(socket_path, opening)
    except ClientError as error:
        browser.sendall(f"{error.message}\r\n{error.hint}\r\n".encode())
        return 0
    except (InvalidMessage, OSError) as error:
        log.error(f"invalid connection: {error}")
        return 1
    started = time.monotonic()
    session = Session(browser, [LOGIN, "-h", opening.address])
    session.run()
    session.close()
    record_end(socket_path, opening.address, user, time.monotonic() - started)
    session.wait()
    return 0


def receive_opening(browser: socket.socket) -> Opening:
    """Read the first message from the socket, leaving later messages unread.

    Raises InvalidMessage if the message is malformed, and OSError if the socket cannot be read.
    """
    browser.settimeout(_OPENING_TIMEOUT)
    line = bytearray()
    while not line.endswith(b"\n"):
        data = browser.recv(1)
        if not data or len(line) == MAX_LINE:
            raise InvalidMessage("the first message is incomplete or too long")
        line += data
    return Opening.parse(bytes(line))


def record_start(path: str, opening: Opening) -> str:
    """Record in the cluster log that a user is opening a terminal, and return the user's account name.

    Raises Denied if terminals are disabled or the user is not an administrator.
    Raises another ClientError if a request to the daemon fails.
    """
    with Client(path, name="clusterd-terminal", credential=opening.credential, origin=opening.address) as client:
        if not client.status()["cluster"]["terminal"]:
            raise Denied(
                "Terminals in the web interface are off.", "To turn them on, run: clusterctl config set web.terminal on"
            )
        user = client.connect().user
        if "write" not in client.connect().may:
            raise Denied(f"{user} may not open a terminal", "log in as a user with the role admin")
    account = f"{user}@{'token' if opening.credential.count(':') == 1 else 'pve'}"
    with Client(path, name=_NAME) as client:
        client.write_log(f"a terminal was opened (by {account} from {opening.address})", tag=_NAME, user=account)
    return account


def record_end(path: str, address: str, user: str, seconds: float) -> None:
    """Record the end and the duration of a terminal session in the cluster log.

    This also works if the user's credential has expired in the meantime.
    """
    minutes, rest = divmod(round(seconds), 60)
    duration = f"{f'{minutes} min ' if minutes else ''}{rest} s"
    deadline = Deadline(_RECORD_WITHIN)
    while deadline.left:
        with contextlib.suppress(NoDaemon), Client(path, name="clusterd-terminal") as client:
            text = f"a terminal was closed after {duration} (by {user} from {address})"
            client.write_log(text, tag=_NAME, user=user)
            return
        deadline.sleep(1.0)


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
