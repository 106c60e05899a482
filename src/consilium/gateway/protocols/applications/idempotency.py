"""Make writes idempotent: a client may repeat a request with the same `Idempotency-Key`, and it executes once.

A gateway leases the key's row while its handler runs. If it crashes or freezes, a retry at any gateway takes over the
row and resumes the ledger transactions in its outbox. Only the row's current holder can add to that outbox.

The response to a repeated request has the header `Idempotent-Replayed: true`. If the first response was erased or
exceeded 32 MiB, a repeated request gets status 410 and does not run again. Ordinary FHIR writes ignore the key.

Source: IETF draft-ietf-httpapi-idempotency-key-header.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.client.rpc import Committed
from consilium.client.session import Keep, Session
from consilium.client.transactions.outbox import Outbox
from consilium.database import Database, DatabaseTransaction
from consilium.database.leases import LeaseTable, new_holder
from consilium.gateway.protocols.applications.schema import (
    MENTIONS,
    REQUESTS,
    SCHEMA,
    STEPS,
    decrypt_response,
    encrypt_response,
)
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import LEASE_MS
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry

KEY_RETENTION_MS: Final = 24 * 3_600_000
"""How long a key is remembered after its last attempt began."""
WAIT_S: Final = 20.0
"""How long a request waits for another one with the same key. It exceeds the lease of a crashed gateway."""
RESPONSE_BYTES_MAX: Final = 32 * 1024 * 1024
SEED_BYTES: Final = 32

_LEASES: Final = LeaseTable(REQUESTS, LEASE_MS, until_column="held_until_ms", keeps_rows=True)
_WAITING: Final = Retry(first_s=0.05, max_s=0.5, within_s=WAIT_S)


class Reply(NamedTuple):
    """A handler's encoded response. An empty `content_type` means FHIR JSON whose format is negotiated later."""

    status: int
    content_type: str
    headers: dict[str, str]
    body: bytes
    patients: tuple[bytes, ...] = ()


class _Step(NamedTuple):
    transaction: bytes


class Attempt:
    """One run of a handler. This base class stores nothing, and serves requests without a key."""

    def __init__(self, seed: bytes = b"") -> None:
        self._seed = seed or secrets.token_bytes(SEED_BYTES)

    def secret(self, name: str) -> bytes:
        """Return 32 bytes that are the same in every attempt of a request."""
        return hmac.digest(self._seed, rows.utf8(name), "sha256")

    async def once[T](
        self, session: Session, step: str, perform: Callable[[Keep], Awaitable[T]]
    ) -> T | Committed:
        """Resume the step's saved transaction. If there is none, or it had no effect, call `perform`."""

        async def save(entry: _Step) -> None:
            await self._save(step, entry.transaction)

        outbox = Outbox[_Step](session, save)
        saved_transaction = await self._load(step)
        if (
            saved_transaction is not None
            and (committed := await outbox.resume(_Step(saved_transaction))) is not None
        ):
            return committed
        return await outbox.run(perform, _Step)

    async def finish(self, reply: Reply) -> None:
        """Store the response for later retries."""

    async def _load(self, step: str) -> bytes | None:
        return None

    async def _save(self, step: str, signed_transaction: bytes) -> None:
        """Save a step's transaction before it is submitted."""


