"""Declares the operations of the web service and its users."""

from __future__ import annotations

from pydantic import Field

from clusterd.control.requests.base import MAX_CODE, MAX_SECRET, Change, Request, Seconds, operation
from clusterd.control.responses import cluster

TOTP_KEY = "^([A-Z2-7]{32})?$"


@operation("web_identity", "web", cluster.WebIdentity, unrecorded="the web service reads its own key")
class GetWebIdentity(Request):
    """Return the certificate and key with which the web service identifies itself."""


@operation("web_login", "web", cluster.LoggedIn)
class LogIn(Request):
    """Log in to the web interface.

    address: the address from which the user connected.
    user:    the user's name; "" if the secret comes from a one-time link.
    code:    the user's second-factor code, if a second factor is enabled.
    """

    timeout: Seconds = 10.0
    address: str = Field(max_length=64)
    user: str = Field(max_length=32)
    secret: str = Field(max_length=MAX_SECRET, repr=False)
    code: str = Field(default="", max_length=MAX_CODE, repr=False)


@operation("web_totp", "web", cluster.LoggedIn)
class ChangeTotp(Change):
    """Enable or remove a user's own second factor.

    ticket: the user's session ticket.
    secret: the user's password.
    code:   a TOTP code from the factor that is being enabled or removed.
    key:    the new factor's key, in base32; "" to remove the current factor.
    """

    address: str = Field(max_length=64)
    ticket: str = Field(max_length=MAX_SECRET, repr=False)
    secret: str = Field(max_length=MAX_SECRET, repr=False)
    code: str = Field(max_length=MAX_CODE, repr=False)
    key: str = Field(pattern=TOTP_KEY, repr=False)


@operation("web_renew", "web", cluster.LoggedIn, unrecorded="continues a session")
class RenewTicket(Request):
    """Replace a session's ticket with one that expires later."""

    ticket: str = Field(max_length=MAX_SECRET, repr=False)


@operation("web_logout", "web", cluster.LoggedOut)
class LogOut(RenewTicket):
    """End a session on all nodes."""

    address: str = Field(default="", max_length=64)


@operation("web_link", "owner", cluster.WebLink)
class CreateLoginLink(Request):
    """Create a one-time link that logs in as `admin`."""

    def action(self) -> str:
        return "create a login link for admin"
