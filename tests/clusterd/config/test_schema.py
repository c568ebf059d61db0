"""Checking corosync.conf: error messages, defaults, and finding this node in the nodelist."""

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from clusterd.config import schema, values
from clusterd.config.parser import MAX_PROBLEMS, ConfigError, Section
from clusterd.config.schema import NodeSelector, NotListed, load_config
from tests.clusterd.config.samples import BASE, config_of, node, nodelist, three
from transport.errors import WireError
from transport.security.noise import shared_secret


def errors_of(text: str, me: str = "n1") -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load_config(text.encode(), NodeSelector(node=me), "F")
    return caught.value.lines


def test_a_minimal_configuration_has_clusterds_defaults():
    """Three nodes with one link get the default timing of docs/reference/timing.md, without warnings."""
    config = config_of(three())
    assert (config.me, config.cluster_name, config.config_version) == (1, "lab", 3)
    assert config.transport.totem.token == 0.6 and config.transport.totem.hold == 0.075
    assert config.transport.links[0].port == 5405
    assert config.transport.nodes[2].addresses == {0: "10.0.0.2"}
    assert config.votes == {1: 1, 2: 1, 3: 1} and config.warnings == ()


@pytest.mark.parametrize(
    ("key", "sentence"),
    [
        ("version: 3", "The totem version must be 2"),
        ("version: x", 'version must be an integer from 0 to 4294967295, not "x"'),
        ("config_version: -1", 'config_version must be an unsigned integer, not "-1"'),
        ("ip_dscp: 99", 'ip_dscp must be a number from 0 to 63 or the name of a DSCP value, not "99"'),
        ("ip_version: ipv5", "Invalid ip_version"),
        ("transport: udpu", "Invalid transport type; it must be knet"),
        ("crypto_cipher: des", "Invalid cipher type; it must be none, aes256, aes192 or aes128"),
        ("crypto_hash: crc", "Invalid hash type; it must be none, md5, sha1, sha256, sha384 or sha512"),
        ("link_mode: foo", 'Invalid link_mode "foo"; it must be active, passive or rr'),
        ("token: 20", "The token timeout must be at least 30 ms, not 20 ms"),
        ("token_warning: 101", "token_warning must be between 0 (disabled) and 100, not 101"),
        ("consensus: 40", "The consensus timeout (40 ms) must not be less than the join timeout (50 ms)"),
        ("secauth: off", "Traffic is always encrypted; remove secauth"),
        ("confirm: 3", "confirm must be at least 5 s, or 0 to disable confirmations"),
        ("crypto_cipher: none", "Traffic is always encrypted; remove crypto_cipher"),
    ],
)
def test_errors_in_the_totem_section(key: str, sentence: str):
    """Each invalid value is reported with its line."""
    lines = errors_of(three(f"totem {{\n  version: 2\n  {key}\n}}\n"))
    here = f"F:{len(three().splitlines()) + 3}: "
    assert any(sentence in line and line.startswith(here) for line in lines)


@pytest.mark.parametrize(
    ("nodes", "sentence"),
    [
        (nodelist(node(1), node(1, name="b")), "Nodeid 1 appears twice in corosync.conf"),
        (nodelist(node(1), node(2, name="n1")), "Two nodes have the name n1"),
        (nodelist(node(1), node(2, "ring0_addr: 10.0.0.1")), "Nodes n1 and n2 have the same address 10.0.0.1"),
        (
            nodelist(node(7, "nodeid: 70000")),
            "The nodeid of the node with address '10.0.0.7' must be between 1 and 65535",
        ),
        (nodelist(node(1), node(2, "ring1_addr: 10.1.0.2")), "Not all nodes have the same number of links"),
        (nodelist(node(1), node(2, "ring0_addr: fd00::2")), "Nodes for link 0 have different IP families"),
        (nodelist(node(1, "ring8_addr: 10.8.0.1")), "links are numbered 0 to 7"),
        (nodelist(node(1, "identity: 12")), "identity must be an X25519 public key"),
        (nodelist(node(1, f"identity: {'0' * 64}")), "identity is not a valid X25519 public key"),
        ("", "The nodelist must contain at least one node"),
    ],
)
def test_errors_in_the_nodelist(nodes: str, sentence: str):
    """Each invalid node is reported."""
    assert any(sentence in line for line in errors_of(BASE + nodes))


