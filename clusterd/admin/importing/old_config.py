"""Reads corosync's configuration and key, and converts the configuration to clusterd's format and back."""

from __future__ import annotations

import contextlib
import hashlib
import ipaddress
import os
import re
import socket
import stat
import tempfile
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from shlex import quote

from clusterd.admin.importing import conversion, programs
from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.line_edits import LineEdits
from clusterd.admin.shared.addresses import resolve_address
from clusterd.client import Conflict, Failed
from clusterd.config import amend, authkey, device_section
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError, Problem, parse
from clusterd.config.schema import ClusterConfig, NodeSelector, NotListed, load_config
from clusterd.config.timing import TOKEN_MS
from clusterd.config.values import parse_ip
from clusterd.config.version import increment_version, version_of, with_version
from clusterd.host.interfaces import list_addresses
from clusterd.state import config_files
from transport.ids import NodeId
from transport.io.files import write_durably

CONFIG = Path("/etc/corosync/corosync.conf")
ORIGINAL = Path("/etc/corosync/corosync.conf.before-import")
AUTHKEY = Path("/etc/corosync/authkey")
EDIT = "change the file on all nodes; corosync need not reload it"
_HOST_PATHS = ("logfile", "keyfile", "state_dir", "watchdog_device", "nss_db_dir")
_HARMLESS = ("totem", "nodelist", "quorum", "logging", "system", "store", "web")
"""The sections whose new keys corosync gets, except for paths and commands."""
_COEFFICIENT_MS = 650


def convert(text: bytes, identities: Mapping[NodeId, str], names: Mapping[NodeId, str]) -> bytes:
    """Return the configuration for clusterd. Raises ConfigError.

    identities: the public key of each node, as hex digits.
    names:      the host name of each node.
    """
    edits = LineEdits(text, str(CONFIG))
    conversion.convert(edits, lambda node, _: names.get(node))
    draft = ConfigDraft(edits.render()[0])
    for at, section in enumerate(draft.sections("nodelist", "node")):
        if identity := identities.get(int(amend.last_value(section, "nodeid"))):
            draft.set(draft.sections("nodelist", "node")[at], "identity", identity)
    return increment_version(draft.text)


def digest_of(text: bytes) -> str:
    """Return a digest that is equal for files from which the same configuration results, apart from its version."""
    with contextlib.suppress(ConfigError):  # `try_conversion` reports it
        conversion.convert(edits := LineEdits(text, str(CONFIG)), lambda *_: None)
        text = edits.render()[0]
    return hashlib.sha256(with_version(text, 0)).hexdigest()


def try_conversion(text: bytes, names: Mapping[NodeId, str], findings: Findings) -> ClusterConfig | None:
    """Convert corosync's configuration as a trial, and load the result as this host's daemon would.

    Return the loaded configuration, with placeholders for the public keys, or None if there is a problem. All
    conversions, warnings and problems are added to `findings`.

    names: the host names of the other nodes, where known.
    """
    file, own = str(CONFIG), {one.ip for one in list_addresses()}
    try:
        edits = LineEdits(text, file)
    except ConfigError as error:
        _refuse(findings, error.problems)
        return None
    problems = conversion.convert(
        edits, lambda node, ip: socket.gethostname() if parse_ip(ip) in own else names.get(node)
    )
    findings.conversions += [
        {"file": file, "line": note.line, "message": note.sentence} for note in sorted(edits.notes)
    ]
    for number, node in enumerate(edits.root.merged("nodelist").named("node"), 2):
        edits.set(node, "identity", f"{number:064x}", "")
    converted, origins = edits.render()
    config = None
    try:
        config = config_files.load_for_this_host(converted, file)
    except NotListed as error:
        sentence = f"No node has the name or an address of this host, {socket.gethostname()}"
        problems.append(Problem(origins[error.problems[0].line - 1], sentence))
    except ConfigError as error:
        problems += [Problem(origins[one.line - 1], one.sentence) for one in error.problems]
    _refuse(findings, problems)
    if config is None or problems:
        return None
    for warning in config.warnings:
        line, _, sentence = warning.removeprefix(f"{file}:").partition(": ")
        findings.warn(sentence, "", file, origins[int(line) - 1])
    _warn_about_token(edits, config, findings)
    return config


