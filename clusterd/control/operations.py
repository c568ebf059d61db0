"""Declares all operations of the local socket: their names, permissions, requests and responses.

The daemon's handlers are in server/handlers/operations.py. docs/internals/wire-protocol.md lists the operations for
authors of other clients.
"""

from __future__ import annotations

from typing import Any, Final

from clusterd.control import requests as ask
from clusterd.control.operation import Operation
from clusterd.control.responses import cluster, device, files, network, programs, recovery, status

# The node and its cluster
PING = Operation(
    "ping",
    "read",
    ask.NoArguments,
    status.Pong,
    http="GET /ping",
    summary="Return the version of the contract and the position in the log.",
)
STATUS = Operation(
    "status",
    "read",
    ask.NoArguments,
    status.Status,
    http="GET /status",
    summary="Return the complete status of the node and its cluster.",
)
QUORUM = Operation(
    "quorum",
    "read",
    ask.NoArguments,
    status.Quorum,
    http="GET /quorum",
    summary="Return whether the node is quorate, and why.",
)
NODES = Operation(
    "nodes", "read", ask.NoArguments, status.Nodes, http="GET /nodes", summary="List the configured nodes."
)
QDEVICE = Operation(
    "qdevice",
    "read",
    ask.NoArguments,
    device.DeviceStatus,
    http="GET /qdevice",
    summary="Return the state of the quorum device.",
)
PROGRAMS = Operation("programs", "read", ask.NoArguments, programs.Programs)
QDEVICE_CHECK = Operation("qdevice_check", "owner", ask.DeviceCheck, device.ArbiterPaths)
LINKS = Operation(
    "links",
    "read",
    ask.NoArguments,
    status.Links,
    http="GET /links",
    summary="List the paths from this node to the others, with latency and loss.",
)
QUORUM_WATCH = Operation(
    "quorum_watch",
    "read",
    ask.NoArguments,
    status.Quorum,
    stream=True,
    http="GET /quorum/watch",
    summary="Stream the current quorum verdict, then each new one.",
)
EVENTS = Operation(
    "events",
    "read",
    ask.WatchEvents,
    status.Event,
    stream=True,
    http="GET /events/watch",
    summary="Stream the latest events, then each new one.",
)
PAST_EVENTS = Operation(
    "past_events",
    "read",
    ask.NoArguments,
    status.PastEvents,
    http="GET /events",
    summary="List the latest events since the start of the node's daemon.",
)

# Cluster changes
EXPECTED = Operation(
    "expected",
    "owner",
    ask.Expected,
    status.Quorum,
    http="PUT /expected",
    summary="Change the number of expected votes.",
)
CONFIG_TEXT = Operation(
    "config_text",
    "group",
    ask.NoArguments,
    cluster.ConfigText,
    http="GET /config",
    summary="Return the active corosync.conf.",
)
RELOAD = Operation(
    "reload",
    "owner",
    ask.ClusterChange,
    cluster.Reloaded,
    http="POST /config/reload",
    summary="Apply the node's configuration file on all nodes.",
)
CONFIGURE = Operation(
    "configure",
    "owner",
    ask.Configure,
    cluster.Reloaded,
    http="PUT /config",
    summary="Apply another corosync.conf on all nodes.",
)
CONFIG_CONFIRMED = Operation(
    "config_confirmed",
    "read",
    ask.AwaitConfirmation,
    cluster.Confirmed,
    http="GET /config/confirmed",
    summary="Wait until the unconfirmed configuration change is confirmed or rolled back.",
)
CONFIG_BACK = Operation(
    "config_back",
    "owner",
    ask.ClusterChange,
    cluster.Reloaded,
    http="POST /config/undo",
    summary="Roll back the unconfirmed configuration change.",
)
RECOVERY = Operation(
    "recovery",
    "group",
    ask.NoArguments,
    recovery.Recovery,
    http="GET /recovery",
    summary="Return what remains of a cluster that has lost its majority.",
)
RECOVER = Operation("recover", "owner", ask.Recover, recovery.Recovered)
VERIFY_STORE = Operation("verify_store", "write", ask.NoArguments, status.Verification)
KEY_ROTATE = Operation(
    "key_rotate",
    "owner",
    ask.ClusterChange,
    cluster.Reloaded,
    http="POST /key/rotate",
    summary="Replace the cluster key.",
)

# The replicated tree
FS_PUT = Operation("fs_put", "write", ask.Put, files.Written, http="PUT /files/{path}", summary="Write a whole file.")
FS_CAS = Operation("fs_cas", "write", ask.CompareAndSet, files.Written)
FS_WRITE = Operation("fs_write", "write", ask.Write, files.Written)
FS_RM = Operation(
    "fs_rm", "write", ask.Remove, files.Changed, http="DELETE /files/{path}", summary="Remove a file or directory."
)
FS_MKDIR = Operation(
    "fs_mkdir", "write", ask.MakeDirectory, files.Changed, http="POST /directories", summary="Create a directory."
)
FS_MV = Operation(
    "fs_mv", "write", ask.Move, files.Changed, http="POST /moves", summary="Rename a file or directory, or move it."
)
FS_TRANSACTION = Operation(
    "fs_transaction",
    "write",
    ask.Transaction,
    files.Done,
    http="POST /transactions",
    summary="Make several changes to the tree, either all of them or none.",
)
FS_CAT = Operation(
    "fs_cat",
    "read",
    ask.Cat,
    files.FileData,
    http="GET /files/{path}",
    summary="Return the content of a file, or list a directory.",
)
FS_FILES = Operation("fs_files", "read", ask.Files, files.Files)
FS_STAT = Operation("fs_stat", "read", ask.Stat, files.Entry)
FS_LS = Operation("fs_ls", "read", ask.List, files.Listing)
FS_WATCH = Operation(
    "fs_watch",
    "read",
    ask.WatchFiles,
    files.Change,
    stream=True,
    http="GET /watch",
    summary="Stream the changes to the tree.",
)
FS_FOLLOW = Operation("fs_follow", "owner", ask.FollowTree, files.FollowEvent, stream=True)
FS_LOG = Operation(
    "fs_log",
    "read",
    ask.FileLog,
    files.PastChanges,
    http="GET /changes",
    summary="List the latest changes to an entry and everything below it.",
)
FS_AT = Operation("fs_at", "read", ask.FilesAt, files.PastEntries)
FS_DISCARDED = Operation(
    "fs_discarded",
    "read",
    ask.NoArguments,
    files.Discarded,
    http="GET /discarded",
    summary="List the data that the node has quarantined.",
)
FS_DISCARDED_READ = Operation("fs_discarded_read", "owner", ask.ReadDiscarded, files.Quarantined)
FS_OUTCOME = Operation(
    "fs_outcome",
    "read",
    ask.OutcomeOf,
    files.Outcome,
    http="GET /outcomes/{operation_id}",
    summary="Return the outcome of an operation that was answered with status 504.",
)

