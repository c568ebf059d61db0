"""Converts the times and counts in corosync.conf to the transport's settings.

docs/reference/timing.md compares the defaults with corosync's and explains them. Configured values must follow
corosync's rules, and are used as written, except that `hold` and the MTU are limited. The error messages are
corosync's.
"""

from __future__ import annotations

from dataclasses import dataclass

from clusterd.config.defaults import FORMING
from clusterd.config.parser import Problem, Section
from clusterd.config.sections import Interface, Totem
from transport.config import DEFAULT_TOKEN, LONGEST_PING_INTERVAL, MANY_NODES, LinkConfig, TotemConfig
from transport.ids import FIRST_PORT

TOKEN_MS = round(DEFAULT_TOKEN * 1000)
"""The default of totem.token: the time, in milliseconds, for which a silent node stays a member."""
JOIN_MS, MERGE_MS = 50, 200
PONG_COUNT = 2
MARGIN = 0.050
"""To pass the token on in time, a suspended process must resume this many seconds before the token counts as lost."""
_PACKET = 1400  # bytes per message in window_size and max_messages

# key -> (name in the error message, least value in ms)
_MINIMA = {
    "token": ("token timeout", 30),
    "token_retransmit": ("token retransmit timeout", 30),
    "hold": ("token hold timeout", 14),
    "join": ("join timeout", 30),
    "consensus": ("consensus timeout", 30),
    "merge": ("merge timeout", 30),
    "downcheck": ("downcheck timeout", 30),
}
_WITHOUT_EFFECT = (
    "token_warning",
    "send_join",
    "downcheck",
    "fail_recv_const",
    "seqno_unchanged_const",
    "heartbeat_failures_allowed",
    "max_network_delay",
    "miss_count_const",
    "knet_pmtud_interval",
    "knet_compression_threshold",
    "knet_compression_level",
)


@dataclass(frozen=True, slots=True)
class TimingKeys:
    """The valid keys of the totem section, and of each link in use."""

    totem: Totem
    interfaces: dict[int, Interface]

    @property
    def is_chosen(self) -> bool:
        """True if the cluster chooses the token timeout, because totem.token is not set."""
        return not self.totem.token

    def derive(self, nodes: int, chosen: float) -> tuple[TotemConfig, dict[int, LinkConfig]]:
        """Return the settings of the ring and the links, if the cluster has chosen a token timeout of `chosen` s."""
        nowhere = Section("")
        totem = totem_config(self.totem, nowhere, nodes, [], [], round(chosen * 1000))
        return totem, {link: link_config(link, one, nowhere, totem, nodes, []) for link, one in self.interfaces.items()}


@dataclass(frozen=True, slots=True)
class Shortfall:
    """Shows that the network is too slow: `what` takes `measured` seconds, and the timeout of this `kind` is shorter.

    token: the value for totem.token that would help, in seconds; None if the cluster could choose a suitable one.
    """

    what: str
    measured: float
    kind: str
    timeout: float
    token: float | None

    def __str__(self) -> str:
        measured, timeout = f"{self.measured * 1000:.0f} ms", f"{self.timeout * 1000:.0f} ms"
        figures = f"{self.what} takes {measured}, and the {self.kind} timeout is {timeout}"
        return f"the network is too slow for the timeouts: {figures}"

    @property
    def remedy(self) -> str:
        """The change of corosync.conf that helps."""
        if self.token is None:
            return "remove `token` and `knet_ping_timeout`"
        return f"set `token: {self.token * 1000:.0f}` and remove `knet_ping_timeout`"


