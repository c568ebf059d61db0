"""Records this host's progress in switching the cluster stack, so that an interrupted switch can be resumed."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from clusterd.admin.importing.lockstep import Stack
from clusterd.client import Conflict, Failed
from clusterd.state import damage, last_config
from clusterd.state.node_paths import NodePaths
from transport.io import spare_files

NAME = "import"
COMMANDS = {"clusterd": "clusterctl import", "corosync": "clusterctl import --undo"}


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of this host's most recent switch between corosync and clusterd.

    target:      the stack that the host is switching to.
    cleared:     True once all nodes have stopped the other stack, so that the target stack may start.
    finished:    True once the resources are managed again.
    managers:    the units of the programs that managed resources and must be started again.
    maintenance: True if Pacemaker was already in maintenance mode, and must stay in that mode afterwards.
    unmanaged:   the number of nodes that did not run Pacemaker, and are therefore not waited for.
    """

    target: Stack
    cleared: bool = False
    finished: bool = False
    managers: tuple[str, ...] = ()
    maintenance: bool = False
    unmanaged: int = 0


def read(paths: NodePaths) -> Progress | None:
    """Return the stored progress of the last changeover, or None if no changeover was ever started.

    Raises Failed if the progress file is damaged and has no usable copy. May also raise OSError.
    """
    path = paths.state / NAME
    with paths.owner_rights():
        raw = spare_files.read_intact(path, spare_files.is_json)
        if raw is None and path.exists():
            raise Failed(f"{path} is damaged and has no usable copy", "copy it from another node, or delete it")
    if raw is None:
        return None
    fields = json.loads(raw)
    return Progress(**{**fields, "managers": tuple(fields["managers"])})


def write(paths: NodePaths, progress: Progress) -> None:
    """Write the changeover's progress durably to disk. Raises OSError."""
    with paths.owner_rights():
        spare_files.write_both(paths.state / NAME, json.dumps(asdict(progress)).encode())


def check_not_undone(paths: NodePaths) -> None:
    """Raise Conflict if the files of an import that was undone have been put back. Raises Failed and OSError.

    With them, clusterd could be quorate beside corosync. A cluster that the host has created or joined since has its
    own key and state.
    """
    last = read(paths)
    if last is None or last.target != "corosync" or not last.finished:
        return
    with paths.owner_rights():
        if not paths.config.exists() or (paths.state / last_config.NAME).exists():
            return
        former_key = spare_files.read_spare(paths.state / damage.IDENTITY)
        if former_key is None or spare_files.read_file(paths.identity) not in (None, former_key):
            return
    text = f"{paths.config} is outdated: its cluster has gone back to corosync"
    raise Conflict(text, f"nothing was changed; run `rm -f {paths.config} {paths.identity}`")


def describe_incomplete(target: Stack) -> str:
    """Return a message that explains how to continue or reverse an interrupted switch of the cluster stack."""
    back = COMMANDS["corosync" if target == "clusterd" else "clusterd"]
    text = f"to continue, run `{COMMANDS[target]}` on all nodes; to go back, run `{back}` on all nodes"
    return f"the change to {target} is incomplete: {text}"