@pytest.mark.parametrize("point", sorted(values._LOW_ORDER))
def test_an_identity_that_handshakes_refuse_is_an_error(point: int):
    """Public keys that result in a shared secret of zero are refused, in every encoding."""
    for number in (point, point | 1 << 255):
        with pytest.raises(WireError):
            shared_secret(X25519PrivateKey.generate(), number.to_bytes(32, "little"))
        assert errors_of(BASE + nodelist(node(1, f"identity: {number.to_bytes(32, 'little').hex()}")))


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("totem {\n  interface {\n    knet_ping_interval: 10\n    knet_ping_interval: 9000\n  }\n}\n", 4),
        ("quorum {\n  device {\n    model: net\n    model: disk\n    timeout: 5\n  }\n}\n", 4),
    ],
)
def test_errors_name_the_line_that_counts(text: str, line: int):
    """If a key is repeated, the last value counts, and the error names its line."""
    (error,) = errors_of(three(text))
    assert error.startswith(f"F:{len(three().splitlines()) + line}: ")


def test_all_errors_are_reported_at_once():
    """Errors of grammar, values and combinations are sorted by line."""
    text = "totem {\n  version: 2\n  token: x\n  cluster_name: c\n}\nhello\n" + nodelist(node(1), node(1, name="b"))
    lines = errors_of(text)
    numbers = [int(line.split(":")[1]) for line in lines]
    assert len(lines) >= 2 and numbers == sorted(numbers)


@pytest.mark.parametrize(
    ("quorum", "sentence"),
    [
        ("two_node: 1", "two_node needs exactly two nodes"),
        ("provider: ykd", "Invalid quorum provider"),
        ("auto_tie_breaker: 1\n  auto_tie_breaker_node: odd", "lowest, highest or a list of node ids"),
        ("two_node: maybe", 'two_node must be yes or no, not "maybe"'),
    ],
)
def test_errors_in_the_quorum_section(quorum: str, sentence: str):
    """Impossible combinations are refused before the daemon starts."""
    assert any(sentence in line for line in errors_of(three(f"quorum {{\n  {quorum}\n}}\n")))


def test_an_unknown_key_causes_a_warning_with_a_suggestion():
    """Unknown keys are accepted. The warning suggests the most similar name."""
    (warning,) = config_of(three("totem {\n  tokn: 5\n}\n")).warnings
    assert "Unknown key tokn" in warning and "did you mean token?" in warning


def test_a_typo_in_a_nodes_key_causes_a_warning():
    """Other programs may have keys in a node section, so only keys similar to a known one cause a warning."""
    nodes = [node(number, f"ring1_addr: 10.1.0.{number}", "rack: 7") for number in (1, 2, 3)]
    text = BASE + nodelist(*nodes).replace("ring0_addr", "rang0_addr")
    warnings = config_of(text).warnings
    assert len(warnings) == 3 and all("did you mean ring0_addr?" in warning for warning in warnings)


