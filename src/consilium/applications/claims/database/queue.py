"""Database queries for the queue of accepted claims and for the control numbers of X12 interchanges."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.applications.claims.contract import KEPT_MS
from consilium.applications.claims.database.schema import INTERCHANGES, QUEUE
from consilium.applications.claims.database.values import QueueCounts, QueuedClaim
from consilium.database import DatabaseTransaction, PatientRef

CONTROL_NUMBER_MAX: Final = 999_999_999

_BY_KEY: Final = sa.select(QUEUE.c.entry).where(QUEUE.c.key == sa.bindparam("wanted"))
_DELETE: Final = QUEUE.delete().where(QUEUE.c.key == sa.bindparam("wanted"))
_ON_COVER: Final = (
    sa.select(QUEUE.c.entry).where(QUEUE.c.coverage == sa.bindparam("wanted")).order_by(QUEUE.c.sequence)
)
_REJECTED_ON_COVER: Final = _ON_COVER.where(QUEUE.c.is_rejected)


class QueueTables:
    """Queries on the claim queue within one database transaction. `patient_of` returns the patient of a coverage."""

    def __init__(self, transaction: DatabaseTransaction, patient_of: Callable[[bytes], PatientRef]) -> None:
        self._transaction = transaction
        self._patient_of = patient_of

    def add(self, claims: Sequence[QueuedClaim]) -> None:
        """Append claims in order. A claim that is already waiting keeps its position, and a rejected one is queued
        again.
        """
        new_claims = [
            claim
            for claim in claims
            if (queued_claim := self.get(claim.control)) is None or queued_claim.error is not None
        ]
        if not new_claims:
            return
        first_sequence = self._transaction.next_number("claims.queue", len(new_claims))
        patients_by_card = {
            card_code: self._patient_of(card_code) for card_code in {claim.look for claim in new_claims}
        }
        rows = [
            {
                "key": self._key(claim.control.encode()),
                "patient": patients_by_card[claim.look],
                "sequence": sequence,
                "coverage": self._key(claim.look),
                "is_rejected": False,
                "entry": self._transaction.pack(patients_by_card[claim.look], claim),
            }
            for sequence, claim in enumerate(new_claims, first_sequence)
        ]
        self._transaction.upsert(QUEUE, rows)

    def get(self, control_number: str) -> QueuedClaim | None:
        """Return the queued claim with this control number, or None."""
        return next(iter(self._select_claims(_BY_KEY, control_number.encode())), None)

    def on_cover(self, card_code: bytes) -> list[QueuedClaim]:
        """Return the queued claims on a coverage, oldest first."""
        return self._select_claims(_ON_COVER, card_code)

    def oldest(
        self, *, rejected: bool, limit: int, skipped_cards: Collection[bytes] = ()
    ) -> list[QueuedClaim]:
        """Return the oldest rejected claims if `rejected` is true, and otherwise the oldest waiting claims."""
        query = sa.select(QUEUE.c.entry).where(QUEUE.c.is_rejected == rejected)
        if skipped_cards:
            query = query.where(QUEUE.c.coverage.not_in([self._key(card) for card in skipped_cards]))
        rows = self._transaction.execute(query.order_by(QUEUE.c.sequence).limit(limit)).all()
        return [self._transaction.unpack(row.entry, QueuedClaim) for row in rows]

    def counts(self) -> QueueCounts:
        """Count the waiting and the rejected claims."""
        query = sa.select(QUEUE.c.is_rejected, sa.func.count().label("claims")).group_by(QUEUE.c.is_rejected)
        counts_by_rejected = {
            bool(row.is_rejected): row.claims for row in self._transaction.execute(query).all()
        }
        return QueueCounts(counts_by_rejected.get(False, 0), counts_by_rejected.get(True, 0))

    def reject(self, claim: QueuedClaim, code: str, detail: str) -> None:
        """Record why a claim cannot be submitted. If an erasure has deleted the claim, nothing is stored."""
        if self.get(claim.control) is not None:
            encrypted_claim = self._transaction.pack(
                self._patient_of(claim.look), claim._replace(error=(code, detail))
            )
            update_claim = QUEUE.update().where(QUEUE.c.key == self._key(claim.control.encode()))
            self._transaction.execute(update_claim.values(is_rejected=True, entry=encrypted_claim))

    def complete(self, claim: QueuedClaim) -> None:
        """Remove a submitted claim from the queue, together with earlier rejected attempts for the same card and
        number.
        """
        self.remove(claim.control)
        for rejected_claim in self._select_claims(_REJECTED_ON_COVER, claim.look):
            if rejected_claim.number == claim.number:
                self.remove(rejected_claim.control)

    def remove(self, control_number: str) -> None:
        """Delete a claim from the queue."""
        self._transaction.execute(_DELETE, {"wanted": self._key(control_number.encode())})

    def stamp(self, subject: bytes, time_ms: int, count: int = 1) -> tuple[int, int]:
        """Reserve `count` X12 control numbers for a subject, and return the first number and the interchange time.

        The same subject gets the same values for as long as the ledger retains a claim.
        """
        execute, key = self._transaction.execute, self._key(subject)
        execute(INTERCHANGES.delete().where(INTERCHANGES.c.time_ms < time_ms - KEPT_MS))
        if row := execute(INTERCHANGES.select().where(INTERCHANGES.c.key == key)).first():
            return row.control_number, row.time_ms
        control_number = (self._transaction.next_number("claims.x12", count) - 1) % (
            CONTROL_NUMBER_MAX - count
        ) + 1
        self._transaction.insert(
            INTERCHANGES, {"key": key, "control_number": control_number, "time_ms": time_ms}
        )
        return control_number, time_ms

    def _select_claims(self, query: sa.Executable, identifier: bytes) -> list[QueuedClaim]:
        rows = self._transaction.execute(query, {"wanted": self._key(identifier)}).all()
        return [self._transaction.unpack(row.entry, QueuedClaim) for row in rows]

    def _key(self, identifier: bytes) -> bytes:
        return self._transaction.database.lookup("claims.id", identifier)
