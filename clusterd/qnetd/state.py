"""Stores the arbiter's files below its state directory:

    identity.pem        the certificates and keys of the CA and the server (certificates.py)
    tokens              the digests of unused enrollment tokens (enrollment.py)
    clusters/NAME       the keys of a cluster (enrollment.py)
    records/NAME        the vote record: the last vote for a partition that holds half of the cluster's data
                        (quorum/device/arbiter.py)
    records/disk.probe  written every 30 s to test the disk, and never read (quorum/device/disk.py)

All files except identity.pem and disk.probe have a checksum. The identity, tokens and cluster files also have a spare
copy (transport/io/spare_files.py), from which they are restored at startup if necessary. A damaged vote record counts
as missing. The arbiter then votes only for a partition with more than half of the data, and writes a new record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from transport.checksum import CHECKSUM_BYTES, append_checksum, strip_checksum
from transport.core import Log
from transport.io import spare_files
from transport.io.files import read_state_file, write_durably

IDENTITY, TOKENS, CLUSTERS, RECORDS = "identity.pem", "tokens", "clusters", "records"
PROBE = f"{RECORDS}/disk.probe"
"""In the folder of the records, so that it fails with them. Its suffix distinguishes it from a record."""
_FOLDER_MODE = 0o700


class StateDirectory:
    """Manages the arbiter's state files. They are read at startup, and written in order on a dedicated thread."""

    def __init__(self, path: Path, log: Log) -> None:
        """Create the state directory and its subdirectories if they are missing. Raises OSError on failure."""
        self.path = path
        self._log = log
        self._failing = False
        for folder in (path, path / CLUSTERS, path / RECORDS):
            folder.mkdir(_FOLDER_MODE, exist_ok=True)
        self._thread = ThreadPoolExecutor(1, "files")

    def read(self, name: str) -> bytes | None:
        """Return a file's content without its checksum, or None if no intact copy exists. Raises OSError."""
        path = self.path / name
        data = spare_files.read_intact(path, _has_checksum)
        if data is None:
            return read_state_file(path, self._log)  # quarantines it
        self.keep(name, data)
        return strip_checksum(data)

    def keep(self, name: str, data: bytes) -> None:
        """Repair a file and its spare copy, so that both contain `data`. Failures are logged, not raised."""
        path = self.path / name
        try:
            if spare_files.read_file(path) != data:
                self._log.warning(
                    f"state: {path} is missing or damaged: restoring it from its spare copy; check the disk"
                )
                spare_files.replace_damaged(path, data)
            spare_files.update_spare(path, data, self._log)
        except OSError as error:
            self._log.error(f"state: cannot write {path} and its spare copy: {error.strerror or error}")

    def read_clusters(self) -> dict[str, bytes]:
        """Return the content of each cluster's key file, by cluster name. Files with no intact copy are skipped.

        Raises OSError if the files cannot be read.
        """
        found = {cluster: self.read(file_of(CLUSTERS, cluster)) for cluster in self._names(CLUSTERS)}
        return {cluster: content for cluster, content in found.items() if content is not None}

    def read_records(self) -> dict[str, bytes]:
        """Return the raw content of each cluster's vote record, by cluster name.

        The arbiter's core verifies the checksums. Raises OSError if the files cannot be read.
        """
        paths = {cluster: self.path / file_of(RECORDS, cluster) for cluster in self._names(RECORDS)}
        return {cluster: spare_files.read_file(path) or b"" for cluster, path in paths.items()}

    def _names(self, folder: str) -> list[str]:
        files = (self.path / folder).iterdir()
        return sorted({_cluster_of(one.stem) for one in files if one.suffixes in ([], [spare_files.SPARE])})

    async def write(self, name: str, content: bytes) -> None:
        """Replace a file with `content` and a checksum. Return once it is on disk. Raises OSError."""
        await self._run(name, lambda: spare_files.write_both(self.path / name, append_checksum(content)))

    async def write_record(self, name: str, data: bytes) -> None:
        """Replace a vote record with `data`, which already has a checksum. Return once it is on disk.

        Raises OSError on failure. The error is not logged here, because the arbiter's core logs it.
        """
        await asyncio.get_running_loop().run_in_executor(self._thread, write_durably, self.path / name, data)

    async def delete(self, name: str) -> None:
        """Delete a file if it exists. Raises OSError."""
        await self._run(name, lambda: spare_files.remove_both(self.path / name))

    async def _run(self, name: str, work: Callable[[], None]) -> None:
        """Run `work` on the writer thread. Log only the first of consecutive failures, and the next success."""
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except OSError as error:
            if not self._failing:
                self._log.error(f"state: cannot write {self.path / name}: {error.strerror or error}")
            self._failing = True
            raise
        if self._failing:
            self._failing = False
            self._log.info(f"state: {self.path} is writable again")

    def close(self) -> None:
        """Wait for all pending writes, and stop the writer thread."""
        self._thread.shutdown()


def file_of(folder: str, cluster: str) -> str:
    """Return the relative path of a cluster's file in `folder`.

    Dots in the cluster's name are escaped, so that they are not mistaken for the start of a file extension.
    """
    return f"{folder}/{cluster.replace('%', '%25').replace('/', '%2F').replace('.', '%2E')}"


def _has_checksum(data: bytes) -> bool:
    return append_checksum(data[:-CHECKSUM_BYTES]) == data


def _cluster_of(name: str) -> str:
    return name.replace("%2E", ".").replace("%2F", "/").replace("%25", "%")
