"""Replaces corosync.conf with an edited text. Raises the errors of `apply_change`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.admin.shared.config_change import ChangeReport, review_and_run
from clusterd.client import Client, UsageError
from clusterd.config import amend
from clusterd.config.change_plan import ConfigChange
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.config.version import with_version
from clusterd.jobs.config_edit import Reconfigured

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import ConfigText


def replace_text(client: Client, seen: ConfigText, text: str, *, dry_run: bool, report: ChangeReport) -> Reconfigured:
    """Replace the whole configuration with `text`. The config_version is set automatically.

    seen: the configuration on which `text` is based.

    Raises Conflict if `seen` is no longer the active configuration.
    Raises UsageError if `text` renames a node, because the node's files would not be moved.
    """
    before, version = seen["text"].encode(), seen["config_version"]
    try:
        old, new = (amend.node_names(ConfigDraft(one)) for one in (before, text.encode()))
    except ConfigError as error:
        raise UsageError(str(error), "nothing was changed") from None
    for node, name in old.items():
        if new.get(node, name) != name:
            hint = f"run `clusterctl node rename {name or node} {new[node] or 'NEW'}`"
            raise UsageError(f"node {node} cannot be renamed this way, because its files would not move", hint)
    change = ConfigChange(before, with_version(text.encode(), version + 1), version)
    return review_and_run(client, change, dry_run, report, "the configuration was changed", "the text is the same")
