"""Defines the commands that create, join and leave a cluster."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option, number, setup_rule
from clusterd.text import parse_duration

LINKS = tuple(
    Option(
        f"link{link}",
        f"this host's address on link {link}{'' if link else ' (up to --link7)'}",
        "ADDR[,priority=N]",
        convert=setup_rule("link_address"),
        hidden=link > 0,
    )
    for link in range(8)
)
CONFIG = Option("config", "config file; default: /etc/clusterd/corosync.conf", "FILE", complete="file")
PATH_OPTIONS = (
    CONFIG,
    Option("state", "state directory; default: /var/lib/clusterd", "DIR", complete="file"),
)
DRY_RUN = Option("dry-run", "only show what would be done")
YES = Option("yes", "do not ask for confirmation", short="y")
_PASSWORD = Option("password-file", "read the cluster password from FILE (`-` for stdin)", "FILE", complete="file")

COMMANDS = (
    Command(
        "create",
        "cluster.create:create",
        "create a cluster with this host as its first node",
        (Argument("NAME", "cluster name: up to 15 letters, digits and hyphens", convert=setup_rule("cluster_name")),),
        (
            *LINKS,
            Option("nodeid", "this node's id; default: 1", "ID", convert=number(1, 65535)),
            Option("votes", "this node's votes; default: 1", "V", convert=number(1, 65535)),
            _PASSWORD,
            DRY_RUN,
            *PATH_OPTIONS,
        ),
        "Without --link0, link 0 uses the address to which this host's name resolves. The\n"
        "link with the highest priority is used first; by default, that is the one with\n"
        "the lowest number. The command prompts for a password for adding nodes. If you\n"
        "leave it empty, each new node needs a one-time token. If the command is\n"
        "interrupted, run it again to continue.",
    ),
    Command(
        "join-info",
        "cluster.join:info",
        "print the connection details for adding a host",
        options=(
            Option("address", "address at which hosts reach this node; default: link 0", "ADDR"),
            Option("port", "port of clusterd-web; default: the usual one on this host", "N", convert=number(1, 65535)),
        ),
        notes="Prints a string with this node's address, certificate fingerprint and links. It\n"
        "contains no secrets. On the new host, run: clusterctl add STRING\n"
        "When a node leaves or is removed, the certificates and this string change.",
    ),
    Command(
        "join-token",
        "cluster.join:token",
        "create a one-time token for adding a host",
        options=(
            Option("ttl", "lifetime, such as 2h or 1d; default: 10m", "TIME", convert=parse_duration),
            DRY_RUN,
        ),
        notes="On the new host, run `clusterctl add ADDR`, where ADDR is this node's address,\n"
        "and enter the token. It also verifies the certificate, so you do not have to\n"
        "compare fingerprints.",
    ),
    Command(
        "add",
        "cluster.join:add",
        "add this host to an existing cluster",
        (Argument("ADDR", "a member's address or the string from `join-info`"),),
        (
            *LINKS,
            Option("token-file", "read the token from FILE (`-` for stdin)", "FILE", complete="file"),
            _PASSWORD,
            Option("code-file", "read the code of `admin` from FILE (`-` for stdin)", "FILE", complete="file"),
            Option("fingerprint", "certificate fingerprint of ADDR; default: prompt", "FP"),
            Option("nodeid", "this node's id; default: the lowest free one", "ID", convert=number(1, 65535)),
            Option("votes", "this node's votes; default: 1", "V", convert=number(0, 65535)),
            Option("force", "join despite local guests and clock differences"),
            DRY_RUN,
            *PATH_OPTIONS,
        ),
        "The command asks for a token from `join-token`, or for the cluster's password\n"
        "and its code, if any. All checks come first, and a failure or an interrupt\n"
        "rolls everything back. This host's old files are quarantined (`fs discarded`).\n"
        "Its addresses are detected if it is on the same networks as the other nodes.",
    ),
    Command(
        "updatecerts",
        "cluster.join:certificates",
        "create missing certificates and renew expiring ones",
        options=(
            Option("force", "renew this node's certificate even if it is not due"),
            Option("new-authority", "also replace the CA, and thus all certificates"),
            Option("ssh", "also let root use SSH between the nodes"),
            Option("yes", "with --ssh: trust the new keys without asking", short="y"),
            DRY_RUN,
        ),
        notes="The daemon does this automatically once a day, and whenever nodes join or leave.\n"
        "clusterd does not use SSH, but crmsh and Proxmox VE's migration do. For them,\n"
        "run `updatecerts --ssh` on every node, and then again to accept the later keys.",
    ),
    Command(
        "password",
        "cluster.join:change_password",
        "set the password for adding nodes",
        options=(_PASSWORD, Option("remove", "remove the password, leaving only one-time tokens"), DRY_RUN),
    ),
    Command(
        "delnode",
        "cluster.leave:delnode",
        "remove a node from the cluster",
        (Argument("NODE", "name, id or address of the node", complete="member"),),
        (
            Option("leave", "remove the node even if it is online, and stop its daemon"),
            Option("force", "remove the node even if its directory contains guests"),
            YES,
            DRY_RUN,
        ),
        "Requires quorum, but not all nodes need to be online. The removed node's keys\n"
        "become invalid immediately, so it cannot regain quorum even if it is restarted.\n"
        "Its files remain in nodes/NAME until you remove them. To add the node again, run\n"
        "`leave` and then `add` on that host.",
    ),
    Command(
        "leave",
        "cluster.leave:leave",
        "remove this host from its cluster",
        options=(
            Option("alone", "do not contact other nodes; run `delnode` on one later"),
            Option("force", "leave even if this node has guests"),
            YES,
            DRY_RUN,
            *PATH_OPTIONS,
        ),
        notes="The host becomes standalone: it deletes its cluster keys, but keeps its files\n"
        "and can change them. It can then join any cluster. Disconnect shared storage\n"
        "first, because two clusters must never use the same storage.",
    ),
)
