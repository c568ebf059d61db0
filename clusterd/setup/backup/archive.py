"""Defines the content of a backup: a tar archive that also works without clusterd.

    manifest.json    cluster, time, revision, and the metadata and SHA-256 of every file
    corosync.conf    the active configuration
    tree/...         the cluster's files

The whole tree is of one revision. The keys of the ring are not included. A restored cluster creates new ones, so that
nodes of the lost cluster cannot interfere with it.
"""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from time import monotonic, sleep
from typing import Any

from cfs.limits import CEILINGS, PATH_BYTES
from cfs.log.dropped_tail import DiscardedEntry
from cfs.tree.operations import MAX_TIME, Code
from cfs.tree.paths import check_path
from clusterd import __version__
from clusterd.client import Client, Failed, NoDaemon
from clusterd.mount.mirror import File, Mirror
from transport.ids import MAX_NODE_ID

FORMAT = 1
_MANIFEST, _CONFIG, _TREE = "manifest.json", "corosync.conf", "tree/"
_READABLE_TIMEOUT = 5.0  # seconds
_DAMAGED = "the backup is damaged"


@dataclass(frozen=True, slots=True)
class Backup:
    """The content of a backup.

    time:   Unix time at which it was made.
    limits: the tree's limits, and its level.
    config: the text of corosync.conf.
    files:  the cluster's files and directories by path.
    """

    cluster: str
    node: str
    time: float
    revision: int
    limits: Mapping[str, int]
    config: bytes
    files: Mapping[str, File]

    def entries(self) -> dict[str, DiscardedEntry]:
        """Return the files in the form in which they are compared with a tree and restored."""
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
    """Raise Failed if the node's tree cannot be read, because the daemon would send nothing until it can.

    After a start, that may take a moment. A damaged store is reported at once.
    """
    until = monotonic() + _READABLE_TIMEOUT
    while True:
        try:
            client.stat("")
            return
        except Failed:
            if monotonic() >= until or client.status()["store"]["state"] == "damaged":
                raise
        sleep(0.1)


def pack(backup: Backup) -> bytes:
    """Return the archive."""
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
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.PAX_FORMAT) as archive:
        _add(archive, _MANIFEST, json.dumps(manifest, indent=1).encode(), backup.time)
        _add(archive, _CONFIG, backup.config, backup.time)
        for path, file in backup.files.items():
            _add(archive, _TREE + path, None if file.directory else file.data, file.mtime / 1e9)
    return output.getvalue()


def _add(archive: tarfile.TarFile, name: str, data: bytes | None, mtime: float) -> None:
    member = tarfile.TarInfo(name)
    member.mtime = int(mtime)
    if data is None:
        member.type, member.mode = tarfile.DIRTYPE, 0o700
    else:
        member.size, member.mode = len(data), 0o600
    archive.addfile(member, io.BytesIO(data or b""))


def unpack(data: bytes) -> Backup:
    """Return the content of an archive. Every file is checked against the manifest. Raises Failed."""
    try:
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            members: dict[str, bytes | None] = {}
            for member in archive:
                # The content of a sparse file could have any size. After a negative size, tarfile reads in a loop.
                if not (member.isfile() or member.isdir()) or member.issparse() or member.size < 0:
                    raise ValueError(f"{member.name} is not an ordinary file or directory")
                content = archive.extractfile(member) if member.isfile() else None
                members[member.name] = None if content is None else content.read()
        manifest = json.loads(members.pop(_MANIFEST) or b"")
        if manifest["format"] > FORMAT:
            text = f"the backup was made by clusterd {manifest['version']}, which uses a newer format"
            raise Failed(text, "nothing was changed; update clusterd on this host")
        return _check(manifest, members)
    except (tarfile.TarError, KeyError, ValueError, TypeError, AttributeError, RecursionError) as error:
        raise Failed(f"{_DAMAGED}: {error}", "nothing was changed; use another backup") from None


def _check(manifest: Mapping[str, Any], members: dict[str, bytes | None]) -> Backup:
    """Return the backup. Raises ValueError if the files differ from the manifest."""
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
    if not 0 <= made < 1 << 40:
        raise ValueError("its time is invalid")
    return Backup(
        cluster=str(manifest["cluster"]),
        node=str(manifest["node"]),
        time=made,
        revision=int(manifest["revision"]),
        limits={name: int(value) for name, value in manifest["limits"].items()},
        config=config,
        files=files,
    )


def _check_entry(path: str, row: Mapping[str, Any]) -> tuple[int, int, int, int]:
    """Return the revision, inode, mtime and writer of an entry. Raises ValueError if a tree cannot contain it."""
    numbers = row["revision"], row["created"], row["mtime"], row["writer"]
    if check_path(path, CEILINGS.depth) is not Code.OK or len(path.encode()) > PATH_BYTES:
        raise ValueError(f"{path!r} is not a valid path")
    for number, most in zip(numbers, (MAX_TIME, MAX_TIME, MAX_TIME, MAX_NODE_ID), strict=True):
        if type(number) is not int or not 0 <= number <= most:
            raise ValueError(f"the metadata of {path} is invalid")
    return numbers