@pytest.mark.parametrize(
    ("nodes", "wrong", "hint"),
    [
        (nodelist(node(1), node(2).replace("node {", "nodes {")), "section nodes", "did you mean node?"),
        (nodelist(node(1), node(2).replace("node {", "Node {")), "section Node", "did you mean node?"),
        (nodelist(node(1), "  quorum_votes: 1\n"), "key quorum_votes", "it belongs in node"),
        (nodelist(node(1)) + node(2), "section node", "it belongs in nodelist"),
        (nodelist(node(1)) + nodelist(node(2)).replace("list", "lits"), "section nodelits", "did you mean nodelist?"),
        (nodelist(node(1), node(2).replace("0_addr", "0_adr")), "key ring0_adr", "did you mean ring0_addr?"),
        (nodelist(node(1), node(2).replace("0_addr", "_addr")), "key ring_addr", "did you mean ring0_addr?"),
        (nodelist(node(1), node(2).replace("nodeid", "node_id")), "key node_id", "did you mean nodeid?"),
    ],
)
def test_a_node_that_is_not_understood_is_an_error(nodes: str, wrong: str, hint: str):
    """Whatever could be a node or its address is never left out. The only error names it with its line."""
    (error,) = errors_of(BASE + nodes)
    assert f" {wrong}" in error and error.endswith(hint)
    assert wrong.split()[1] in (BASE + nodes).splitlines()[int(error.split(":")[1]) - 1]


@pytest.mark.parametrize(
    ("old", "new", "line", "error"),
    [
        ("  }\n  node {\n    nodeid: 2", "  node {\n    nodeid: 2", "  node {", "node belongs in nodelist"),
        ("  }\n  node {\n    nodeid: 2", "  }\n  }\n  node {\n    nodeid: 2", "  node {", "node belongs in nodelist"),
        ("  node {\n    nodeid: 2", "  #node {\n    nodeid: 2", "    nodeid: 2", "nodeid belongs in node"),
        ("3\n}\nquorum {", "3\nquorum {", "quorum {", "quorum belongs outside of all sections"),
        ("  }\n  node {\n    nodeid: 2", "    nodeid: 2", "    nodeid: 2", "nodeid is repeated in this section"),
        ("  }\n  node {\n    nodeid: 2\n", "", "    name: n2", "name is repeated in this section"),
        ("    nodeid: 2\n", "    nodeid: 1\n    name: n1\n    nodeid: 2\n", "    nodeid: 2", "nodeid is repeated"),
        ("    nodeid: 2\n", "    nodeid: 2\n    nodeid: 1\n    name: n1\n", "    nodeid: 1", "nodeid is repeated"),
    ],
)
def test_a_missing_or_extra_brace_is_located(old: str, new: str, line: str, error: str):
    """The only error is on the first line that is in the wrong section, and no node is lost."""
    text = three().replace(old, new, 1)
    (found,) = errors_of(text)
    place = int(found.split(":")[1])
    assert error in found and text.splitlines()[place - 1] == line


def test_a_repeated_address_is_an_error():
    """An address that is added with the wrong link number must not replace the other one."""
    text = three().replace("10.0.0.2\n", "10.0.0.2\n    ring0_addr: 10.1.0.2\n")
    assert errors_of(text) == ["F:20: ring0_addr is repeated in this section; only the last value has an effect"]
    assert load_config(text.encode(), NodeSelector("n1"), active=True).warnings


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("name: n2", "name: n2 # second", "name contains a comment, which must be on a separate line: n2 # second"),
        ("_name: lab", "_name: lab #1", "cluster_name contains a comment, which must be on a separate line: lab #1"),
        ("name: n2", 'name: "n2"', 'name must be a host name, not "n2"'),
        ("name: n2", "name: n 2", "name must be a host name, not n 2"),
        ("name: n2", "name: ..", "name must be a host name, not .."),
        ("name: n2", "name: a/b", "name must be a host name, not a/b"),
    ],
)
def test_an_odd_value_is_a_warning_in_a_file_and_an_error_in_a_change(old: str, new: str, error: str):
    """Names become parts of paths, and comments at the end of a line part of the value."""
    text = three().replace(old, new).encode()
    (warning,) = load_config(text, NodeSelector("n1")).warnings
    assert warning.endswith(error)
    with pytest.raises(ConfigError) as caught:
        load_config(text, NodeSelector("n1"), accepted=())
    assert caught.value.lines == [warning]


