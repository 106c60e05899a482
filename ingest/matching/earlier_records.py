"""Which classes the records have that this institution imported earlier, so that a later report on one gets them too.

A laboratory's result comes days after the order, in a file of its own, and names that order by reference. The journal
keeps a mark for each sensitive class of each name that others may refer to. A mark is a hash under a secret of the
institution's wallet: who finds the file, or a backup of it, learns neither what it names nor of which class it is. With
another wallet the marks say nothing, and later files are classified by what they say themselves.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import SENSITIVE
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.crypto import Tag

MARK_BYTES: Final = 16

_SECRET: Final = Tag("consilium/intake-classes/1")
_MARK: Final = Tag("consilium/intake-class/1")


class EarlierClasses:
    """See the module. Methods block for the disk; they raise Refused `records.journal_unusable`."""

    def __init__(self, journal: IntakeJournal, institution: Wallet) -> None:
        self._journal = journal
        self._root = institution.root

    def known(self, patient: bytes, references: Iterable[str]) -> dict[str, tuple[int, ...]]:
        """The sensitive classes of what a patient's new records refer to, by the plain reference."""
        marks = self._journal.marks(patient)
        if not marks:
            return {}
        secret = self._secret(patient)
        found = {
            reference: tuple(code for code in SENSITIVE if _mark(secret, code, reference) in marks)
            for reference in references
        }
        return {reference: classes for reference, classes in found.items() if classes}

    def note(self, patient: bytes, classes: Mapping[str, Sequence[int]]) -> None:
        """From now on these names are known, with their sensitive classes. Durable on return."""
        secret = self._secret(patient)
        self._journal.mark(
            patient,
            [
                _mark(secret, code, name)
                for name, codes in classes.items()
                for code in codes
                if code in SENSITIVE
            ],
        )

    def _secret(self, patient: bytes) -> bytes:
        return _SECRET.digest(self._root, patient)


def _mark(secret: bytes, code: int, reference: str) -> bytes:
    return _MARK.digest(secret, bytes([code]), reference.encode())[:MARK_BYTES]
