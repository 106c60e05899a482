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
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from consilium.client.crypto import boxes
from consilium.client.rpc.private_data_calls import (
    CHECK_BYTES,
    THING_LETTER_BYTES_MAX,
    TRIES_MAX,
    check_of,
    from_vault,
    in_vault,
    letter_digest,
    request_digest,
)
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import institution_of
from consilium.ledger.block import Header
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.private_data.api import FetchResult
from consilium.node.services.private_data.peer_messages import LetterRequest
from consilium.runtime.batch_executor import BatchExecutor, each
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import VAULT
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataEntry, PrivateDataIndex

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the requester and the node."""
NAMED_WAIT_S: Final = 5.0
"""How long to wait for the local chain to reference the data, because the requester's node may be ahead."""
LETTERS: Final = "letters"
"""The name of the thread pool for state checks."""
OWN_LETTER_BYTES_MAX: Final = THING_LETTER_BYTES_MAX
"""The size limit for data from patients and object key holders.

It is small because it counts against an institution's quota: the patient's sponsor, or the first institution among
the readers.
"""
READ_AT_ONCE: Final = 4
"""The number of concurrent read batches, because an object store is slow but parallel."""

_T = TypeVar("_T")
_Right = Callable[[LetterKind, StateReader, bytes, bytes, int], bool]
"""`LetterKind.may_read` or `LetterKind.may_try`."""


class Ledger(Protocol):
    """The chain data that this service reads. Methods block on disk I/O."""

    def tip(self) -> Header: ...

    def tip_state(self) -> StateReader: ...

    def certified(self, key: bytes) -> bytes | None: ...


