"""Locate a slip on the ledger and decrypt its private data.

A slip moves to a new state key with each operation. The keys are derived from its secret, but a sender can choose
another. Every move emits an event that is indexed by the old key, so a look-up starts at the last known key and
follows these events.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from functools import partial
from typing import Final
from weakref import WeakKeyDictionary

from consilium.applications.prescription import contract
from consilium.applications.prescription.model import amounts, checks, document
from consilium.applications.prescription.model.document import Note, Text
from consilium.applications.prescription.model.slip import Slip, View
from consilium.client import (
    BEFORE_ALL,
    BEHIND_RETRY,
    CertifiedState,
    Remembering,
    RpcClient,
    Session,
    in_parts,
    letter_digest,
    private_data,
    reading_private_data as reading,
    wait_until_visible,
)
from consilium.contracts.api import LetterKind, identity
from consilium.ledger.api import EVENT_BYTES_MAX, Change, Refused, codec

NAMES_AHEAD_MAX: Final = 32
MOVE_VISIBLE_TIMEOUT_S: Final = 15.0
MOVES_MAX: Final = 10_000

_MOVING: Final = ("letters.not_here", "letters.not_yours")
"""The errors that a node returns if it or its peer has seen a move that certified state does not show yet."""
_PEOPLE: Final = (identity.IDENTITIES.prefix, identity.KEYS.prefix, contract.ACCREDITED.prefix)
_SOURCES: Final[WeakKeyDictionary[Session, Remembering]] = WeakKeyDictionary()


@dataclass(frozen=True, slots=True)
class SlipStatus:
    """A slip's ledger state with its decrypted text and note, which are None if the caller may not read them.

    `place` is its current state key, and `number` is the number of its latest name.
    """

    slip: View
    number: int
    place: bytes
    state: contract.Slip
    known: CertifiedState = field(repr=False, compare=False)
    """The ledger state that has been fetched so far."""
    text: Text | None = None
    note: Note | None = None

    def names(self, ahead: int = 0) -> tuple[bytes, bytes]:
        """Return the name for the next operation and the state key after it.

        `ahead` is the number of earlier operations on the slip in the same transaction.
        """
        number = self.number + ahead
        is_named = ahead or self.place == self.slip.place(number)
        return self.slip.name(number) if is_named else self.place, self.slip.place(number + 1)

    @property
    def noted(self) -> Fraction | None:
        """The exact dispensed quantity from the note, or None if it is unreadable or disagrees with the ledger."""
        if self.text is None:
            return None
        note = self.note or Note()
        noted = Fraction(note.given())
        told = amounts.blurred_parts(noted, self.text.limits, self.slip.document_key)
        return noted if abs(told - self.parts) <= len(note.entries) else None

    @property
    def given(self) -> Fraction | None:
        """The dispensed quantity, including any excess: from the note if it is consistent, or else from the ledger."""
        if self.text is None:
            return None
        noted = self.noted
        return amounts.given_of(self.parts, self.text.limits.total) if noted is None else noted

    @property
    def parts(self) -> int:
        """The dispensed quantity in ledger parts."""
        return contract.WHOLE - self.state.left + self.state.over

    @property
    def left(self) -> Fraction | None:
        """The remaining quantity in the prescription's unit."""
        given = self.given
        return (
            None
            if self.text is None or given is None
            else max(Fraction(self.text.limits.total) - given, Fraction(0))
        )


def known(session: Session, read: Mapping[bytes, bytes | None]) -> CertifiedState:
    """Return certified state that is preloaded with `read` and that caches identities, keys and accreditations."""
    source = _SOURCES.get(session)
    if source is None:
        source = _SOURCES[session] = Remembering(session.rpc, _PEOPLE)
    return CertifiedState(source, read)


def free(slip: View, number: int) -> list[Change]:
    """Return state entries that assume the slip's next two keys are free.

    They need not be fetched: if one is taken, the ledger picks another key and the next look-up finds it.
    """
    return [(contract.SLIPS.key(slip.place(number + ahead)), None) for ahead in (1, 2)]


async def look(session: Session, slip: View) -> SlipStatus:
    """Find a slip's current state on the ledger. Raises Refused `prescription.unknown`."""
    found = await _at(session, slip, slip.place(slip.seen), slip.seen)
    for start in dict.fromkeys((slip.seen, 0)):
        found = found or await _find_by_events(session, slip, start)
    found = found or await _find_by_probing(session, slip)
    if found is None:
        raise contract.UNKNOWN()
    slip.seen = found.number
    return found


