"""The format of a prescribing rules file: a country's kinds of prescription and the limits for each.

A prescription belongs to the first kind whose `found_by` conditions it all meets. The last kind has no conditions
and is the default. A marker is the `system|code` of a coding in the prescription or its referenced resources, a
bare `code` in any system, or the URL of an extension whose value is true.
"""

from __future__ import annotations

from collections.abc import Set
from functools import cache
from importlib.resources import files
from typing import Annotated, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from consilium.applications.prescription.errors import BAD_RULES

FORM: Final = 1
"""The latest rules format version that this release can read."""
RULES_BYTES_MAX: Final = 256 * 1024
PLAIN: Final = "any"
"""The name of the general rules, which apply if a country has none."""

Text = Annotated[str, msgspec.Meta(max_length=1_000)]
Word = Annotated[str, msgspec.Meta(max_length=200)]
Count = Annotated[int, msgspec.Meta(ge=0, le=255)]


class Source(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule's legal source: the law and section, a summary, and where to read it."""

    rule: Word
    says: Text
    read_at: Text = ""


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A length of time from the date of prescription.

    It includes the last day, and the first only if the law says so.
    """

    months: Count = 0
    days: Annotated[int, msgspec.Meta(ge=0, le=732)] = 0
    begins_with_first_day: bool = False


class Kind(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A kind of prescription."""

    name: Annotated[str, msgspec.Meta(pattern="^[a-z0-9-]{1,40}$")]
    title: Text
    valid: Period
    """The default validity if the prescriber gives no expiry."""
    at_most: Period | None = None
    """The maximum validity that a prescriber may set. None means the ledger's maximum."""
    counts_from_first_day: bool = False
    """Whether `valid` and `at_most` count from the prescriber's start date if that is after the date of prescription.
    """
    rest: Period | None = None
    """The deadline for dispensing the remainder after a partial fill."""
    refills: Count | None = None
    """The maximum number of refills, or None for no limit."""
    transfers: Count | None = None
    """The maximum number of transfers between pharmacies, or None for no limit."""
    in_portions: bool = True
    """Whether partial fills are allowed."""
    may_substitute: bool = True
    """Whether generic substitution is allowed unless the prescriber forbids it."""
    forbidden: Text = ""
    """If set, the reason why this kind of prescription is not allowed at all."""
    to_know: Text = ""
    """A note for the pharmacist or patient, such as the deadline for reimbursement."""
    found_by: tuple[tuple[Word, ...], ...] = ()
    """Lists of markers. A prescription must have at least one marker from each list."""
    sources: tuple[Source, ...] = ()


class ProductNumber(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A system of product numbers and their required number of digits."""

    system: Word
    name: Word
    digits: Count


class Rules(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A country's prescribing rules. `zone` is the time zone in which its days begin and end."""

    form: Annotated[int, msgspec.Meta(ge=1)]
    country: Annotated[str, msgspec.Meta(pattern="^(any|[A-Z]{2})$")]
    title: Text
    zone: Word
    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(min_length=1, max_length=64)]
    product_numbers: tuple[ProductNumber, ...] = ()
    profiles: tuple[Word, ...] = ()
    """The URL prefixes of the country's FHIR profiles, by which a document's country is recognised."""
    by_substance: bool = False
    """Whether doctors usually prescribe by active ingredient, under a generic code.

    Every manufacturer's product then has a different code from the prescription, so substitution cannot be
    detected.
    """

    def kind_of(self, markers: Set[str]) -> Kind:
        """Return the kind of a prescription that has these markers."""
        all_markers = {*markers, *(marker.rpartition("|")[2] for marker in markers)}
        return next(
            kind
            for kind in self.kinds
            if all(all_markers.intersection(marker_group) for marker_group in kind.found_by)
        )

    def kind(self, name: str) -> Kind:
        """Return the kind with this name, or the default kind if the name is unknown."""
        return next((kind for kind in self.kinds if kind.name == name), self.kinds[-1])


def read(raw: bytes) -> Rules:
    """Parse a rules file. Raises Refused `prescription.bad_rules`, naming the invalid position."""
    if len(raw) > RULES_BYTES_MAX:
        raise BAD_RULES(f"{len(raw)} bytes; the limit is {RULES_BYTES_MAX}")
    try:
        if msgspec.json.decode(raw, type=_Form).form > FORM:
            raise BAD_RULES(f"the file's format version is newer than {FORM}: upgrade to a newer release")
        rules = msgspec.json.decode(raw, type=Rules)
        ZoneInfo(rules.zone)
    except (msgspec.MsgspecError, ZoneInfoNotFoundError, ValueError) as error:
        raise BAD_RULES(str(error)[:400]) from None
    if rules.kinds[-1].found_by or any(not kind.found_by for kind in rules.kinds[:-1]):
        raise BAD_RULES(
            "kinds: the last kind is the default and must have no found_by; all others must have one"
        )
    return rules


@cache
def shipped() -> dict[str, Rules]:
    """Return the built-in rules by country."""
    folder = files(__package__)
    all_rules = [read(file.read_bytes()) for file in folder.iterdir() if file.name.endswith(".json")]
    return {
        rules.country: rules for rules in sorted(all_rules, key=lambda country_rules: country_rules.country)
    }


class _Form(msgspec.Struct, frozen=True):
    form: int
