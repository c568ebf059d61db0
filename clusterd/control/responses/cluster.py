"""Defines the responses to configuration changes and join requests, as part of the API contract (see status.py)."""

from __future__ import annotations

from typing import Literal, NotRequired

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12


class ConfigText(TypedDict):
    """This node's active configuration: the text of its corosync.conf, with invalid UTF-8 replaced.

    pending: present while the members vote on a change of it.
    """

    config_version: int
    text: str
    pending: NotRequired[bool]


class Rewritten(TypedDict):
    """The result of writing the active configuration to a node's file. changed: empty if the file had that text."""

    config_version: int
    changed: list[str]


class Reloaded(TypedDict):
    """The result of a configuration change.

    confirm_s:   seconds after which the change is rolled back unless all nodes have confirmed it; None if no
                 confirmation is needed.
    confirm_why: the reason why the change needs no confirmation. None if confirmation is needed or nothing has changed.
                 Also None for dry runs and key rotations.
    warnings:    warnings about settings that have no effect.
    """

    config_version: int
    changed: list[str]
    needs_restart: list[str]
    confirm_s: float | None
    confirm_why: str | None
    warnings: list[str]


class Confirmed(TypedDict):
    """The outcome of a configuration change that had to be confirmed by all nodes.

    config_version: the version that is now active.
    reasons:        why the change was rolled back.
    """

    config_version: int
    confirmed: bool
    reasons: list[str]


class JoinNode(TypedDict):
    """A node of the cluster that a host wants to join.

    addresses: link -> the node's address on that link.
    """

    id: int
    name: str
    online: bool
    addresses: dict[str, str]


class JoinProblem(TypedDict):
    """A reason why a host cannot join the cluster.

    forced: whether `--force` overrides the problem.
    """

    message: str
    forced: bool


class JoinCheck(TypedDict):
    """The result of checking a joining host.

    nodeid:     the id that the host would get.
    links:      link -> port.
    ip_version: the address family to use for host names.
    """

    cluster: str
    nodeid: int
    ip_version: str
    links: dict[str, int]
    nodes: list[JoinNode]
    problems: list[JoinProblem]
    warnings: list[str]


class Joined(TypedDict):
    """The files that a new node needs after joining the cluster.

    authkey: the cluster key, in base64.
    """

    nodeid: int
    config: str
    authkey: str


class TakenBack(TypedDict):
    """The result of canceling a join.

    stays: True if the host remains in the cluster because it has already been given its vote. None if this node has no
           record of the join.
    """

    name: str
    stays: bool | None


class WebIdentity(TypedDict):
    """The web service's certificate and key, in PEM format.

    authority: the cluster's CA certificate; None if the cluster has no CA.
    own_certificate, own_key: the node's custom certificate and its key, which have not been validated. Both fields are
               absent if the node has no custom certificate. If only the key is missing, `own_key` is "".
    """

    certificate: str
    key: str
    authority: str | None
    own_certificate: NotRequired[str]
    own_key: NotRequired[str]


class LoggedIn(TypedDict):
    """A new session of the web interface.

    ticket:  the session ticket, which proves the user's identity on every node.
    expires: when the ticket expires, as Unix time.
    totp:    True if the user has a second factor.
    """

    ticket: str
    user: str
    role: Literal["viewer", "admin"]
    expires: float
    totp: bool


class LoggedOut(TypedDict):
    """The result of a logout.

    ended: False if the session had already ended.
    """

    ended: bool


class WebLink(TypedDict):
    """The secret of a one-time login link.

    expires: when the link expires, as Unix time.
    """

    secret: str
    expires: float
