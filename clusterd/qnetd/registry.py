"""Enrolls clusters and signs their keys, for requests from the network and from the local socket."""

from __future__ import annotations

import asyncio
import shlex
import ssl
import time
from collections.abc import Callable
from contextlib import suppress

from clusterd.auth import tokens
from clusterd.control.client_errors import Conflict, Denied, Failed, NotFound, UsageError
from clusterd.qnetd.certificates import key_digest
from clusterd.qnetd.enrollment import MAX_NAME, PROVISIONAL_TIME, EnrolledCluster, ProvisionalKey, Tokens
from clusterd.qnetd.identity import Identity
from clusterd.qnetd.state import CLUSTERS, TOKENS, StateDirectory, file_of
from transport.core import Log


class Registry:
    """Tracks the enrolled clusters and the unused tokens, in memory and on disk.

    on_revoked:   called with a cluster's name after one of its keys has been revoked, even a provisional one.
    is_connected: takes a cluster's name, and returns True if a node is connected with one of its enrolled keys.
    """

    def __init__(self, identity: Identity, files: StateDirectory, log: Log) -> None:
        """Load the enrolled clusters and the unused tokens. Raises OSError if their files cannot be read."""
        self.identity = identity
        self.clusters = {name: EnrolledCluster.decode(data) for name, data in files.read_clusters().items()}
        self._tokens = Tokens.decode(files.read(TOKENS) or b"{}")
        self._files = files
        self.on_revoked: Callable[[str], None] = lambda cluster: None
        self.is_connected: Callable[[str], bool] = lambda cluster: False
        self._provisional: dict[str, ProvisionalKey] = {}  # by cluster; at most one for each token
        self._log = log
        self._changing = asyncio.Lock()  # one enrollment at a time, so that each token is used once
        self._saving = set[asyncio.Task[None]]()

    # -- connections ---------------------------------------------------------------------------------------------------

    def accepts(self, cluster: str, key: str) -> bool:
        """Return True if nodes may connect with this key. The first use of a new key revokes the previous one."""
        found = self.clusters.get(cluster)
        if found is None or key not in (found.key, *found.new_keys):
            return False
        self._drop_provisional(cluster, self._provisional.get(cluster))  # the cluster that it would replace is alive
        if key != found.key:
            self.clusters[cluster] = EnrolledCluster(found.since, key)
            self._save_later(cluster)
            if found.key:
                self._log.info(f"cluster {cluster}: a new key is in use; the previous one is revoked")
                self.on_revoked(cluster)
        return True

    def is_provisional(self, cluster: str, key: str) -> bool:
        return cluster in self._provisional and self._provisional[cluster].key == key

    def _drop_provisional(self, cluster: str, found: ProvisionalKey | None) -> None:
        """Revoke the provisional key `found`, unless it has already been removed or replaced."""
        if found is not None and self._provisional.get(cluster) is found:
            del self._provisional[cluster]
            self.on_revoked(cluster)

    def _save_later(self, cluster: str) -> None:
        """Save a cluster's keys in the background, after a new key has replaced the old one.

        A failed write is tolerated. The old key would be valid again after a restart, but only until a node uses the
        new one.
        """

        async def save() -> None:
            with suppress(Failed, KeyError):  # already logged, or just forgotten
                await self._save(cluster)

        task = asyncio.get_running_loop().create_task(save())
        self._saving.add(task)
        task.add_done_callback(self._saving.discard)

    # -- enrollment ----------------------------------------------------------------------------------------------------

    async def invite(self, ttl: float) -> tuple[str, float]:
        """Create a token that lets one cluster enroll. Return it, and the Unix time at which it expires.

        Raises Failed if it cannot be saved.
        """
        now = time.time()
        token = tokens.new_token(self.identity.fingerprint)
        self._tokens.add(token, now + ttl, now)
        await self._save_tokens()
        return token, now + ttl

    async def enroll(self, cluster: str, request: bytes, token: str) -> bytes:
        """Enroll a cluster's first key and return its certificate. A refused request does not use up the token."""
        async with self._changing:
            self._check_token(token)
            certificate = await self._enroll(cluster, request)
            self._tokens.remove(token)
            await self._save_tokens()
        self._log.info(f"cluster {cluster}: enrolled with a token")
        return certificate

    async def check(self, cluster: str, token: str, former: bytes) -> None:
        """Raise ClientError unless the token can enroll this cluster now.

        former: a certificate that this arbiter issued earlier for the same cluster name. With it, a cluster that was
                restored from a backup may replace the original cluster.
        """
        async with self._changing:
            await self._check(cluster, token, former)

    async def _check(self, cluster: str, token: str, former: bytes) -> None:
        self._check_token(token)
        _check_name(cluster)
        if cluster in self.clusters and self.clusters[cluster].key:
            is_copy = await asyncio.to_thread(self.identity.has_issued, cluster, former) if former else False
            if not is_copy:
                raise _name_in_use(cluster)
        await self._save_tokens()  # tries the disk
        if self.is_connected(cluster):
            text = f"the original cluster {cluster} is still running and uses this arbiter"
            raise Conflict(text, "power off its nodes and run the command again, or use another arbiter")

    async def enroll_provisionally(self, cluster: str, request: bytes, token: str, former: bytes) -> bytes:
        """Enroll a key provisionally, and return its certificate.

        The key is dropped unless `confirm` is called within PROVISIONAL_TIME. The same conditions apply as in
        `check`.
        """
        async with self._changing:
            self._check_token(token)
            _check_name(cluster)
            certificate, key = await self._sign(cluster, request)
            await self._check(cluster, token, former)  # last, because the original may connect meanwhile
            for name, earlier in list(self._provisional.items()):
                if name == cluster or tokens.token_digest(earlier.token) == tokens.token_digest(token):
                    self._drop_provisional(name, earlier)
            made = self._provisional[cluster] = ProvisionalKey(key, token)
            asyncio.get_running_loop().call_later(PROVISIONAL_TIME, self._drop_provisional, cluster, made)
        return certificate

    async def confirm(self, cluster: str, key: str) -> None:
        """Make a provisional key the cluster's only key. If this raises ClientError, nothing has changed."""
        async with self._changing:
            if not self.is_provisional(cluster, key):
                text = f"the setup has taken too long, or another cluster named {cluster} has connected meanwhile"
                raise Conflict(text, "run the command again")
            token = self._provisional[cluster].token
            self._check_token(token)
            enrolled = EnrolledCluster(time.time(), key)
            await self._write(file_of(CLUSTERS, cluster), enrolled.encode())
            replaced, self.clusters[cluster] = cluster in self.clusters, enrolled
            self._provisional.pop(cluster, None)
            self._tokens.remove(token)
            with suppress(Failed):  # already logged; the key is on disk, so the enrollment stands
                await self._save_tokens()
        self._log.info(f"cluster {cluster}: enrolled with a token{'; its previous keys are revoked' * replaced}")

    def _check_token(self, token: str) -> None:
        if not self._tokens.accepts(token, time.time()):
            text = "the token is unknown, has expired or was already used"
            raise Denied(text, "create a new one on the arbiter's host: clusterd-qnetd invite")

    async def enroll_new_key(self, cluster: str, request: bytes, present: str) -> bytes:
        """Enroll a replacement key for the cluster, and return its certificate. Raises ClientError on failure.

        present: the digest of the caller's current key, which the new key replaces.
        """
        async with self._changing:
            certificate = await self._enroll(cluster, request, present)
        self._log.info(f"cluster {cluster}: enrolled a new key, which becomes active with its first use")
        return certificate

    async def sign(self, cluster: str, request: bytes) -> bytes:
        """Enroll a key at the request of a local administrator, and return its certificate. Raises ClientError."""
        async with self._changing:
            certificate = await self._enroll(cluster, request)
        self._log.info(f"cluster {cluster}: enrolled by an administrator of this host")
        return certificate

    async def _enroll(self, cluster: str, request: bytes, present: str = "") -> bytes:
        """Sign the key in `request`, add it to the cluster's accepted keys, and return its certificate.

        present: the digest of the current key if the new key replaces it; otherwise "".
        """
        _check_name(cluster)
        certificate, key = await self._sign(cluster, request)
        found = self.clusters.get(cluster) or EnrolledCluster(time.time())
        if present and present != found.key:  # revoked while the request was waiting
            raise Denied("the cluster's key has just been replaced or revoked", "run: clusterctl arbiter status")
        if found.key not in ("", key) and not present:
            raise _name_in_use(cluster)
        self.clusters[cluster] = found.with_new_key(key)
        await self._save(cluster)
        return certificate

    async def _sign(self, cluster: str, request: bytes) -> tuple[bytes, str]:
        """Sign a cluster's certificate request. Return the certificate and the digest of its public key."""
        certificate = await asyncio.to_thread(self.identity.sign, cluster, request)
        return certificate, key_digest(ssl.PEM_cert_to_DER_cert(certificate.decode()))

    async def forget(self, cluster: str) -> None:
        """Revoke all keys of a cluster.

        The record of the cluster's votes is kept, because it is needed if the same cluster enrolls again. The record is
        ignored if a different cluster enrolls under the same name.

        Raises NotFound if the cluster is not enrolled. Raises Failed if its key file cannot be deleted.
        """
        async with self._changing:
            if cluster not in self.clusters:
                raise NotFound(f"no cluster named {cluster} uses this arbiter", "run: clusterd-qnetd status")
            found = self.clusters.pop(cluster)  # first, because a node that connects now could write the file again
            try:
                await self._files.delete(file_of(CLUSTERS, cluster))
            except OSError as error:
                self.clusters[cluster] = found
                raise _not_saved(error) from None
        self._log.info(f"cluster {cluster}: forgotten; all its keys are revoked")
        self.on_revoked(cluster)

    async def _save(self, cluster: str) -> None:
        await self._write(file_of(CLUSTERS, cluster), self.clusters[cluster].encode())

    async def _save_tokens(self) -> None:
        await self._write(TOKENS, self._tokens.encode())

    async def _write(self, name: str, content: bytes) -> None:
        try:
            await self._files.write(name, content)
        except OSError as error:
            raise _not_saved(error) from None


def forget_command(cluster: str) -> str:
    return f"clusterd-qnetd forget {shlex.quote(cluster)}"


def _check_name(cluster: str) -> None:
    if not 0 < len(cluster.encode()) <= MAX_NAME or not cluster.isprintable():
        raise UsageError(f"a cluster's name must be printable and have 1 to {MAX_NAME} bytes")


def _name_in_use(cluster: str) -> Conflict:
    text = f"another cluster named {cluster} already uses this arbiter, or this one has lost its key"
    return Conflict(text, f"to revoke the old key, run on the arbiter's host: {forget_command(cluster)}")


def _not_saved(error: OSError) -> Failed:
    return Failed(
        f"the arbiter cannot write to its disk: {error.strerror or error}", "see: journalctl -u clusterd-qnetd"
    )
