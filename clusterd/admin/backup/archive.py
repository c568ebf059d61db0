"""Defines the content of a backup: a tar archive that can also be read without clusterd.

    manifest.json    cluster, time, revision, and the metadata and SHA-256 of every file
    corosync.conf    the active configuration
    tree/...         the cluster's files

All files are from the same revision of the tree. The keys of the ring are not included. A restored cluster creates new
ones, so that nodes of the lost cluster cannot interfere with it.

The manifest is signed, and its checksums cover all other files. The signature is in the manifest's pax header
`comment`, which tar ignores.
"""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from cfs.limits import CEILINGS, PATH_BYTES
from cfs.log.dropped_tail import DiscardedEntry
from cfs.tree.operations import MAX_TIME, Code
from cfs.tree.paths import check_path
from clusterd import __version__
from clusterd.admin.backup import signing
from clusterd.client import Client, Failed, NoDaemon
from clusterd.host.waiting import Deadline
from clusterd.mount.mirror import File, Mirror
from transport.ids import MAX_NODE_ID

FORMAT = 1
_MANIFEST, _CONFIG, _TREE = "manifest.json", "corosync.conf", "tree/"
_READABLE_TIMEOUT = 5.0  # seconds
_DAMAGED = "the backup is damaged"
_SIGNATURE = "comment"
_QUOTED = 200  # characters of a backup in an error message
MAX_BYTES = 4 << 30
"""More than the backup of the largest tree."""


class ArbiterAccount(NamedTuple):
    """The public part of the cluster's arbiter credentials.

    signed_by_hand: True if the arbiter is a corosync-qnetd.
    """

    certificate: bytes
    signed_by_hand: bool


@dataclass(frozen=True, slots=True)
class Backup:
    """The content of a backup.

    time:    Unix time at which the backup was made.
    limits:  the tree's limits and feature level.
    config:  the text of corosync.conf.
    files:   the cluster's files and directories by path.
    arbiter: the public part of the arbiter credentials. Older backups contain the whole credentials file instead.
    signer:  the fingerprint of the key that signed the backup (signing.py), or "".
    """

    cluster: str
    node: str
    time: float
    revision: int
    limits: Mapping[str, int]
    config: bytes
    files: Mapping[str, File]
    arbiter: ArbiterAccount | None = None
    signer: str = ""

    def entries(self) -> dict[str, DiscardedEntry]:
        """Return the files as DiscardedEntry objects, the form needed to compare and restore them."""
        return {
            path: DiscardedEntry(
                path=path,
                type="dir" if file.directory else "file",
                data=file.data,
                size=file.size,
                revision=file.revision,
                writer=file.writer,
                mtime=file.mtime,
            )
            for path, file in self.files.items()
        }


def read_cluster(client: Client, time: float) -> Backup:
    """Read the whole tree at one revision, and the active configuration.

    Only root and the daemon's user may do this.
    """
    cluster, config = client.connect().cluster, client.config_text()["text"].encode()
    _wait_until_readable(client)
    mirror, events = Mirror(), client.follow()
    try:
        for event in events:
            mirror.feed(event)
            if mirror.mark is not None:
                break
    finally:
        events.close()
    if mirror.mark is None:
        raise NoDaemon("the daemon has not sent the cluster's files")
    mark = mirror.mark
    limits = {**mark["limits"], "level": mark["level"]}
    return Backup(cluster, mark["node"], time, mark["revision"], limits, config, dict(sorted(mirror.files.items())))


def _wait_until_readable(client: Client) -> None:
    """Wait until the node's tree is readable, because the daemon sends no files before that. Raises Failed on timeout.

    The tree may be unreadable for a moment after the daemon starts. A damaged store raises Failed at once.
    """
    deadline = Deadline(_READABLE_TIMEOUT)
    while True:
        try:
            client.stat("")
            return
        except Failed:
            if not deadline.left or client.status()["store"]["state"] == "damaged":
                raise
        deadline.sleep(0.1)


def pack(backup: Backup, signing_key: bytes = b"") -> bytes:
    """Pack a backup into a tar archive, and return the archive. It is signed if a key is given."""
    manifest = {
        "format": FORMAT,
        "version": __version__,
        "cluster": backup.cluster,
        "node": backup.node,
        "time": backup.time,
        "revision": backup.revision,
        "limits": backup.limits,
        "config": hashlib.sha256(backup.config).hexdigest(),
        "files": {
            path: {
                "revision": file.revision,
                "created": file.inode,
                "mtime": file.mtime,
                "writer": file.writer,
                "sha256": None if file.directory else hashlib.sha256(file.data).hexdigest(),
            }
            for path, file in backup.files.items()
        },
    }
    if backup.arbiter:
        manifest["arbiter"] = {**backup.arbiter._asdict(), "certificate": backup.arbiter.certificate.decode()}
    output, text = io.BytesIO(), json.dumps(manifest, indent=1).encode()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.PAX_FORMAT) as archive:
        _add(archive, _MANIFEST, text, backup.time, signing.sign(signing_key, text) if signing_key else "")
        _add(archive, _CONFIG, backup.config, backup.time)
        for path, file in backup.files.items():
            _add(archive, _TREE + path, None if file.directory else file.data, file.mtime / 1e9)
    return output.getvalue()


