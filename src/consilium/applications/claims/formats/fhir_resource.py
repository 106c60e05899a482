"""Access to a FHIR claims resource: its identifiers, its references, and its amounts, which must share one currency."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Callable, Collection, Iterator
from datetime import date
from decimal import Decimal
from functools import cached_property
from typing import Any, Final, TypeVar

from consilium.applications.claims.errors import BAD_DOCUMENT, BAD_MEMBER, OTHER_CURRENCY, TOO_LONG
from consilium.applications.claims.formats.harmless import CANCELLATIONS, HARMLESS
from consilium.applications.claims.model.documents import DOCUMENT_BYTES_MAX, Names, same
from consilium.formats import (
    YEARS,
    Document,
    Found,
    Member,
    bounded,
    currency_code,
    digits_of,
    minor_units,
    parts,
    read_resource,
    recognition,
    strict,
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
"""The number of decimal places that a unit price may have beyond the currency's minor unit."""
OVER: Final = frozenset({"cancelled", "entered-in-error"})
"""The statuses of a resource that is no longer valid."""
STATES: Final = OVER | {"", "active"}

_T = TypeVar("_T")
_AS_FHIR: Final = re.compile(r"[0-9]{4}(?:-[0-9]{2}){0,2}(?:[T ].*)?")
_TYPED: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+)/([^/]+)")
_VERSION: Final = re.compile(r"/_history/[^/]*\Z")


class Source:
    """A parsed FHIR file. Raises Refused `claims.bad_document`, or `bundle.*` for malformed JSON or XML."""

    def __init__(self, raw: bytes) -> None:
        recognition.refuse_other_formats(raw, expected="FHIR R4 in JSON or XML")
        self.document = Document(raw, BAD_DOCUMENT)
        self.about_claims = len(self.among(self.document.found))
        """The number of claims resources in the file."""
        self.taken_bytes = 0
        """The total size of all excerpts. A shared resource is copied into each excerpt that refers to it."""

    def among(self, found: Collection[Found]) -> list[Found]:
        """Return the claims resources among `found` that are not contained in another resource."""
        return [one for one in found if one.container is None and one.kind in ABOUT_CLAIMS]

    def resources(self, *kinds: str) -> list[Resource]:
        """Return all resources of the given types."""
        return [Resource(self, one) for kind in kinds for one in self.document.of(kind)]

    def note_omissions(self, kinds: Collection[str]) -> None:
        """Report the claims resources that are not of the given types, and a search result's further pages."""
        for one in self.among(self.document.found):
            if one.kind not in kinds:
                strict.note(f"This command does not import the file's {one.kind} resources.")
        for bundle in (one for one in self.document.found if one.kind == "Bundle"):
            if any(link.get("relation") == "next" for link in parts(bundle.value.get("link"))):
                strict.note("The file is one page of a search result. Download the other pages too.")

    @cached_property
    def mark(self) -> str:
        """The file's SHA-256 hash, which distinguishes it from other files."""
        return hashlib.sha256(self.document.raw).hexdigest()


