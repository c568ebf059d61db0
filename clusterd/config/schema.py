"""Checks corosync.conf and converts it to typed settings. All errors are reported at once, with their line numbers.

The rules follow corosync.conf(5) and corosync's behavior, with some intentional differences. `two_node` needs exactly
two nodes, encryption cannot be disabled, and switches accept only yes, no and their synonyms. clusterd has its own
timing defaults (docs/reference/timing.md).

Unknown names normally cause only warnings, so that the daemon can start with a file from corosync or a newer version.
They are errors if a change to a running cluster introduces them, or if they could be a typo in a node's definition.
In a configuration that is already active, they are never errors.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import TypeVar

from pydantic import ValidationError

from clusterd.config.device import device_options
from clusterd.config.parser import ConfigError, Key, Problem, Problems, Section, parse
from clusterd.config.quorum import quorum_options
from clusterd.config.sections import (
    CONFIRM,
    HANG_TIMEOUT,
    LEAST_CONFIRM,
    Device,
    DeviceHeuristics,
    DeviceNet,
    Interface,
    Logging,
    NodeSection,
    QuorumSection,
    SectionModel,
    Store,
    System,
    Totem,
    UidGid,
    Web,
)
from clusterd.config.sleep_plan import SleepMark
from clusterd.config.timing import TimingKeys, detection_time, link_config, mtu_cap, totem_config
from clusterd.config.typos import TypoCheck
from quorum.device.options import DeviceOptions
from quorum.options import QuorumOptions
from transport.config import NodeConfig, TransportConfig
from transport.ids import MAX_LINKS, MAX_NODE_ID, MAX_RING_MEMBERS, NodeId

_Model = TypeVar("_Model", bound=SectionModel)

_ADDRESSES = [f"ring{link}_addr" for link in range(MAX_LINKS)]
_NO_EFFECT_TOTEM = {"ip_dscp", "block_unlisted_ips", "cancel_token_hold_on_retransmit"}


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """A validated configuration, from the perspective of one node.

    text:       the content of corosync.conf, byte for byte.
    gids:       the Unix groups whose members may change the cluster (docs/reference/guarantees.md, X3).
    timing:     the keys from which the timeouts in `transport` follow (see `with_chosen_token`).
    flat:       all values by key path, for comparisons. The paths identify nodes by id and interfaces by link.
    detection:  maximum number of seconds from a node's failure until the new membership is formed.
    realtime:   True if the daemon requests SCHED_RR.
    firewall:   True if clusterd-firewall opens the cluster's ports in the firewalls of the nodes.
    terminal:   True if administrators can open terminals on the nodes in the web interface.
    ip_version: determines which of a host name's addresses is used.
    standalone: True if this host is not in a cluster.
    device:     the arbiter that casts the votes of the quorum device, or None.
    confirm:    seconds within which all members must confirm this configuration; 0 disables confirmations.
    unknown:    the parts of the text that were not recognized, such as `key NAME` or `section NAME`.
    sleeping:   the nodes that sleep, are falling asleep, or do not have their votes back yet.

    hang_timeout: seconds for which the disk must answer nothing before this node gives way; 0 for never.
    """

    text: bytes
    transport: TransportConfig
    quorum: QuorumOptions
    cluster_name: str
    config_version: int
    durability: str
    debug: bool
    keyfile: str
    gids: tuple[str, ...]
    timing: TimingKeys = field(hash=False, repr=False)
    warnings: tuple[str, ...] = ()
    flat: dict[str, str] = field(default_factory=dict, hash=False, repr=False)
    detection: float = 0.0
    realtime: bool = True
    firewall: bool = True
    terminal: bool = False
    ip_version: str = "ipv6-4"
    standalone: bool = False
    confirm: int = CONFIRM
    hang_timeout: int = HANG_TIMEOUT
    device: DeviceOptions | None = None
    unknown: tuple[str, ...] = ()
    sleeping: dict[NodeId, SleepMark] = field(default_factory=dict, hash=False)

    @property
    def me(self) -> NodeId:
        return self.transport.me

    @property
    def votes(self) -> dict[NodeId, int]:
        return {n.id: n.votes for n in self.transport.nodes.values()}

    def name_of(self, node: NodeId) -> str:
        listed = self.transport.nodes.get(node)
        return listed.name if listed else f"node {node}"


class NotListed(ConfigError):  # noqa: N818  errors have no suffix here
    """An otherwise valid configuration whose nodelist does not contain this node."""

    version = 0
    """The file's config_version."""
    nodes: Mapping[NodeId, NodeConfig] = MappingProxyType({})
    """The listed nodes."""