def test_a_comment_after_a_number_is_one_error():
    text = three("totem {\n  token: 3000 # ms\n}\n").encode()
    for accepted in (None, ()):
        with pytest.raises(ConfigError) as caught:
            load_config(text, NodeSelector("n1"), accepted=accepted)
        assert len(caught.value.lines) == 1 and "3000 # ms" in caught.value.lines[0]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (three().encode("utf-16"), "UTF-16"),
        (three().encode("utf-16-le"), "UTF-16"),
        (three().replace("\n", "\r").encode(), "Unix line endings"),
    ],
)
def test_a_file_in_another_format_is_one_error(text: bytes, error: str):
    with pytest.raises(ConfigError) as caught:
        load_config(text, NodeSelector("n1"))
    assert len(caught.value.lines) == 1 and error in caught.value.lines[0]


@pytest.mark.parametrize(
    "text",
    [
        "totem {\n  interfaces {\n  }\n}\n",
        "totem {\n  interface {\n    linknumber: 0\n    knet_link_prio: 3\n  }\n}\n",
        "totem {\n  interface {\n    linknumber: 0\n    options {\n    }\n  }\n}\n",
        "quorum {\n  devise {\n    model: net\n  }\n}\n",
        "quorum {\n  two_nodes: 1\n}\n",
        "quorum {\n  token: 1000\n}\n",
        "interface {\n  linknumber: 0\n}\n",
        "logging {\n  logger_subsys {\n    debgu: on\n  }\n}\n",
        "store {\n  durable: yes\n}\n",
        "uidgid {\n  group: x\n}\n",
        "system {\n  more {\n  }\n}\n",
        "resources {\n  system {\n  }\n}\n",
    ],
)
def test_every_unknown_name_causes_a_warning(text: str):
    """A section or key that is not understood is reported with its line, wherever it is."""
    (warning,) = config_of(three(text)).warnings
    assert "has no effect" in warning


@pytest.mark.parametrize("value", ["la\u200bb", "la\u00a0b"])
def test_invisible_characters_within_a_value_are_named(value: str):
    """A value that looks like another one causes a warning."""
    (warning,) = config_of(three().replace("lab", value)).warnings
    assert f"cluster_name contains an invisible character: la<U+{ord(value[2]):04X}>b" in warning


def test_a_value_that_is_not_utf_8_causes_a_warning():
    """The file still works, as before."""
    (warning,) = load_config(three().replace("lab", "citt\xe0 x").encode("latin-1"), NodeSelector("n1")).warnings
    assert "cluster_name is not UTF-8" in warning


def test_unknown_names_are_errors_unless_they_are_accepted():
    """A change may contain the unknown names that the active configuration has, but no further ones."""
    before = three("totem {\n  tokne: 5\n}\n")
    accepted = config_of(before).unknown
    assert load_config(before.encode(), NodeSelector("n1"), "F", accepted).warnings
    for more in ("totem {\n  tokne: 6\n}\n", "quorum {\n  x: 1\n}\n", "nothing {\n}\n"):
        with pytest.raises(ConfigError) as caught:
            load_config((before + more).encode(), NodeSelector("n1"), "F", accepted)
        assert len(caught.value.lines) == 1 and "Unknown" in caught.value.lines[0]


def test_an_error_does_not_hide_the_warnings():
    """The warnings about other lines are reported together with the errors."""
    with pytest.raises(ConfigError) as caught:
        load_config(three("totem {\n  tokne: 5\n  token: x\n}\n").encode(), NodeSelector("n1"))
    assert len(caught.value.lines) == 1
    (warning,) = caught.value.warnings
    assert "did you mean token?" in warning


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("totem {", "totem\n{"),
        ("totem {", "totem"),
        ("  cluster_name: lab", "  cluster_name lab"),
        ("totem {", "totme {"),
        ("  version: 2", "  verison: 2"),
        ("nodelist {", "nodelist\n{"),
        ("    name: n2", "    name n2"),
        ("    identity: 0202", "    idenity: 0202"),
        ("nodelist {", "nodelist"),
        ("  node {", "  node"),
        ("nodeid: 2", "nodeid: 1"),
        ("nodeid: 2", "nodeid: 70000"),
        ("nodeid: 2", "nodeid: two"),
        ("provider: corosync_votequorum\n}", "provider: corosync_votequorum\n"),
        ("provider: corosync_votequorum\n}", "provider: corosync_votequorum\n} # quorum"),
        ("  version: 2", "  version: 2 {"),
        ("nodelist {", "{"),
    ],
)
def test_errors_that_only_follow_are_not_reported(old: str, new: str):
    """One slip causes one error."""
    assert len(errors_of(three().replace(old, new, 1))) == 1