# Process groups and leases
GROUP_JOIN = Operation("group_join", "write", ask.JoinGroup, status.GroupEvent, stream=True)
GROUP_SEND = Operation("group_send", "write", ask.SendToGroup, status.Sent)
LEASE = Operation("lease", "write", ask.Lease, status.LeaseEvent, stream=True)
LEASES = Operation(
    "leases",
    "group",
    ask.NoArguments,
    status.Leases,
    http="GET /leases",
    summary="List the locks, with their holders and queues.",
)
LEASE_RELEASE = Operation(
    "lease_release",
    "write",
    ask.ReleaseLease,
    status.LeaseReleased,
    http="DELETE /leases/{name}",
    summary="Take a lock away from its holder.",
)

# Status values, cluster log, metrics
VALUE_SET = Operation(
    "value_set",
    "write",
    ask.SetValue,
    status.ValueSet,
    http="PUT /values/{key}",
    summary="Set a status value of the node.",
)
VALUE_GET = Operation(
    "value_get",
    "group",
    ask.GetValue,
    status.StatusValue,
    http="GET /values/{key}",
    summary="Return a status value of a node.",
)
VALUE_LIST = Operation(
    "value_list",
    "group",
    ask.ListValues,
    status.StatusValues,
    http="GET /values",
    summary="List the status values that all nodes have set for a key.",
)
LOG_WRITE = Operation(
    "log_write", "write", ask.WriteLog, status.LogWritten, http="POST /log", summary="Add a note to the cluster log."
)
LOG_READ = Operation(
    "log_read",
    "group",
    ask.ReadLog,
    status.ClusterLog,
    http="GET /log",
    summary="List the newest entries of the cluster log.",
)
LOG_WATCH = Operation(
    "log_watch",
    "group",
    ask.WatchLog,
    status.LogEntry,
    stream=True,
    http="GET /log/watch",
    summary="Stream the newest entries of the cluster log, then each new one.",
)
METRICS = Operation(
    "metrics",
    "group",
    ask.ReadMetrics,
    status.Metrics,
    http="GET /metrics",
    summary="List the resource usage of the nodes, guests and storages.",
)
SPECIAL = Operation(
    "special",
    "read",
    ask.ReadSpecial,
    status.Special,
    http="GET /special/{name}",
    summary="Return a special file, such as `.members`.",
)

# Joining hosts
JOIN_CHECK = Operation("join_check", "web", ask.JoinCheck, cluster.JoinCheck)
JOIN_MEASURE = Operation("join_measure", "web", ask.JoinMeasure, network.Probes)
JOIN = Operation("join", "web", ask.Join, cluster.Joined)
JOIN_BACK = Operation("join_back", "web", ask.JoinBack, cluster.TakenBack)
WEB_IDENTITY = Operation("web_identity", "web", ask.NoArguments, cluster.WebIdentity)

# Users of the web interface
WEB_LOGIN = Operation("web_login", "web", ask.LogIn, cluster.LoggedIn)
WEB_RENEW = Operation("web_renew", "web", ask.RenewTicket, cluster.LoggedIn)
WEB_LOGOUT = Operation("web_logout", "web", ask.LogOut, cluster.LoggedOut)
WEB_TOTP = Operation("web_totp", "web", ask.ChangeTotp, cluster.LoggedIn)
WEB_LINK = Operation("web_link", "owner", ask.NoArguments, cluster.WebLink)

# Networks
PORTS = Operation(
    "ports",
    "read",
    ask.NoArguments,
    network.Ports,
    http="GET /ports",
    summary="List the addresses at which the node receives datagrams from the others.",
)
PROBE_MEMBERS = Operation("probe_members", "write", ask.ProbeMembers, network.Probes)
PROBE = Operation("probe", "owner", ask.Probe, network.Probes)
PROBE_LISTEN = Operation("probe_listen", "owner", ask.ProbeListen, network.ProbesHeard)

# The daemon itself
DEBUG = Operation(
    "debug",
    "owner",
    ask.SetDebug,
    status.Debug,
    http="PUT /debug",
    summary="Enable or disable debug messages in the log of the node.",
)
LAB_CUTS = Operation("lab_cuts", "lab", ask.CutList, status.Cuts)

OPERATIONS: Final[dict[str, Operation[Any]]] = {
    value.name: value for value in list(vars().values()) if isinstance(value, Operation)
}
