"""What the parties know of a claim, whichever system wrote it: plain, and with the document as it came beside it.

A *name* is how others may call a thing: `system|value` of an identifier, or `Claim|c01-claim2` by which a document
refers to a resource. Two are the same thing where they share a name. Sums are whole minor units of one currency. Days
are days on the calendar where the service was given.
"""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.claims.contract import LINES_MAX, How, Use
from consilium.ledger.api import codec

DOCUMENT_BYTES_MAX: Final = 1024 * 1024 - 64 * 1024
"""Of one claim or answer, with all that it refers to: what it says, and the rest of its sealed text, fit together."""
WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 32
PARTS_MAX: Final = 10_000
"""Claims of one payment."""
TRANSFER_BYTES_MAX: Final = 16 * 1024 * 1024
"""Of a document that lists so many. No sealed text has it whole: each provider is told its own part."""

Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
Document = Annotated[bytes, msgspec.Meta(max_length=DOCUMENT_BYTES_MAX)]
Transfer = Annotated[bytes, msgspec.Meta(max_length=TRANSFER_BYTES_MAX)]
Sum = Annotated[int, msgspec.Meta(ge=-codec.UINT_MAX, le=codec.UINT_MAX)]
Currency = Annotated[str, msgspec.Meta(max_length=3)]


class Cover(codec.Wire, frozen=True, kw_only=True):
    """A coverage: for whom a payer answers, from the first day to the last, both included. Without a last day it goes
    on. `order` is 1 for who pays first. One that was cancelled covers no day."""

    document: Document
    names: Names
    patient: Names
    payer: Names
    first_day: date | None = None
    last_day: date | None = None
    order: Annotated[int, msgspec.Meta(ge=0, le=99)] = 0
    cancelled: bool = False
    plan: Names = ()
    """What the payer calls its terms: `Coverage.class` of type plan, or its policy."""


class Line(codec.Wire, frozen=True, kw_only=True):
    """One service of a claim. `number` is its sequence there; `net` what is asked for all `units` of it. Where it was
    given on one day, that is the first and the last."""

    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    service: Names
    called: Word = ""
    """For people."""
    modifiers: Names = ()
    first_day: date | None = None
    last_day: date | None = None
    units: Decimal = Decimal(1)
    net: Sum
    price: Decimal | None = None
    """Of one unit, with all factors: minor units, which may have fractions. None where the document does not say it."""
    details: Annotated[tuple[Line, ...], msgspec.Meta(max_length=LINES_MAX)] = ()
    """What it consists of, if the document says that."""


class Insurance(codec.Wire, frozen=True, kw_only=True):
    """A coverage that a claim names, in the order of payers; `is_this` is the one that this claim is for. `answer` is
    what the document calls that payer's answer, if it has one."""

    coverage: Names
    is_this: bool
    authorisations: Names = ()
    """Numbers of authorisations, as the payer gave them."""
    answer: Names = ()


class Related(codec.Wire, frozen=True, kw_only=True):
    """An earlier claim whose place this one takes; `how` is None where the document does not say."""

    claim: Names
    how: How | None


class Bill(codec.Wire, frozen=True, kw_only=True):
    """A claim as its provider wrote it: for money, or for an authorisation (`use`). `numbers` are its identifiers, each
    of which serves for one claim."""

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
    """What a payer says of one line, or of something that it adds (`number` 0). None where it does not say a sum:
    `allowed` is what it accepts as the price, `paid` its own part."""

    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    submitted: Sum | None = None
    allowed: Sum | None = None
    paid: Sum | None = None
    patient_pays: Sum | None = None
    denied: bool = False
    reasons: Names = ()
    """Codes of reasons, or texts in their place."""
    units: Decimal | None = None
    """Those that it authorises; None for as many as were asked for."""
    first_day: date | None = None
    last_day: date | None = None
    authorisation: Word = ""
    """Days and number of this line alone, where lines have their own."""
    details: Annotated[tuple[Decided, ...], msgspec.Meta(max_length=LINES_MAX)] = ()


class Reply(codec.Wire, frozen=True, kw_only=True):
    """A payer's answer to a claim. `failed` could not be processed, `pended` waits for something. A total that the
    document does not say is what the lines add up to; None where they do not say it either."""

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
    """The benefit: what the payer owes."""
    payment: Sum | None = None
    """What the document says that it will transfer."""
    adjustment: Sum = 0
    """By how much that is less than the benefit, for a reason that has nothing to do with this claim."""
    reasons: Names = ()
    """For all of it; a line has its own."""
    number: Word = ""
    """Of an authorisation."""
    first_day: date | None = None
    last_day: date | None = None
    """On which what is authorised may be given."""
    cancelled: bool = False


class Paid(codec.Wire, frozen=True, kw_only=True):
    """A part of a payment: for a claim, or for something else (no names). Less than nothing is taken back. `answer` is
    what the document calls the payer's answer to the claim."""

    claim: Names
    payee: Names = ()
    amount: Sum
    answer: Names = ()


class Remittance(codec.Wire, frozen=True, kw_only=True):
    """What a payer transfers at one time, and for what."""

    document: Transfer
    names: Names
    payer: Names
    day: date | None = None
    currency: Currency
    total: Sum
    parts: Annotated[tuple[Paid, ...], msgspec.Meta(max_length=PARTS_MAX)]
    noticed: Sum | None = None
    """What a notice to whoever was paid says, where the document has one."""
    cancelled: bool = False


def same(some: Names, others: Names) -> bool:
    """Whether two name one thing."""
    return not frozenset(some).isdisjoint(others)


def differ(some: Names, others: Names) -> bool:
    """Whether two certainly name different things: by numbers of one system. The ids of resources say nothing: each
    server has its own."""
    systems = [{name.rpartition("|")[0] for name in names if ":" in name} - {""} for names in (some, others)]
    return bool(systems[0] & systems[1]) and not same(some, others)
