"""Defines constants for the server and clients of the local socket: versions, limits, error codes and exit statuses.

This module is on the fast path of `clusterctl`, so it imports nothing but `typing`.
"""

from __future__ import annotations

from typing import Final

PROTOCOL: Final = 1
"""Protocol version. Both sides of a connection must use the same version."""

CONTRACT: Final = 1
"""Version of the JSON output. Fields may be added, but existing ones never change."""

CHANGE_TIMEOUT: Final = 30.0
"""Default timeout of a cluster change, in seconds."""

CONFIRM_TIMEOUT: Final = 120.0
"""Default number of seconds to wait for an unconfirmed change to be kept or rolled back."""

DEFAULT_SOCKET: Final = "/run/clusterd/clusterd.sock"

MAX_GROUP_NAME: Final = 128
"""Maximum length of a group's name, in bytes of UTF-8."""

MAX_MESSAGES: Final = 1000
"""Maximum number of group messages in one request."""

KEPT_EVENTS: Final = 200
"""Number of past events that the daemon keeps in memory."""

MAX_BATCH: Final = 8 << 20
"""Maximum total size in bytes of the files read in one request."""

JOIN_VERSION = 1
"""Version of the protocol between a joining host and the cluster."""

JOIN_DEADLINE = 60.0
"""Seconds within which an admitted host must get its vote."""

ARBITER = 0
"""The id that stands for the arbiter among the nodes' ids in a lab's cuts."""

OWN_ADDRESS, UNKNOWN_NAME = "the address belongs to this node", "the name cannot be resolved"
"""Two reasons why a member cannot use an arbiter. Members send them to each other as codes: never reword them."""

EXIT_STATUS: Final[dict[str, int]] = {
    "FAILED": 1,
    "USAGE": 2,
    "CONFIG": 2,
    "NO_DAEMON": 3,
    "NO_QUORUM": 4,
    "OUTCOME_UNKNOWN": 5,
    "CONFLICT": 6,
    "NOT_FOUND": 7,
    "DENIED": 8,
    "LIMIT": 9,
    "TIMEOUT": 124,
}
"""Every error code, with the exit status of a command that fails with it."""

OTHER_PROBLEM = "other"
"""The code of a problem that has no code of its own.

docs/reference/problem-codes.md lists all codes.
"""

USUAL_HINTS = {
    "no_quorum": "nothing was changed; run `clusterctl status` to see why",
    "not_started": "is clusterd running?",
    "exited": "clusterd has exited: start it again",
}
"""The hints that know nothing of the state. clusterctl replaces them with better ones (clusterd/cli/hints.py)."""
MAX_LAB_DELAY = 10.0
"""The longest round trip that `lab delay` can add, in seconds."""

MIN_SHUTDOWN, MAX_SHUTDOWN = 10, 3600
"""The limits of the seconds that a shutdown of the cluster may take."""
STOP_RANK_KEY = "clusterd-stop-rank"
"""The status value with the highest rank of a node's running guests, as a u32. A shutdown stops high ranks first."""
MAX_STOP_RANK = 0xFFFF_FFFE
"""The rank of the guests that start last and stop first."""

TASK_CLIENT = "task"
"""The client name with which the web service's worker connects (clusterd/server/connections/session.py)."""
