"""`join`: adds this host to an existing cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from clusterd.admin.shared.names import site_name
from clusterd.cli import options, steps
from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from clusterd.client import Denied, UsageError

if TYPE_CHECKING:
    from clusterd.admin.cluster.join_info import JoinInfo
    from clusterd.admin.cluster.membership import Membership, NodeOptions
    from clusterd.admin.shared.names import LinkAddress

_COPY_TOKEN = "copy the whole token from `clusterctl node invite`"


@command
@argument("addr", "a member's address or the string from `join-info`")
@options.links
@options.secret_file("token", "the token")
@options.secret_file("password", "the cluster password")
@options.secret_file("code", "admin's TOTP code")
@click.option("--fingerprint", metavar="FP", help="certificate fingerprint of ADDR; default: prompt")
@click.option("--nodeid", metavar="ID", type=number(1, 65535), help="this node's id; default: the lowest free one")
@click.option("--votes", metavar="V", type=number(0, 65535), help="this node's votes; default: 1")
@click.option("--site", metavar="NAME", type=Value(site_name), help="this node's site, such as a room or a data center")
@click.option("--force", is_flag=True, help="join despite clock differences or a poor network")
@options.dry_run
@options.config
@options.state
def join(
    ui: Terminal,
    addr: str,
    links: Mapping[int, LinkAddress],
    token_file: str | None,
    password_file: str | None,
    code_file: str | None,
    fingerprint: str | None,
    nodeid: int | None,
    votes: int | None,
    site: str | None,
    force: bool,
    dry_run: bool,
    config: str | None,
    state: str | None,
) -> None:
    """Add this host to an existing cluster.

    Asks for a token from `node invite`, or the cluster password (and TOTP code). The host keeps its guests and
    storages; its other files are quarantined (see `fs discarded`). If the join fails or is interrupted, everything is
    rolled back.
    """
    from clusterd.admin.cluster.membership import NodeOptions

    questions = Questions(token_file, password_file, code_file)
    join_here(ui, addr, fingerprint, NodeOptions(links, nodeid, votes, site), questions, force, dry_run, config, state)


def join_here(
    ui: Terminal,
    address: str,
    fingerprint: str | None,
    node: NodeOptions,
    questions: Questions,
    force: bool,
    dry_run: bool = False,
    config: str | None = None,
    state: str | None = None,
) -> None:
    """Join a cluster, using this terminal for prompts and output. Shared by clusterctl and pvecm."""
    from clusterd.admin.cluster import join_info
    from clusterd.admin.cluster.join import join_cluster
    from clusterd.state.node_paths import node_paths

    paths = node_paths(config, state, ui.socket())
    paths.check_permission()
    member = join_info.decode(address)
    member = member._replace(fingerprint=fingerprint or member.fingerprint)
    result = join_cluster(paths, member, node, questions, force=force, dry_run=dry_run, report=ui)
    ui.print_answer(result, lambda: _describe(result))


def _describe(result: Membership) -> str:
    name, cluster = result["node"]["name"], result["cluster"]
    if not result["changed"]:
        return f"{name} is already a member of cluster {cluster}; nothing was changed"
    if result["dry_run"]:
        return f"{name} would join cluster {cluster}; nothing was changed"
    return f"\n{name} is now a member of cluster {cluster}. To see its state, run: clusterctl status"


@dataclass(frozen=True)
class Questions:
    """Implements new_node.JoinQuestions by reading the given files, or else by prompting on the terminal."""

    token_file: str | None = None
    password_file: str | None = None
    code_file: str | None = None

    def get_secret(self, member: JoinInfo) -> tuple[str, str]:
        return self._read_secret(member), "" if self.code_file is None else steps.read_code(self.code_file)

    def _read_secret(self, member: JoinInfo) -> str:
        from clusterd.admin.shared.https_client import check_reachable
        from clusterd.auth import tokens

        if self.token_file is not None:
            token = steps.read_secret(self.token_file).strip().upper()
            if not tokens.is_token(token):
                raise UsageError("--token-file: invalid or incomplete token", _COPY_TOKEN)
            return token
        if self.password_file is not None:
            return steps.read_secret(self.password_file)
        if steps.is_interactive():
            check_reachable(member.address, member.port)
        instead = f"clusterctl join {member.address} --token-file"
        secret = steps.prompt_secret(f"Password or join token for the cluster at {member.address}", instead)
        if tokens.is_partial_token(secret.strip()):
            raise UsageError("incomplete token", _COPY_TOKEN)
        token = secret.strip().upper()
        return token if tokens.is_token(token) else secret

    def get_code(self, refusal: Denied) -> str:
        if not steps.is_interactive():
            raise Denied(refusal.message, "without a terminal, pass the code with --code-file") from None
        return steps.read_code(None, "Code from the authenticator app of `admin`")

    def trust_fingerprint(self, member: JoinInfo, fingerprint: str) -> bool:
        if not steps.is_interactive():
            raise Denied(
                f"cannot verify the certificate of {member.address} without a terminal: "
                f"its fingerprint is {fingerprint}",
                "compare it with the fingerprint that `clusterctl join-info` prints on that host, then pass it with "
                "--fingerprint; or use a join token",
            )
        shown = f"The certificate of {member.address} has this fingerprint:\n  {wrap_fingerprint(fingerprint, 2)}"
        steps.confirm(f"{shown}\nDoes `clusterctl join-info` on that host show the same fingerprint? (yes/no)", False)
        return True


def wrap_fingerprint(fingerprint: str, indent: int) -> str:
    """Break a SHA-256 fingerprint into two lines, and indent the second line by `indent` spaces."""
    pairs = fingerprint.split(":")
    return f"{':'.join(pairs[:16])}:\n{' ' * indent}{':'.join(pairs[16:])}"