def totem_config(
    totem: Totem, section: Section, nodes: int, problems: list[Problem], warnings: list[Problem], chosen_ms: int = 0
) -> TotemConfig:
    """Return the ring's timing and window sizes. Append errors to `problems`, and ignored keys to `warnings`.

    chosen_ms: the least token timeout, unless totem.token is set.
    """
    given = {name: value for name in _MINIMA if (value := getattr(totem, name))}  # 0 means default
    for name, value in given.items():
        what, least = _MINIMA[name]
        if value < least:
            problems.append(Problem(section.line_of(name), f"The {what} must be at least {least} ms, not {value} ms"))
    if totem.token_warning is not None and totem.token_warning > 100:
        problems.append(
            Problem(
                section.line_of("token_warning"),
                f"token_warning must be between 0 (disabled) and 100, not {totem.token_warning}",
            )
        )
    warnings.extend(
        Problem(section.line_of(name), f"{name} has no effect here (docs/reference/timing.md)")
        for name in _WITHOUT_EFFECT
        if getattr(totem, name) is not None
    )

    token = given.get("token", TOKEN_MS)
    if totem.token_coefficient and nodes > 2:
        token += (nodes - 2) * totem.token_coefficient
    if not totem.token:
        token = max(token, chosen_ms)
    resends = totem.token_retransmits_before_loss_const
    retransmit = given.get("token_retransmit", max(30, round(token / (resends + 0.2) if resends else token / 6)))
    hold = given.get("hold", token // 8)
    if hold > token // 8:
        warnings.append(Problem(section.line_of("hold"), f"hold is limited to one eighth of token: {token // 8} ms"))
        hold = token // 8
    join = given.get("join", JOIN_MS)
    consensus = given.get("consensus", round(1.2 * token))
    if consensus < join:
        problems.append(
            Problem(
                section.line_of("consensus"),
                f"The consensus timeout ({consensus} ms) must not be less than the join timeout ({join} ms)",
            )
        )
    if retransmit >= token >= _MINIMA["token"][1]:
        problems.append(
            Problem(
                section.line_of("token_retransmit"),
                "The token retransmit timeout must be less than the token timeout: "
                f"the token is resent after {retransmit} ms, but lost after {token} ms",
            )
        )
    default = TotemConfig()
    return TotemConfig(
        token=token / 1000,
        token_retransmit=retransmit / 1000,
        hold=hold / 1000,
        join=join / 1000,
        consensus=consensus / 1000,
        merge=given.get("merge", MERGE_MS) / 1000,
        window_bytes=totem.window_size * _PACKET if totem.window_size else default.window_bytes,
        max_visit_bytes=totem.max_messages * _PACKET if totem.max_messages else default.max_visit_bytes,
    )


def link_config(
    link: int, given: Interface, section: Section, totem: TotemConfig, nodes: int, problems: list[Problem]
) -> LinkConfig:
    """Return the settings of one link.

    By default, the ping interval is 0.12 times the token timeout. A path counts as down after half the token timeout
    without a pong. Large clusters (see MANY_NODES) ping at a constant rate.

    An idle node holds the token for at most an eighth of the token timeout. If pings are due sooner, the node sends
    the token together with the pings, so that it has to wake up only once.
    """
    timeout = given.knet_ping_timeout / 1000 if given.knet_ping_timeout else totem.token / 2
    if nodes > MANY_NODES:
        default = min(LONGEST_PING_INTERVAL * totem.token, 0.8 * timeout)
    else:
        default = min(0.12 * totem.token, timeout / 3)
    interval = given.knet_ping_interval / 1000 if given.knet_ping_interval else round(default, 6)
    if interval >= timeout:
        problems.append(
            Problem(
                section.line_of("knet_ping_interval"),
                f"knet_ping_interval ({interval * 1000:.0f} ms) must be less than "
                f"knet_ping_timeout ({timeout * 1000:.0f} ms)",
            )
        )
    return LinkConfig(
        link=link,
        port=given.mcastport or FIRST_PORT + link,
        priority=1 if given.knet_link_priority is None else given.knet_link_priority,
        ping_interval=interval,
        ping_timeout=timeout,
        pong_count=given.knet_pong_count or PONG_COUNT,
        steady=nodes > MANY_NODES,
    )


def detection_time(totem: TotemConfig) -> float:
    """Return the maximum number of seconds from a node's death until the other nodes form a new membership."""
    return round(totem.token + FORMING, 3)


def harmless_pause(totem: TotemConfig, rotation: float) -> float:
    """Return how many seconds a process can pause without its node losing its membership.

    See docs/reference/guarantees.md, L3.

    rotation: seconds for one rotation of the token.
    """
    return max(0.0, totem.token - (totem.hold + rotation + MARGIN))


def link_down_time(link: LinkConfig) -> float:
    """Return the maximum number of seconds until a broken link counts as down, including the wait for a ping."""
    return link.ping_timeout + link.ping_interval


def mtu_cap(netmtu: int | None, knet_mtu: int | None) -> int:
    """Return the largest IP packet size to try, in bytes.

    The result is between 1280, which every IPv6 path supports, and 65535.
    """
    wanted = knet_mtu or netmtu or 9000
    return max(1280, min(wanted, 65535))