@dataclass(slots=True)
class NodeSelector:
    """The criteria for finding this node in the nodelist.

    If `id` or `node` is given, nothing else is compared. Otherwise, the node that has both this host's key and one of
    its addresses is chosen. Without such a node, the host name is tried first, then the addresses.

    node: this node's id or name. It is treated as a name only if no node has that id.
    id:   this node's id. Prefer it to `node`, which is ambiguous if another node's name is a number.
    identity: the public half of this host's key, if it is known.
    """

    node: str | None = None
    hostname: str = ""
    addresses: tuple[str, ...] = ()
    id: NodeId | None = None
    identity: bytes | None = None


def load_config(
    text: bytes,
    who: NodeSelector,
    file: str = "corosync.conf",
    accepted: Iterable[str] | None = None,
    active: bool = False,
) -> ClusterConfig:
    """Parse and validate the text of corosync.conf.

    accepted: the unknown keys and sections that cause only a warning (see ClusterConfig.unknown). None accepts all.
    active:   True if this configuration is already active. Even a typo in a node's definition is then only a warning.

    Raises NotListed if the only error is that this node is missing from the nodelist. For any other error, raises
    ConfigError with all errors.
    """
    return _Loader(text, who, file, accepted, active).load()


def with_chosen_token(config: ClusterConfig, seconds: float) -> ClusterConfig:
    """Return the configuration with the timeouts that follow if the cluster has chosen this token timeout.

    Keys that are set keep their values. If totem.token is set, nothing changes.
    """
    totem, links = config.timing.derive(len(config.transport.nodes), seconds)
    if totem == config.transport.totem:
        return config
    transport, quorum = replace(config.transport, totem=totem, links=links), replace(config.quorum, t_excl=totem.token)
    return replace(config, transport=transport, quorum=quorum, detection=detection_time(totem))


