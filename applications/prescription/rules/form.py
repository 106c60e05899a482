"""What a file of rules says: which kinds of prescription a country knows, and what holds for each.

A prescription is of the first kind all of whose `found_by` it has; the last kind has none, and takes the rest. A mark
is `system|code` of a coding in the prescription or in what it refers to; `code` alone, whatever the system; or the
address of an extension that says true.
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
"""The newest form of such a file that this program reads."""
RULES_BYTES_MAX: Final = 256 * 1024
PLAIN: Final = "any"
"""What holds where a country has no rules here."""

Text = Annotated[str, msgspec.Meta(max_length=1_000)]
Word = Annotated[str, msgspec.Meta(max_length=200)]
Count = Annotated[int, msgspec.Meta(ge=0, le=255)]


class Source(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where a rule stands: its law and section, what that says in short, and where it can be read."""

    rule: Word
    says: Text
    read_at: Text = ""


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """So long after the day of writing, that day not counted, unless the law begins with it. The last day belongs to
    it."""

    months: Count = 0
    days: Annotated[int, msgspec.Meta(ge=0, le=732)] = 0
    begins_with_first_day: bool = False


class Kind(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A kind of prescription."""

    name: Annotated[str, msgspec.Meta(pattern="^[a-z0-9-]{1,40}$")]
    title: Text
    valid: Period
    """How long it can be claimed and filled, where the doctor says nothing."""
    at_most: Period | None = None
    """The longest that a doctor may say. None: as long as the ledger keeps a prescription."""
    counts_from_first_day: bool = False
    """Whether these two count from the first day that the doctor names, where that is later than the day of writing."""
    rest: Period | None = None
    """Once a part was given: until when the rest is."""
    refills: Count | None = None
    """How many a doctor may order. None: as many as the doctor says."""
    transfers: Count | None = None
    """How often it moves from one pharmacy to another that holds it. None: as often as they like."""
    in_portions: bool = True
    """Whether it may be given in several portions."""
    may_substitute: bool = True
    """Whether another maker's product may be given, unless the doctor forbids it."""
    forbidden: Text = ""
    """Why nobody may prescribe so at all."""
    to_know: Text = ""
    """What pharmacist or patient should know of it beside: until when an insurer pays."""
    found_by: tuple[tuple[Word, ...], ...] = ()
    """One mark of each list must be there."""
    sources: tuple[Source, ...] = ()


class ProductNumber(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A system of product numbers, and how many digits these have."""

    system: Word
    name: Word
    digits: Count


class Rules(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The rules of a country. `zone` is where its days begin and end."""

    form: Annotated[int, msgspec.Meta(ge=1)]
    country: Annotated[str, msgspec.Meta(pattern="^(any|[A-Z]{2})$")]
    title: Text
    zone: Word
    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(min_length=1, max_length=64)]
    product_numbers: tuple[ProductNumber, ...] = ()
    profiles: tuple[Word, ...] = ()
    """How the profiles of its national documents begin: by these a document shows its country."""
    by_substance: bool = False
    """Whether doctors mostly prescribe a substance, under a number of its own. Any maker's product is then what was
    prescribed, under another number: a program cannot tell it from a substitution."""

    def kind_of(self, marks: Set[str]) -> Kind:
        """The kind of a prescription with these marks."""
        known = {*marks, *(mark.rpartition("|")[2] for mark in marks)}
        return next(kind for kind in self.kinds if all(known.intersection(one) for one in kind.found_by))

    def kind(self, name: str) -> Kind:
        """A kind by its name; the last one, which takes the rest, for a name that the rules do not know."""
        return next((kind for kind in self.kinds if kind.name == name), self.kinds[-1])


def read(raw: bytes) -> Rules:
    """Raises Refused `prescription.bad_rules`, with the place in the file."""
    if len(raw) > RULES_BYTES_MAX:
        raise BAD_RULES(f"{len(raw)} bytes; the limit is {RULES_BYTES_MAX}")
    try:
        if msgspec.json.decode(raw, type=_Form).form > FORM:
            raise BAD_RULES(f"it has a newer form than {FORM}: update the program")
        rules = msgspec.json.decode(raw, type=Rules)
        ZoneInfo(rules.zone)
    except (msgspec.MsgspecError, ZoneInfoNotFoundError, ValueError) as error:
        raise BAD_RULES(str(error)[:400]) from None
    if rules.kinds[-1].found_by or any(not kind.found_by for kind in rules.kinds[:-1]):
        raise BAD_RULES(
            "kinds: the last one takes what the others leave, and has no found_by; all others have one"
        )
    return rules


@cache
def shipped() -> dict[str, Rules]:
    """The rules that come with the program, by country."""
    folder = files(__package__)
    found = [read(one.read_bytes()) for one in folder.iterdir() if one.name.endswith(".json")]
    return {rules.country: rules for rules in sorted(found, key=lambda one: one.country)}


class _Form(msgspec.Struct, frozen=True):
    form: int