@pytest.mark.slow
@given(st.integers(0, len(three())), st.booleans(), st.sampled_from(["", *"x\n#{}: \u00a0\u200b\r"]))
def test_no_slip_of_one_character_loses_a_node(at: int, replace: bool, character: str):
    """With any character added, replaced or removed, the file has an error or lists all nodes."""
    text = three()
    try:
        config = load_config((text[:at] + character + text[at + replace :]).encode(), NodeSelector(node="n1"))
    except ConfigError:
        return
    assert len(config.transport.nodes) == 3


def test_interfaces_of_corosync_2():
    """Its files number the links with `ringnumber`."""
    nodes = nodelist(*(node(number, f"ring1_addr: 10.1.0.{number}") for number in (1, 2)))
    interfaces = "".join(f"interface {{\nringnumber: {n}\nmcastport: {6000 + n}\n}}\n" for n in (0, 1))
    links = config_of(BASE + nodes + f"totem {{\n{interfaces}}}\n").transport.links
    assert [links[n].port for n in (0, 1)] == [6000, 6001]


def test_a_link_of_some_nodes_names_them():
    """The error contains the key that is missing, and the nodes that lack it."""
    nodes = nodelist(node(1, "ring3_addr: 10.3.0.1"), node(2), node(3))
    (error,) = errors_of(BASE + nodes)
    assert error.endswith("Not all nodes have the same number of links: ring3_addr is missing for n2, n3")


def test_given_timing_is_used_as_written():
    """A given token timeout and coefficient are not changed."""
    totem = config_of(three("totem {\n  token: 3000\n  token_coefficient: 650\n}\n")).transport.totem
    assert totem.token == 3.65 and totem.hold == pytest.approx(0.456, abs=0.001)


def test_link_settings():
    """An interface section sets the port, priority and ping times of its link."""
    text = (
        three() + "totem {\n  interface {\n    linknumber: 0\n    mcastport: 6000\n    knet_link_priority: 9\n  }\n}\n"
    )
    link = config_of(text).transport.links[0]
    assert (link.port, link.priority, link.ping_interval, link.ping_timeout) == (6000, 9, 0.072, 0.3)


def test_this_node_is_found_by_host_name_then_by_address():
    """The full host name, the short one and the addresses of this host are tried in this order."""
    text = three().encode()
    assert load_config(text, NodeSelector(hostname="n2.example.org")).me == 2
    assert load_config(text, NodeSelector(hostname="other", addresses=("10.0.0.3",))).me == 3


def test_an_unknown_or_ambiguous_node_is_an_error():
    """The error lists the nodes of the file, or those that match."""
    assert "the nodes are n1, n2, n3" in errors_of(three(), "n9")[0]
    with pytest.raises(ConfigError) as caught:
        load_config(three().encode(), NodeSelector(hostname="x", addresses=("10.0.0.1", "10.0.0.2")))
    assert "n1, n2" in caught.value.lines[0]


def test_a_missing_node_has_its_own_error():
    """A node that is being removed must be able to accept a configuration that no longer lists it."""
    with pytest.raises(NotListed):
        load_config(three().encode(), NodeSelector(node="9"))