class _StoreRequest(NamedTuple):
    """Private data to store, with the institution that it is charged to and its bound state object, as in
    `PrivateDataEntry`.
    """

    digest: bytes
    letter: bytes
    institution: bytes
    thing: bytes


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
        self._trying = threading.Lock()
        """Serialises passcode checks, because concurrent guesses would all be checked before any was counted."""
        self._looking = BatchExecutor[Callable[[], Any], Any](LETTERS, "rpc.busy", each)
        self._keeping = BatchExecutor[_StoreRequest, None](VAULT, "rpc.busy", self._keep)
        self._reading = BatchExecutor[Callable[[], FetchResult], FetchResult](
            VAULT, "rpc.busy", each, at_once=READ_AT_ONCE
        )

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Durably store private data. Raises Refused `letters.*`, `identity.*`, `vault.*`."""
        if letter_digest(letter) != request.digest:
            raise Refused("letters.damaged", request.digest.hex())
        institution, thing = await self._named(partial(self._sender, request, len(letter)))
        await self._keeping.ask(_StoreRequest(request.digest, letter, institution, thing))

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> FetchResult:
        """Return private data, encrypted for the X25519 key `reply_to`, which the request's signature covers.

        Raises Refused `letters.*`, `identity.*`, `vault.*`, `custodian.stale`.
        """
        # Most requests from peers miss, so check locally before the freshness check.
        reader = await self._named(partial(self._reader, request, reply_to))
        await self._confirm()
        return await self._reading.ask(partial(self._sealed, request, reader, reply_to))

    async def _named(self, question: Callable[[], _T]) -> _T:
        """Run a check, and retry it after each block while the state does not yet reference the data."""
        end_s = asyncio.get_running_loop().time() + NAMED_WAIT_S
        while True:
            next_block = self._next_block()
            try:
                found: _T = await self._looking.ask(question)
            except Refused as refusal:
                if refusal.code != "letters.not_named":
                    raise
                unnamed = refusal
            else:
                return found
            try:
                async with asyncio.timeout_at(end_s):
                    await next_block.wait()
            except TimeoutError:
                raise unnamed from None

    # Blocking helpers

    def _require(self, request: LetterRequest, method: str, payload: bytes) -> bytes:
        """Verify a request, and return the requester: an identity, or a key that acts on its own behalf."""
        now_ms, asker, key = self._clock(), request.asker, request.key
        if self._clock.apart_ms(request.time_ms) > CLOCK_MS_MAX:
            raise Refused("letters.stale_request", f"asked at {request.time_ms} ms; it is {now_ms} ms")
        if asker is not None:
            problem = identity.key_standing(self._ledger.tip_state(), asker, key, now_ms)
            if problem is not None:
                raise Refused(problem, asker.hex())
        signed = request_digest(
            self._chain_id, method, request.thing, request.digest, asker, key, request.time_ms, payload
        )
        if not verify(key, signed, request.signature):
            raise Refused("letters.bad_signature", key.hex())
        return asker or key

    def _sender(self, request: LetterRequest, size: int) -> tuple[bytes, bytes]:
        """Return the institution to charge, and for guarded data the only object that it is bound to.

        Otherwise a link holder could reference the data from another object and guess the passcode without limit.
        """
        state, sender = self._ledger.tip_state(), self._require(request, "letters.leave", b"")
        if request.asker is None:
            return self._from_home(request, size, state), b""
        known = identity.IDENTITIES.get(state, sender)
        is_patient = known is not None and known.kind == identity.PATIENT
        institution = known.sponsor if known is not None and is_patient else institution_of(state, sender)
        if institution is None:
            raise Refused("letters.not_a_member", request.key.hex())
        certified = _Certified(self._ledger)
        self._require_named(request, certified)
        is_guarded = any(kind.guarded for kind in self._naming(request, certified))
        if is_patient and not self._may(LetterKind.may_read, request, sender, certified):
            raise Refused("letters.not_a_member", request.key.hex())
        if is_patient and size > OWN_LETTER_BYTES_MAX:
            raise Refused(
                "letters.bad_size",
                f"{size} bytes; a patient's private data can have at most {OWN_LETTER_BYTES_MAX}",
            )
        return institution, request.thing if is_guarded else b""

    def _from_home(self, request: LetterRequest, size: int, state: StateReader) -> bytes:
        """Return the institution to charge for data stored with the state object's own key."""
        certified = _Certified(self._ledger)
        self._require_named(request, certified)
        for kind in self._naming(request, certified):
            readers = kind.readers_of(certified, request.thing[len(kind.slot.prefix) :])
            members = (one for one in readers if len(one) == ID_BYTES and institution_of(state, one) == one)
            institution = next(members, None)
            if institution is None or request.key not in readers or kind.guarded:
                continue
            if size > OWN_LETTER_BYTES_MAX:
                raise Refused("letters.bad_size", f"{size} bytes; at most {OWN_LETTER_BYTES_MAX}")
            return institution
        raise Refused("letters.not_a_member", request.key.hex())

    def _reader(self, request: LetterRequest, reply_to: bytes) -> bytes:
        """Return the requester, if the data is stored here and they may read it."""
        reader = self._require(request, "letters.fetch", reply_to + (request.answer or b""))
        certified = _Certified(self._ledger)
        self._require_named(request, certified)
        self._require_here(request, reader, certified)
        return reader

    def _require_named(self, request: LetterRequest, state: StateReader) -> None:
        if not self._naming(request, state):
            raise Refused("letters.not_named", request.digest.hex())

    def _naming(self, request: LetterRequest, state: StateReader) -> list[LetterKind]:
        """Return the private data types under which the state object references this digest."""
        time_ms = self._time_ms()
        return [
            kind
            for kind in self._kinds()
            if (place := _place(kind, request.thing)) is not None
            and kind.named(state, place, time_ms) == request.digest
        ]

    def _may(self, how: _Right, request: LetterRequest, reader: bytes, state: StateReader) -> bool:
        """Return whether the state object grants this reader the right `how`."""
        time_ms = self._time_ms()
        return any(
            how(kind, state, request.thing[len(kind.slot.prefix) :], reader, time_ms)
            for kind in self._naming(request, state)
        )

    def _require_here(
        self, request: LetterRequest, reader: bytes, certified: StateReader
    ) -> tuple[PrivateDataEntry, bool]:
        """Check that the reader is listed and the data is stored here.

        Return its entry and whether a passcode is needed.
        """
        # Honour a revocation in the newest block, even if it is not certified yet.
        states = (certified, self._ledger.tip_state())
        is_free = all(self._may(LetterKind.may_read, request, reader, state) for state in states)
        if not is_free and not all(self._may(LetterKind.may_try, request, reader, state) for state in states):
            raise Refused("letters.not_yours", reader.hex())
        known = self._index.find(request.digest)
        if known is None:
            raise Refused("letters.not_here", request.digest.hex())
        if known.thing not in (b"", request.thing):
            raise Refused("letters.not_yours", reader.hex())
        return known, not is_free

    def _sealed(self, request: LetterRequest, reader: bytes, reply_to: bytes) -> FetchResult:
        letter, is_guarded = self._found(request, reader)
        if is_guarded:
            with self._trying:
                tries_left = self._tries_left(request, letter)
            if tries_left is not None:
                return FetchResult(None, tries_left)
        return FetchResult(boxes.seal_to(reply_to, letter))

    def _found(self, request: LetterRequest, reader: bytes) -> tuple[bytes, bool]:
        """Return the data, and whether this reader needs a passcode."""
        known, is_guarded = self._require_here(request, reader, _Certified(self._ledger))
        kept = self._vault.get(known.envelope)
        if kept is None:
            raise Refused("letters.not_here", request.digest.hex())
        return from_vault(kept), is_guarded

    def _tries_left(self, request: LetterRequest, letter: bytes) -> int | None:
        """Return None if the passcode is correct and the data is not locked, and otherwise the remaining tries."""
        tries_left = TRIES_MAX - self._index.wrong_answers(request.digest)
        if tries_left <= 0 or request.answer is None:  # A missing passcode does not count as a guess.
            return max(0, tries_left)
        said = check_of(request.answer)
        if said == letter[:CHECK_BYTES]:
            return None
        return max(0, TRIES_MAX - self._index.wrong_answers(request.digest, said))

    def _keep(self, left: Sequence[_StoreRequest]) -> list[Refused | None]:
        """Store several items in one write. If the vault rejects it, retry them individually."""
        answers = each([partial(self._noted, one) for one in left])
        new = [one for one in answers if isinstance(one, tuple)]
        if new:
            try:
                self._vault.put_many(new)
            except Refused as refusal:
                if len(left) == 1:
                    return [refusal]
                return [answer for one in left for answer in self._keep([one])]
        return [one if isinstance(one, Refused) else None for one in answers]

    def _noted(self, left: _StoreRequest) -> tuple[bytes, bytes] | None:
        """Index an item and return its vault entry, or None if the vault already has it."""
        known = self._index.find(left.digest)
        if known is not None and self._vault.has(known.envelope):
            return None
        envelope, kept = in_vault(left.letter)
        # If the vault write then fails, the index entry remains until a retry repairs it or the sweep removes it.
        self._index.add(
            left.digest, PrivateDataEntry(envelope, left.institution, len(left.letter), left.thing)
        )
        return envelope, kept

    def _time_ms(self) -> int:
        return max(self._clock(), self._ledger.tip().time_ms)


class _Certified:
    """A state reader that verifies each value against the newest header, and caches the result."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._proved: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self._proved:
            self._proved[key] = self._ledger.certified(key)
        return self._proved[key]


def _place(kind: LetterKind, key: bytes) -> bytes | None:
    """Return the state key without the type's prefix, or None if the key is not of that type."""
    prefix, size = kind.slot.prefix, sum(kind.slot.parts)
    return key[len(prefix) :] if key.startswith(prefix) and len(key) == len(prefix) + size else None