class Resource:
    """One resource in a `Source`.

    Invalid elements raise Refused `claims.bad_member`, and invalid amounts `money.*`.
    """

    def __init__(self, source: Source, found: Found) -> None:
        self.source = source
        self.document = source.document
        self.found = found
        self.said = Member(found.value, found.kind, BAD_MEMBER)
        self.currency = ""
        """The resource's currency, which is empty until an amount has been read."""
        self.may_omit_currency = False
        """Whether amounts are accepted even if the resource states no currency at all."""
        self.has_omitted_currency = False

    def read(self, reader: Callable[[Resource], _T]) -> _T:
        """Apply a reader under the strict reading rule, which reports or refuses the elements that it skips."""
        plain, kind = self.said, self.found.kind
        understood = CANCELLATIONS if kind == "Claim" else ()
        try:
            with read_resource(
                self.found.value, BAD_MEMBER, HARMLESS[kind], understood=understood
            ) as self.said:
                self.said["identifier"].names()
                return reader(self)
        finally:
            self.said = plain

    def is_cancelled(self) -> bool:
        """Return whether the resource is cancelled or entered in error.

        Raises Refused `claims.bad_member` for a draft.
        """
        if self.said["modifierExtension"]:
            raise self.said["modifierExtension"].refuse(
                "this modifier extension changes the resource's meaning and is not supported"
            )
        if self.said["status"].text() == "draft":
            raise self.said["status"].refuse("the resource is a draft: finalise it first")
        return self.said["status"].word(STATES) in OVER

    # --- names --------------------------------------------------------------------------------------------------------

    def names(self) -> Names:
        """Return the names that can refer to this resource: its type and id, its URL and its identifiers."""
        return bounded(self._names(self.found))

    def referred(self, *references: Member) -> Names:
        """Return all names of the resources that these References point to."""
        return bounded([name for one in references for name in self._referred(one)])

    def followed(self, reference: Member) -> Resource | None:
        """Resolve a Reference within the document, or return None."""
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
            # The id of a contained resource is meaningful only within this file.
            yield f"{found.kind}|#{found.id}@{self.source.mark}"

    # --- amounts ------------------------------------------------------------------------------------------------------

    def sum(self, money: Member, *, may_be_negative: bool = False) -> int | None:
        """Parse a Money element into minor units, or return None if it is absent."""
        return self._units(money, 0, may_be_negative=may_be_negative)

    def price(self, money: Member) -> Decimal | None:
        """Parse a unit price into minor units. It can be fractional, because a tablet may cost less than a cent."""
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
            raise Refused("money.bad_sum", f"{money.path}: {value.text()} is negative")
        return units

    def _currency_of(self, money: Member) -> str:
        said = money["currency"].text()
        if said and not (len(said) == 3 and said.isascii()):
            said = unicodedata.normalize("NFKC", said).strip(" .")
        if not said:
            said = self.currency or next(_currencies(self.found.value), "")
            if not said and not self.may_omit_currency:
                raise Refused(
                    "money.bad_currency", f"{money.path}: no amount in the document states a currency"
                )
        self.has_omitted_currency |= not said
        if said != self.currency:
            try:
                code = currency_code(said)
            except Refused as refusal:
                raise Refused(refusal.code, f"{money.path}: {refusal.words}") from None
            if self.currency and code != self.currency:
                raise OTHER_CURRENCY(f"{money.path}: {code}, but other amounts are in {self.currency}")
            self.currency = code
        return self.currency

    # --- the document -------------------------------------------------------------------------------------------------

    def taken(self, without: Collection[str] = (), bytes_max: int = DOCUMENT_BYTES_MAX) -> bytes:
        """Return the resource and everything that it refers to, except resources of the types in `without`.

        If the file has no other claims resources, return it byte for byte so that signatures over it stay valid.
        Raises Refused `claims.too_long`.
        """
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
                "the claims in one file, each with its referenced resources, may total at most "
                f"{TAKEN_BYTES_MAX} bytes"
            )
        return taken


def resource_in(document: bytes, kind: str, names: Names) -> Resource | None:
    """Return the resource of a stored document that has one of the names, or else its first one of this type."""
    try:
        found = Source(document).resources(kind) if document else []
        return next((one for one in found if same(one.names(), names)), next(iter(found), None))
    except Refused:
        return None


def day_in(member: Member, *, last: bool = False, years: range = YEARS) -> date | None:
    """Parse a date element in any common format, as the author's local date. A month gives its first or `last` day.

    Raises Refused `claims.bad_member` if the date is invalid or ambiguous.
    """
    if member and not _AS_FHIR.fullmatch(str(member.value)):
        meant = [str(day) for day in typed_dates.possible_days(member.text())]
        if len(meant) > 1:
            raise member.refuse(f"{member.text()[:40]!r} may be {' or '.join(meant)}: write it as YYYY-MM-DD")
        if meant:
            member = Member(meant[0], member.path, member.refusal)
    return member.day(last=last, years=years)


def words(concept: Member) -> frozenset[str]:
    """Return a CodeableConcept's codes in lower case without their systems, or else its text."""
    return frozenset(name.rpartition("|")[2].casefold() for name in concept.codes())


def _currencies(value: Any) -> Iterator[str]:
    """Yield the currency of each amount in a resource, ignoring contained resources."""
    if isinstance(value, list):
        for one in value:
            yield from _currencies(one)
    elif isinstance(value, dict):
        if isinstance(value.get("currency"), str) and value["currency"].strip():
            yield value["currency"].strip()
        for name, one in value.items():
            if name != "contained":
                yield from _currencies(one)
