"""Access to a FHIR claims resource: its identifiers, its references, and its amounts, which must share one currency."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Callable, Collection, Iterator
from datetime import date
from decimal import Decimal
from functools import cached_property
from typing import Any, Final

from consilium.applications.claims.errors import BAD_DOCUMENT, BAD_MEMBER, OTHER_CURRENCY, TOO_LONG
from consilium.applications.claims.formats.harmless import CANCELLATIONS, HARMLESS
from consilium.applications.claims.model.documents import DOCUMENT_BYTES_MAX, Names, same
from consilium.formats import (
    YEARS,
    Document,
    LocatedResource,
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
    values,
)
from consilium.ledger.api import Refused

CLAIMS_RESOURCE_TYPES: Final = frozenset(
    {
        "Claim",
        "ClaimResponse",
        "Coverage",
        "ExplanationOfBenefit",
        "PaymentNotice",
        "PaymentReconciliation",
    }
)
EXCERPT_BYTES_MAX: Final = 64 * 1024 * 1024
PRICE_PLACES_MAX: Final = 6
"""The number of decimal places that a unit price may have beyond the currency's minor unit."""
CANCELLED_STATUSES: Final = frozenset({"cancelled", "entered-in-error"})
"""The statuses of a resource that is no longer valid."""
STATES: Final = CANCELLED_STATUSES | {"", "active"}

_AS_FHIR: Final = re.compile(r"[0-9]{4}(?:-[0-9]{2}){0,2}(?:[T ].*)?")
_TYPED: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+)/([^/]+)")
_VERSION: Final = re.compile(r"/_history/[^/]*\Z")


class Source:
    """A parsed FHIR file. Raises Refused `claims.bad_document`, or `bundle.*` for malformed JSON or XML."""

    def __init__(self, raw: bytes) -> None:
        recognition.refuse_other_formats(raw, expected="FHIR R4 in JSON or XML")
        self.document = Document(raw, BAD_DOCUMENT)
        self.claims_resource_count = len(self.claims_entries(self.document.found))
        """The number of claims resources in the file."""
        self.excerpt_bytes = 0
        """The total size of all excerpts. A shared resource is copied into each excerpt that refers to it."""

    def claims_entries(self, entries: Collection[LocatedResource]) -> list[LocatedResource]:
        """Return the claims resources among `entries` that are not contained in another resource."""
        return [entry for entry in entries if entry.container is None and entry.kind in CLAIMS_RESOURCE_TYPES]

    def resources(self, *resource_types: str) -> list[Resource]:
        """Return all resources of the given types."""
        return [
            Resource(self, entry)
            for resource_type in resource_types
            for entry in self.document.of(resource_type)
        ]

    def note_omissions(self, kinds: Collection[str]) -> None:
        """Report the claims resources that are not of the given types, and a search result's further pages."""
        for entry in self.claims_entries(self.document.found):
            if entry.kind not in kinds:
                strict.note(f"This command does not import the file's {entry.kind} resources.")
        for bundle in (entry for entry in self.document.found if entry.kind == "Bundle"):
            if any(link.get("relation") == "next" for link in parts(bundle.value.get("link"))):
                strict.note("The file is one page of a search result. Download the other pages too.")

    @cached_property
    def file_hash(self) -> str:
        """The file's SHA-256 hash, which distinguishes it from other files."""
        return hashlib.sha256(self.document.raw).hexdigest()


