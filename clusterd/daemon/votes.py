"""Changes a node's votes for a program of corosync, with the workflow of `clusterctl node set`.

The workflow blocks, so it runs in a thread, as a client of this daemon.
"""

from __future__ import annotations

from clusterd.host.own_thread import run_in_own_thread
from transport.errors import NoQuorum, OutcomeUnknown, Refused


async def change_votes(socket: str, node: int, votes: int) -> None:
    """Give a node this number of votes. socket: the path of this daemon's socket. Raises ClusterError."""

    def run() -> None:
        from clusterd import client  # few daemons ever need these
        from clusterd.admin import config_edit

        try:
            with client.Client(socket, name="votequorum") as own:
                config_edit.change_votes(own, node, votes)
        except client.NoQuorum as error:
            raise NoQuorum(error.message) from None
        except (client.OutcomeUnknown, client.Timeout, client.NoDaemon) as error:
            raise OutcomeUnknown(error.message) from None
        except client.ClientError as error:
            raise Refused(error.message) from None

    await run_in_own_thread(run)
