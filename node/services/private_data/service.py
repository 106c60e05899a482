"""Takes sealed letters and gives them out, as things in state say (`contracts.kernel.letters`).

A letter is taken once certified state names its digest, and given to whoever the thing names as a reader, in the state
that is certified and in the newest. As a custodian does, the node first makes sure that it has every block. The answer
is sealed to a key of the request, so nobody gains by sending one again. Letters lie in the institution's vault.

A guarded reader also gives the answer that the letter's beginning checks. Wrong ones are counted, and durable before
the asker hears of them; after TRIES_MAX the letter is given to no such reader any more.

A pharmacy's counters leave and fetch many at the same time: these are looked into and stored together
(`runtime.batch_executor`).
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from consilium.client.crypto import boxes
from consilium.client.rpc.letters import (
    CHECK_BYTES,
    THING_LETTER_BYTES_MAX,
    TRIES_MAX,
    check_of,
    from_vault,
    in_vault,
    letter_digest,
    request_digest,
)
from consilium.contracts.kernel.letters import LetterKind
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import institution_of
from consilium.ledger.block import Header
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.peers.messages import LetterRequest
from consilium.node.services.private_data.api import Given
from consilium.runtime.batch_executor import Rounds, each
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import VAULT
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import KeptLetter, LetterIndex

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The asker's computer and the node must agree on the time by so much."""
NAMED_WAIT_S: Final = 5.0
"""So long a node waits for its own chain to name a letter: the asker's may be a moment ahead."""
LETTERS: Final = "letters"
"""The threads that look into state for them."""
OWN_LETTER_BYTES_MAX: Final = THING_LETTER_BYTES_MAX
"""A patient's letters count for the institution that enrolled the patient, and what the holder of a thing's key leaves
counts for the first institution that reads it: so they are short."""
READ_AT_ONCE: Final = 4
"""Rounds of reading: an object store answers slowly, and many at a time."""

_T = TypeVar("_T")
_Right = Callable[[LetterKind, StateReader, bytes, bytes, int], bool]
"""`LetterKind.may_read` or `LetterKind.may_try`."""


class Ledger(Protocol):
    """What is read of the chain. Methods block for the disk."""

    def tip(self) -> Header: ...

    def tip_state(self) -> StateReader: ...

    def certified(self, key: bytes) -> bytes | None: ...


class _Left(NamedTuple):
    """A letter to keep, the institution that it counts for, and its only thing, as in `KeptLetter`."""

    digest: bytes
    letter: bytes
    institution: bytes
    thing: bytes