def _refuse(findings: Findings, problems: list[Problem]) -> None:
    for problem in sorted(problems):
        findings.refuse(Conflict(problem.sentence, EDIT), str(CONFIG), problem.line)


def _warn_about_token(edits: LineEdits, config: ClusterConfig, findings: Findings) -> None:
    """Warn if clusterd's token timeout will be shorter than corosync's.

    There is no warning if `token` is unset and Pacemaker is running, because clusterd then uses a longer timeout.
    """
    values, others = edits.values(edits.root.merged("totem")), max(len(config.votes) - 2, 0)
    token, after = int(values.get("token", 0)), round(config.transport.totem.token * 1000)
    before = (token or conversion.TOKEN_MS) + others * int(values.get("token_coefficient", _COEFFICIENT_MS))
    if after < before and len(config.votes) > 1 and (token or not programs.is_running(programs.PACEMAKER)):
        setting = before - (after - (token or TOKEN_MS))
        hint = f"to keep that, run clusterctl config set totem.token {setting} after the import"
        findings.warn(f"an unresponsive node will be excluded after {after} ms; corosync waits {before} ms", hint)


def find_line(text: bytes, value: str) -> int | None:
    """Return the number of the first configuration line that sets an address to `value`, or None."""
    keys = (key for _, key in parse(text, []).walk() if key.name.endswith("_addr") or key.name == "host")
    return next((key.line for key in keys if key.value == value), None)


def read_key(config: Path) -> bytes:
    """Return the cluster's secret key, from the place that corosync's configuration names. Raises Failed."""
    totem = parse(config.read_bytes(), []).merged("totem")
    file, inline = amend.last_value(totem, "keyfile"), amend.last_value(totem, "key").encode()
    if not file and len(inline) + 1 >= authkey.MIN_KEY:
        if config.stat().st_mode & 0o077:
            raise Failed(f"{config}: other users can read the key in this file", f"run chmod 600 {config}")
        return inline + b"\0"
    path = Path(file) if file else AUTHKEY
    if not path.exists():
        hint = f"{describe_copy(path)}; if none has it, create it first on one with corosync-keygen -k {path}"
        if needs_new_key(config):
            hint += "; or run this command at a terminal and without --yes, so that the nodes agree on a key"
        raise Failed(f"{path} does not exist, but the nodes need it to recognize each other", hint)
    try:
        return authkey.read_authkey(path)
    except authkey.KeyFileError as error:
        raise Failed(str(error)) from None


def describe_copy(key: Path, source: str = "NODE") -> str:
    """Return instructions for copying a key file from another node while preserving its permissions."""
    return f"copy it from another node with scp -p root@{source}:{key} {key}"


def needs_new_key(config: Path) -> bool:
    """Return True if corosync runs without a key, and this host has none."""
    totem = parse(config.read_bytes(), []).merged("totem")
    names = ("keyfile", "key", "secauth", "crypto_cipher", "crypto_hash")
    is_plain = all(amend.last_value(totem, name) in ("", "none", "off", "no", "0") for name in names)
    return is_plain and not os.path.lexists(AUTHKEY)


def is_package_default() -> bool:
    """Return True if corosync has the default configuration of Debian's package, whose only address is 127.0.0.1."""
    try:
        nodes = ConfigDraft(CONFIG.read_bytes()).sections("nodelist", "node")
    except (OSError, ConfigError):
        return False
    return {key.value for one in nodes for key in one.keys if key.name.endswith("_addr")} == {"127.0.0.1"}


