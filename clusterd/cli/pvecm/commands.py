"""Defines all pvecm commands: their names, arguments, options, help texts and the functions that run them."""

from __future__ import annotations

from clusterd.admin.shared.names import cluster_name, link_address
from clusterd.cli.pvecm.syntax import Command, Parameter, integer

LINKS = tuple(
    Parameter(
        f"link{link}",
        "This host's address on this link, and the link's priority. The link with the highest priority is used first.",
        "[address=]<address>[,priority=<0-255>]",
        link_address,
    )
    for link in range(8)
)

COMMANDS = (
    Command(
        "add",
        "pvecm.cluster:add",
        "Add this host to an existing cluster.",
        (Parameter("hostname", "Name or address of any cluster member.", "<string>"),),
        (
            Parameter(
                "fingerprint",
                "SHA-256 fingerprint of that member's certificate.",
                "([A-Fa-f0-9]{2}:){31}[A-Fa-f0-9]{2}",
            ),
            Parameter("force", "Join despite clock differences or a poor network."),
            *LINKS,
            Parameter("nodeid", "Node ID. Default: the lowest free one.", "<integer> (1 - N)", integer(1)),
            Parameter("use_ssh", "Not supported: clusterd does not use SSH."),
            Parameter("votes", "Number of votes. Default: 1.", "<integer> (0 - N)", integer(0)),
        ),
    ),
    Command("apiver", "pvecm.status:api_version", "Print the version of this node's join API."),
    Command(
        "create",
        "pvecm.cluster:create",
        "Create a cluster with this host as its first node.",
        (Parameter("clustername", "Up to 15 letters, digits and hyphens.", "<string>", cluster_name),),
        (
            *LINKS,
            Parameter("nodeid", "Node ID. Default: 1.", "<integer> (1 - N)", integer(1)),
            Parameter("votes", "Number of votes. Default: 1.", "<integer> (1 - N)", integer(1)),
        ),
    ),
    Command(
        "delnode",
        "pvecm.cluster:delnode",
        "Remove a node from the cluster. The node must be switched off.",
        (Parameter("node", "Name, id or address of the node.", "<string>"),),
    ),
    Command(
        "expected",
        "pvecm.expected:expected",
        "Set the expected votes on all members. The number rises again when nodes join or restart.",
        (Parameter("expected", "Number of votes.", "<integer> (1 - N)", integer(1)),),
    ),
    Command(
        "help",
        "pvecm.usage:show",
        "Show help for a command.",
        (
            Parameter("command", "Name of the command.", "<string>", optional=True),
            Parameter("subcommand", "Its second word, such as `setup` after `qdevice`.", "<string>", optional=True),
        ),
        (Parameter("verbose", "Show the full help of all commands."),),
    ),
    Command(
        "keygen",
        "pvecm.keygen:keygen",
        "Create a new cluster key (authkey).",
        (Parameter("filename", "File to create. It must not exist.", "<string>"),),
    ),
    Command("nodes", "pvecm.status:nodes", "List the cluster members as seen by this node."),
    Command("qdevice remove", "pvecm.qdevice:remove", "Remove the quorum device."),
    Command(
        "qdevice setup",
        "pvecm.qdevice:setup",
        "Set up a quorum device. Asks for the token that `clusterd-qnetd invite` prints on its host.",
        (Parameter("address", "Address of the host that runs clusterd-qnetd.", "<string>"),),
        (
            Parameter("force", "Replace a configured device, and allow an odd number of nodes."),
            Parameter("network", "Ignored, as in Proxmox VE.", "<string>"),
        ),
    ),
    Command("status", "pvecm.status:status", "Show the state of the cluster and its quorum as seen by this node."),
    Command(
        "updatecerts",
        "pvecm.cluster:certificates",
        "Create missing certificates and renew expiring ones.",
        (),
        (
            Parameter("force", "Renew this node's certificate even if it is not due."),
            Parameter("silent", "Print nothing."),
            Parameter("unmerge-known-hosts", "Ignored: clusterd does not merge known_hosts files."),
        ),
    ),
)