def test_a_node_is_not_mistaken_for_one_named_like_its_id():
    """A host name may be a number. Node 1 does not count as removed when a host named "1" joins, and is not mistaken
    for that host later."""
    joined = BASE + nodelist(node(1, name="a"), node(2, name="b"), node(3, name="1"))
    without = BASE + nodelist(node(2, name="b"), node(3, name="1"))
    assert load_config(joined.encode(), NodeSelector(id=1)).me == 1
    assert load_config(joined.encode(), NodeSelector(node="1")).me == 1
    assert load_config(without.encode(), NodeSelector(node="1")).me == 3
    with pytest.raises(NotListed):
        load_config(without.encode(), NodeSelector(id=1))


def test_an_ambiguous_host_name_does_not_mean_that_the_node_was_removed():
    """NotListed makes a running node leave, so it is only raised if no node matches."""
    text = BASE + nodelist(node(1, name="a.x"), node(2, name="a.y"))
    with pytest.raises(ConfigError, match="Several nodes are named a") as caught:
        load_config(text.encode(), NodeSelector(hostname="a"))
    assert not isinstance(caught.value, NotListed)


@given(st.binary(max_size=300))
def test_any_bytes_are_an_error_or_a_configuration(text: bytes):
    """Loading raises nothing but ConfigError, whatever the file contains."""
    try:
        load_config(text, NodeSelector(node="n1"))
    except ConfigError as error:
        assert error.lines


@pytest.mark.slow
@given(st.lists(st.sampled_from(three().splitlines()), max_size=40))
def test_any_lines_are_an_error_or_a_configuration(lines: list[str]):
    """Loading files made of plausible lines raises nothing but ConfigError."""
    try:
        load_config("\n".join(lines).encode(), NodeSelector(node="n1"))
    except ConfigError as error:
        assert error.lines


@pytest.mark.parametrize("line", ["x", "node {\n}", "interface {\nlinknumber: x\n}", "y: 1\n}"])
def test_only_the_first_hundred_errors_are_reported(line: str, monkeypatch: pytest.MonkeyPatch):
    """Further errors are only counted, and further sections are not checked, so an invalid file takes little time."""
    checked: list[object] = []
    for model in (schema.NodeSection, schema.Interface):
        validate = model.model_validate
        monkeypatch.setattr(model, "model_validate", lambda *a, validate=validate: checked.append(a) or validate(*a))
    inside = "totem" if "interface" in line else "nodelist"
    lines = errors_of(f"{inside} {{\n" + f"{line}\n" * 9_000 + "}\n")
    assert len(lines) <= MAX_PROBLEMS + 1 and len(checked) <= MAX_PROBLEMS + 1
    assert lines[-1].endswith(" more")


def test_the_number_of_line_searches_is_limited(monkeypatch: pytest.MonkeyPatch):
    """Finding the line of a key is slow in a long section, so it is not done for thousands of errors."""
    asked: list[str] = []
    line_of = Section.line_of
    monkeypatch.setattr(Section, "line_of", lambda section, key: asked.append(key) or line_of(section, key))
    keys = "".join(f"ring{n}_addr: 1\n" for n in range(8, 9_000))
    lines = errors_of("nodelist {\nnode {\n" + keys + "}\n}\n")
    assert len(lines) == MAX_PROBLEMS + 1 and len(asked) <= 2 * MAX_PROBLEMS


def test_only_the_first_hundred_warnings_are_reported():
    """Further unknown keys are only counted."""
    found = load_config((three() + "".join(f"k{n}: 1\n" for n in range(5_000))).encode(), NodeSelector("n1"))
    assert len(found.warnings) == MAX_PROBLEMS + 1 and found.warnings[-1].endswith(" more")


@pytest.mark.parametrize(("count", "interval", "steady"), [(20, 0.072, False), (21, 0.12, True)])
def test_a_large_cluster_pings_at_a_constant_rate(count: int, interval: float, steady: bool):
    """A dead node's paths still go down before its token counts as lost (docs/reference/timing.md)."""
    transport = config_of(BASE + nodelist(*map(node, range(1, count + 1)))).transport
    link = transport.links[0]
    assert (link.ping_interval, link.steady) == (interval, steady)
    assert link.ping_interval + link.ping_timeout < transport.totem.token
