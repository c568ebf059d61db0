"""Declares the operations that read or change the cluster's configuration, votes and key."""

from __future__ import annotations

from pydantic import Field

from clusterd.control.codes import CONFIRM_TIMEOUT, MAX_SHUTDOWN, MIN_SHUTDOWN
from clusterd.control.requests.base import Change, Request, Seconds, operation
from clusterd.control.responses import cluster, recovery, shutdown, status

MAX_CONFIG = 256 * 1024


class ClusterChange(Change):
    """A request that changes the cluster and supports a dry run.

    dry_run: if True, only check the change and report the effects that it would have.
    """

    dry_run: bool = False


class ConfigChange(ClusterChange):
    """A configuration change. The audit log lists the keys that were changed."""


@operation("expected", "owner", status.Quorum, http="PUT /expected")
class Expected(ClusterChange):
    """Change the number of expected votes."""

    votes: int = Field(ge=1, le=0xFFFFFFFF)

    def action(self) -> str:
        return f"set the expected votes to {self.votes}"


@operation("config_text", "group", cluster.ConfigText, http="GET /config")
class GetConfig(Request):
    """Return the active corosync.conf."""


@operation("reload", "owner", cluster.Reloaded, http="POST /config/reload")
class Reload(ConfigChange):
    """Apply the node's configuration file on all nodes."""

    def action(self) -> str:
        return "reload the configuration"


@operation("config_rewrite", "owner", cluster.Rewritten, http="POST /config/rewrite")
class RewriteConfig(ClusterChange):
    """Replace the node's configuration file with the active configuration."""

    def action(self) -> str:
        return "write the active configuration to corosync.conf"


@operation("configure", "owner", cluster.Reloaded, http="PUT /config", ends_sessions=True)
class Configure(ConfigChange):
    """Apply a new corosync.conf on all nodes.

    text:    the new corosync.conf.
    version: the configuration version that `text` is based on, which must still be active.
    """

    text: str = Field(max_length=MAX_CONFIG)
    version: int = Field(ge=0)

    def action(self) -> str:
        return "change the configuration"


@operation("config_confirmed", "read", cluster.Confirmed, http="GET /config/confirmed")
class AwaitConfirmation(Request):
    """Wait until the unconfirmed configuration change is confirmed or rolled back."""

    timeout: Seconds = CONFIRM_TIMEOUT


@operation("config_back", "owner", cluster.Reloaded, http="POST /config/undo")
class RollBackConfig(ConfigChange):
    """Roll back the unconfirmed configuration change."""

    def action(self) -> str:
        return "roll back the configuration"


@operation("recovery", "group", recovery.Recovery, http="GET /recovery")
class GetRecovery(Request):
    """Return the surviving members and data of a cluster that has lost its majority."""


@operation("recover", "owner", recovery.Recovered, unrecorded="writes its own entry before it starts")
class Recover(Change):
    """Recover a cluster that has lost its majority.

    members, revision: as returned by `recovery`.
    who:               ignored; the cluster log names the caller.
    """

    timeout: Seconds = 120.0
    members: list[int] = Field(min_length=1, max_length=1024)
    revision: int = Field(ge=0)
    who: str = Field(default="", max_length=200)


@operation("key_rotate", "owner", cluster.Reloaded, http="POST /key/rotate", ends_sessions=True)
class RotateKey(ClusterChange):
    """Replace the cluster key."""

    def action(self) -> str:
        return "replace the cluster key"


@operation("shutdown", "owner", shutdown.ShutdownState)
class ShutDown(Change):
    """Start a cluster shutdown: stop all guests, then power off all hosts.

    within: seconds after which the hosts power off at the latest.
    """

    within: float = Field(ge=MIN_SHUTDOWN, le=MAX_SHUTDOWN)

    def action(self) -> str:
        return "shut the cluster down"


@operation("shutdown_watch", "read", shutdown.ShutdownState, stream=True)
class WatchShutdown(Request):
    """Stream the node's shutdown state: now, at each change, and every second during a shutdown."""