def _add(archive: tarfile.TarFile, name: str, data: bytes | None, mtime: float, signature: str = "") -> None:
    member = tarfile.TarInfo(name)
    member.pax_headers = {_SIGNATURE: signature} if signature else {}
    member.mtime = int(mtime)
    if data is None:
        member.type, member.mode = tarfile.DIRTYPE, 0o700
    else:
        member.size, member.mode = len(data), 0o600
    archive.addfile(member, io.BytesIO(data or b""))


def unpack(data: bytes) -> Backup:
    """Unpack a backup archive. Raises Failed if the archive is damaged or has a newer format.

    Every file is checked against the manifest. If the manifest is signed, its signature is checked too.
    """
    signature = ""
    try:
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            members: dict[str, bytes | None] = {}
            for member in archive:
                # The content of a sparse file could have any size. After a negative size, tarfile reads in a loop.
                if not (member.isfile() or member.isdir()) or member.issparse() or member.size < 0:
                    raise ValueError(f"{member.name} is not an ordinary file or directory")
                if archive.pax_headers:  # tarfile copies them for every member
                    raise ValueError("it has a global header")
                if member.name == _MANIFEST:
                    signature = member.pax_headers.get(_SIGNATURE, "")
                content = archive.extractfile(member) if member.isfile() else None
                members[member.name] = None if content is None else content.read()
        signed = members.pop(_MANIFEST) or b""
        manifest = json.loads(signed)
        if manifest["format"] > FORMAT:
            text = f"the backup was made by clusterd {manifest['version']!s:.20}, which uses a newer format"
            raise Failed(text, "nothing was changed; update clusterd on this host")
        return _check(manifest, members, signing.verify(signature, signed) if signature else "")
    except (tarfile.TarError, KeyError, ValueError, TypeError, AttributeError, RecursionError, OverflowError) as error:
        raise Failed(f"{_DAMAGED}: {str(error)[:_QUOTED]}", "nothing was changed; use another backup") from None


def _check(manifest: Mapping[str, Any], members: dict[str, bytes | None], signer: str) -> Backup:
    """Check the archive's files against the manifest, and return the Backup. Raises ValueError if they differ."""
    config = members.pop(_CONFIG) or b""
    if hashlib.sha256(config).hexdigest() != manifest["config"]:
        raise ValueError(f"{_CONFIG} does not match its checksum")
    files = {}
    for path, row in manifest["files"].items():
        data = members.pop(_TREE + path)
        if (None if data is None else hashlib.sha256(data).hexdigest()) != row["sha256"]:
            raise ValueError(f"{path} does not match its checksum")
        files[path] = File(path, data is None, *_check_entry(path, row), data or b"")
    if members:
        raise ValueError(f"{next(iter(members))} is not in the manifest")
    made = float(manifest["time"])
    if not 0 <= made * 1e9 < MAX_TIME:
        raise ValueError("its time is invalid")
    if not 0 <= int(manifest["revision"]) < MAX_TIME // 2:
        raise ValueError("its revision is invalid")
    _check_sizes([len(config), *(file.size for file in files.values())])
    if max(len(manifest["cluster"]), len(manifest["node"])) > PATH_BYTES:
        raise ValueError("a name is too long")
    arbiter = manifest.get("arbiter")
    return Backup(
        cluster=str(manifest["cluster"]),
        node=str(manifest["node"]),
        time=made,
        revision=int(manifest["revision"]),
        limits={name: int(value) for name, value in manifest["limits"].items()},
        config=config,
        files=files,
        arbiter=ArbiterAccount(arbiter["certificate"].encode(), bool(arbiter["signed_by_hand"])) if arbiter else None,
        signer=signer,
    )


def _check_sizes(sizes: list[int]) -> None:
    """Raise ValueError if a backup is too large for a tree.

    sizes: the size in bytes of the configuration, followed by the size of each entry.
    """
    if len(sizes) - 1 > CEILINGS.entries or max(sizes) > CEILINGS.file_bytes or sum(sizes[1:]) > CEILINGS.total_bytes:
        raise ValueError("it is larger than a cluster's files can be")


def _check_entry(path: str, row: Mapping[str, Any]) -> tuple[int, int, int, int]:
    """Return the revision, inode, mtime and writer of an entry. Raises ValueError if a tree cannot contain it."""
    numbers = row["revision"], row["created"], row["mtime"], row["writer"]
    if check_path(path, CEILINGS.depth) is not Code.OK or len(path.encode()) > PATH_BYTES:
        raise ValueError(f"{path[:100]!r} is not a valid path")
    for number, most in zip(numbers, (MAX_TIME, MAX_TIME, MAX_TIME, MAX_NODE_ID), strict=True):
        if type(number) is not int or not 0 <= number <= most:
            raise ValueError(f"the metadata of {path} is invalid")
    return numbers
