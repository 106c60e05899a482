"""Remember the sensitivity categories of imported records, so that later records can inherit them.

A laboratory result arrives days after the order that it references. The journal stores a keyed hash of each pair of
reference and sensitive category, which reveals neither without the institution's wallet. With a different wallet
the hashes do not match, and later files are classified by their own content only.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL, SENSITIVE
from consilium.ingest.classification.links import ORDER_NUMBER, RECEIVED_ORDER
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.crypto import Tag

MARK_BYTES: Final = 16

_SECRET: Final = Tag("consilium/intake-classes/1")
_MARK: Final = Tag("consilium/intake-class/1")


class EarlierClasses:
    """Stores and looks up earlier records' categories. Methods block, and raise Refused `database.*`."""

    def __init__(self, journal: IntakeJournal, institution: Wallet) -> None:
        self._journal = journal
        self._root = institution.root

    def by_reference(self, patient: bytes, references: Iterable[str]) -> dict[str, tuple[int, ...]]:
        """Return the sensitive categories of the given references, for those that have any."""
        if not self._journal.has_marks(patient):
            return {}
        secret = self._secret(patient)
        candidates = {
            _category_hash(secret, code, reference): (reference, code)
            for reference in set(references)
            for code in SENSITIVE
        }
        stored_hashes = self._journal.marks(patient, list(candidates))
        classes_by_reference: dict[str, tuple[int, ...]] = {}
        for category_hash, (reference, code) in candidates.items():
            if category_hash in stored_hashes:
                classes_by_reference[reference] = (*classes_by_reference.get(reference, ()), code)
        return classes_by_reference

    def note(
        self, patient: bytes, classes: Mapping[str, Sequence[int]], *, is_propagated: bool = False
    ) -> None:
        """Durably store the sensitive categories of these references.

        Unless `is_propagated` is set, the records that inherit them are classified again.
        """
        names = [] if is_propagated else [name for name, codes in classes.items() if codes != (GENERAL,)]
        secret = self._secret(patient)
        self._journal.mark(
            patient,
            [
                _category_hash(secret, code, name)
                for name, codes in classes.items()
                for code in codes
                if code in SENSITIVE
            ],
            names,
            # Nearly every result states an order's number, so the journal does not list those that do.
            has_dependents=any(name.startswith(RECEIVED_ORDER) for name in names)
            or (
                any(name.startswith(ORDER_NUMBER) for name in names)
                and self._journal.has_fingerprints(patient)
            ),
        )

    def _secret(self, patient: bytes) -> bytes:
        return _SECRET.digest(self._root, patient)


def _category_hash(secret: bytes, code: int, reference: str) -> bytes:
    return _MARK.digest(secret, bytes([code]), reference.encode())[:MARK_BYTES]
