"""Interchanges, functional groups and transactions, with the errors that the reader found in them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

from msgspec import Struct

from consilium.applications.claims.formats.x12.model.acknowledgments import Acknowledgment, InterchangeResult
from consilium.applications.claims.formats.x12.model.base import Kind
from consilium.applications.claims.formats.x12.model.claims import ClaimBatch
from consilium.applications.claims.formats.x12.model.eligibility import Eligibility
from consilium.applications.claims.formats.x12.model.remittances import Remittance
from consilium.applications.claims.formats.x12.model.reviews import Review
from consilium.applications.claims.formats.x12.model.status import ClaimStatus

Body = ClaimBatch | Remittance | Eligibility | ClaimStatus | Review | Acknowledgment


class Standard(Struct, frozen=True):
    """The transaction set id, functional group code, version and model class of one kind of X12 transaction."""

    set_id: str
    function: str
    version: str
    """The version that the writer declares. The reader also accepts the other addenda of the same guide."""
    body: type[Body]


STANDARDS: Final[dict[Kind, Standard]] = {
    "837P": Standard("837", "HC", "005010X222A1", ClaimBatch),
    "837I": Standard("837", "HC", "005010X223A2", ClaimBatch),
    "837D": Standard("837", "HC", "005010X224A2", ClaimBatch),
    "835": Standard("835", "HP", "005010X221A1", Remittance),
    "270": Standard("270", "HS", "005010X279A1", Eligibility),
    "271": Standard("271", "HB", "005010X279A1", Eligibility),
    "276": Standard("276", "HR", "005010X212", ClaimStatus),
    "277": Standard("277", "HN", "005010X212", ClaimStatus),
    "277CA": Standard("277", "HN", "005010X214", ClaimStatus),
    "278": Standard("278", "HI", "005010X217", Review),
    "999": Standard("999", "FA", "005010X231A1", Acknowledgment),
}


class Problem(Struct, frozen=True, kw_only=True):
    """An error in an X12 file, with the acknowledgment segment (`reported_in`) and the code that report it."""

    reported_in: Literal["TA1", "AK9", "IK5", "IK3", "IK4"]
    code: str
    message: str
    """A sentence that names the segment and the element. It contains no patient data."""
    segment: str
    position: int = 0
    """The segment's position in its transaction, where ST is 1. It is 0 outside a transaction."""
    element: int = 0
    component: int = 0
    value: str = ""
    claim_id: str = ""


class Transaction(Struct, frozen=True, kw_only=True):
    """A transaction set (ST to SE)."""

    kind: Kind | None
    """None if the type or the version is not supported."""
    type: str
    version: str
    control: str
    segments: int
    declared_segments: int | None
    digest: str
    """The SHA-256 of the content between ST and SE. Delimiters and line breaks do not change it."""
    body: Body | None
    """What could be read. If there are errors, required fields may be None, so act only on accepted transactions."""
    errors: tuple[Problem, ...] = ()
    notes: tuple[str, ...] = ()
    """What was not read or not interpreted, and the deviations that were tolerated."""


class Group(Struct, frozen=True, kw_only=True):
    """A functional group (GS to GE)."""

    function: str
    sender: str
    receiver: str
    control: str
    version: str
    declared_transactions: int | None
    transactions: tuple[Transaction, ...]
    errors: tuple[Problem, ...] = ()


class Envelope(Struct, frozen=True, kw_only=True):
    """The sender, the receiver and the control number of an interchange (ISA)."""

    sender: str
    receiver: str
    control: int
    sender_type: str = "ZZ"
    receiver_type: str = "ZZ"
    is_test: bool = False
    """True unless ISA15 is P. Test data must not be billed or paid."""
    wants_ta1: bool = False
    application_sender: str = ""
    """GS02, if it is not the sender."""
    application_receiver: str = ""

    def reply(self, control: int) -> Envelope:
        """Return the envelope of a response."""
        return Envelope(
            sender=self.receiver,
            receiver=self.sender,
            control=control,
            sender_type=self.receiver_type,
            receiver_type=self.sender_type,
            is_test=self.is_test,
            application_sender=self.application_receiver,
            application_receiver=self.application_sender,
        )


class Interchange(Struct, frozen=True, kw_only=True):
    """An interchange (ISA to IEA)."""

    envelope: Envelope
    date: str
    time: str
    groups: tuple[Group, ...]
    results: tuple[InterchangeResult, ...] = ()
    errors: tuple[Problem, ...] = ()
    notes: tuple[str, ...] = ()

    def accepted(self) -> Iterator[Transaction]:
        """Yield the accepted transactions: those without errors in themselves, their group or the interchange."""
        for group in () if self.errors else self.groups:
            if not group.errors:
                yield from (transaction for transaction in group.transactions if not transaction.errors)

    def problems(self) -> Iterator[Problem]:
        """Yield the errors of the interchange, its groups and their transactions."""
        yield from self.errors
        for group in self.groups:
            yield from group.errors
            for transaction in group.transactions:
                yield from transaction.errors
