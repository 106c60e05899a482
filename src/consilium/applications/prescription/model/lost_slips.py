"""Prescriptions that are on the ledger, but whose slips a restore has lost.

The issuer cannot decrypt such a prescription. It can still follow, suspend, replace and cancel it, because the ledger
accepts a prescription's state key in place of its name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from consilium.applications.prescription import contract
from consilium.applications.prescription.model.slip import View
from consilium.ledger.api import TRANSACTION_BYTES_MAX, codec

if TYPE_CHECKING:
    from consilium.database import CommittedOperation

PREFIX: Final = "lost-"


class LostSlip(View):
    """A stand-in for a lost slip. Its secret is the prescription's first state key, so it decrypts nothing."""

    def __init__(self, issue: contract.Issue) -> None:
        super().__init__(issue.place)
        self.key = issue.key

    @property
    def reference(self) -> str:
        """The text by which commands name the prescription."""
        return PREFIX + self.secret.hex()[:12]

    def name(self, number: int) -> bytes:
        """Return the identifier by which the operation with this number addresses the prescription."""
        return super().name(number) if number else self.secret

    def place(self, number: int) -> bytes:
        """Return the state key before the issuer's operation with this number."""
        return super().place(number) if number else self.secret


def among(
    operations: Iterable[CommittedOperation], saved_slips: Iterable[View]
) -> Iterator[tuple[CommittedOperation, LostSlip]]:
    """Yield the operations that issued a prescription whose slip is not saved."""
    first_keys = {slip.place(0) for slip in saved_slips}
    for operation in operations:
        if operation.name == "prescription.issue":
            issue = codec.decode(operation.body, contract.Issue, TRANSACTION_BYTES_MAX)
            is_order_mark = issue.transfers == 0
            if not is_order_mark and issue.place not in first_keys:
                yield operation, LostSlip(issue)
