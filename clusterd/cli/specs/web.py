"""Defines the commands for the web interface: its address, its users, API tokens and certificates."""

from __future__ import annotations

from clusterd.cli.command import Argument, Command, Option
from clusterd.cli.specs.cluster import DRY_RUN
from clusterd.config.defaults import WEB_PORT


def _name(text: str) -> str:
    from clusterd.auth.web_users import is_name

    if not is_name(text):
        raise ValueError("expected up to 32 lowercase letters, digits, dots, hyphens and underscores")
    return text


def _role(text: str) -> str:
    if text not in ("viewer", "admin"):
        raise ValueError("expected viewer or admin")
    return text


def _lifetime(text: str) -> float:
    """Convert a number of days, or `never`, to seconds; 0 stands for never."""
    if text == "never":
        return 0.0
    if not (text.isascii() and text.isdigit() and 0 < int(text) <= 3650):
        raise ValueError("expected a number of days from 1 to 3650, or `never`")
    return int(text) * 86400.0


_USER = Argument("NAME", "name of the user", convert=_name)
_TOKEN = Argument("NAME", "name of the token, such as that of the program", convert=_name)
_ROLE = Option("role", "viewer (default) may only read, admin may change", "ROLE", default="viewer", convert=_role)
_PASSWORD = Option("password-file", "read the password from FILE (`-` for stdin)", "FILE", complete="file")
_NODE = Option("node", "name, id or address of the node; default: this node", "NODE", complete="member")

COMMANDS = (
    Command(
        "web",
        "web.link:link",
        "print a link that opens the web interface",
        options=(Option("address", "address at which browsers reach this node; default: link 0", "ADDR"),),
        notes="The link logs in one browser as administrator, within ten minutes. It works\n"
        f"without a password and without quorum. The web interface uses TCP port {WEB_PORT}.\n"
        "On a host that is not in a cluster, the link opens a page that creates or joins\n"
        f"one. The page uses TCP port {WEB_PORT + 1}, and is open for ten minutes or until Ctrl-C.",
    ),
    Command(
        "user add",
        "web.users:add",
        "add a user of the web interface",
        (_USER,),
        (_ROLE, _PASSWORD, DRY_RUN),
        "The user `admin` always exists. Its password is the cluster's password, which\n`clusterctl password` sets.",
    ),
    Command("user list", "web.users:list_", "list the users of the web interface"),
    Command(
        "user password",
        "web.users:password",
        "change a user's password",
        (_USER,),
        (_PASSWORD, DRY_RUN),
        "This ends all sessions of the user.",
    ),
    Command(
        "user enable-totp",
        "web.totp:enable",
        "give a user a second factor (an authenticator app)",
        (_USER,),
        (DRY_RUN,),
        "The command shows a QR code for the app, and asks for the app's first code.\n"
        "Without a terminal, it reads the code from stdin. This ends all sessions of the\n"
        "user. If `admin` has a second factor, joining with the password needs it too.",
    ),
    Command(
        "user reset-totp",
        "web.totp:reset",
        "remove a user's second factor",
        (_USER,),
        (DRY_RUN,),
        "This ends all sessions of the user. It needs quorum; the link from\n`clusterctl web` logs in without.",
    ),
    Command(
        "user remove",
        "web.users:remove",
        "remove a user of the web interface",
        (_USER,),
        (DRY_RUN,),
        "This ends all sessions of the user.",
    ),
    Command(
        "api-token create",
        "web.tokens:create",
        "create a token for a program that uses the HTTP API",
        (_TOKEN,),
        (
            _ROLE,
            Option(
                "days",
                "days until the token expires, or `never`; default: 365",
                "N",
                default=365 * 86400.0,
                convert=_lifetime,
            ),
            DRY_RUN,
        ),
        "The token is shown only once. Programs send it in the header\n`Authorization: Bearer TOKEN`.",
    ),
    Command("api-token list", "web.tokens:list_", "list the tokens of the HTTP API"),
    Command("api-token remove", "web.tokens:remove", "remove a token of the HTTP API", (_TOKEN,), (DRY_RUN,)),
)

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
