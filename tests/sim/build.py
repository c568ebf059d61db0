"""Creates the configuration and keys that the nodes of a run share, and builds nodes as the daemon does."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cfs.log.disk_requests import StoreImage
from clusterd.config.schema import NodeSelector, load_config
from clusterd.host.resolver import resolve_nodes
from clusterd.node.build import SavedNode, build_node
from clusterd.node.node import Node
from clusterd.reconfig.active_config import LoadedConfig
from clusterd.records import key_files as keystore
from clusterd.records import prepared as promises
from clusterd.records import removed_nodes as removals
from clusterd.records import trial_record as trialfile
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import NAME as REMOVALS
from clusterd.records.removed_nodes import RemovedNodes
from quorum.events import SavedState
from tests.sim.config_text import Draft
from tests.sim.network import address_of
from tests.sim.plan import Plan
from transport.core import Entropy, Log
from transport.ids import NodeId
from transport.security.keyring import Keyring
from transport.totem.ring_seq_reserve import NAME as RING_SEQ

QUORUM_FILE = "votequorum"
CONFIG, AUTHKEY, KEYRING = "corosync.conf", "authkey", "keyring"
MOVED = 100  # added to the third part of an address: the address a machine may move to
FOREIGN = 101  # the same for an address that the machine lacks, unless it is given


class SharedSetup:
    """Configuration text, addresses and keys of all nodes of a run, drawn once."""

    def __init__(self, plan: Plan, random: Random) -> None:
        self.plan = plan
        self._secret = random.randbytes(256)
        self._private = {node: random.randbytes(32) for node in plan.nodes}
        spare = plan.random("spares")
        self._private |= {node: spare.randbytes(32) for node in plan.spares}
        self.text = self._text().encode()
        self.given: set[NodeId] = set()  # machines that have the other address too
        self._loaded: dict[tuple[NodeId, bytes], LoadedConfig] = {}  # the parsed text per machine; never modified

    def _text(self) -> str:
        plan = self.plan
        nodes = "\n".join(
            f"  node {{\n    nodeid: {node}\n    name: n{node}\n    quorum_votes: {plan.votes[node]}\n"
            f"    identity: {public_half(self._private[node]).hex()}\n"
            + "".join(f"    ring{link}_addr: {address_of(node, link)[0]}\n" for link in plan.links)
            + plan.sites.line(node)
            + "  }"
            for node in plan.nodes
        )
        return f"{plan.settings.text(plan.conditions.mtu, plan.confirm, bool(plan.quiet))}nodelist {{\n{nodes}\n}}\n"

    def text_of(self, files: dict[str, bytes]) -> bytes:
        """Return the configuration on a disk."""
        return files.get(CONFIG, self.text)

    def version_of(self, files: dict[str, bytes]) -> int:
        return Draft(self.text_of(files), 0).version

    def authkey_of(self, files: dict[str, bytes]) -> bytes:
        return files.get(AUTHKEY, self._secret)

    def identity(self, node: NodeId) -> bytes:
        """Return the public half of a machine's key."""
        return public_half(self._private[node])

    def make(
        self,
        me: NodeId,
        image: StoreImage,
        files: dict[str, bytes],
        date: Callable[[], int],
        entropy: Entropy,
        now: float,
        log: Log,
        alone: bool = False,
    ) -> tuple[Node, Keyring]:
        """Return the node and cluster keys of a process that starts on this machine with the content of its disk.

        date:  as in `build`.
        alone: start in local mode, which uses only the store.
        """
        who = NodeSelector(id=me)

        def loader(text: bytes, _active: bool = True) -> LoadedConfig:
            if (me, text) not in self._loaded:
                self._loaded[me, text] = fresh(text)
            loaded = self._loaded[me, text]
            return replace(loaded, foreign=()) if me in self.given else loaded

        def fresh(text: bytes) -> LoadedConfig:
            config = self.plan.sites.as_seen(load_config(text, who))
            foreign = tuple(ip for ip in config.transport.nodes[me].addresses.values() if ip not in self.host_ips(me))
            return LoadedConfig(config, resolve_nodes(config.transport, {}), foreign)

        saved = None
        if QUORUM_FILE in files:
            highest, newcomer = map(int, files[QUORUM_FILE].split())
            saved = SavedState(highest, newcomer)
        removed = removals.decode(files[REMOVALS]) if REMOVALS in files else RemovedNodes()
        promised = promises.decode(files[promises.NAME]) if promises.NAME in files else PreparedChanges()
        trial = trialfile.decode(files[trialfile.NAME]) if trialfile.NAME in files else trialfile.NOTHING
        keyring = keystore.restore_keyring(self.authkey_of(files), files.get(KEYRING))
        if alone:
            keyring = keystore.restore_keyring(self._secret, None)
        remembered = SavedNode(int.from_bytes(files.get(RING_SEQ, b""), "big"), saved, image, removed, promised, trial)
        if alone:
            remembered = SavedNode(store=image)
        node = build_node(
            loader(self.text_of(files)),
            loader,
            self._private[me],
            keyring,
            remembered,
            date,
            entropy,
            now,
            log,
            alone,
        )
        node.key_rotation.retire_after = self.plan.retire_after
        node.timeouts.policy.quiet = self.plan.quiet or node.timeouts.policy.quiet
        return node, keyring

    @staticmethod
    def host_ips(node: NodeId) -> frozenset[str]:
        """Return the machine's addresses on every link, including those it may move to."""
        return frozenset(address_of(node + moved, link)[0] for link in range(8) for moved in (0, MOVED << 8))


def public_half(private: bytes) -> bytes:
    key = X25519PrivateKey.from_private_bytes(private).public_key()
    return key.public_bytes(Encoding.Raw, PublicFormat.Raw)
