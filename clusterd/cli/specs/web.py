"""Defines the commands for the web interface: its address, its users, API tokens and certificates."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option
from clusterd.cli.specs.cluster import DRY_RUN

_NODE = Option("node", "name, id or address of the node; default: this node", "NODE", complete="member")

CERTIFICATES = (
    Command(
        "certificate set",
        "web.certificate:set_",
        "install your own certificate for a node",
        (
            Argument("CHAIN", "PEM file with the certificate, followed by its chain", complete="file"),
            Argument("KEY", "PEM file with its private key; default: CHAIN", required=False, complete="file"),
        ),
        (_NODE, DRY_RUN),
        "Clients that use one of its host names get this certificate at once. All others,\n"
        "such as joining hosts, still get the one from the cluster's authority. You must\n"
        "renew it yourself; certbot can run this command as its deploy hook.",
        own=("node",),
    ),
    Command(
        "certificate show",
        "web.certificate:show",
        "show the certificates of the nodes",
        options=(_NODE._replace(help="name, id or address of a node; default: all nodes"),),
        own=("node",),
    ),
    Command(
        "certificate remove",
        "web.certificate:remove",
        "remove a node's own certificate",
        (),
        (_NODE, DRY_RUN),
        own=("node",),
    ),
)
