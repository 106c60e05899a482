"""Store and serve private data according to the state objects that reference it
(`contracts.kernel.private_data_kinds`).

Data is accepted once certified state references its digest, and is stored in the vault. It is served to readers
that the object lists in both the certified and the newest state, after a freshness check. The response is encrypted
for a key in the request, so replaying a request gains nothing.

A guarded reader must also supply a passcode proof, which is checked against the start of the data. Wrong attempts
are counted durably before the response is sent. After TRIES_MAX, guarded readers are locked out.

Concurrent requests are checked and stored in batches (`runtime.batch_executor`).
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from consilium.client.rpc.private_data_calls import (
    CHECK_BYTES,
    THING_LETTER_BYTES_MAX,
    TRIES_MAX,
    check_of,
    from_vault,
    in_vault,
    letter_digest,
    request_digest,
    seal_response,
)
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ledger.block import Header
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.private_data.api import FetchResult
from consilium.node.services.private_data.peer_messages import Copy, LetterRequest
from consilium.runtime.batch_executor import BatchExecutor, call_each
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import VAULT, in_vault_thread
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataEntry, PrivateDataIndex

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the requester and the node."""
REFERENCE_WAIT_S: Final = 5.0
"""How long to wait for the local chain to reference the data, because the requester's node may be ahead."""
LETTERS: Final = "letters"
"""The name of the thread pool for state checks."""
OWN_LETTER_BYTES_MAX: Final = THING_LETTER_BYTES_MAX
"""The size limit for private data that a patient stores, or that is stored with the referencing state object's own key.

It is small because it counts against an institution's quota: the patient's sponsor, or the first institution among
the readers.
"""
READ_AT_ONCE: Final = 4
"""The number of concurrent read batches, because an object store is slow but parallel."""

_Right = Callable[[LetterKind, StateReader, bytes, bytes, int], bool]
"""A permission check on private data: `LetterKind.may_read`, or `LetterKind.may_try` for a reader who needs a passcode.
"""


class Ledger(Protocol):
    """The chain data that this service reads. Methods block on disk I/O."""

    def tip(self) -> Header: ...

    def tip_state(self) -> StateReader: ...

    def certified(self, key: bytes) -> bytes | None: ...


class _StoreRequest(NamedTuple):
    """Private data to store, with the institution whose quota it counts against and the state object that it is bound
    to, if any. The fields match those of `PrivateDataEntry`.
    """

    digest: bytes
    letter: bytes
    institution: bytes
    object_key: bytes


