"""corosync.conf as shown in Proxmox VE's manual. Test numbers: tests/proxmox-manual.md."""

from __future__ import annotations

import pytest

from clusterd.config.parser import ConfigError, parse, write
from tests.clusterd.config.samples import config_of, identity, node, nodelist, three

SHOWN = f"""\
logging {{
  debug: off
  to_syslog: yes
}}

nodelist {{

  node {{
    name: beta
    nodeid: 2
    quorum_votes: 1
    ring0_addr: 192.0.2.2
    ring1_addr: 198.51.100.2
    identity: {identity(2)}
  }}

  node {{
    name: alpha
    nodeid: 1
    quorum_votes: 1
    ring0_addr: 192.0.2.1
    ring1_addr: 198.51.100.1
    identity: {identity(1)}
  }}

}}

quorum {{
  provider: corosync_votequorum
}}

totem {{
  cluster_name: testcluster
  config_version: 4
  ip_version: ipv4-6
  secauth: on
  version: 2
  interface {{
    linknumber: 0
  }}
  interface {{
    linknumber: 1
  }}
}}
"""


def test_r142_the_manuals_example_is_valid() -> None:
    """The manual's example, with identities added, causes no warnings and can be parsed and written unchanged."""
    config = config_of(SHOWN, "alpha")
    assert (config.cluster_name, config.config_version, config.warnings) == ("testcluster", 4, ())
    assert config.transport.nodes[2].addresses == {0: "192.0.2.2", 1: "198.51.100.2"}
    again = config_of(write(parse(SHOWN.encode(), [])), "alpha")
    assert (again.transport, again.quorum) == (config.transport, config.quorum)


def test_a_file_written_by_pcs_is_valid() -> None:
    """The keys that only pcs uses cause no warning, or its users could not check and change their configuration."""
    config = config_of(SHOWN.replace("  secauth: on", "  transport: knet\n  cluster_uuid: 0f3c59c7"), "alpha")
    assert config.warnings == ()


def test_r144_a_node_has_the_name_of_its_host() -> None:
    """A node without a name is an error. A host that is not listed gets an error with the listed names."""
    with pytest.raises(ConfigError, match="Every node must have a 'name' attribute"):
        config_of(SHOWN.replace("    name: beta\n", ""), "alpha")
    with pytest.raises(ConfigError, match="the nodes are beta, alpha"):
        config_of(SHOWN, "gamma")


def test_r168_a_link_is_on_every_node_or_on_none() -> None:
    """A link that only some nodes have is an error. An `interface` section is only necessary for settings."""
    lines = [line for line in SHOWN.splitlines() if "ring1_addr: 198.51.100.2" not in line]
    with pytest.raises(ConfigError, match="Not all nodes have the same number of links"):
        config_of("\n".join(lines), "alpha")
    assert config_of(SHOWN.replace("  interface {\n    linknumber: 1\n  }\n", ""), "alpha").transport.links.keys() == {
        0,
        1,
    }


def test_v03_a_node_can_have_no_vote() -> None:
    """In Proxmox VE, a node that is added with zero votes gets one vote."""
    text = three().replace(nodelist(node(1), node(2), node(3)), nodelist(node(1), node(2), node(3, "quorum_votes: 0")))
    assert config_of(text).quorum.votes == {1: 1, 2: 1, 3: 0}
