"""Defines the events that the arbiter's core returns to its process, and the answer to a request for a certificate."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Send:
    """Send `data` to the client. If the client does not read, close the connection instead of buffering more."""

    client: int
    data: bytes


@dataclass(frozen=True, slots=True)
class StartTls:
    """Start TLS on the connection, as its server.

    received: bytes that the core has received and that already belong to TLS.
    """

    client: int
    received: bytes = b""


@dataclass(frozen=True, slots=True)
class Close:
    """Close the connection once all earlier data has been sent. The core has already forgotten the client."""

    client: int
    reason: str


@dataclass(frozen=True, slots=True)
class SaveRecord:
    """Replace the record file of `cluster` with `data`, and pass the result to `Arbiter.on_saved`.

    Report success only once the file is on disk, because a vote depends on it. Only a cluster's newest request matters.
    """

    receipt: int
    cluster: str
    data: bytes


@dataclass(frozen=True, slots=True)
class ProbeDisk:
    """Test the disk by writing a separate small file like a record. Pass the result to `Arbiter.on_saved`."""

    receipt: int


@dataclass(frozen=True, slots=True)
class Enroll:
    """A request for a certificate. Answer it with `Arbiter.answer_enrollment`.

    cluster:    the cluster's name, as in the request; not verified.
    authorized: the client has proven with its current certificate that it belongs to this cluster.
    token:      the one-time token, or b"".
    request:    the certificate signing request in DER format, or b"" if no certificate is wanted.
    stage:      a value of `Stage`, or 0 to enroll in one step. With 0 and no request, only the clock is queried.
    former:     for a cluster restored from a backup, the original cluster's certificate (PEM); otherwise b"".
    """

    client: int
    cluster: str
    authorized: bool
    token: bytes
    request: bytes
    stage: int = 0
    former: bytes = b""


@dataclass(frozen=True, slots=True)
class EnrollReply:
    """The answer to a request for a certificate: both certificates in PEM format, or the reason for the refusal.

    date:  the Unix time of the arbiter's host in seconds.
    stage: the stage of the request. Arbiters that do not support stages omit it.
    """

    date: float
    certificate: bytes = b""
    authority: bytes = b""
    refusal: str = ""
    stage: int = 0


Event = Send | StartTls | Close | SaveRecord | ProbeDisk | Enroll
