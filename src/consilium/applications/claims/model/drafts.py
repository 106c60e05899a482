"""The draft claim of a finished visit, and the member cards that patients have shared with a provider.

A draft does not record whether it was billed. Each of its claims contains its `reference`, so the claims themselves
show that, also after a crash or a restore.
"""

from __future__ import annotations

import re
from datetime import date
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from consilium.applications.claims.model.documents import ClaimDocument, Word

VISIT_SYSTEM: Final = "urn:consilium:billed-visit"
"""The identifier system of `Claim.item.encounter`. Its values are keyed hashes, which do not lead to the chart."""
NUMBER_DIGITS: Final = 15
MODIFIERS_MAX: Final = 4
ADOLESCENT_AGE: Final = 12
ADULT_AGE: Final = 18

_NUMBER: Final = re.compile(rb'"(V[0-9A-F]{%d})[".-]' % NUMBER_DIGITS)

Payment: TypeAlias = Literal["insurer", "self"]


class Code(msgspec.Struct, frozen=True):
    """A coded diagnosis or service."""

    system: str
    code: str
    display: str


class Visit(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a finished Encounter that billing needs. `price` is in minor units of `currency`."""

    patient: bytes
    patient_name: str
    birth_date: str
    clinician_name: str
    day: date
    is_video: bool
    diagnoses: tuple[Code, ...]
    service: Code
    price: int | None
    currency: str
    is_self_paid: bool = False
    is_cancelled: bool = False

    def may_be_under(self, age: int) -> bool:
        """Return whether the patient may have been younger than `age` on the day of the visit."""
        latest_birth_date = self.birth_date + "9999-12-31"[len(self.birth_date) :]
        return latest_birth_date > self._latest_birth_date_at(age)

    def is_under(self, age: int) -> bool:
        """Return whether the patient was certainly younger than `age` on the day of the visit."""
        return self.birth_date > self._latest_birth_date_at(age)

    def _latest_birth_date_at(self, age: int) -> str:
        return f"{self.day.year - age:04}-{self.day:%m-%d}"


class DraftLine(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A service on the day of the visit. `charge` is for all units, such as `150.00 USD`."""

    code: Word
    description: Word = ""
    units: Word = "1"
    charge: Word = ""
    modifiers: Annotated[tuple[Word, ...], msgspec.Meta(max_length=MODIFIERS_MAX)] = ()


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A visit with the changes that the clerk and the patient have made.

    Attributes:
        number: The draft's id, which is also the number of its first claim.
        revision: A keyed hash of the visit's billable content. It changes when the clinician corrects that content.
        coverage: The reference of the coverage that the clerk has chosen for the visit's next claim.
        coverage_claim_count: How many claims the visit had at that time. The choice ends with the next claim.
        diagnoses: The clerk's codes, or None to use the visit's.
        lines: The clerk's services, or None to use the visit's.
        self_pay_by: Who chose self-payment after the visit: `patient`, `guardian` or `clerk`.
        payment_version: The number of changes to the choice of payment.
        agreed_revision: The revision whose sensitive content the patient has agreed to send to the insurer.
        discarded: The tasks that a clerk has discarded.
    """

    number: str
    revision: str
    visit: Visit
    coverage: str = ""
    coverage_claim_count: int = 0
    diagnoses: tuple[str, ...] | None = None
    lines: tuple[DraftLine, ...] | None = None
    authorisation: str = ""
    self_pay_by: str = ""
    payment_version: int = 0
    agreed_revision: str = ""
    discarded: tuple[str, ...] = ()

    @property
    def reference(self) -> str:
        """The identifier by which a claim names this revision of the visit."""
        return f"{self.number}.{self.revision}"

    @property
    def is_self_paid(self) -> bool:
        """Whether the patient pays, by a choice before or after the visit."""
        return self.visit.is_self_paid or bool(self.self_pay_by)

    def claim_number(self, index: int) -> str:
        """Return the number of the visit's claim with this zero-based index."""
        return f"{self.number}-C{index}" if index else self.number


class SharedCard(msgspec.Struct, frozen=True):
    """A patient's choice whether a provider may bill visits with a card. `version` counts the changes."""

    patient: bytes
    look: bytes
    is_shared: bool
    version: int

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


class CardChoice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patient's call that shares or withdraws a card. `version` is the card's current one, or 0."""

    code: Word
    is_shared: bool
    version: int


class PaymentChoice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patient's call that says who pays for a visit. `version` is the visit's current one."""

    visit: Word
    payment: Payment
    version: int


class CardStatus(msgspec.Struct, frozen=True):
    """Whether a provider bills with the card that has this reference (`PresentedCard.reference`, in hex)."""

    reference: str
    is_shared: bool
    version: int


class UnbilledVisit(msgspec.Struct, frozen=True, kw_only=True):
    """A visit for which the patient can still choose who pays. `price` is in minor units of `currency`."""

    id: str
    day: date
    service: str
    price: int | None
    currency: str
    payment: Payment
    is_sensitive: bool
    is_agreed: bool
    version: int


class BillingStatus(msgspec.Struct, frozen=True):
    """A patient's cards and unbilled visits at one provider."""

    is_registered: bool
    cards: list[CardStatus]
    visits: list[UnbilledVisit]


def draft_number_in(bill: ClaimDocument) -> str | None:
    """Return the number of the draft from which a claim, or the claim that it corrects or follows, was made."""
    match = _NUMBER.search(bill.document)
    return None if match is None else match[1].decode()
