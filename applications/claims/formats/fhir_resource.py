"""A resource about claims: by what names it speaks of others, and its sums, which are all in one currency."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Collection, Iterator
from datetime import date
from decimal import Decimal
from functools import cached_property
from typing import Any, Final

from consilium.applications.claims.errors import BAD_DOCUMENT, BAD_MEMBER, OTHER_CURRENCY, TOO_LONG
from consilium.applications.claims.model.documents import DOCUMENT_BYTES_MAX, Names
from consilium.formats import (
    YEARS,
    Document,
    Found,
    Member,
    bounded,
    currency_code,
    digits_of,
    minor_units,
    typed_dates,
)
from consilium.ledger.api import Refused

ABOUT_CLAIMS: Final = frozenset(
    {
        "Claim",
        "ClaimResponse",
        "Coverage",
        "ExplanationOfBenefit",
        "PaymentNotice",
        "PaymentReconciliation",
    }
)
TAKEN_BYTES_MAX: Final = 64 * 1024 * 1024
PRICE_PLACES_MAX: Final = 6
"""Behind a minor unit."""
OVER: Final = frozenset({"cancelled", "entered-in-error"})
"""The states of a resource that does not hold any more."""
STATES: Final = OVER | {"", "active"}

_AS_FHIR: Final = re.compile(r"[0-9]{4}(?:-[0-9]{2}){0,2}(?:[T ].*)?")
_TYPED: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+)/([^/]+)")
_VERSION: Final = re.compile(r"/_history/[^/]*\Z")


class Source:
    """A file. Raises Refused `claims.bad_document`, or `bundle.*` where it is no sound JSON or XML."""

    def __init__(self, raw: bytes) -> None:
        self.document = Document(raw, BAD_DOCUMENT)
        self.about_claims = len(self.among(self.document.found))
        """How many resources it has that are about claims."""
        self.taken_bytes = 0
        """Of all excerpts: what many claims refer to goes along with each."""

    def among(self, found: Collection[Found]) -> list[Found]:
        """Those that are about claims, and stand by themselves."""
        return [one for one in found if one.container is None and one.kind in ABOUT_CLAIMS]

    def resources(self, *kinds: str) -> list[Resource]:
        """All of some types."""
        return [Resource(self, one) for kind in kinds for one in self.document.of(kind)]

    @cached_property
    def mark(self) -> str:
        """Tells it from all other files."""
        return hashlib.sha256(self.document.raw).hexdigest()


class Resource:
    """See the module. What cannot be used is refused with `claims.bad_member`, sums with `money.*`."""

    def __init__(self, source: Source, found: Found) -> None:
        self.source = source
        self.document = source.document
        self.found = found
        self.said = Member(found.value, found.kind, BAD_MEMBER)
        self.currency = ""
        """Nothing until a sum was read."""

    def is_cancelled(self) -> bool:
        """Whether it does not hold any more. Raises Refused `claims.bad_member` for a draft."""
        if self.said["modifierExtension"]:
            raise self.said["modifierExtension"].refuse(
                "it changes what the resource means, and is not known here"
            )
        if self.said["status"].text() == "draft":
            raise self.said["status"].refuse("a draft: finish it first")
        return self.said["status"].word(STATES) in OVER

    # --- names --------------------------------------------------------------------------------------------------------

    def names(self) -> Names:
        """By what others speak of it: its type and id, its address, its identifiers."""
        return bounded(self._names(self.found))

    def referred(self, *references: Member) -> Names:
        """The names of what References mean."""
        return bounded([name for one in references for name in self._referred(one)])

    def followed(self, reference: Member) -> Resource | None:
        """What a Reference means, if the document has it."""
        target = self.document.follow(reference.value, self.found)
        return None if target is None else Resource(self.source, target)

    def _referred(self, reference: Member) -> Iterator[str]:
        if not reference:
            return
        written = reference["reference"].text()
        if written and not written.startswith("#"):
            written = _VERSION.sub("", written)
            typed = _TYPED.fullmatch(written)
            if typed is not None:
                yield f"{typed[1]}|{typed[2]}"
            if typed is None or ":" in written:
                yield written
        yield from reference["identifier"].names()
        target = self.document.follow(reference.value, self.found)
        if target is not None:
            yield from self._names(target)

    def _names(self, found: Found) -> Iterator[str]:
        if found.container is None:
            if found.id:
                yield f"{found.kind}|{found.id}"
            if found.full_url:
                yield found.full_url
        identified = Member(found.value, found.kind, BAD_MEMBER)["identifier"].names()
        yield from identified
        if found.container is not None and not identified:
            # The id of what stands inside another resource counts in this file alone.
            yield f"{found.kind}|#{found.id}@{self.source.mark}"

    # --- sums ---------------------------------------------------------------------------------------------------------

    def sum(self, money: Member, *, may_be_negative: bool = False) -> int | None:
        """A sum in minor units; None where there is none."""
        return self._units(money, 0, may_be_negative=may_be_negative)

    def price(self, money: Member) -> Decimal | None:
        """A price in minor units, of which it may have parts: tablets cost less than a cent."""
        units = self._units(money, PRICE_PLACES_MAX, may_be_negative=True)
        return None if units is None else Decimal(units) / 10**PRICE_PLACES_MAX

    def _units(self, money: Member, places: int, *, may_be_negative: bool) -> int | None:
        if not money:
            return None
        value = money["value"]
        if not value:
            raise value.refuse("missing")
        currency = self._currency_of(money)
        try:
            units = minor_units(value.value, digits_of(currency) + places, by_program=True)
        except Refused as refusal:
            raise Refused(refusal.code, f"{money.path}: {refusal.words}") from None
        if units < 0 and not may_be_negative:
            raise Refused("money.bad_sum", f"{money.path}: {value.text()} is less than nothing")
        return units

    def _currency_of(self, money: Member) -> str:
        said = money["currency"].text()
        if said and not (len(said) == 3 and said.isascii()):
            said = unicodedata.normalize("NFKC", said).strip(" .")
        if not said:
            said = self.currency or next(_currencies(self.found.value), "")
            if not said:
                raise Refused("money.bad_currency", f"{money.path}: no sum of the document says its currency")
        if said != self.currency:
            try:
                code = currency_code(said)
            except Refused as refusal:
                raise Refused(refusal.code, f"{money.path}: {refusal.words}") from None
            if self.currency and code != self.currency:
                raise OTHER_CURRENCY(f"{money.path}: {code}, and other sums are in {self.currency}")
            self.currency = code
        return self.currency

    # --- the document -------------------------------------------------------------------------------------------------

    def taken(self, without: Collection[str] = (), bytes_max: int = DOCUMENT_BYTES_MAX) -> bytes:
        """The resource with all that it refers to, but nothing of the types `without`. Where the document is about
        nothing else, that is the document as it came, to the byte: signatures over it stay good. Raises Refused
        `claims.too_long`."""
        taken = self.document.raw
        if self.source.about_claims > 1 or self.found.container is not None:
            around = self.document.reached(self.found, {"Bundle", "Parameters", *without})
            if len(self.source.among((self.found, *around))) != self.source.about_claims:
                taken = self.document.excerpt(self.found, around)
                self.source.taken_bytes += len(taken)
        if len(taken) > bytes_max:
            raise TOO_LONG(f"{len(taken)} bytes; the limit is {bytes_max}")
        if self.source.taken_bytes > TAKEN_BYTES_MAX:
            raise TOO_LONG(
                f"{TAKEN_BYTES_MAX} bytes are the limit for all claims of a file, each with what it refers to"
            )
        return taken


def day_in(member: Member, *, last: bool = False, years: range = YEARS) -> date | None:
    """The day that a member names, however it is written, at the place where it was written; of a month the first or
    the last. Raises Refused `claims.bad_member`, also where it may be two days."""
    if member and not _AS_FHIR.fullmatch(str(member.value)):
        meant = [str(day) for day in typed_dates.possible_days(member.text())]
        if len(meant) > 1:
            raise member.refuse(f"{member.text()[:40]!r} may be {' or '.join(meant)}: write it so")
        if meant:
            member = Member(meant[0], member.path, member.refusal)
    return member.day(last=last, years=years)


def words(concept: Member) -> frozenset[str]:
    """The codes of a CodeableConcept without their systems, or its text."""
    return frozenset(name.rpartition("|")[2].casefold() for name in concept.codes())


def _currencies(value: Any) -> Iterator[str]:
    """Of all sums in a resource."""
    if isinstance(value, list):
        for one in value:
            yield from _currencies(one)
    elif isinstance(value, dict):
        if isinstance(value.get("currency"), str) and value["currency"].strip():
            yield value["currency"].strip()
        for name, one in value.items():
            if name != "contained":
                yield from _currencies(one)