class Resource:
    """One resource in a `Source`.

    Invalid elements raise Refused `claims.bad_member`, and invalid amounts `money.*`.
    """

    def __init__(self, source: Source, entry: LocatedResource) -> None:
        self.source = source
        self.document = source.document
        self.entry = entry
        self.elements = Member(entry.value, entry.kind, BAD_MEMBER)
        self.currency = ""
        """The resource's currency, which is empty until an amount has been read."""
        self.may_omit_currency = False
        """Whether amounts are accepted even if the resource states no currency at all."""
        self.has_omitted_currency = False

    def read[T](self, reader: Callable[[Resource], T]) -> T:
        """Run `reader` on this resource in strict mode, which reports or rejects any element that the reader skips."""
        untracked_elements, kind = self.elements, self.entry.kind
        supported_extensions = CANCELLATIONS if kind == "Claim" else ()
        try:
            with read_resource(
                self.entry.value, BAD_MEMBER, HARMLESS[kind], understood=supported_extensions
            ) as self.elements:
                self.elements["identifier"].names()
                return reader(self)
        finally:
            self.elements = untracked_elements

    def is_cancelled(self) -> bool:
        """Return whether the resource is cancelled or entered in error.

        Raises Refused `claims.bad_member` for a draft.
        """
        if self.elements["modifierExtension"]:
            raise self.elements["modifierExtension"].refuse(
                "this modifier extension changes the resource's meaning and is not supported"
            )
        if self.elements["status"].text() == "draft":
            raise self.elements["status"].refuse("the resource is a draft: finalise it first")
        return self.elements["status"].word(STATES) in CANCELLED_STATUSES

    # --- names --------------------------------------------------------------------------------------------------------

    def names(self) -> Names:
        """Return the names that can refer to this resource: its type and id, its URL and its identifiers."""
        return bounded(self._names(self.entry))

    def referred(self, *references: Member) -> Names:
        """Return all names of the resources that these References point to."""
        return bounded([name for reference in references for name in self._referred(reference)])

    def followed(self, reference: Member) -> Resource | None:
        """Resolve a Reference within the document, or return None."""
        target = self.document.follow(reference.value, self.entry)
        return None if target is None else Resource(self.source, target)

    def _referred(self, reference: Member) -> Iterator[str]:
        if not reference:
            return
        url = reference["reference"].text()
        if url and not url.startswith("#"):
            url = _VERSION.sub("", url)
            type_match = _TYPED.fullmatch(url)
            if type_match is not None:
                yield f"{type_match[1]}|{type_match[2]}"
            if type_match is None or ":" in url:
                yield url
        yield from reference["identifier"].names()
        target = self.document.follow(reference.value, self.entry)
        if target is not None:
            yield from self._names(target)

    def _names(self, entry: LocatedResource) -> Iterator[str]:
        if entry.container is None:
            if entry.id:
                yield f"{entry.kind}|{entry.id}"
            if entry.full_url:
                yield entry.full_url
        identifiers = Member(entry.value, entry.kind, BAD_MEMBER)["identifier"].names()
        yield from identifiers
        if entry.container is not None and not identifiers:
            # The id of a contained resource is meaningful only within this file.
            yield f"{entry.kind}|#{entry.id}@{self.source.file_hash}"

    # --- amounts ------------------------------------------------------------------------------------------------------

    def sum(self, money: Member, *, may_be_negative: bool = False) -> int | None:
        """Parse a Money element into minor units, or return None if it is absent."""
        return self._units(money, 0, may_be_negative=may_be_negative)

    def price(self, money: Member) -> Decimal | None:
        """Parse a unit price into minor units. It can be fractional, because a tablet may cost less than a cent."""
        units = self._units(money, PRICE_PLACES_MAX, may_be_negative=True)
        return None if units is None else Decimal(units) / 10**PRICE_PLACES_MAX

    def _units(self, money: Member, extra_places: int, *, may_be_negative: bool) -> int | None:
        if not money:
            return None
        value = money["value"]
        if not value:
            raise value.refuse("missing")
        currency = self._currency_of(money)
        try:
            units = minor_units(value.value, digits_of(currency) + extra_places, by_program=True)
        except Refused as refusal:
            raise Refused(refusal.code, f"{money.path}: {refusal.words}") from None
        if units < 0 and not may_be_negative:
            raise Refused("money.bad_sum", f"{money.path}: {value.text()} is negative")
        return units

    def _currency_of(self, money: Member) -> str:
        currency_text = money["currency"].text()
        if currency_text and not (len(currency_text) == 3 and currency_text.isascii()):
            currency_text = unicodedata.normalize("NFKC", currency_text).strip(" .")
        if not currency_text:
            currency_text = self.currency or next(_currencies(self.entry.value), "")
            if not currency_text and not self.may_omit_currency:
                raise Refused(
                    "money.bad_currency", f"{money.path}: no amount in the document states a currency"
                )
        self.has_omitted_currency |= not currency_text
        if currency_text != self.currency:
            try:
                code = currency_code(currency_text)
            except Refused as refusal:
                raise Refused(refusal.code, f"{money.path}: {refusal.words}") from None
            if self.currency and code != self.currency:
                raise OTHER_CURRENCY(f"{money.path}: {code}, but other amounts are in {self.currency}")
            self.currency = code
        return self.currency

    # --- the document -------------------------------------------------------------------------------------------------

    def excerpt(self, omitted_types: Collection[str] = (), bytes_max: int = DOCUMENT_BYTES_MAX) -> bytes:
        """Return the resource and everything that it refers to, except resources of the types in `omitted_types`.

        If the file has no other claims resources, return it byte for byte so that signatures over it stay valid.
        Raises Refused `claims.too_long`.
        """
        excerpt_data = self.document.raw
        if self.source.claims_resource_count > 1 or self.entry.container is not None:
            referenced_entries = self.document.reached(self.entry, {"Bundle", "Parameters", *omitted_types})
            if (
                len(self.source.claims_entries((self.entry, *referenced_entries)))
                != self.source.claims_resource_count
            ):
                excerpt_data = self.document.excerpt(self.entry, referenced_entries)
                self.source.excerpt_bytes += len(excerpt_data)
        if len(excerpt_data) > bytes_max:
            raise TOO_LONG(f"{len(excerpt_data)} bytes; the limit is {bytes_max}")
        if self.source.excerpt_bytes > EXCERPT_BYTES_MAX:
            raise TOO_LONG(
                "the claims in one file, each with its referenced resources, may total at most "
                f"{EXCERPT_BYTES_MAX} bytes"
            )
        return excerpt_data


def resource_in(document: bytes, resource_type: str, names: Names) -> Resource | None:
    """Find a resource of this type in a stored document, preferring one that has one of `names`. Return None if there
    is none.
    """
    try:
        resources = Source(document).resources(resource_type) if document else []
        return next(
            (resource for resource in resources if same(resource.names(), names)), next(iter(resources), None)
        )
    except Refused:
        return None


def day_in(member: Member, *, last: bool = False, years: range = YEARS) -> date | None:
    """Parse a date element in any common format, as the author's local date. A month gives its first or `last` day.

    Raises Refused `claims.bad_member` if the date is invalid or ambiguous.
    """
    if member and not _AS_FHIR.fullmatch(str(member.value)):
        possible_dates = [str(day) for day in typed_dates.possible_days(member.text())]
        if len(possible_dates) > 1:
            raise member.refuse(
                f"{member.text()[:40]!r} may be {' or '.join(possible_dates)}: write it as YYYY-MM-DD"
            )
        if possible_dates:
            member = Member(possible_dates[0], member.path, member.refusal)
    return member.day(last=last, years=years)


def words(concept: Member) -> frozenset[str]:
    """Return a CodeableConcept's codes in lower case without their systems, or else its text."""
    return frozenset(name.rpartition("|")[2].casefold() for name in concept.codes())


def _currencies(value: Any) -> Iterator[str]:
    """Yield the currency of each amount in a resource, ignoring contained resources."""
    for element in values.objects(value, skip=("contained",)):
        if currency := values.text(element.get("currency")).strip():
            yield currency
