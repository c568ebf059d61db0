"""Holds the active configuration and cluster keys, and checks proposed ones.

agreement.py decides, in message order, whether a change is made. A change is applied in one call, between two messages.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from clusterd.config.newcomers import nodes_without_identity
from clusterd.config.parser import ConfigError
from clusterd.config.reload import (
    ConfigDifference,
    compare_configs,
    excessive_times,
    renamed_cluster,
    renamed_nodes,
    replaced_nodes,
)
from clusterd.config.schema import ClusterConfig, NodeSelector, NotListed, load_config, with_chosen_token
from clusterd.control.errors import ConfigRefused
from clusterd.reconfig.agreement import ChangeKind
from clusterd.records.key_files import new_secret
from quorum.options import QuorumOptions
from transport.config import DEFAULT_TOKEN, NodeConfig
from transport.core import Entropy, Log
from transport.errors import BadArgument, Refused
from transport.ids import NodeId
from transport.link.links import Resolve
from transport.security.keyring import ClusterKey, Keyring


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    """A configuration that has been loaded and checked for this node.

    resolve: (node, link) -> numeric address, for all nodes.
    foreign: addresses that the text assigns to this node but that this host does not have.
    """

    config: ClusterConfig
    resolve: Resolve = field(hash=False)
    foreign: tuple[str, ...] = ()


LoadConfig = Callable[[bytes, bool], LoadedConfig | None]
"""Checks a configuration text for this node. Returns None while host names are being resolved. Raises ConfigError.

