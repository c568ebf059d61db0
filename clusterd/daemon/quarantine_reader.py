"""Reads quarantined files for clients that cannot access this host's disk, such as the web interface.

Loading a whole store takes seconds and a lot of memory. Therefore a job does it (clusterd/jobs/quarantine.py), in a
process with the rights of the daemon's user. Only one such process runs at a time.
"""

from __future__ import annotations

import asyncio
import base64

from cfs.errors import NoSuchEntry
from clusterd.control.client_errors import ClientError, LimitExceeded, NotFound, Timeout
from clusterd.control.responses.files import Quarantined
from clusterd.daemon.job_runner import MAX_OUTPUT, Crashed, run_job
from transport.errors import Refused, TooLarge

TIMEOUT = 30.0
_ON_THE_HOST = "run `clusterctl fs discarded` on this node"


class QuarantineReader:
    """Reads this node's quarantined files.

    socket: path of this daemon's local socket.
    """

    def __init__(self, socket: str) -> None:
        self._socket = socket
        self._one = asyncio.Lock()

    async def read(self, ident: str, path: str) -> Quarantined:
        """Return the list of files in a quarantined item, or the content of one file.

        path: the file to read, or "" to list the files.
        Raises NoSuchEntry if the item or file does not exist, and TooLarge if the result is too large.
        Raises Refused for any other failure.
        """
        try:
            async with self._one:
                answer = await run_job(self._socket, "read-quarantine", ident, path, timeout=TIMEOUT)
        except NotFound as error:
            raise NoSuchEntry(error.message) from None
        except LimitExceeded:
            raise TooLarge(f"this item is larger than {MAX_OUTPUT >> 20} MiB: {_ON_THE_HOST}") from None
        except (Crashed, Timeout):  # the output of a crash may contain a part of a private file
            raise Refused(f"the quarantined files could not be read: {_ON_THE_HOST}") from None
        except ClientError as error:
            raise Refused(error.message) from None
        if not path:
            return {"id": answer["id"], "entries": answer["entries"], "data": None}
        return {"id": ident, "entries": [], "data": base64.b64decode(answer["data"])}