def convert_back(current: bytes, original: bytes) -> bytes:
    """Return the configuration for corosync, including the changes made since the import.

    The result is based on `original`. If the nodes, links or quorum device have changed, it is based on `current`.

    current:  clusterd's configuration.
    original: corosync's configuration before the import.
    """
    current = _without_lines(current, _find_new_rights(current, original))
    version = max(version_of(current), version_of(original)) + 1
    changes = _find_changes(current, original)
    if changes:
        changes = {path: value for path, value in changes.items() if path.rpartition(".")[2] not in _HOST_PATHS}
    if changes == {}:
        return original
    if changes is not None and all(path.count(".") == 1 for path in changes):
        draft = ConfigDraft(original)
        for path, value in sorted(changes.items()):
            amend.set_key(draft, path, value)
        return with_version(draft.text, version)
    draft, totem = ConfigDraft(current), ConfigDraft(original).root.merged("totem")
    if new := list_new_paths(current, original):
        draft = ConfigDraft(_without_keys(current, new))
        for section, name in (("logging", "logfile"), ("system", "state_dir"), ("resources", "watchdog_device")):
            if name in new and (value := amend.last_value(ConfigDraft(original).root.merged(section), name)):
                amend.set_key(draft, f"{section}.{name}", value)
    for at in range(len(draft.sections("nodelist", "node"))):
        draft.unset(draft.sections("nodelist", "node")[at], "identity")
    for name in ("keyfile", "key"):
        if value := amend.last_value(totem, name):
            amend.set_totem(draft, name, value)
    draft = ConfigDraft(_without_keys(draft.text, list_new_commands(current, original)))
    if not device_section.device_votes(draft):  # corosync-qdevice cannot run without a vote
        device_section.remove_device(draft)
    return with_version(draft.text, version)


def list_new_commands(current: bytes, original: bytes) -> list[str]:
    """Return the configuration keys of the heuristics commands that were added or changed since the import.

    These commands must not be passed to corosync. It would run them as root, although a non-root user may have set
    them.
    """
    return _list_new_keys(current, original, lambda name: "exec_" in name)


def list_new_paths(current: bytes, original: bytes) -> list[str]:
    """Return the keys whose file path is new since the import. corosync would open those files as root."""
    return _list_new_keys(current, original, lambda name: name.rpartition(".")[2] in _HOST_PATHS)


def list_new_rights(current: bytes, original: bytes) -> list[str]:
    """Return the dotted names of other new keys that could grant rights, and so must not be passed to corosync.

    An example is `uidgid`: any user whom corosync admits can make corosync write to any file as root.
    """
    return sorted(set(_find_new_rights(current, original).values()))


def _find_new_rights(current: bytes, original: bytes) -> dict[int, str]:
    """Return line number -> dotted name, for the new keys that could grant rights (see `list_new_rights`).

    As in corosync, a dot in a name separates a section from its key.
    """
    old = {(section, key.name, key.value) for section, key in parse(original, []).walk()}
    found = {}
    for section, key in parse(current, []).walk():
        path = f"{section}.{key.name}".removeprefix(".")
        if (section, key.name, key.value) not in old and (path.split(".")[0] not in _HARMLESS or "exec_" in section):
            found[key.line] = path
    return found


def _list_new_keys(current: bytes, original: bytes, is_wanted: Callable[[str], bool]) -> list[str]:
    new, old = (
        {(key.name, key.value) for _, key in parse(text, []).walk() if is_wanted(key.name)}
        for text in (current, original)
    )
    return sorted({name for name, _ in new - old})


def _without_keys(text: bytes, names: Collection[str]) -> bytes:
    """Return the configuration text with these keys removed from all sections."""
    return _without_lines(text, {key.line for _, key in parse(text, []).walk() if key.name in names})


def _without_lines(text: bytes, lines: Collection[int]) -> bytes:
    return b"\n".join(line for number, line in enumerate(text.split(b"\n"), 1) if number not in lines)


