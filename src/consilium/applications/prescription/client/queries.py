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
from consilium.applications.prescription.model.lost_slips import LostSlip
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
"""The error codes that a node returns if it or its peer has seen a prescription move to a new state key, and certified
state does not show that move yet.
"""
_CACHED_PREFIXES: Final = (identity.IDENTITIES.prefix, identity.KEYS.prefix, contract.ACCREDITED.prefix)
_SOURCES: Final[WeakKeyDictionary[Session, Remembering]] = WeakKeyDictionary()


@dataclass(frozen=True, slots=True)
class SlipStatus:
    """A slip's ledger state, with its decrypted prescription text and dispensing note.

    The text and the note are None if the caller may not read them. `place` is the slip's current state key, and
    `number` is the index of its latest single-use name.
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
        """Return the single-use identifier by which the next operation addresses this prescription, and the state key
        to which that operation moves it.

        `ahead` is the number of earlier operations on the slip in the same transaction.
        """
        number = self.number + ahead
        is_named = ahead or self.place == self.slip.place(number)
        return self.slip.name(number) if is_named else self.place, self.slip.place(number + 1)

    @property
    def noted(self) -> Fraction | None:
        """The exact dispensed quantity according to the encrypted dispensing record, or None if that record is
        unreadable or disagrees with the ledger.
        """
        if self.text is None:
            return None
        note = self.note or Note()
        noted = Fraction(note.given())
        noted_parts = amounts.blurred_parts(noted, self.text.limits, self.slip.document_key)
        return noted if abs(noted_parts - self.parts) <= len(note.entries) else None

    @property
    def given(self) -> Fraction | None:
        """The dispensed quantity, including any excess. It comes from the encrypted dispensing record if that agrees
        with the ledger, and otherwise from the ledger.
        """
        if self.text is None:
            return None
        noted_quantity = self.noted
        return (
            amounts.quantity_of(self.parts, self.text.limits.total)
            if noted_quantity is None
            else noted_quantity
        )

    @property
    def parts(self) -> int:
        """The dispensed quantity in the ledger's unit, in which the whole prescription has `contract.WHOLE` parts."""
        return contract.WHOLE - self.state.left + self.state.over

    @property
    def left(self) -> Fraction | None:
        """The remaining quantity in the prescription's unit."""
        dispensed = self.given
        return (
            None
            if self.text is None or dispensed is None
            else max(Fraction(self.text.limits.total) - dispensed, Fraction(0))
        )


def cached_state(session: Session, preloaded: Mapping[bytes, bytes | None]) -> CertifiedState:
    """Return certified state that is preloaded with `preloaded` and that caches identities, keys and accreditations."""
    source = _SOURCES.get(session)
    if source is None:
        source = _SOURCES[session] = Remembering(session.rpc, _CACHED_PREFIXES)
    return CertifiedState(source, preloaded)


def assume_next_keys_free(slip: View, move_number: int) -> list[Change]:
    """Return state entries that assume the slip's next two keys are free.

    They need not be fetched: if one is taken, the ledger picks another key and the next look-up finds it.
    """
    return [(contract.SLIPS.key(slip.place(move_number + offset)), None) for offset in (1, 2)]


async def look(session: Session, slip: View) -> SlipStatus:
    """Find a slip's current state on the ledger. Raises Refused `prescription.unknown`."""
    status = await _status_at(session, slip, slip.place(slip.seen), slip.seen)
    for start in dict.fromkeys((slip.seen, 0)):
        status = status or await _find_by_events(session, slip, start)
    status = status or await _find_by_probing(session, slip)
    if status is None:
        raise contract.UNKNOWN()
    slip.seen = status.number
    return status


async def show(session: Session, slip: View | SlipStatus, *, others: Sequence[RpcClient] = ()) -> SlipStatus:
    """Return a slip's state, and its prescription and dispensing record if the caller may read them.

    Args:
        others: Further nodes to fetch the private data from if the session's node lacks it.

    Raises:
        Refused: `prescription.unknown`.
        RefusedByReader: `prescription.not_signed`, `prescription.not_accredited` or
            `prescription.text_differs` if no authorised doctor signed it.
    """
    status = await look(session, slip) if isinstance(slip, View) else slip
    state = status.state
    last_dispenser = None if state.last is None else state.last.pharmacy
    is_reader = isinstance(status.slip, Slip) or session.identity in (
        state.clinic,
        state.pharmacy,
        last_dispenser,
    )
    if not is_reader or isinstance(status.slip, LostSlip) or state.text == contract.NO_TEXT:
        return replace(status, text=None, note=None)
    prescription_text = status.slip.opened.get(state.text)
    if prescription_text is None:
        encrypted_text = await _fetch_private_data(session, status, contract.TEXT_LETTER, others)
        with reading():
            prescription_text = document.open_text(status.slip.document_key, encrypted_text)
            check_text = partial(
                checks.require_text, text=prescription_text, key=state.key, clinic=state.clinic
            )
            await status.known.judge(partial(check_text, chain_id=session.chain_id))
        status.slip.remember(state.text, prescription_text)
        status.slip.key = state.key
    note = Note() if state.note is None else await read_note(session, status, contract.NOTE_LETTER, others)
    return replace(status, text=prescription_text, note=note)


