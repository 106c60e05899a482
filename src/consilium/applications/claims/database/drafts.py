"""Database queries for the draft claims, and for the member cards that patients have shared."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.claims.database.schema import DRAFTS, SHARED_CARDS
from consilium.applications.claims.model.drafts import NUMBER_DIGITS, Draft, SharedCard, Visit
from consilium.database import DatabaseTransaction


class DraftTables:
    """Queries on the drafts within one database transaction.

    A draft is open while it may need a clerk. Each change opens it and gives it a new sequence number, and the worklist
    closes it again if nothing is left to do.
    """

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction
        self._database = transaction.database

    def receive(self, encounter_id: bytes, visit: Visit) -> None:
        """Create or update the draft of a visit. A visit that needs no claim gets no draft. It is idempotent."""
        number = f"V{self._database.lookup('claims.visit', encounter_id).hex()[:NUMBER_DIGITS].upper()}"
        content = (visit.day, visit.is_video, visit.diagnoses, visit.service, visit.price, visit.currency)
        revision = self._database.lookup("claims.revision", number, msgspec.json.encode(content)).hex()[:8]
        draft = self.get(number)
        if draft is None:
            if not (visit.is_self_paid or visit.is_cancelled):
                self.put(Draft(number=number, revision=revision, visit=visit))
        elif draft.visit != visit:
            earlier_visit = draft.visit
            if earlier_visit.diagnoses != visit.diagnoses:
                draft = replace(draft, diagnoses=None)
            if (earlier_visit.service, earlier_visit.price) != (visit.service, visit.price):
                draft = replace(draft, lines=None)
            self.put(replace(draft, revision=revision, visit=visit))

    def get(self, number: str) -> Draft | None:
        """Return the draft with this number, or None."""
        query = sa.select(DRAFTS.c.draft).where(DRAFTS.c.key == self._key(number))
        row = self._transaction.execute(query).first()
        return None if row is None else self._transaction.unpack(row.draft, Draft)

    def put(self, draft: Draft) -> None:
        """Store and open a draft."""
        patient = self._database.patient_ref(draft.visit.patient)
        row = {
            "key": self._key(draft.number),
            "patient": patient,
            "sequence": self._transaction.next_number("claims.drafts"),
            "is_open": True,
            "draft": self._transaction.pack(patient, draft),
        }
        self._transaction.upsert(DRAFTS, row)

    def reopen(self, number: str) -> None:
        """Open a draft, if it exists, because one of its claims has changed."""
        if (draft := self.get(number)) is not None:
            self.put(draft)

    def reopen_all(self, patient: bytes) -> None:
        """Open a patient's drafts, because a new card may pay for what is left."""
        for draft, is_open in self.of_patient(patient):
            if not is_open:
                self.put(draft)

    def update(self, draft: Draft, changed_draft: Draft) -> bool:
        """Store a change if the stored draft still equals `draft`, and return whether it did."""
        is_current = self.get(draft.number) == draft
        if is_current:
            self.put(changed_draft)
        return is_current

    def close(self, sequences_by_number: Mapping[str, int]) -> None:
        """Close each of these drafts, unless it has changed since it had the given sequence number."""
        for number, sequence in sequences_by_number.items():
            draft_row = DRAFTS.update().where(
                DRAFTS.c.key == self._key(number), DRAFTS.c.sequence == sequence
            )
            self._transaction.execute(draft_row.values(is_open=False))

    def open_drafts(self, before: int | None, limit: int) -> list[tuple[int, Draft]]:
        """Return the most recently changed open drafts below a sequence number, each with its own."""
        query = DRAFTS.select().where(DRAFTS.c.is_open).order_by(DRAFTS.c.sequence.desc()).limit(limit)
        rows = self._transaction.execute(query if before is None else query.where(DRAFTS.c.sequence < before))
        return [(row.sequence, self._transaction.unpack(row.draft, Draft)) for row in rows.all()]

    def of_patient(self, patient: bytes) -> list[tuple[Draft, bool]]:
        """Return a patient's drafts in the order of their visits, each with whether it is open."""
        rows = self._transaction.rows_of(DRAFTS, patient)
        drafts = [(self._transaction.unpack(row.draft, Draft), bool(row.is_open)) for row in rows]
        return sorted(drafts, key=lambda entry: (entry[0].visit.day, entry[0].number))

    def put_card(self, card: SharedCard) -> None:
        """Store a patient's choice for a card. A shared card is pending until its coverage has been fetched."""
        patient = self._database.patient_ref(card.patient)
        row = {
            "key": self._card_key(card),
            "patient": patient,
            "is_pending": card.is_shared,
            "card": self._transaction.pack(patient, card),
        }
        self._transaction.upsert(SHARED_CARDS, row)

    def cards_of(self, patient: bytes) -> list[SharedCard]:
        """Return the cards that a patient has shared or withdrawn."""
        rows = self._transaction.rows_of(SHARED_CARDS, patient)
        return sorted(
            (self._transaction.unpack(row.card, SharedCard) for row in rows), key=lambda card: card.look
        )

    def pending_cards(self, limit: int) -> list[SharedCard]:
        """Return shared cards whose coverage has not been fetched yet."""
        query = sa.select(SHARED_CARDS.c.card).where(SHARED_CARDS.c.is_pending).limit(limit)
        return [
            self._transaction.unpack(row.card, SharedCard) for row in self._transaction.execute(query).all()
        ]

    def mark_fetched(self, cards: Sequence[SharedCard]) -> None:
        """Record the attempt to fetch the cards' coverages, and open their patients' drafts, which may be billable."""
        for card in cards:
            card_row = SHARED_CARDS.update().where(SHARED_CARDS.c.key == self._card_key(card))
            self._transaction.execute(card_row.values(is_pending=False))
            self.reopen_all(card.patient)

    def _key(self, number: str) -> bytes:
        return self._database.lookup("claims.draft", number)

    def _card_key(self, card: SharedCard) -> bytes:
        return self._database.lookup("claims.shared-card", card.patient, card.look)