class LetterDesk:
    """See the module. `kinds` are those that contracts name, `confirm` returns once this node has every block, and
    `next_block` gives the event of the next one."""

    def __init__(
        self,
        *,
        chain_id: bytes,
        ledger: Ledger,
        kinds: Callable[[], Sequence[LetterKind]],
        vault: EnvelopeStore,
        index: LetterIndex,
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
        """One answer at a time: many together would all be looked at before one of them counts."""
        self._looking = Rounds[Callable[[], Any], Any](LETTERS, "rpc.busy", each)
        self._keeping = Rounds[_Left, None](VAULT, "rpc.busy", self._keep)
        self._reading = Rounds[Callable[[], Given], Given](VAULT, "rpc.busy", each, at_once=READ_AT_ONCE)

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Keep a letter; durable on return. Raises Refused `letters.*`, `identity.*`, `vault.*`."""
        if letter_digest(letter) != request.digest:
            raise Refused("letters.damaged", request.digest.hex())
        institution, thing = await self._named(partial(self._sender, request, len(letter)))
        await self._keeping.ask(_Left(request.digest, letter, institution, thing))

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> Given:
        """A letter, sealed to the X25519 key `reply_to`, which the request is signed with. Raises Refused `letters.*`,
        `identity.*`, `vault.*`, `custodian.stale`."""
        # Others ask in vain more often than not: they are told before this node asks a quorum.
        reader = await self._named(partial(self._reader, request, reply_to))
        await self._confirm()
        return await self._reading.ask(partial(self._sealed, request, reader, reply_to))

    async def _named(self, question: Callable[[], _T]) -> _T:
        """The answer to a question, which is asked again after each block while the thing does not name the letter."""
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

    # These block.

    def _require(self, request: LetterRequest, method: str, payload: bytes) -> bytes:
        """Who asks this, here and now: an identity, or a key that speaks for itself."""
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
        """The institution that a letter counts for, and its only thing, if it is guarded: who has a link could else
        have another thing name the letter, and guess at leisure."""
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
            raise Refused("letters.bad_size", f"{size} bytes; a patient's has at most {OWN_LETTER_BYTES_MAX}")
        return institution, request.thing if is_guarded else b""

    def _from_home(self, request: LetterRequest, size: int, state: StateReader) -> bytes:
        """The institution that a letter counts for which the holder of the thing's own key leaves."""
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
        """Who asks, where the letter is here for them."""
        reader = self._require(request, "letters.fetch", reply_to + (request.answer or b""))
        certified = _Certified(self._ledger)
        self._require_named(request, certified)
        self._require_here(request, reader, certified)
        return reader

    def _require_named(self, request: LetterRequest, state: StateReader) -> None:
        if not self._naming(request, state):
            raise Refused("letters.not_named", request.digest.hex())

    def _naming(self, request: LetterRequest, state: StateReader) -> list[LetterKind]:
        """The kinds of letters of which the thing names this one."""
        time_ms = self._time_ms()
        return [
            kind
            for kind in self._kinds()
            if (place := _place(kind, request.thing)) is not None
            and kind.named(state, place, time_ms) == request.digest
        ]

    def _may(self, how: _Right, request: LetterRequest, reader: bytes, state: StateReader) -> bool:
        """Whether the thing names this reader."""
        time_ms = self._time_ms()
        return any(
            how(kind, state, request.thing[len(kind.slot.prefix) :], reader, time_ms)
            for kind in self._naming(request, state)
        )

    def _require_here(
        self, request: LetterRequest, reader: bytes, certified: StateReader
    ) -> tuple[KeptLetter, bool]:
        """That the thing names this reader, and the letter is kept here. Returns whether they need its answer."""
        # Who reads no longer by the newest block does not read, even where the next has not certified it yet.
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

    def _sealed(self, request: LetterRequest, reader: bytes, reply_to: bytes) -> Given:
        letter, is_guarded = self._found(request, reader)
        if is_guarded:
            with self._trying:
                tries_left = self._tries_left(request, letter)
            if tries_left is not None:
                return Given(None, tries_left)
        return Given(boxes.seal_to(reply_to, letter))

    def _found(self, request: LetterRequest, reader: bytes) -> tuple[bytes, bool]:
        """The letter, and whether this reader needs its answer."""
        known, is_guarded = self._require_here(request, reader, _Certified(self._ledger))
        kept = self._vault.get(known.envelope)
        if kept is None:
            raise Refused("letters.not_here", request.digest.hex())
        return from_vault(kept), is_guarded

    def _tries_left(self, request: LetterRequest, letter: bytes) -> int | None:
        """None where the answer is right, and may still be; else how many wrong ones this node takes yet."""
        tries_left = TRIES_MAX - self._index.wrong_answers(request.digest)
        if tries_left <= 0 or request.answer is None:  # who gives none has guessed nothing
            return max(0, tries_left)
        said = check_of(request.answer)
        if said == letter[:CHECK_BYTES]:
            return None
        return max(0, TRIES_MAX - self._index.wrong_answers(request.digest, said))

    def _keep(self, left: Sequence[_Left]) -> list[Refused | None]:
        """Keep letters with one write. Where the vault refuses that, each is tried by itself."""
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

    def _noted(self, left: _Left) -> tuple[bytes, bytes] | None:
        """What the vault is to be given; None where it has the letter: leaving it again costs no write."""
        known = self._index.find(left.digest)
        if known is not None and self._vault.has(known.envelope):
            return None
        envelope, kept = in_vault(left.letter)
        # Where the vault then fails, the note stands: whoever leaves the letter again mends it, or the sweep ends it.
        self._index.add(left.digest, KeptLetter(envelope, left.institution, len(left.letter), left.thing))
        return envelope, kept

    def _time_ms(self) -> int:
        return max(self._clock(), self._ledger.tip().time_ms)


class _Certified:
    """State of which each value is proved against the newest header: once, however many kinds of letters a thing
    has."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._proved: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self._proved:
            self._proved[key] = self._ledger.certified(key)
        return self._proved[key]


def _place(kind: LetterKind, key: bytes) -> bytes | None:
    """Where a state key's thing is among those of a kind."""
    prefix, size = kind.slot.prefix, sum(kind.slot.parts)
    return key[len(prefix) :] if key.startswith(prefix) and len(key) == len(prefix) + size else None
