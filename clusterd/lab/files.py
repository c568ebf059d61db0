"""Creates the files that a lab's nodes need to start: cluster key, identities and corosync.conf."""

from __future__ import annotations

import os

from clusterd.client.errors import UsageError
from clusterd.control.codes import ARBITER
from clusterd.lab.layout import Lab
from transport.ids import FIRST_PORT

AUTHKEY_BYTES = 128
MTU = 1500  # the loopback interface would carry 64 KiB and hide fragmentation

CROWDED_NODES = 32
CROWDED_SETTINGS = ["totem.token=20000", "system.sched_rr=no"]
"""The defaults of a lab with more than CROWDED_NODES nodes, whose daemons keep all processors busy while they start.

With real-time priority they would starve each other's disk threads, and the rest of the host."""

Section = dict[str, str]


class Settings:
    """A collection of `--set SECTION.KEY=VALUE` options. `totem.interface.K.KEY` sets KEY for link K."""

    def __init__(self, lines: list[str]) -> None:
        """Parse the options. Raises UsageError if one is invalid."""
        self.sections: dict[str, Section] = {}
        for line in lines:
            name, equals, value = line.partition("=")
            section, dot, key = name.rpartition(".")
            if not equals or not dot or not section or not key or any(c in line for c in "\n{}"):
                raise UsageError(f"--set {line}: expected SECTION.KEY=VALUE, such as totem.token=1000")
            if section.split(".")[0] == "nodelist":
                raise UsageError(f"--set {line}: the lab generates the node list; use --votes, --sites and --links")
            self.sections.setdefault(section, {})[key] = value

    def with_defaults(self, section: str, **defaults: str) -> Section:
        """Return a section's keys and values: the defaults, overridden by the options."""
        return {**defaults, **self.sections.get(section, {})}

    def subsections(self, section: str) -> dict[str, Section]:
        """Return the subsections of `section` that the options set, except interfaces."""
        start = section + "."
        return {
            name[len(start) :]: lines
            for name, lines in self.sections.items()
            if name.startswith(start) and not name.startswith("totem.interface.")
        }

    def other_sections(self) -> list[str]:
        """Return the top-level sections set by the options, except those that every lab has."""
        return sorted({name.split(".")[0] for name in self.sections} - {"totem", "quorum", "logging"})


def write_node_files(lab: Lab) -> None:
    """Create each node's directory, with its keys and corosync.conf.

    Raises OSError if a file cannot be written, and UsageError if a setting is invalid.
    """
    from clusterd.config.authkey import public_half

    private = {ident: os.urandom(32) for ident in lab.ids}
    public = {ident: public_half(key) for ident, key in private.items()}
    authkey = os.urandom(AUTHKEY_BYTES)
    text = configuration(lab, public)
    if lab.arbiter:
        os.makedirs(f"{lab.node_dir(ARBITER)}/state", mode=0o700, exist_ok=True)
    for ident in lab.ids:
        directory = lab.node_dir(ident)
        os.makedirs(f"{directory}/state", mode=0o700, exist_ok=True)
        _write_secret(f"{directory}/authkey", authkey)
        _write_secret(f"{directory}/identity.key", private[ident])
        with open(f"{directory}/corosync.conf", "w", encoding="utf-8") as file:
            file.write(text)


def configuration(lab: Lab, identities: dict[int, bytes]) -> str:
    """Return the text of corosync.conf, which is the same for all nodes.

    identities: node id -> public key, 32 bytes.
    """
    defaults = CROWDED_SETTINGS if len(lab.ids) > CROWDED_NODES else []
    settings = Settings([*defaults, *lab.settings])
    lines: list[str] = []
    totem = settings.with_defaults(
        "totem",
        version="2",
        cluster_name="lab" if lab.name == "default" else lab.name,
        config_version="1",
        transport="knet",
        secauth="on",
        link_mode="passive",
        netmtu=str(MTU),
    )
    links = [
        settings.with_defaults(f"totem.interface.{link}", linknumber=str(link), mcastport=str(FIRST_PORT + link))
        for link in range(lab.links)
    ]
    lines += _format_section(
        "totem", totem, [("interface", link) for link in links] + list(settings.subsections("totem").items())
    )
    nodes = [("node", _node_section(lab, ident, identities[ident])) for ident in lab.ids]
    lines += _format_section("nodelist", {}, nodes)
    quorum = settings.with_defaults("quorum", provider="corosync_votequorum")
    lines += _format_section("quorum", quorum, list(settings.subsections("quorum").items()))
    logging = settings.with_defaults("logging", to_stderr="yes")
    lines += _format_section("logging", logging, list(settings.subsections("logging").items()))
    for name in settings.other_sections():
        lines += _format_section(name, settings.with_defaults(name), list(settings.subsections(name).items()))
    return "\n".join(lines) + "\n"


def _node_section(lab: Lab, ident: int, identity: bytes) -> Section:
    addresses = {f"ring{link}_addr": address for link, address in enumerate(lab.addresses(ident))}
    votes = str(lab.votes[ident - 1])
    node = {"nodeid": str(ident), "name": f"n{ident}", "quorum_votes": votes, **addresses, "identity": identity.hex()}
    return node | ({"site": lab.sites[ident - 1]} if lab.sites else {})


def _format_section(name: str, lines: Section, inner: list[tuple[str, Section]], depth: int = 0) -> list[str]:
    pad = "    " * depth
    body = [f"{pad}    {key}: {value}" for key, value in lines.items()]
    for inner_name, inner_lines in inner:
        body += _format_section(inner_name, inner_lines, [], depth + 1)
    return [f"{pad}{name} {{", *body, f"{pad}}}"]


def _write_secret(path: str, content: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
