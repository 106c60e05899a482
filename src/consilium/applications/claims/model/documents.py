"""A system-independent model of coverages, claims, responses and payments. Each value keeps its original document.

A *name* identifies a resource: `system|value` for an identifier, or a reference such as `Claim|c01-claim2`. Two
values denote the same resource if they share a name. Amounts are integer minor units of one currency. Dates are
local to the place of service.
"""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.claims.contract import LINES_MAX, How, Use
from consilium.formats import terminology
from consilium.ledger.api import codec

DOCUMENT_BYTES_MAX: Final = 1024 * 1024 - 64 * 1024
"""The size limit for a claim or response with its references.

It leaves room for the parsed data in the same payload.
"""
WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 32
PARTS_MAX: Final = 10_000
"""The maximum number of claims in one payment."""
TRANSFER_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit for a remittance file. It is never stored whole as private data: each provider gets only its part."""
CARD_REPLACED: Final = "urn:consilium:card|replaced"
"""The marker that a coverage's last version has as its first plan name if its member card was replaced."""

Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
Document = Annotated[bytes, msgspec.Meta(max_length=DOCUMENT_BYTES_MAX)]
Transfer = Annotated[bytes, msgspec.Meta(max_length=TRANSFER_BYTES_MAX)]
Sum = Annotated[int, msgspec.Meta(ge=-codec.UINT_MAX, le=codec.UINT_MAX)]
Currency = Annotated[str, msgspec.Meta(max_length=3)]


class CoverageDocument(codec.Wire, frozen=True, kw_only=True):
    """A patient's coverage with a payer. Both dates are inclusive, and no last day means open-ended.

    `order` is 1 for the primary payer. A cancelled coverage is not in force on any day.
    """

    document: Document
    names: Names
    patient: Names
    payer: Names
    first_day: date | None = None
    last_day: date | None = None
    order: Annotated[int, msgspec.Meta(ge=0, le=99)] = 0
    cancelled: bool = False
    plan: Names = ()
    """The payer's names for the plan: `Coverage.class` of type plan, or else the contract."""


class Line(codec.Wire, frozen=True, kw_only=True):
    """One service line of a claim. `number` is its sequence number and `net` is the charge for all `units`.

    For a service on a single day, the first and last day are equal.
    """

    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    service: Names
    called: Word = ""
    """The service's display name."""
    modifiers: Names = ()
    first_day: date | None = None
    last_day: date | None = None
    units: Decimal = Decimal(1)
    net: Sum
    price: Decimal | None = None
    """The unit price after all factors, in possibly fractional minor units. None if the document omits it."""
    details: Annotated[tuple[Line, ...], msgspec.Meta(max_length=LINES_MAX)] = ()
    """The line's components, if the document lists them."""


class PlacedLine(Line, frozen=True, kw_only=True):
    """A line with its place of service, which is read from the claim's document on demand and is never stored."""

    place: Word = ""


class Insurance(codec.Wire, frozen=True, kw_only=True):
    """One of the coverages that a claim lists, in the order in which the payers pay.

    `is_this` marks the coverage that this claim bills (FHIR's `focal`), and `answer` identifies its payer's response.
    """

    coverage: Names
    is_this: bool
    authorisations: Names = ()
    """The prior authorisation numbers that the payer issued."""
    answer: Names = ()


class Related(codec.Wire, frozen=True, kw_only=True):
    """The earlier claim that this one corrects. `how` is None if the document does not say in which way."""

    claim: Names
    how: How | None


class ClaimDocument(codec.Wire, frozen=True, kw_only=True):
    """A provider's claim for payment or prior authorisation (`use`).

    Each of its `numbers` may identify only one claim.
    """

    document: Document
    names: Names
    numbers: Names
    use: Use
    patient: Names
    provider: Names
    payer: Names
    written: date | None = None
    currency: Currency
    lines: Annotated[tuple[Line, ...], msgspec.Meta(max_length=LINES_MAX)]
    total: Sum
    insurance: Annotated[tuple[Insurance, ...], msgspec.Meta(max_length=NAMES_MAX)]
    related: Related | None = None
    cancelled: bool = False


