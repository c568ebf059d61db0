"""Loads the daemon's active configuration for commands that interpret it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client
from clusterd.client.errors import Failed

if TYPE_CHECKING:
    from clusterd.config.schema import ClusterConfig


def load_active_config(client: Client, node_id: int) -> ClusterConfig:
    """Return the daemon's active configuration, as seen from its own node.

    node_id: the id of the daemon's node.
    Raises Denied if the user may not change the cluster. Raises Failed if this clusterctl cannot parse the
    configuration, for example because the daemon runs a different version.
    """
    from clusterd.config.parser import ConfigError
    from clusterd.config.schema import NodeSelector, load_config

    text = client.config_text()["text"]
    try:
        return load_config(text.encode(), NodeSelector(id=node_id), "active configuration", active=True)
    except ConfigError as error:
        text = f"clusterctl cannot read the daemon's configuration: {error.lines[0]}"
        raise Failed(text, "use the clusterctl that was installed with the daemon") from None