class _StoredAttempt(Attempt):
    def __init__(
        self, database: Database, request_id: bytes, holder_id: str, seed: bytes, until_ms: int
    ) -> None:
        super().__init__(seed)
        self._database = database
        self._request_id = request_id
        self._holder = holder_id
        self._until_ms = until_ms
        self._is_held = sa.and_(REQUESTS.c.id == request_id, REQUESTS.c.holder == holder_id)
        self._is_finished = False

    async def finish(self, reply: Reply) -> None:
        await self._database.run(self._finish, reply)
        self._is_finished = True

    @asynccontextmanager
    async def leased(self) -> AsyncIterator[None]:
        """Keep the lease while the handler runs, and release it for a retry unless the response is stored."""
        try:
            async with _LEASES.renewing(self._database, self._request_id, self._holder):
                yield
        finally:
            if not self._is_finished:
                with suppress(Refused):  # The lease then expires.
                    await self._database.run(_LEASES.release, self._database, self._request_id, self._holder)

    async def _load(self, step: str) -> bytes | None:
        def load() -> bytes | None:
            is_step = STEPS.c.step == self._database.lookup("routes.step", step)
            with self._database.read() as transaction:
                row = rows.first(transaction, STEPS, STEPS.c.request == self._request_id, is_step)
                return None if row is None else transaction.decrypt(row.value)

        return await self._database.query(load)

    async def _save(self, step: str, signed_transaction: bytes) -> None:
        def save() -> None:
            with self._database.write() as transaction:
                self._require_held(transaction)
                key = {"request": self._request_id, "step": self._database.lookup("routes.step", step)}
                ciphertext = transaction.encrypt(None, signed_transaction)
                transaction.upsert(STEPS, {**key, "value": ciphertext, "until_ms": self._until_ms})

        await self._database.write_grouped(save)

    def _finish(self, reply: Reply) -> None:
        with self._database.write() as transaction:
            should_store = not self._require_held(transaction) and len(reply.body) <= RESPONSE_BYTES_MAX
            patients = {self._database.patient_ref(patient) for patient in reply.patients}
            response = None
            if should_store and all(transaction.admits(MENTIONS, patient) for patient in patients):
                encoded_reply = msgspec.msgpack.encode(reply)
                response = encrypt_response(
                    transaction, self._request_id, encoded_reply, patients, self._until_ms
                )
            values = {"seed": None, "response": response, "names_patients": bool(reply.patients)}
            transaction.execute(REQUESTS.update().where(self._is_held).values(values))
            transaction.execute(STEPS.delete().where(STEPS.c.request == self._request_id))

    def _require_held(self, transaction: DatabaseTransaction) -> bool:
        """Check that no retry has taken over. Return whether an erasure has happened since this attempt began."""
        if (row := rows.first(transaction, REQUESTS, self._is_held)) is None:
            raise Refused("gateway.in_progress")
        return bool(row.is_erased)


class IdempotentRequests:
    """The requests that had an idempotency key. The constructor and `sweep` block."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    async def run(
        self, key: bytes, fingerprint: bytes, handle: Callable[[Attempt], Awaitable[Reply]]
    ) -> tuple[Reply, bool]:
        """Return a request's response, and whether it is a replay. `key` must include the caller.

        Raises:
            Refused: `gateway.key_reused`, `gateway.in_progress`, `gateway.response_gone`, or as `handle`.
        """
        request_id = self._database.lookup("routes.request", key)
        fingerprint = self._database.lookup("routes.fingerprint", fingerprint)
        async for _ in _WAITING.schedule():
            reply_or_attempt = await self._database.run(self._begin, request_id, fingerprint)
            if isinstance(reply_or_attempt, Reply):
                return reply_or_attempt, True
            if reply_or_attempt is not None:
                async with reply_or_attempt.leased():
                    reply = await handle(reply_or_attempt)
                    if reply.status < 500:
                        await reply_or_attempt.finish(reply)
                return reply, False
        raise Refused("gateway.in_progress")

    def sweep(self) -> None:
        """Delete the expired keys."""
        for table in (REQUESTS, STEPS, MENTIONS):
            rows.delete_expired(self._database, table, wall_ms())

    def _begin(self, request_id: bytes, fingerprint: bytes) -> Reply | _StoredAttempt | None:
        """Return the stored response, or take the lease. Return None if another attempt has the lease."""
        with self._database.write() as transaction:
            now_ms, holder_id = wall_ms(), new_holder()
            row = rows.first(transaction, REQUESTS, REQUESTS.c.id == request_id, REQUESTS.c.until_ms > now_ms)
            until_ms = now_ms + KEY_RETENTION_MS
            if row is None:
                seed = secrets.token_bytes(SEED_BYTES)
                for table in (STEPS, MENTIONS):
                    transaction.execute(table.delete().where(table.c.request == request_id))
            elif row.fingerprint != fingerprint:
                raise Refused("gateway.key_reused")
            elif row.seed is None:
                if not (
                    encoded_reply := row.response and decrypt_response(transaction, request_id, row.response)
                ):
                    raise Refused("gateway.response_gone")
                return msgspec.msgpack.decode(encoded_reply, type=Reply)
            elif _LEASES.holder_of(transaction, request_id) is not None:
                return None
            else:
                seed = transaction.decrypt(row.seed)
                transaction.execute(
                    STEPS.update().where(STEPS.c.request == request_id).values(until_ms=until_ms)
                )
            values = {
                "id": request_id,
                "fingerprint": fingerprint,
                **_LEASES.columns(holder_id),
                "seed": transaction.encrypt(None, seed),
                "response": None,
                "names_patients": False,
                "is_erased": False,
                "until_ms": until_ms,
            }
            transaction.upsert(REQUESTS, values)
        return _StoredAttempt(self._database, request_id, holder_id, seed, until_ms)
