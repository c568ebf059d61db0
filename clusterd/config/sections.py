"""Defines the sections of corosync.conf and their keys (corosync.conf(5)), including clusterd's additions.

clusterd adds the `store` and `web` sections and these keys: `identity` and `site` (in node), `confirm` and
`standalone` (in totem), and `firewall` (in system).

Each field is named after its key, and is None if the key is not set. A key is unknown if it has no field, and a section
is unknown if it is not in `SECTIONS`. Times are in milliseconds, except `confirm` (seconds).
"""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import BaseModel, ConfigDict

from clusterd.config.values import (
    I32,
    U8,
    U16,
    U32,
    U64,
    Dscp,
    HostAddress,
    Identity,
    IpVersion,
    PreferredNode,
    Switch,
    TlsSwitch,
    integer,
    one_of,
)
from quorum.device.types import DEFAULT_PORT
from transport.ids import MAX_LINKS

_Transport = Annotated[str, one_of("Invalid transport type; it must be knet", "knet")]
_IpVersion = Annotated[str, one_of("Invalid ip_version", "ipv4", "ipv6", "ipv4-6", "ipv6-4")]
CONFIRM = 60
"""Default of `totem.confirm`: seconds within which all nodes must confirm a new configuration."""
LEAST_CONFIRM = 5
_Confirm = Annotated[int, integer(0, 3600)]
HANG_TIMEOUT = 30
"""Default of `store.hang_timeout`: seconds for which a disk must answer nothing before its node gives way."""
_HangTimeout = Annotated[int, integer(0, 3600)]
_LinkMode = Annotated[
    str,
    one_of('Invalid link_mode "VALUE"; it must be active, passive or rr', "passive", "active", "rr"),
]
_Cipher = Annotated[
    str, one_of("Invalid cipher type; it must be none, aes256, aes192 or aes128", "none", "aes256", "aes192", "aes128")
]
_Hash = Annotated[
    str,
    one_of(
        "Invalid hash type; it must be none, md5, sha1, sha256, sha384 or sha512",
        "none",
        "md5",
        "sha1",
        "sha256",
        "sha384",
        "sha512",
    ),
]
_Model = Annotated[str, one_of("Invalid crypto model; it must be nss or openssl", "nss", "openssl", "gcrypt")]
_Compression = Annotated[
    str,
    one_of(
        "Invalid compression model; it must be none, zlib, lz4, lz4hc, lzo2, lzma, bzip2 or zstd",
        "none",
        "zlib",
        "lz4",
        "lz4hc",
        "lzo2",
        "lzma",
        "bzip2",
        "zstd",
    ),
]
_KnetTransport = Annotated[str, one_of("Invalid knet_transport; it must be udp", "udp")]
_Provider = Annotated[str, one_of("Invalid quorum provider", "corosync_votequorum")]
_Durability = Annotated[str, one_of('Invalid store durability "VALUE"; it must be disk or memory', "disk", "memory")]
_Algorithm = Annotated[
    str,
    one_of("Invalid algorithm; it must be ffsplit, lms, 2nodelms or test", "test", "ffsplit", "2nodelms", "lms"),
]
_Heuristics = Annotated[str, one_of("Invalid mode of the heuristics; it must be on, sync or off", "on", "sync", "off")]
_Timeout = Annotated[int, integer(1000, 120_000)]
_Debug = Annotated[str, one_of("Invalid value for debug", "on", "off", "trace", "yes", "no")]


class SectionModel(BaseModel):
    """The base class for the models of corosync.conf's sections.

    A key that has no field in the model is unknown to both clusterd and corosync.
    """

    # Validators are built at first use, so that the daemon can disable the search for plugins before that.
    model_config = ConfigDict(extra="allow", frozen=True, defer_build=True)
    prefix: ClassVar[str] = "\n"
    """All keys that begin with this text are known."""

    @classmethod
    def has_key(cls, name: str) -> bool:
        return name in cls.model_fields or name.startswith(cls.prefix)


class Totem(SectionModel):
    version: U32 | None = None
    cluster_name: str = ""
    cluster_uuid: str = ""  # written and read by pcs only
    standalone: Switch = False  # clusterd only: this host is not in a cluster
    config_version: U64 = 0
    nodeid: U32 | None = None
    clear_node_high_bit: Switch = False
    transport: _Transport = "knet"
    ip_version: _IpVersion = "ipv6-4"
    ip_dscp: Dscp = 0
    netmtu: U32 | None = None
    threads: U32 = 0
    link_mode: _LinkMode = "passive"
    crypto_model: _Model = "nss"
    crypto_cipher: _Cipher = "aes256"
    crypto_hash: _Hash = "sha256"
    secauth: Switch = True
    keyfile: str = ""
    key: str = ""
    token: U32 | None = None
    token_coefficient: U32 | None = None
    token_warning: U32 | None = None
    token_retransmit: U32 | None = None
    token_retransmits_before_loss_const: U32 | None = None
    hold: U32 | None = None
    join: U32 | None = None
    send_join: U32 | None = None
    consensus: U32 | None = None
    merge: U32 | None = None
    downcheck: U32 | None = None
    fail_recv_const: U32 | None = None
    seqno_unchanged_const: U32 | None = None
    heartbeat_failures_allowed: U32 | None = None
    max_network_delay: U32 | None = None
    window_size: U32 | None = None
    max_messages: U32 | None = None
    miss_count_const: U32 | None = None
    cancel_token_hold_on_retransmit: Switch = False
    block_unlisted_ips: Switch = True
    knet_pmtud_interval: U32 | None = None
    knet_mtu: U32 | None = None
    knet_compression_model: _Compression = "none"
    knet_compression_threshold: U32 | None = None
    knet_compression_level: I32 | None = None
    confirm: _Confirm = CONFIRM


