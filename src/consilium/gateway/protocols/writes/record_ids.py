"""Choose the ledger ids of a request's records, so that a retry finds them but a guess does not (docs/adr/0234).

For example, an EHR posts the same Condition for Ada twice. Both requests derive one id from her secret, which her
erasure destroys. A new patient has no secret yet, so her ids derive from a random seed that the queue stores with them.
"""

from __future__ import annotations

import asyncio
import hashlib
from functools import cached_property
from typing import Final

from consilium.client.session import Session, new_id
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import identity
from consilium.database import Database, patient_secrets
from consilium.gateway.protocols.writes.steps import Step
from consilium.ingest.queue.api import AcceptedRecord, IngestionQueue, RetrySeed
from consilium.ledger import codec
from consilium.ledger.errors import Refused

CACHED_SECRETS_MAX: Final = 20_000
SECRETS_CACHED_S: Final = 300.0


class SecretCache:
    """The patients' secrets for record ids. The cache saves two queries for each request.

    A timer empties it, so that an idle gateway does not keep an erased patient's secret.
    """

    def __init__(self, database: Database) -> None:
        self.database = database
        self._secrets: dict[bytes, bytes] = {}

    async def get(self, session: Session, patient: bytes) -> bytes | None:
        """Return a patient's secret, or None if the account is unknown or erased."""
        secret = self._secrets.get(patient) or await self.database.query_grouped(self._derive, patient, False)
        # A request can name any id, and an invented one must not get a key.
        if secret is None and await session.state(identity.IDENTITIES, patient) is not None:
            secret = await self.database.run(self._derive, patient, True)
        if secret is not None and len(self._secrets) < CACHED_SECRETS_MAX:
            if not self._secrets:
                asyncio.get_running_loop().call_later(SECRETS_CACHED_S, self._secrets.clear)
            self._secrets[patient] = secret
        return secret

    def _derive(self, patient: bytes, may_create: bool) -> bytes | None:
        if not may_create:
            return patient_secrets.existing(self.database, patient_secrets.RECORD_IDS, patient)
        try:
            with self.database.read() as transaction:
                return patient_secrets.derive(transaction, patient_secrets.RECORD_IDS, patient)
        except Refused as refusal:
            if refusal.code != "database.erased":
                raise
            return None


class RequestIds:
    """The record ids of one request. `digest` identifies the request's writer and bytes."""

    def __init__(self, secrets: SecretCache, queue: IngestionQueue, session: Session, digest: bytes) -> None:
        self._cache, self._queue, self._session, self._digest = secrets, queue, session, digest
        self._lookup = secrets.database.lookup
        self._secrets: dict[bytes | None, bytes | None] = {None: None}
        self._stored_seed: bytes | None = None

    async def is_retry(self, step: Step, legacy_batch_key: bytes) -> bool:
        """Return whether the queue has accepted the request of this create before. A new request needs one query."""
        record_ids = await self._candidates(step, "writes.record", step.request.index or 0, 0)
        if not await self._queue.knows(legacy_batch_key, self._seed_key, *record_ids):
            return False
        if (stored_seed := await self._queue.find(self._seed_key)) is not None:
            self._stored_seed = stored_seed.record
        return True

    async def for_create(
        self, step: Step, repeat: int, *, is_retry: bool
    ) -> tuple[bytes, AcceptedRecord | None]:
        """Return the id of a create's record, and the record if the queue already has it."""
        parts = ("writes.record", step.request.index or 0, repeat)
        if is_retry and (match := await self._first_queued(await self._candidates(step, *parts))):
            return match
        secret = await self._secret_of(step) or self._stored_seed
        if secret is None:
            step.retry_seed, secret = self._new_seed, self._new_seed.value
        return self._derive(secret, *parts), None

    async def for_change(self, step: Step, previous_id: bytes) -> tuple[bytes, AcceptedRecord | None]:
        """Return the id of the version that follows `previous_id`, and the record if the queue already has it."""
        record_ids = await self._candidates(step, "writes.change", previous_id, step.number)
        if await self._queue.knows(b"", *record_ids) and (match := await self._first_queued(record_ids)):
            return match
        return record_ids[0] if await self._secret_of(step) else new_id(), None

    @cached_property
    def _seed_key(self) -> bytes:
        return self._lookup("writes.seed", self._digest)

    @cached_property
    def _new_seed(self) -> RetrySeed:
        return RetrySeed(self._seed_key, new_id())

    async def _secret_of(self, step: Step) -> bytes | None:
        if step.patient is not None and step.patient not in self._secrets:
            self._secrets[step.patient] = await self._cache.get(self._session, step.patient)
        return self._secrets[step.patient]

    async def _candidates(self, step: Step, purpose: str, *parts: bytes | int) -> list[bytes]:
        """Return the ids that an earlier attempt may have used. The last is that of releases up to 0.4.0."""
        secrets = filter(None, (self._stored_seed, await self._secret_of(step)))
        record_ids = [self._derive(secret, purpose, *parts) for secret in secrets]
        return [*record_ids, self._lookup(purpose, self._digest, *parts)]

    async def _first_queued(self, record_ids: list[bytes]) -> tuple[bytes, AcceptedRecord] | None:
        for record_id in record_ids:
            if (queued_record := await self._queue.find(record_id)) is not None:
                return record_id, queued_record
        return None

    def _derive(self, secret: bytes, *parts: str | bytes | int) -> bytes:
        return hashlib.blake2b(
            codec.encode((self._digest, *parts)), key=secret, digest_size=ID_BYTES
        ).digest()
