"""Dialogs that change the settings and secrets of the cluster, the users of the web interface, and the API tokens."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.requests import Request

from clusterd.auth.password import MIN_PASSWORD
from clusterd.client import AsyncClient
from clusterd.config.parser import ConfigError
from clusterd.control.responses.status import Status
from clusterd.web.dialogs.dialog import Choice, Dialog, Field
from clusterd.web.dialogs.network import TRIAL
from clusterd.web.settings import SETTINGS, Setting, read_settings

BACK = "/options"
_PASSWORD = f"At least {MIN_PASSWORD} characters"
ROLES = (Choice("viewer", "Viewer", "can read everything except private files"), Choice("admin", "Administrator"))


async def change_setting(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
    setting = _chosen(request)
    values: Mapping[str, str] = {}
    try:
        found = read_settings((await cluster.config_text())["text"], status["node"]["id"])
        values = {one.setting.key: one.value for one in found}
    except ConfigError:  # written by a newer version
        pass
    label = f"{setting.name} ({setting.unit})" if setting.unit else setting.name
    choices = tuple(Choice(value, text) for value, text in setting.choices.items())
    return Dialog(
        command="config set",
        title=setting.name,
        text=f"{setting.about} {TRIAL}",
        fields=(
            Field("KEY", type="hidden", value=setting.key, required=True),
            Field(
                "VALUE",
                label,
                type="number" if setting.unit else "text",
                choices=choices,
                value=values.get(setting.key, ""),
                required=True,
                key=setting.key,
            ),
        ),
        button="Apply",
        back=BACK,
    )


async def reset_setting(request: Request, _: AsyncClient, __: Status) -> Dialog:
    setting = _chosen(request)
    return Dialog(
        command="config set",
        title=setting.name,
        text=f"{setting.about} {TRIAL}",
        fields=(
            Field("KEY", type="hidden", value=setting.key, required=True),
            Field("--unset", "Use the default", type="checkbox", value="yes", required=True, key=setting.key),
        ),
        button="Apply",
        back=BACK,
    )


def _chosen(request: Request) -> Setting:
    """Return the setting named in the URL, or the first setting by default."""
    key = request.query_params.get("KEY")
    return next((one for one in SETTINGS if one.key == key), SETTINGS[0])


async def add_user(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    return Dialog(
        command="user add",
        title="Add a user",
        text="The user can log in on every node.",
        fields=(
            Field("NAME", "Name", "Lowercase letters, digits, dots, hyphens and underscores", required=True),
            Field("--role", "Role", choices=ROLES, value="viewer", required=True),
            Field("--password-file", "Password", _PASSWORD, type="secret", required=True),
        ),
        button="Add",
        back=BACK,
    )


async def change_password(request: Request, _: AsyncClient, __: Status) -> Dialog:
    return Dialog(
        command="user password",
        title=f"New password for {_name(request)}",
        text="The user is logged out of all sessions.",
        fields=(
            Field("NAME", type="hidden", required=True),
            Field("--password-file", "New password", _PASSWORD, type="secret", required=True),
        ),
        button="Change",
        back=BACK,
    )


async def remove_user(request: Request, _: AsyncClient, __: Status) -> Dialog:
    return _remove("user remove", f"Remove the user {_name(request)}", "The user is logged out of all sessions.")


async def reset_totp(request: Request, _: AsyncClient, __: Status) -> Dialog:
    text = "The user is logged out of all sessions, and can then log in with only the password."
    return _remove("user reset-totp", f"Remove the second factor of {_name(request)}", text)


async def create_token(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    return Dialog(
        command="api-token create",
        title="Create an API token",
        text="Programs use a token to log in to the HTTP API. The token is shown only once.",
        fields=(
            Field("NAME", "Name", "For example, the name of the program", required=True),
            Field("--role", "Role", choices=ROLES, value="viewer", required=True),
            Field("--days", "Expires after (days, or never)", value="365", required=True),
        ),
        button="Create",
        back=BACK,
        reveals="token",
    )


async def remove_token(request: Request, _: AsyncClient, __: Status) -> Dialog:
    return _remove("api-token remove", f"Remove the API token {_name(request)}", "Programs can no longer use it.")


def _remove(command: str, title: str, text: str) -> Dialog:
    fields = (Field("NAME", type="hidden", required=True),)
    return Dialog(command, title, text, fields, button="Remove", back=BACK, dangerous=True)


def _name(request: Request) -> str:
    return request.query_params.get("NAME", "")[:32]


async def set_password(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    return Dialog(
        command="password",
        title="Change the cluster's password",
        text="New nodes can join with this password. It is also the password of the user `admin`, who will be logged "
        "out of all sessions.",
        fields=(Field("--password-file", "New password", _PASSWORD, type="secret", required=True),),
        button="Change",
        back=BACK,
    )


async def rotate_key(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    return Dialog(
        command="key rotate",
        title="Replace the cluster key",
        text="All nodes switch to a new key without a restart. Offline nodes receive the key when they return. "
        "All users must log in again afterwards.",
        fields=(),
        button="Replace",
        back=BACK,
    )


async def renew_certificates(_: Request, __: AsyncClient, status: Status) -> Dialog:
    return Dialog(
        command="updatecerts",
        title="Renew certificates",
        text="Each node renews certificates that are due automatically, once a day and whenever nodes join or leave.",
        fields=(
            Field("--force", f"Renew {status['node']['name']}'s certificate even if it is not due", type="checkbox"),
        ),
        button="Renew",
        back=BACK,
    )
