"""`pvecm expected`: sets the expected votes."""

from __future__ import annotations

from clusterd.cli.pvecm.status import NO_DAEMON, connect
from clusterd.cli.pvecm.syntax import Failure
from clusterd.client.errors import ClientError, Denied, Failed, NoDaemon, UsageError


def expected(expected: int) -> int:
    """Set the expected votes. Like Proxmox VE, print nothing on success."""
    from clusterd.admin.cluster.expected import set_expected

    try:
        with connect() as client:
            set_expected(client, expected)
    except NoDaemon:
        raise Failure(NO_DAEMON, 1) from None
    except Denied:
        raise
    except ClientError as error:
        refused = isinstance(error, Failed | UsageError)
        code = "CS_ERR_INVALID_PARAM" if refused else "CS_ERR_TRY_AGAIN"
        raise Failure(f"Unable to set expected votes: {code}", 1) from None
    return 0