class Interface(SectionModel):
    linknumber: U8 = 0
    mcastport: U16 | None = None
    knet_link_priority: U8 | None = None
    knet_ping_interval: U32 | None = None
    knet_ping_timeout: U32 | None = None
    knet_ping_precision: U32 | None = None
    knet_pong_count: U32 | None = None
    knet_transport: _KnetTransport = "udp"
    bindnetaddr: str = ""
    mcastaddr: str = ""
    broadcast: str = ""
    ttl: U8 | None = None


class NodeSection(SectionModel):
    nodeid: U32 | None = None
    name: str = ""
    quorum_votes: U32 = 1
    identity: Identity = b""
    sleep_votes: U32 | None = None  # clusterd only, like the next two (sleep_plan.py)
    sleep_boot: str = ""
    sleep_macs: str = ""
    site: str = ""  # any text, because old configuration files may use this key for other programs
    ring0_addr: HostAddress | None = None
    ring1_addr: HostAddress | None = None
    ring2_addr: HostAddress | None = None
    ring3_addr: HostAddress | None = None
    ring4_addr: HostAddress | None = None
    ring5_addr: HostAddress | None = None
    ring6_addr: HostAddress | None = None
    ring7_addr: HostAddress | None = None

    def addresses(self) -> dict[int, str]:
        """Return the node's addresses: link -> address."""
        given = {link: getattr(self, f"ring{link}_addr") for link in range(MAX_LINKS)}
        return {link: address for link, address in given.items() if address}


class QuorumSection(SectionModel):
    provider: _Provider = "corosync_votequorum"
    expected_votes: U32 | None = None
    votes: U32 | None = None
    two_node: Switch = False
    wait_for_all: Switch | None = None
    last_man_standing: Switch = False
    last_man_standing_window: U32 = 10000
    auto_tie_breaker: Switch = False
    auto_tie_breaker_node: str = ""
    allow_downscale: Switch = False
    expected_votes_tracking: Switch = False
    leaving_timeout: U32 | None = None


class Device(SectionModel):
    model: str = ""
    votes: U32 | None = None
    timeout: U32 = 10000
    sync_timeout: U32 = 30000
    master_wins: Switch = False


class DeviceNet(SectionModel):
    """The `net` section, which describes the arbiter."""

    host: HostAddress = ""
    port: Annotated[int, integer(1, 65535)] = DEFAULT_PORT
    tls: TlsSwitch = True
    algorithm: _Algorithm = "ffsplit"
    tie_breaker: PreferredNode = "lowest"
    connect_timeout: _Timeout = 8000
    force_ip_version: IpVersion = 0
    keep_active_partition_tie_breaker: Switch = True


class DeviceHeuristics(SectionModel):
    """The `heuristics` section. Each key exec_NAME contains a command."""

    prefix = "exec_"

    mode: _Heuristics = "off"
    timeout: _Timeout = 5000
    sync_timeout: _Timeout = 15_000
    interval: Annotated[int, integer(1000, 3_600_000)] = 30_000


class Logging(SectionModel):
    """The `logging` section, in which only debug has an effect.

    The other keys are accepted without a warning, because Debian's package and pcs write them into every file.
    """

    debug: _Debug = "off"
    to_stderr: Switch = True
    to_syslog: Switch = True
    to_logfile: Switch = False
    logfile: str = ""
    syslog_facility: str = "daemon"
    syslog_priority: str = "info"
    logfile_priority: str = "info"
    timestamp: str = "hires"
    fileline: Switch = False
    function_name: Switch = False
    blackbox: Switch = True


class Store(SectionModel):
    """The `store` section, which corosync does not have."""

    durability: _Durability = "disk"
    hang_timeout: _HangTimeout = HANG_TIMEOUT


class Web(SectionModel):
    """The `web` section, which corosync does not have.

    terminal: True if administrators can open terminals on the nodes in the web interface.
    """

    terminal: Switch = False


class UidGid(SectionModel):
    uid: str = ""
    gid: str = ""


class System(SectionModel):
    """The `system` section, in which only sched_rr and firewall have an effect.

    The other keys configure corosync's internals and are accepted without a warning.
    """

    sched_rr: Switch = True
    firewall: Switch = True
    busy_poll: str = ""  # obsolete; old configuration files may have it
    priority: str = ""
    qb_ipc_type: str = ""
    move_to_root_cgroup: str = ""
    allow_knet_handle_fallback: str = ""
    state_dir: str = ""


class LoggerSubsys(Logging):
    subsys: str = ""


class Nodelist(SectionModel):
    """The `nodelist` section, which contains only nodes."""


class Unused(SectionModel):
    """A corosync section whose content has no effect in clusterd."""


class Root(SectionModel):
    """The whole file, which contains only sections."""


SECTIONS: dict[type[SectionModel], dict[str, type[SectionModel]]] = {
    Root: {
        "totem": Totem,
        "nodelist": Nodelist,
        "quorum": QuorumSection,
        "logging": Logging,
        "store": Store,
        "web": Web,
        "uidgid": UidGid,
        "system": System,
        "resources": Unused,
        "nozzle": Unused,
        "pload": Unused,
    },
    Totem: {"interface": Interface},
    Nodelist: {"node": NodeSection},
    QuorumSection: {"device": Device},
    Device: {"net": DeviceNet, "heuristics": DeviceHeuristics},
    Logging: {"logger_subsys": LoggerSubsys, "logging_daemon": LoggerSubsys},
}
"""The sections that each section may contain."""
