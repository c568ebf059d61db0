"""The commands for users, API tokens and links of the web interface."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.auth import password, totp
from clusterd.auth.web_users import ApiToken, token_path, user_path, user_role
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.harness.totp import code_of


@pytest.fixture
def secret(tmp_path: Path) -> str:
    """A file with a good password."""
    file = tmp_path / "password"
    file.write_text("copper-kettle-41\n")
    return str(file)


@pytest.mark.slow
def test_a_user_is_added_listed_and_removed(ctl: Ctl, node: ServedNode, secret: str):
    assert ctl("user", "add", "anna", "--password-file", secret).out == "anna was added with the role viewer\n"
    file = node.backend.tree[user_path("anna")]["data"]
    assert user_role("anna", file) == "viewer" and password.matches("copper-kettle-41", file)
    listed = ctl("user", "list", "--json").json["users"]
    assert listed == [
        {"name": "admin", "role": "admin", "totp": False},
        {"name": "anna", "role": "viewer", "totp": False},
    ]
    assert "already exists" in ctl("user", "add", "anna", "--password-file", secret).out
    assert ctl("user", "add", "anna", "--role", "admin", "--password-file", secret).status == 6
    ctl("user", "remove", "anna")
    assert "already removed" in ctl("user", "remove", "anna").out


def test_a_new_password_keeps_the_role(ctl: Ctl, node: ServedNode, secret: str, tmp_path: Path):
    ctl("user", "add", "anna", "--role", "admin", "--password-file", secret)
    (tmp_path / "password").write_text("another-kettle-42\n")
    ctl("user", "password", "anna", "--password-file", secret)
    file = node.backend.tree[user_path("anna")]["data"]
    assert user_role("anna", file) == "admin" and password.matches("another-kettle-42", file)


@pytest.mark.parametrize("name, change", [("anna", ("user", "password", "anna")), ("admin", ("password",))])
def test_a_second_factor_needs_a_code_and_survives_a_new_password(
    ctl: Ctl, node: ServedNode, secret: str, monkeypatch: pytest.MonkeyPatch, name: str, change: tuple[str, ...]
):
    factor = totp.new_factor()
    monkeypatch.setattr(totp, "new_factor", lambda: factor)
    monkeypatch.setattr(password, "_N", 2)
    ctl("user", "add", "anna", "--password-file", secret)
    ctl("password", "--password-file", secret)

    def listed() -> list[str]:
        return [one["name"] for one in ctl("user", "list", "--json").json["users"] if one["totp"]]

    assert "code is wrong" in ctl("user", "enable-totp", name, stdin=code_of(factor.key, 0).encode()).err
    assert listed() == []
    assert f"secret={factor.key}" in ctl("user", "enable-totp", name, stdin=code_of(factor.key).encode()).out
    assert "already" in ctl("user", "enable-totp", name).out
    assert ctl(*change, "--password-file", "-", stdin=b"another-kettle-42").status == 0
    assert listed() == [name]
    ctl("user", "reset-totp", name)
    assert password.matches("another-kettle-42", node.backend.tree[user_path(name)]["data"])
    assert "already" in ctl("user", "reset-totp", name).out


def test_an_api_token_is_shown_once(ctl: Ctl, node: ServedNode):
    made = ctl("api-token", "create", "grafana", "--days", "30", "--json").json
    name, _, secret = made["token"].partition(":")
    token = ApiToken.read(node.backend.tree[token_path("grafana")]["data"])
    assert name == "grafana" and token is not None and token.accepts(secret, made["expires"] - 1)
    assert not token.accepts(secret, made["expires"])
    listed = ctl("api-token", "list")
    assert "grafana" in listed.out and secret not in listed.out


def test_the_link_leads_to_this_node(ctl: Ctl):
    made = ctl("web", "--json").json
    assert made["url"] == "https://127.77.0.1:8006/login?once=once"
    assert ctl("web", "--address", "fd00::1").out.startswith("https://[fd00::1]:8006/login?once=")