class _Loader:
    def __init__(self, text: bytes, who: NodeSelector, file: str, accepted: Iterable[str] | None, active: bool) -> None:
        self.file, self.text, self.who = file, text, who
        self.problems = Problems()
        self.warnings = Problems()
        self.root = parse(text, self.problems)
        self._typos = TypoCheck(text, self.problems, self.warnings, accepted, active)

    def load(self) -> ClusterConfig:
        incomplete = bool(self.problems)
        self._typos.check(self.root)
        totem_at = self.root.merged("totem")
        totem = self._model(Totem, totem_at)
        interfaces = self._interfaces(totem_at)
        nodelist_at = self.root.merged("nodelist")
        nodes = self._nodes(nodelist_at)
        quorum_at = self.root.merged("quorum")
        quorum = self._model(QuorumSection, quorum_at)
        device_at = quorum_at.merged("device")
        device = self._model(Device, device_at)
        net = self._model(DeviceNet, device_at.merged("net"))
        heuristics = self._model(DeviceHeuristics, device_at.merged("heuristics"))
        logging = self._model(Logging, self.root.merged("logging"))
        store = self._model(Store, self.root.merged("store"))
        system = self._model(System, self.root.merged("system"))
        web = self._model(Web, self.root.merged("web"))
        access = [self._model(UidGid, s) for s in self.root.named("uidgid")]
        if incomplete or self._typos.mixed_nodes:  # other errors may only be consequences of these
            raise self._error()
        self._check_nodes(nodelist_at, nodes)
        if totem is None or quorum is None or logging is None or store is None or system is None:
            raise self._error()
        if web is None or device is None or net is None or heuristics is None:
            raise self._error()

        self._check_totem(totem, totem_at)
        self._without_effect(totem_at, totem, _NO_EFFECT_TOTEM)
        self._without_effect(quorum_at, quorum, {"votes", "leaving_timeout"})
        self._without_effect(device_at, device, {"master_wins"})
        arbiter = device_options(device, net, heuristics, device_at, len(nodes), self.problems, self.warnings)
        if arbiter and quorum.wait_for_all:
            self._warn(quorum_at, "wait_for_all", "wait_for_all has no effect with an arbiter, which replaces it")
        settings = totem_config(totem, totem_at, len(nodes), self.problems, self.warnings)
        if totem.standalone and len(nodes) > 1:
            self._problem(totem_at, "standalone is for a host without a cluster, but several nodes are listed")
        used = sorted({link for _, n in nodes for link in n.addresses()})
        if not used and not self.problems:
            self._problem(nodelist_at, "No interfaces defined")
        links = {
            k: link_config(k, *interfaces.get(k, (Interface(), totem_at)), settings, len(nodes), self.problems)
            for k in used
        }
        votes = {n.nodeid or 0: n.quorum_votes for _, n in nodes}
        complete = 0 < len(votes) == len(nodelist_at.named("node")) and min(votes) > 0 and max(votes) <= MAX_NODE_ID
        # Without all votes, most errors would only be consequences of those about the nodes.
        options = None
        if complete:
            options = quorum_options(quorum, quorum_at, device, arbiter, votes, settings.token, self.problems)
        if self.problems or options is None:
            raise self._error()
        listed = {
            n.nodeid: NodeConfig(n.nodeid, n.name, n.addresses(), n.quorum_votes, n.identity, n.site)
            for _, n in nodes
            if n.nodeid is not None
        }
        me = self._find_me(nodes, nodelist_at)
        if me is None:
            absent = NotListed(self.file, self.problems, self.warnings)
            absent.version, absent.nodes = totem.config_version, listed
            raise absent
        transport = TransportConfig(
            cluster_name=totem.cluster_name,
            me=me,
            nodes=listed,
            links=links,
            totem=settings,
            link_mode=totem.link_mode,
            mtu_cap=mtu_cap(totem.netmtu, totem.knet_mtu),
        )
        return ClusterConfig(
            text=self.text,
            transport=transport,
            quorum=options,
            device=arbiter,
            cluster_name=totem.cluster_name,
            config_version=totem.config_version,
            durability=store.durability,
            hang_timeout=store.hang_timeout,
            debug=logging.debug in ("on", "yes", "trace"),
            keyfile=totem.keyfile,
            gids=tuple(a.gid for a in access if a and a.gid),
            timing=TimingKeys(totem, {k: interfaces[k][0] if k in interfaces else Interface() for k in used}),
            warnings=tuple(self.warnings.lines(self.file)),
            flat=_flat(self.root),
            detection=detection_time(settings),
            realtime=system.sched_rr,
            firewall=system.firewall,
            terminal=web.terminal,
            ip_version=totem.ip_version,
            standalone=totem.standalone,
            confirm=totem.confirm,
            unknown=tuple(self._typos.unknown),
            sleeping={
                n.nodeid: SleepMark(n.sleep_votes, n.sleep_boot, tuple(n.sleep_macs.split()))
                for _, n in nodes
                if n.nodeid is not None and n.sleep_votes is not None
            },
        )

    def _error(self) -> ConfigError:
        return ConfigError(self.file, self.problems, self.warnings)

    # -- sections --------------------------------------------------------------------------------------------

    def _model(self, model: type[_Model], section: Section) -> _Model | None:
        """Validate a section's keys and return them as a model, or None on error. For a repeated key, the last wins."""
        if self.problems.full:  # further errors are only counted
            self.problems.more += 1
            return None
        keys = {key.name: key for key in section.keys}
        try:
            return model.model_validate({name: key.value for name, key in keys.items()})
        except ValidationError as error:
            for detail in error.errors():
                name = str(detail["loc"][0]) if detail["loc"] else ""
                line = keys[name].line if name in keys else section.end
                if any(problem.line == line for problem in self.problems):  # such as a comment after the value
                    continue
                self.problems.append(Problem(line, detail["msg"].replace("KEY", name)))
            return None

    def _interfaces(self, totem: Section) -> dict[int, tuple[Interface, Section]]:
        found: dict[int, tuple[Interface, Section]] = {}
        for section in totem.named("interface"):
            model = self._model(Interface, section)
            if model is None:
                continue
            if model.linknumber >= MAX_LINKS:
                sentence = f"interface ring number {model.linknumber} is larger than the maximum of {MAX_LINKS - 1}"
                self._problem(section, sentence)
            elif model.linknumber in found:
                self._problem(section, f"Link {model.linknumber} has several interface sections")
            for name in ("bindnetaddr", "mcastaddr", "broadcast"):
                if getattr(model, name):
                    self._warn(section, name, f"{name} has no effect, because the nodelist contains the addresses")
            if model.ttl is not None:
                self._problem(
                    section,
                    f"ttl is only valid for multicast transports, so remove it from interface {model.linknumber}",
                    "ttl",
                )
            found[model.linknumber] = (model, section)
        return found

    def _nodes(self, nodelist: Section) -> list[tuple[Section, NodeSection]]:
        listed = nodelist.named("node")
        if len(listed) > MAX_RING_MEMBERS:
            self._problem(nodelist, f"{len(listed)} nodes are listed; at most {MAX_RING_MEMBERS} are supported")
            listed = listed[:MAX_RING_MEMBERS]
        return [(s, m) for s in listed if (m := self._model(NodeSection, s)) is not None]

    def _check_nodes(self, nodelist: Section, nodes: list[tuple[Section, NodeSection]]) -> None:
        if not nodes and not self.problems:
            self._problem(nodelist, "The nodelist must contain at least one node")
        ids: set[int] = set()
        names: set[str] = set()
        keys: dict[bytes, int] = {}
        for section, node in nodes:
            first = next(iter(node.addresses().values()), "?")
            if node.nodeid is None:
                self._missing(section, f"The node with address '{first}' needs a nodeid", "nodeid")
            elif not 1 <= node.nodeid <= MAX_NODE_ID:
                self._problem(
                    section,
                    f"The nodeid of the node with address '{first}' must be between 1 and {MAX_NODE_ID}",
                    "nodeid",
                )
            elif node.nodeid in ids:
                self._problem(section, f"Nodeid {node.nodeid} appears twice in corosync.conf", "nodeid")
            if not node.name:
                self._missing(section, "Every node must have a 'name' attribute", "name")
            elif node.name in names:
                self._problem(section, f"Two nodes have the name {node.name}", "name")
            if not node.addresses():
                sentence = f"Every node must have at least one address ({_ADDRESSES[0]} to {_ADDRESSES[-1]})"
                self._missing(section, sentence, *_ADDRESSES)
            if not node.identity:
                sentence = "Every node must have an 'identity': its public key as 64 hex digits"
                self._missing(section, f"{sentence}, which `clusterctl identity` prints on that node", "identity")
            elif node.identity in keys:
                self._problem(section, f"Node {keys[node.identity]} has the same identity", "identity")
            ids.add(node.nodeid or 0)
            names.add(node.name)
            keys[node.identity] = node.nodeid or 0
        self._check_links([(section, node) for section, node in nodes if node.addresses()])
        self._check_families(nodelist, nodes)

    def _check_links(self, nodes: list[tuple[Section, NodeSection]]) -> None:
        """Report each link that only some nodes have."""
        for link, key in enumerate(_ADDRESSES):
            without = [(section, node) for section, node in nodes if link not in node.addresses()]
            if 0 < len(without) < len(nodes):
                names = ", ".join(node.name for _, node in without)
                sentence = f"Not all nodes have the same number of links: {key} is missing for {names}"
                self._missing(without[0][0], sentence, key)

    def _check_families(self, nodelist: Section, nodes: list[tuple[Section, NodeSection]]) -> None:
        for link in range(MAX_LINKS):
            seen: dict[str, str] = {}
            for _, node in nodes:
                address = node.addresses().get(link, "")
                family = "IPv6" if ":" in address else "IPv4" if address.replace(".", "").isdigit() else ""
                if family:
                    seen.setdefault(family, address)
            self._check_addresses(nodelist, link, [(s, n) for s, n in nodes if link in n.addresses()])
            if len(seen) > 1:
                one, two = seen.values()
                self._problem(nodelist, f"Nodes for link {link} have different IP families (compared {one} with {two})")

    def _check_addresses(self, nodelist: Section, link: int, nodes: list[tuple[Section, NodeSection]]) -> None:
        """Report any address that two nodes share on a link, because all nodes use the same port there."""
        owners: dict[str, NodeSection] = {}
        for section, node in nodes:
            owner = owners.setdefault(node.addresses()[link], node)
            if owner is not node:
                sentence = f"Nodes {owner.name} and {node.name} have the same address {node.addresses()[link]}"
                self._problem(section, sentence, f"ring{link}_addr")

    def _without_effect(self, section: Section, model: SectionModel, names: Iterable[str]) -> None:
        for name in sorted(model.model_fields_set & set(names)):
            self._warn(section, name, f"{name} has no effect")

    def _check_totem(self, totem: Totem, section: Section) -> None:
        if totem.version != 2:
            self._missing(section, "The totem version must be 2", "version")
        if not totem.secauth:
            self._problem(section, "Traffic is always encrypted; remove secauth", "secauth")
        for name in ("crypto_cipher", "crypto_hash"):
            if getattr(totem, name) == "none":
                self._problem(section, f"Traffic is always encrypted; remove {name}", name)
        if totem.key:
            self._problem(section, "The key must be in a separate file that only its owner can read", "key")
        if 0 < totem.confirm < LEAST_CONFIRM:
            sentence = f"confirm must be at least {LEAST_CONFIRM} s, or 0 to disable confirmations"
            self._problem(section, sentence, "confirm")
        if not totem.cluster_name:
            self._missing(section, "cluster_name is missing", "cluster_name")
        if totem.nodeid is not None:
            self._warn(section, "nodeid", "nodeid in totem has no effect; set it in the nodelist")
        if totem.knet_compression_model != "none":
            self._warn(section, "knet_compression_model", "Compression is not supported and has no effect")

    def _find_me(self, nodes: list[tuple[Section, NodeSection]], nodelist: Section) -> NodeId | None:
        """Return this node's id (see NodeSelector). If no node matches, report an error and return None.

        Raises ConfigError if several nodes match.
        """
        who = self.who
        tries: list[tuple[str, list[NodeSection]]] = []
        models = [n for _, n in nodes]
        local = [n for n in models if any(a in who.addresses for a in n.addresses().values())]
        owner = next((n for n in models if n.identity == who.identity), None)
        if who.id is not None:
            wanted = f"No node has the id {who.id}"
            tries = [(f"numbered {who.id}", [n for n in models if n.nodeid == who.id])]
        elif who.node is not None:
            wanted = f"No node is named {who.node}"
            tries = [
                (f"numbered {who.node}", [n for n in models if str(n.nodeid) == who.node]),
                (f"named {who.node}", [n for n in models if n.name == who.node]),
            ]
        else:
            wanted = "No node matches this host's name or addresses"
            short = who.hostname.partition(".")[0]
            tries = [
                ("with the key and an address of this host", [n for n in local if n is owner]),
                (f"named {who.hostname}", [n for n in models if n.name == who.hostname]),
                (f"named {short}", [n for n in models if n.name == short]),
                (f"named {short}.*", [n for n in models if n.name.partition(".")[0] == short]),
                ("with an address of this host", local),
            ]
        for how, fitting in tries:
            if len(fitting) == 1 and owner is not None and owner is not fitting[0] and fitting[0] not in local:
                sentence = f"This host is named {who.hostname}, but has the key of {owner.name}"
                self._problem(nodelist, f"{sentence}; if it is that node, run hostnamectl set-hostname {owner.name}")
                return None
            if len(fitting) == 1:
                return fitting[0].nodeid
            if fitting:
                names = ", ".join(n.name for n in fitting)
                self._problem(nodelist, f"Several nodes are {how}: {names}; select one with --node")
                raise ConfigError(self.file, self.problems)
        names = ", ".join(n.name for n in models)
        self._problem(nodelist, f"{wanted}; the nodes are {names}; select one with --node")
        return None

    # -- messages -----------------------------------------------------------------------------------------------

    def _problem(self, section: Section, sentence: str, key: str = "") -> None:
        if self.problems.full:
            self.problems.more += 1  # without searching for the line
        else:
            self.problems.append(Problem(section.line_of(key), sentence))

    def _missing(self, section: Section, sentence: str, *names: str) -> None:
        """Report missing keys. If an unknown name looks like a misspelling of one, report the typo instead."""
        found = section.keys if section.line else self.root.sections
        typo = self._typos.find_typo(found, names if section.line else (section.name,))
        if typo is None:
            self._problem(section, sentence, names[0])
        else:
            self.problems.append(typo)

    def _warn(self, section: Section, key: str, sentence: str) -> None:
        self.warnings.append(Problem(section.line_of(key), sentence))


def _flat(root: Section) -> dict[str, str]:
    """Return all keys by path.

    Nodes are identified by id and interfaces by link, so that the order of sections does not matter.
    """
    flat: dict[str, str] = {}

    def walk(section: Section, path: str) -> None:
        for key in section.keys:
            flat[f"{path}.{key.name}"] = key.value
        for position, sub in enumerate(section.sections):
            label = sub.name
            if sub.name == "node":
                label = f"node.{_value(sub.keys, 'nodeid', f'@{position}')}"
            elif sub.name == "interface":
                label = f"interface.{_value(sub.keys, 'linknumber', '0')}"
            elif sub.name in ("logger_subsys", "uidgid"):
                label = f"{sub.name}.{position}"
            walk(sub, f"{path}.{label}" if path else label)

    walk(root, "")
    return flat


def _value(keys: list[Key], name: str, default: str) -> str:
    return next((k.value for k in reversed(keys) if k.name == name), default)