The second argument is True if the cluster already runs with this text (see `load_config`)."""


@dataclass(frozen=True, slots=True)
class ConfigApplied:
    """Reports that a new configuration is active. The daemon writes it to disk and binds its addresses.

    initiator: the name of the node that proposed it.
    """

    config: ClusterConfig
    difference: ConfigDifference
    initiator: str


@dataclass(frozen=True, slots=True)
class SelfRemoved:
    """Reports that this node has been removed from the cluster.

    by: the name of the node that proposed the removal.
    """

    by: str


@dataclass(frozen=True, slots=True)
class KeysChanged:
    """Reports that the cluster keys have changed and must be written to disk.

    message: a description for the log.
    step:    True for a step of a rotation, False for its result.
    """

    message: str
    step: bool = False


class ActiveConfig:
    """Holds the active configuration and cluster keys, and checks proposed replacements."""

    def __init__(
        self,
        loaded: LoadedConfig,
        load: LoadConfig,
        keyring: Keyring,
        objection: Callable[[QuorumOptions], str],
        date: Callable[[], int],
        entropy: Entropy,
        log: Log,
    ) -> None:
        """Start with `loaded` as the active configuration.

        objection: returns the reason why the given quorum options cannot be applied now, or "" if they can.
        date:      returns the Unix time in seconds, for messages to users.
        """
        self.config = loaded.config
        self.date = date
        self.resolve = loaded.resolve
        self._load_text = load
        self._chosen_token = DEFAULT_TOKEN
        self._objection = objection
        self._keyring = keyring
        self._entropy = entropy
        self._log = log
        self._described: tuple[bytes, int, frozenset[NodeId]] = b"", 0, frozenset()
        self.judged = loaded
        """The most recently checked configuration that lists this node."""
        self._last_generation = 0  # the highest generation used on this node, so that no two secrets share a generation

    def set_chosen_token(self, seconds: float) -> None:
        """Use this token timeout in the active configuration and in all later ones, unless they set totem.token."""
        self._chosen_token, self.config = seconds, with_chosen_token(self.config, seconds)

    def _load(self, text: bytes, in_force: bool) -> LoadedConfig | None:
        loaded = self._load_text(text, in_force)
        return loaded and replace(loaded, config=with_chosen_token(loaded.config, self._chosen_token))

    def find_objections(self, kind: ChangeKind, body: bytes, in_force: bool) -> list[str] | None:
        """Return the objections to a change, or None if the change cannot be checked yet.

        in_force: True if the change is already in effect.
        """
        if kind is ChangeKind.KEY:
            self._drop_unused_keys(body)
            return self._judge_key(body)
        try:
            loaded = self._load(body, in_force)
        except NotListed as absent:
            self._described = body, absent.version, frozenset(absent.nodes)
            # A node cannot refuse its own removal, but editing its id must not remove it.
            return [] if in_force else replaced_nodes(self.config.transport.nodes, absent.nodes)
        except ConfigError as error:
            return error.lines
        if loaded is None:
            return None
        self._described = body, loaded.config.config_version, frozenset(loaded.config.transport.nodes)
        self.judged = loaded
        # An active configuration must be adopted regardless of its effect on this node's quorum. It may also be several
        # changes ahead, and a node may have been removed and added again in the meantime.
        objection = "" if in_force else self._objection(loaded.config.quorum)
        present, new = self.config.transport.nodes, loaded.config.transport.nodes
        renamed = [] if in_force else [*replaced_nodes(present, new), *renamed_cluster(self.config, loaded.config)]
        known = set(present[self.config.me].addresses.values())
        reasons = [f"address {a} is not on this host" for a in loaded.foreign if a not in known]
        refused = compare_configs(self.config, loaded.config).refused
        return [*refused, *renamed, *reasons, *([objection] if objection else [])]

    def _judge_key(self, body: bytes) -> list[str] | None:
        generation = int.from_bytes(body[:8], "big")
        if any(key_name(key) == body for key in self._keyring.live()):
            return []
        current = self._keyring.current.generation
        if generation <= current:
            return [f"cluster key generation {current} is in use: another rotation has just finished; try again"]
        if self._keyring.was_abandoned(generation, body[8:].decode("ascii", "replace")):
            return [f"cluster key generation {generation} was dropped in favor of another one: try again"]
        return None  # the key is sent outside the ring and may still arrive

    def _drop_unused_keys(self, body: bytes) -> None:
        """Drop all cluster keys that are newer than the current key, except the proposed key named by `body`.

        These unused keys come from rotations that failed or will be refused. They would block the proposed key.
        """
        for key in self._keyring.live():
            if key.generation > self._keyring.current.generation and key_name(key) != body:
                self._drop_key(key.generation)

    def _drop_key(self, generation: int) -> None:
        self._keyring.drop(generation)
        self._last_generation = max(self._last_generation, generation)

    def describe_judged(self, body: bytes) -> tuple[int, frozenset[NodeId]]:
        """Return the config_version and node ids of the configuration `body`.

        Only the most recently checked configuration is cached. For any other, return 0 and an empty set.
        """
        text, version, nodes = self._described
        return (version, nodes) if text == body else (0, frozenset())

    def check_edit(self, text: bytes, file: str, rename: bool = False) -> None:
        """Check a configuration text that a user wants to activate.

        Unknown settings are errors, unless the active configuration contains them too.

        file:   the file name to show in error messages.
        rename: True to allow renaming nodes. The caller must then move their files.
        Raises ConfigRefused with a list of all problems.
        """
        active = self.config.transport.nodes
        if added := nodes_without_identity(text, self.config):
            address = next(iter(active[self.config.me].addresses.values()))
            reasons = [f"{name} cannot be added this way: run `clusterctl join {address}` on {name}" for name in added]
            raise ConfigRefused(reasons[0], tuple(reasons))
        nodes: Mapping[NodeId, NodeConfig]
        try:
            transport = load_config(text, NodeSelector(id=self.config.me), file, self.config.unknown).transport
            nodes, excessive = transport.nodes, excessive_times(self.config.transport, transport)
        except NotListed as absent:
            nodes, excessive = absent.nodes, []
        except ConfigError as error:
            raise ConfigRefused(error.lines[0], tuple(error.lines)) from error
        reasons = replaced_nodes(active, nodes) or ([] if rename else renamed_nodes(active, nodes)) or excessive
        if reasons:
            raise ConfigRefused(reasons[0], tuple(reasons))

    def compare_text(self, text: bytes) -> ConfigDifference:
        """Return the changes that this text would make on this node. Raises ConfigRefused listing all problems."""
        try:
            loaded = self._load(text, False)
        except NotListed:
            return ConfigDifference((f"node {self.config.name_of(self.config.me)} (this one) removed",), (), ())
        except ConfigError as error:
            raise ConfigRefused(error.lines[0], tuple(error.lines)) from error
        return ConfigDifference((), (), ()) if loaded is None else compare_configs(self.config, loaded.config)

    def load_previous(self, text: bytes) -> LoadedConfig | None:
        """Load a previously active configuration text.

        Return None while host names are being resolved, or if the text is no longer valid.
        """
        try:
            return self._load(text, True)
        except ConfigError:
            return None

    def warnings(self, text: bytes) -> list[str]:
        """Return the warnings for a configuration text, excluding any that the active configuration also has."""
        try:
            loaded = self._load(text, False)
        except ConfigError:
            return []
        if loaded is None:
            return []
        known = {_sentence(line) for line in self.config.warnings}
        found = [line for line in loaded.config.warnings if _sentence(line) not in known]
        if _heuristics(loaded.config) - _heuristics(self.config):
            found.append("new heuristics count as failed on each host until root runs `clusterctl arbiter allow` there")
        return found

    def activate(self, body: bytes) -> tuple[LoadedConfig, ConfigDifference] | None:
        """Activate the configuration that the members have agreed on. Return None if it does not list this node.

        Raises Refused if the configuration can no longer be loaded, for example because host names cannot be resolved.
        The node then keeps its current configuration.
        """
        try:
            loaded = self._load(body, True)
        except NotListed:
            return None
        except ConfigError as error:
            raise Refused("; ".join(error.lines)) from error
        if loaded is None:
            raise Refused("host names in the new configuration cannot be resolved")
        difference = compare_configs(self.config, loaded.config)
        self.config, self.resolve = loaded.config, loaded.resolve
        return loaded, difference

    def check_rotation(self) -> None:
        """Raise Refused if the previous cluster key has not been retired yet."""
        if self.old_keys:
            raise Refused("the previous key rotation has not finished: try again in a minute")

    def make_key(self, above: int) -> tuple[int, bytes]:
        """Create a new cluster key, and return its generation and its secret.

        The generation is higher than `above` and higher than every generation known to this node.
        Raises Refused if the previous key has not been retired yet.
        """
        self.check_rotation()
        current = self._keyring.current.generation
        self._drop_unused_keys(b"")
        self._last_generation = max(current, above, self._last_generation) + 1
        return self._last_generation, new_secret(self._last_generation, self._entropy)

    def key_name_of(self, generation: int) -> bytes:
        """Return the name (see `key_name`) of the cluster key with this generation. The key must not be retired."""
        return next(key_name(key) for key in self._keyring.live() if key.generation == generation)

    def drop_key(self, name: bytes) -> None:
        """Drop the cluster key with this name, unless this node has already switched to it."""
        for key in self._keyring.live():
            if key.generation > self._keyring.current.generation and key_name(key) == name:
                self._drop_key(key.generation)

    @property
    def live_keys(self) -> list[ClusterKey]:
        """The cluster keys that have not been retired, oldest generation first."""
        return self._keyring.live()

    @property
    def old_keys(self) -> list[int]:
        """The generations of the cluster keys that are older than the current key but not yet retired."""
        current = self._keyring.current.generation
        return [key.generation for key in self._keyring.live() if key.generation < current]

    def retire_old_keys(self) -> list[int]:
        """Retire all cluster keys that are older than the current one. Return their generations."""
        old = self.old_keys
        for generation in old:
            self._keyring.drop(generation)
        return old

    def agreed_generation(self, body: bytes) -> int:
        """Return the generation of the cluster key that the members have agreed on. `body` is the key's name.

        Raises BadArgument if the name is too short, and Refused if this node does not have the key.
        """
        if len(body) < 8:
            raise BadArgument("a cluster key's name must be at least 8 bytes long")
        if self._judge_key(body) != []:
            raise Refused(f"cluster key generation {int.from_bytes(body[:8], 'big')} has not been received yet")
        return int.from_bytes(body[:8], "big")


def _heuristics(config: ClusterConfig) -> set[str]:
    return set() if config.device is None else {line for _, line in config.device.heuristics.commands}


def _sentence(warning: str) -> str:
    """Return a configuration warning without its "FILE:LINE: " prefix."""
    return re.sub(r"^.*?:[0-9]+: ", "", warning)


def key_name(key: ClusterKey) -> bytes:
    """Return the name of a cluster key, which consists of its generation and its fingerprint.

    The fingerprint distinguishes two keys of the same generation.
    """
    return key.generation.to_bytes(8, "big") + key.fingerprint.encode()