async def show(session: Session, slip: View | SlipStatus, *, others: Sequence[RpcClient] = ()) -> SlipStatus:
    """Return a slip's state, and its prescription and dispensing record if the caller may read them.

    Args:
        others: Further nodes to fetch the private data from if the session's node lacks it.

    Raises:
        Refused: `prescription.unknown`.
        RefusedByReader: `prescription.not_signed`, `prescription.not_accredited` or
            `prescription.text_differs` if no authorised doctor signed it.
    """
    found = await look(session, slip) if isinstance(slip, View) else slip
    state = found.state
    gave_last = None if state.last is None else state.last.pharmacy
    is_reader = isinstance(found.slip, Slip) or session.identity in (state.clinic, state.pharmacy, gave_last)
    if not is_reader or state.text == contract.NO_TEXT:
        return replace(found, text=None, note=None)
    text = found.slip.opened.get(state.text)
    if text is None:
        sealed = await _fetch_private_data(session, found, contract.TEXT_LETTER, others)
        with reading():
            text = document.open_text(found.slip.document_key, sealed)
            rule = partial(checks.require_text, text=text, key=state.key, clinic=state.clinic)
            await found.known.judge(partial(rule, chain_id=session.chain_id))
        found.slip.remember(state.text, text)
        found.slip.key = state.key
    note = Note() if state.note is None else await read_note(session, found, contract.NOTE_LETTER, others)
    return replace(found, text=text, note=note)


async def read_note(
    session: Session, found: SlipStatus, kind: LetterKind, others: Sequence[RpcClient]
) -> Note:
    """Fetch and verify the dispensing record or the pending report.

    Raises RefusedByReader `prescription.text_differs`, and Refused `letters.*`.
    """
    known: Note | None = found.slip.opened.get(kind.named_by(found.state, 0) or b"")
    if known is not None:
        return known
    sealed = await _fetch_private_data(session, found, kind, others)
    with reading():
        opened = document.open_note(found.slip.document_key, sealed)
    rule = partial(checks.verified_entries, note=opened, key=found.state.key, chain_id=session.chain_id)
    note = await found.known.judge(rule)
    found.slip.remember(letter_digest(sealed), note)
    return note


async def _fetch_private_data(
    session: Session, found: SlipStatus, kind: LetterKind, others: Sequence[RpcClient]
) -> bytes:
    """Fetch a slip's encrypted text, authenticating with the slip's key if available. Retry if the slip has moved."""
    key = found.slip.signing if isinstance(found.slip, Slip) else None
    digest = kind.named_by(found.state, 0)
    place = found.place
    attempts = BEHIND_RETRY.schedule()
    while True:
        try:
            return await private_data.fetch(session, others, kind, place, key, digest=digest)
        except Refused as refusal:
            if refusal.code == "letters.not_named":
                attempts.delay_s = 0.0
            elif refusal.code not in _MOVING:
                raise
            if not await attempts.pause():
                raise
            asked, place = place, (await look(session, found.slip)).place
            if place == asked and refusal.code == "letters.not_named":
                raise


async def _at(session: Session, slip: View, place: bytes, number: int) -> SlipStatus | None:
    """Return the slip at this state key, checking its public key because another slip could have been put there."""
    state = await session.state(contract.SLIPS, place)
    if state is None or slip.key not in (None, state.key):
        return None
    read = {contract.SLIPS.key(place): codec.encode(state)}
    return SlipStatus(slip, number, place, state, known(session, read).after(free(slip, number)))


async def _find_by_events(session: Session, slip: View, number: int) -> SlipStatus | None:
    """Find the slip by following its move events from the state key with this number."""
    place, after = slip.place(number), BEFORE_ALL
    for _ in range(MOVES_MAX):
        moves = await session.rpc.events(after, 1, [contract.CHANGED.name], place)
        if not moves:
            break
        place = codec.decode(moves[0].event.data, contract.Changed, EVENT_BYTES_MAX).place
        after = moves[0].cursor
        number += place == slip.place(number + 1)
    if after == BEFORE_ALL:
        return None
    await wait_until_visible(session.rpc, height=after.height, timeout_s=MOVE_VISIBLE_TIMEOUT_S)
    return await _at(session, slip, place, number)


async def _find_by_probing(session: Session, slip: View) -> SlipStatus | None:
    """Find the slip by probing its next names, because a node that started from a snapshot lacks older events."""
    numbers = range(slip.seen + 1, slip.seen + 1 + NAMES_AHEAD_MAX)
    found = await in_parts(numbers, lambda number: _at(session, slip, slip.place(number), number))
    return next(filter(None, found), None)
