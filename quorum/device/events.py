"""Defines the events that the arbiter's core passes to its I/O layer, and the reply to a certificate request."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Send:
    """Send `data` to the client. If the client does not read, close the connection instead of buffering more."""

    client: int
    data: bytes


@dataclass(frozen=True, slots=True)
class StartTls:
    """Start TLS on the connection, acting as the server.

    received: bytes that have already been read from the connection and must be passed to the TLS layer.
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

    Report success only once the file is on disk, because a vote depends on it. A newer request for the same cluster
    supersedes an older one.
    """

    receipt: int
    cluster: str
    data: bytes


@dataclass(frozen=True, slots=True)
class ProbeDisk:
    """Test the disk by writing a small file in the same way as a record. Pass the result to `Arbiter.on_saved`."""

    receipt: int


@dataclass(frozen=True, slots=True)
class Enroll:
    """A client's request for a certificate. Answer it with `Arbiter.answer_enrollment`.

    cluster:    the cluster name given in the request. It has not been verified.
    authorized: True if the client's current certificate proves that it belongs to this cluster.
    token:      the one-time token, or b"".
    request:    the certificate signing request in DER format, or b"" if no certificate is wanted.
    stage:      a value of `Stage`, or 0 to enroll in one step. If it is 0 and `request` is empty, the client is only
                asking for the arbiter's time.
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
    """The arbiter's reply to a certificate request.

    It contains either the cluster's certificate and the CA certificate in PEM format, or the reason for a refusal.

    date:  the current Unix time on the arbiter's host, in seconds.
    stage: the enrollment stage from the request.
    """

    date: float
    certificate: bytes = b""
    authority: bytes = b""
    refusal: str = ""
    stage: int = 0


Event = Send | StartTls | Close | SaveRecord | ProbeDisk | Enroll