def _find_changes(current: bytes, original: bytes) -> dict[str, str | None] | None:
    """Return path -> new value for the keys changed since the import, or None if the set of nodes has changed."""
    nodes = {int(amend.last_value(one, "nodeid")): one for one in ConfigDraft(current).sections("nodelist", "node")}
    identities, names = ({node: amend.last_value(nodes[node], key) for node in nodes} for key in ("identity", "name"))
    try:  # `current` is converted too, because a file that version 0.3.0 imported has had fewer conversions
        old, new = (
            load_config(convert(text, identities, names), NodeSelector(id=min(nodes)), active=True).flat
            for text in (original, current)
        )
    except ConfigError:
        return None
    paths = (old.keys() | new.keys()) - {"totem.config_version"}
    return {path: new.get(path) for path in paths if old.get(path) != new.get(path)}


def try_with_corosync(text: bytes) -> None:
    """Have corosync validate a configuration.

    Raises Conflict with corosync's reason if it rejects the configuration. Raises Failed if corosync is not installed.
    """
    draft = ConfigDraft(_without_keys(text, ("logfile", "to_logfile")))  # the check must not write
    amend.set_key(draft, "logging.to_stderr", "yes")
    with tempfile.NamedTemporaryFile(prefix="corosync.conf.") as file:
        file.write(draft.text)
        file.flush()
        try:
            programs.run("corosync", "-t", "-c", file.name)
        except programs.CommandFailed as error:
            # fixed format
            lines = [line for line in error.output.splitlines() if line.strip() and "exiting with status" not in line]
            reason = "".join(lines[-1:]).rpartition("] ")[2].replace(f"{file.name}:", "line ")
            hint = "to change an option, run clusterctl config set KEY VALUE"
            raise Conflict(f"corosync would not start: {reason}", hint) from None


def check_logfile(text: bytes) -> None:
    """Raise Conflict if the directory for corosync's log file is missing."""
    logging = parse(text, []).merged("logging")
    folder = Path(amend.last_value(logging, "logfile")).parent
    if amend.last_value(logging, "to_logfile") in ("yes", "on") and not folder.is_dir():
        raise Conflict(f"corosync does not start without {folder}, where it logs", f"run mkdir -p {quote(str(folder))}")


def write(text: bytes) -> None:
    """Replace corosync's configuration, with the permissions that it had before the import. Raises OSError."""
    write_durably(CONFIG, text, stat.S_IMODE(ORIGINAL.stat().st_mode))


def keep_original() -> None:
    """Save a copy of corosync's configuration, so that the import can be undone. Raises OSError."""
    write_durably(ORIGINAL, CONFIG.read_bytes(), stat.S_IMODE(CONFIG.stat().st_mode))


def list_corosync_ids(text: bytes) -> list[int]:
    """Return corosync's id for each node, in file order. Without a `nodeid`, the id is the node's IPv4 address."""
    root, found = parse(text, []), []
    mask = (1 << 31 if amend.last_value(root.merged("totem"), "clear_node_high_bit") == "yes" else 1 << 32) - 1
    for node in root.merged("nodelist").named("node"):
        given = int(amend.last_value(node, "nodeid", "0"))
        ip = None if given else resolve_address(amend.last_value(node, "ring0_addr"), "ipv4")
        found.append(given if ip is None else int(ipaddress.ip_address(ip)) & mask)
    return found


def read_members(config: ClusterConfig) -> tuple[bool, set[NodeId]]:
    """Return whether corosync is quorate, and the ids of its members. There are no members if corosync does not reply.

    config: clusterd's configuration. The result uses its node ids, which may differ from corosync's.
    """
    text = CONFIG.read_bytes()
    output = programs.read_output("corosync-cmapctl", "runtime.members.")
    joined = {int(node) for node in re.findall(r"^runtime\.members\.(\d+)\.status .*= joined$", output, re.MULTILINE)}
    members = {
        node for node, old in zip(config.transport.nodes, list_corosync_ids(text), strict=False) if old in joined
    }
    if not amend.last_value(parse(text, []).merged("quorum"), "provider"):
        return bool(members), members
    return bool(re.search(r"^Quorate: +Yes", programs.read_output("corosync-quorumtool", "-si"), re.MULTILINE)), members