class Decided(codec.Wire, frozen=True, kw_only=True):
    """A payer's adjudication of one line, or of a line that it added (`number` 0).

    `allowed` is the allowed amount and `paid` is the payer's share. An amount that is not stated is None.
    """

    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    submitted: Sum | None = None
    allowed: Sum | None = None
    paid: Sum | None = None
    patient_pays: Sum | None = None
    denied: bool = False
    reasons: Names = ()
    """Reason codes, or free text if there is no code."""
    units: Decimal | None = None
    """The authorised units, or None for as many as were requested."""
    first_day: date | None = None
    last_day: date | None = None
    authorisation: Word = ""
    """The authorisation number, if the line has its own. The dates above likewise apply only to this line."""
    details: Annotated[tuple[Decided, ...], msgspec.Meta(max_length=LINES_MAX)] = ()


class ResponseDocument(codec.Wire, frozen=True, kw_only=True):
    """A payer's response to a claim. `failed` means that it could not be processed, and `pended` that it is undecided.

    A total that the document omits is the sum of the lines, or None if they omit it too.
    """

    document: Document
    names: Names
    claim: Names
    patient: Names = ()
    payer: Names = ()
    written: date | None = None
    outcome: Literal["denied", "failed", "granted", "pended"]
    use: Use = "claim"
    currency: Currency
    lines: Annotated[tuple[Decided, ...], msgspec.Meta(max_length=4 * LINES_MAX)]
    submitted: Sum | None = None
    allowed: Sum | None = None
    paid: Sum | None = None
    """The benefit, which is the amount that the payer owes."""
    payment: Sum | None = None
    """The amount that the payer says it will transfer."""
    adjustment: Sum = 0
    """The amount by which the payment is less than the benefit, for reasons unrelated to this claim."""
    reasons: Names = ()
    """The reasons that apply to the whole claim. Each line has its own."""
    number: Word = ""
    """The prior authorisation number."""
    first_day: date | None = None
    last_day: date | None = None
    """The end of the period in which the authorised services may be given."""
    cancelled: bool = False


class Paid(codec.Wire, frozen=True, kw_only=True):
    """One line of a remittance. `claim` is empty if it is not for a claim, and a negative amount is a recoupment.

    `answer` names the payer's response to the claim.
    """

    claim: Names
    payee: Names = ()
    amount: Sum
    answer: Names = ()


class Remittance(codec.Wire, frozen=True, kw_only=True):
    """A payer's single transfer, itemised by claim."""

    document: Transfer
    names: Names
    payer: Names
    day: date | None = None
    currency: Currency
    total: Sum
    parts: Annotated[tuple[Paid, ...], msgspec.Meta(max_length=PARTS_MAX)]
    noticed: Sum | None = None
    """The amount in the PaymentNotice to the payee, if the document has one."""
    cancelled: bool = False


def is_replaced(cover: CoverageDocument) -> bool:
    """Return whether this is the last version of a coverage whose member card was replaced."""
    return cover.cancelled and cover.plan[:1] == (CARD_REPLACED,)


def marked_replaced(cover: CoverageDocument) -> CoverageDocument:
    """Return a copy of a coverage that marks its card as replaced. It is also cancelled, so that earlier releases
    reject it.
    """
    return msgspec.structs.replace(cover, cancelled=True, plan=(CARD_REPLACED, *cover.plan)[:NAMES_MAX])


def unmarked(cover: CoverageDocument) -> CoverageDocument:
    """Return the terms that a coverage had when its card was replaced. Any other coverage is returned unchanged."""
    if not is_replaced(cover):
        return cover
    return msgspec.structs.replace(cover, cancelled=False, plan=cover.plan[1:])


def same(names: Names, other_names: Names) -> bool:
    """Return whether two sets of identifiers overlap, and so denote the same resource."""
    return not frozenset(names).isdisjoint(other_names)


def spellings(service: Names) -> Names:
    """Return each of a service's codes in two spellings for comparison, as written and normalised. Both use the
    normalised code system.
    """
    parts = [name.rpartition("|") for name in service]
    codes = [(terminology.Code.of(system, code), code) for system, _, code in parts]
    return tuple(
        f"{normalised_code.system}|{spelling}"
        for normalised_code, written_code in codes
        for spelling in (written_code, normalised_code.code)
    )


def differ(left_names: Names, right_names: Names) -> bool:
    """Return whether two sets of names certainly denote different resources, by identifiers in the same system.

    Resource ids are ignored because each server assigns its own.
    """
    systems = [
        {name.rpartition("|")[0] for name in names if ":" in name} - {""}
        for names in (left_names, right_names)
    ]
    return bool(systems[0] & systems[1]) and not same(left_names, right_names)