async def read_note(
    session: Session, status: SlipStatus, data_kind: LetterKind, other_nodes: Sequence[RpcClient]
) -> Note:
    """Fetch and verify the dispensing record or the pending report.

    Raises RefusedByReader `prescription.text_differs`, and Refused `letters.*`.
    """
    cached_note: Note | None = status.slip.opened.get(data_kind.named_by(status.state, 0) or b"")
    if cached_note is not None:
        return cached_note
    encrypted_note = await _fetch_private_data(session, status, data_kind, other_nodes)
    with reading():
        unverified_note = document.open_note(status.slip.document_key, encrypted_note)
    verify_entries = partial(
        checks.verified_entries, note=unverified_note, key=status.state.key, chain_id=session.chain_id
    )
    note = await status.known.judge(verify_entries)
    status.slip.remember(letter_digest(encrypted_note), note)
    return note


async def _fetch_private_data(
    session: Session, status: SlipStatus, data_kind: LetterKind, other_nodes: Sequence[RpcClient]
) -> bytes:
    """Fetch a slip's encrypted text, authenticating with the slip's key if available. Retry if the slip has moved."""
    signing_key = status.slip.signing if isinstance(status.slip, Slip) else None
    digest = data_kind.named_by(status.state, 0)
    state_key = status.place
    attempts = BEHIND_RETRY.schedule()
    while True:
        try:
            return await private_data.fetch(
                session, other_nodes, data_kind, state_key, signing_key, digest=digest
            )
        except Refused as refusal:
            if refusal.code == "letters.not_named":
                attempts.delay_s = 0.0
            elif refusal.code not in _MOVING:
                raise
            if not await attempts.pause():
                raise
            previous_key, state_key = state_key, (await look(session, status.slip)).place
            if state_key == previous_key and refusal.code == "letters.not_named":
                raise


async def _status_at(session: Session, slip: View, state_key: bytes, move_number: int) -> SlipStatus | None:
    """Return the slip at this state key, checking its public key because another slip could have been put there."""
    state = await session.state(contract.SLIPS, state_key)
    if state is None or slip.key not in (None, state.key):
        return None
    preloaded = {contract.SLIPS.key(state_key): codec.encode(state)}
    return SlipStatus(
        slip,
        move_number,
        state_key,
        state,
        cached_state(session, preloaded).after(assume_next_keys_free(slip, move_number)),
    )


async def _find_by_events(session: Session, slip: View, move_number: int) -> SlipStatus | None:
    """Find the slip by following its move events from the state key with this number."""
    state_key, cursor = slip.place(move_number), BEFORE_ALL
    for _ in range(MOVES_MAX):
        moves = await session.rpc.events(cursor, 1, [contract.CHANGED.name], state_key)
        if not moves:
            break
        state_key = codec.decode(moves[0].event.data, contract.Changed, EVENT_BYTES_MAX).place
        cursor = moves[0].cursor
        move_number += state_key == slip.place(move_number + 1)
    if cursor == BEFORE_ALL:
        return None
    await wait_until_visible(session.rpc, height=cursor.height, timeout_s=MOVE_VISIBLE_TIMEOUT_S)
    return await _status_at(session, slip, state_key, move_number)


async def _find_by_probing(session: Session, slip: View) -> SlipStatus | None:
    """Find a prescription on the ledger by trying the next state keys that its secret derives. A node that started from
    a snapshot lacks the older events that would lead to it.
    """
    move_numbers = range(slip.seen + 1, slip.seen + 1 + NAMES_AHEAD_MAX)
    statuses = await in_parts(
        move_numbers, lambda move_number: _status_at(session, slip, slip.place(move_number), move_number)
    )
    return next(filter(None, statuses), None)