class PrivateDataService:
    """The local private data service.

    `kinds` returns the contracts' private data types, `confirm` runs a freshness check, and `next_block` returns
    the next block's event.
    """

    def __init__(
        self,
        *,
        chain_id: bytes,
        ledger: Ledger,
        kinds: Callable[[], Sequence[LetterKind]],
        vault: EnvelopeStore,
        index: PrivateDataIndex,
        clock: NodeClock,
        confirm: Callable[[], Awaitable[None]],
        next_block: Callable[[], asyncio.Event],
    ) -> None:
        self._chain_id = chain_id
        self._ledger = ledger
        self._kinds = kinds
        self._vault = vault
        self._index = index
        self._clock = clock
        self._confirm = confirm
        self._next_block = next_block
        self._passcode_lock = threading.Lock()
        """Serialises passcode checks, because concurrent guesses would all be checked before any was counted."""
        self._check_executor = BatchExecutor[Callable[[], Any], Any](LETTERS, "rpc.busy", call_each)
        self._store_executor = BatchExecutor[_StoreRequest, None](VAULT, "rpc.busy", self._store_batch)
        self._read_executor = BatchExecutor[Callable[[], FetchResult], FetchResult](
            VAULT, "rpc.busy", call_each, concurrency=READ_AT_ONCE
        )

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Durably store private data. Raises Refused `letters.*`, `identity.*`, `vault.*`."""
        if letter_digest(letter) != request.digest:
            raise Refused("letters.damaged", request.digest.hex())
        institution, object_key = await self._check_when_referenced(
            partial(self._authorize_store, request, len(letter))
        )
        await self._store_executor.submit(_StoreRequest(request.digest, letter, institution, object_key))

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> FetchResult:
        """Return private data, encrypted for the public key `reply_to`, which the request's signature covers.

        Raises Refused `letters.*`, `identity.*`, `vault.*`, `custodian.stale`.
        """
        # Most requests from peers miss, so check locally before the freshness check.
        reader = await self._check_when_referenced(partial(self._authorize_fetch, request, reply_to))
        await self._confirm()
        return await self._read_executor.submit(partial(self._read_and_encrypt, request, reader, reply_to))

    def holds(self, digests: Sequence[bytes]) -> list[bool]:
        """Return whether each item is stored here. This method blocks."""
        index_entries = (self._index.find(digest) for digest in digests)
        return [entry is not None and self._vault.has(entry.envelope) for entry in index_entries]

    async def read_copy(self, digest: bytes, object_key: bytes) -> Copy | None:
        """Return an item for another node to store, or None if it is missing or unreadable here."""
        return await in_vault_thread(self._read_copy, digest, object_key)

    async def keep_copy(self, copy: Copy, institution: bytes) -> None:
        """Durably store a peer's copy under the quota of `institution`. Raises Refused `letters.*`, `vault.*`."""
        digest = letter_digest(copy.data)
        await self._check_when_referenced(partial(self._authorize_copy, copy.object_key, digest))
        if (await in_vault_thread(self.holds, [digest]))[0]:
            return  # A peer's list of attempts must not lock the data that this node already guards.
        # The attempts are stored first, so that a new copy never unlocks the data.
        for attempt_hash in copy.wrong_answers:
            await in_vault_thread(self._index.wrong_answers, digest, attempt_hash)
        await self._store_executor.submit(
            _StoreRequest(digest, copy.data, institution, copy.object_key if copy.is_bound else b"")
        )

    async def _check_when_referenced[T](self, check: Callable[[], T]) -> T:
        """Run a check, and retry it after each block while the state does not yet reference the data."""
        deadline_s = asyncio.get_running_loop().time() + REFERENCE_WAIT_S
        while True:
            next_block = self._next_block()
            try:
                check_result: T = await self._check_executor.submit(check)
            except Refused as refusal:
                if refusal.code != "letters.not_named":
                    raise
                unreferenced_error = refusal
            else:
                return check_result
            try:
                async with asyncio.timeout_at(deadline_s):
                    await next_block.wait()
            except TimeoutError:
                raise unreferenced_error from None

    # Blocking helpers

    def _verify_request(self, request: LetterRequest, method: str, payload: bytes) -> bytes:
        """Verify a request, and return the requester: an identity, or a key that acts on its own behalf."""
        now_ms, requester, key = self._clock(), request.asker, request.key
        if self._clock.apart_ms(request.time_ms) > CLOCK_MS_MAX:
            raise Refused(
                "letters.stale_request", f"the request was signed at {request.time_ms} ms; it is {now_ms} ms"
            )
        if requester is not None:
            problem = identity.key_standing(self._ledger.tip_state(), requester, key, now_ms)
            if problem is not None:
                raise Refused(problem, requester.hex())
        signed_digest = request_digest(
            self._chain_id, method, request.thing, request.digest, requester, key, request.time_ms, payload
        )
        if not verify(key, signed_digest, request.signature):
            raise Refused("letters.bad_signature", key.hex())
        return requester or key

    def _authorize_store(self, request: LetterRequest, size_bytes: int) -> tuple[bytes, bytes]:
        """Authorise storing private data, and return the institution whose quota it counts against and the state key
        that it is bound to.

        Only passcode-protected data is bound to one state object. Otherwise the holder of a share link could reference
        the data from another object and guess the passcode without limit.
        """
        state, sender = self._ledger.tip_state(), self._verify_request(request, "letters.leave", b"")
        if request.asker is None:
            return self._authorize_key_holder(request, size_bytes, state), b""
        account = identity.IDENTITIES.get(state, sender)
        is_patient = account is not None and account.kind == identity.PATIENT
        institution = account.sponsor if account is not None and is_patient else institution_of(state, sender)
        if institution is None:
            raise Refused("letters.not_a_member", request.key.hex())
        certified_state = _CertifiedState(self._ledger)
        self._require_referenced(request, certified_state)
        is_guarded = any(
            data_type.guarded
            for data_type in self._referencing_kinds(request.thing, request.digest, certified_state)
        )
        if is_patient and not self._has_right(LetterKind.may_read, request, sender, certified_state):
            raise Refused("letters.not_a_member", request.key.hex())
        if is_patient and size_bytes > OWN_LETTER_BYTES_MAX:
            raise Refused(
                "letters.bad_size",
                f"{size_bytes} bytes; a patient's private data can have at most {OWN_LETTER_BYTES_MAX}",
            )
        return institution, request.thing if is_guarded else b""

    def _authorize_key_holder(self, request: LetterRequest, size_bytes: int, state: StateReader) -> bytes:
        """Authorise a request that is signed with the referencing state object's own key, and return the institution
        whose quota the data counts against.
        """
        certified_state = _CertifiedState(self._ledger)
        self._require_referenced(request, certified_state)
        for data_type in self._referencing_kinds(request.thing, request.digest, certified_state):
            readers = data_type.readers_of(certified_state, request.thing[len(data_type.slot.prefix) :])
            members = (
                reader
                for reader in readers
                if len(reader) == ID_BYTES and institution_of(state, reader) == reader
            )
            institution = next(members, None)
            if institution is None or request.key not in readers or data_type.guarded:
                continue
            if size_bytes > OWN_LETTER_BYTES_MAX:
                raise Refused("letters.bad_size", f"{size_bytes} bytes; at most {OWN_LETTER_BYTES_MAX}")
            return institution
        raise Refused("letters.not_a_member", request.key.hex())

    def _authorize_copy(self, object_key: bytes, digest: bytes) -> None:
        """Require that certified state references the item, and that its patient is not erased."""
        state = _CertifiedState(self._ledger)
        for data_type in self._referencing_kinds(object_key, digest, state):
            if data_type.patient is None:
                return
            patient = getattr(data_type.slot.decode(state.get(object_key) or b""), data_type.patient)
            if patient is None or self._ledger.tip_state().get(ERASED_PATIENTS.prefix + patient) is None:
                return
        raise Refused("letters.not_named", digest.hex())

    def _read_copy(self, digest: bytes, object_key: bytes) -> Copy | None:
        index_entry = self._index.find(digest)
        try:
            vault_bytes = None if index_entry is None else self._vault.get(index_entry.envelope)
        except Refused:  # The vault's scrub reports damage, and the next check tries again.
            return None
        if index_entry is None or vault_bytes is None:
            return None
        return Copy(
            index_entry.state_key or object_key,
            from_vault(vault_bytes),
            bool(index_entry.state_key),
            sorted(self._index.wrong_answer_hashes(digest))[:TRIES_MAX],
        )

    def _authorize_fetch(self, request: LetterRequest, reply_to: bytes) -> bytes:
        """Return the requester, if the data is stored here and they may read it."""
        reader = self._verify_request(request, "letters.fetch", reply_to + (request.answer or b""))
        certified_state = _CertifiedState(self._ledger)
        self._require_referenced(request, certified_state)
        self._require_readable(request, reader, certified_state)
        return reader

    def _require_referenced(self, request: LetterRequest, state: StateReader) -> None:
        if not self._referencing_kinds(request.thing, request.digest, state):
            raise Refused("letters.not_named", request.digest.hex())

    def _referencing_kinds(self, object_key: bytes, digest: bytes, state: StateReader) -> list[LetterKind]:
        """Return the private data types under which the state object references this digest."""
        time_ms = self._time_ms()
        return [
            data_type
            for data_type in self._kinds()
            if (key_suffix := _key_suffix(data_type, object_key)) is not None
            and data_type.named(state, key_suffix, time_ms) == digest
        ]

    def _has_right(
        self, grants_right: _Right, request: LetterRequest, reader: bytes, state: StateReader
    ) -> bool:
        """Return whether the state object that references the private data gives `reader` the permission that
        `grants_right` checks.
        """
        time_ms = self._time_ms()
        return any(
            grants_right(data_type, state, request.thing[len(data_type.slot.prefix) :], reader, time_ms)
            for data_type in self._referencing_kinds(request.thing, request.digest, state)
        )

    def _require_readable(
        self, request: LetterRequest, reader: bytes, certified_state: StateReader
    ) -> tuple[PrivateDataEntry, bool]:
        """Check that the reader is listed and the data is stored here.

        Return its entry and whether a passcode is needed.
        """
        # Honour a revocation in the newest block, even if it is not certified yet.
        states = (certified_state, self._ledger.tip_state())
        may_read = all(self._has_right(LetterKind.may_read, request, reader, state) for state in states)
        if not may_read and not all(
            self._has_right(LetterKind.may_try, request, reader, state) for state in states
        ):
            raise Refused("letters.not_yours", reader.hex())
        index_entry = self._index.find(request.digest)
        if index_entry is None:
            raise Refused("letters.not_here", request.digest.hex())
        if index_entry.state_key not in (b"", request.thing):
            raise Refused("letters.not_yours", reader.hex())
        return index_entry, not may_read

    def _read_and_encrypt(self, request: LetterRequest, reader: bytes, reply_to: bytes) -> FetchResult:
        private_bytes, is_guarded = self._read_data(request, reader)
        if is_guarded:
            with self._passcode_lock:
                tries_left = self._tries_left(request, private_bytes)
            if tries_left is not None:
                return FetchResult(None, tries_left)
        return FetchResult(seal_response(reply_to, private_bytes))

    def _read_data(self, request: LetterRequest, reader: bytes) -> tuple[bytes, bool]:
        """Return the data, and whether this reader needs a passcode."""
        index_entry, is_guarded = self._require_readable(request, reader, _CertifiedState(self._ledger))
        vault_bytes = self._vault.get(index_entry.envelope)
        if vault_bytes is None:
            raise Refused("letters.not_here", request.digest.hex())
        return from_vault(vault_bytes), is_guarded

    def _tries_left(self, request: LetterRequest, private_bytes: bytes) -> int | None:
        """Return None if the passcode is correct and the data is not locked, and otherwise the remaining tries."""
        tries_left = TRIES_MAX - self._index.wrong_answers(request.digest)
        if tries_left <= 0 or request.answer is None:  # A missing passcode does not count as a guess.
            return max(0, tries_left)
        passcode_check = check_of(request.answer)
        if passcode_check == private_bytes[:CHECK_BYTES]:
            return None
        return max(0, TRIES_MAX - self._index.wrong_answers(request.digest, passcode_check))

    def _store_batch(self, requests: Sequence[_StoreRequest]) -> list[Refused | None]:
        """Store several items in one write. If the vault rejects it, retry them individually."""
        outcomes = call_each([partial(self._add_to_index, request) for request in requests])
        vault_entries = [outcome for outcome in outcomes if isinstance(outcome, tuple)]
        if vault_entries:
            try:
                self._vault.put_many(vault_entries)
            except Refused as refusal:
                if len(requests) == 1:
                    return [refusal]
                return [outcome for request in requests for outcome in self._store_batch([request])]
        return [outcome if isinstance(outcome, Refused) else None for outcome in outcomes]

    def _add_to_index(self, request: _StoreRequest) -> tuple[bytes, bytes] | None:
        """Index an item and return its vault entry, or None if the vault already has it."""
        index_entry = self._index.find(request.digest)
        if index_entry is not None and self._vault.has(index_entry.envelope):
            return None
        envelope_digest, vault_bytes = in_vault(request.letter)
        # If the vault write then fails, the index entry remains until a retry repairs it or the sweep removes it.
        self._index.add(
            request.digest,
            PrivateDataEntry(envelope_digest, request.institution, len(request.letter), request.object_key),
        )
        return envelope_digest, vault_bytes

    def _time_ms(self) -> int:
        return max(self._clock(), self._ledger.tip().time_ms)


class _CertifiedState:
    """A state reader that verifies each value against the newest header, and caches the result."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._values_by_key: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self._values_by_key:
            self._values_by_key[key] = self._ledger.certified(key)
        return self._values_by_key[key]


def _key_suffix(data_type: LetterKind, key: bytes) -> bytes | None:
    """Return the state key without the type's prefix, or None if the key is not of that type."""
    prefix, suffix_length = data_type.slot.prefix, sum(data_type.slot.parts)
    return key[len(prefix) :] if key.startswith(prefix) and len(key) == len(prefix) + suffix_length else None
