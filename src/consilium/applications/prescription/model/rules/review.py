"""Review a rules file before it is published. `form.read` accepts doubtful values, so adopted files keep working."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from consilium.appkit import hooks
from consilium.applications.prescription.errors import BAD_RULES
from consilium.applications.prescription.model.rules import form
from consilium.applications.prescription.model.rules.form import Kind, Period
from consilium.formats import strict, text_files
from consilium.ledger.api import Refused

_MONTHS_MAX: Final = 24
_SCHEDULE: Final = re.compile(r"C(?:I{1,3}|IV|V)|CD[1-5]")
"""Matches the markers that a drug table's schedule gives a prescription."""
_TYPED_SCHEDULE: Final = re.compile(r"(?:schedule|cd?)[ -]?(?:I{1,3}|IV|V|[1-5])|II|III|IV", re.IGNORECASE)
_BAD_MARKER: Final = re.compile(r"[,;*]| or |^\s|\s$|^$|^[^:|]+\|")


def review(country: str, raw: bytes) -> hooks.ReviewedDocument:
    """Check the rules that are published for a country. Raises Refused `prescription.bad_rules`."""
    try:
        document = text_files.read_json(raw, "the rules")
        content = json.dumps(strict.whole_numbers(document), ensure_ascii=False).encode()
    except (ValueError, RecursionError) as error:
        raise BAD_RULES(str(error)) from None
    rules = form.read(content)
    if rules.country.lower() != country or country == "uk":
        code = rules.country.replace("UK", "GB")
        raise BAD_RULES(f"country: write {code}, and publish the file as prescription.{code.lower()}")
    if doubts := [
        f"kinds[{index}].{doubt}"
        for index, kind in enumerate(rules.kinds)
        for doubt in _doubts(kind, rules.kinds[:index])
    ]:
        raise BAD_RULES("; ".join(doubts[:10]))
    with suppress(Refused):  # A file that every release can read is published byte for byte.
        content = raw if form.read(raw) == rules else content
    return hooks.ReviewedDocument(content, [_describe(kind) for kind in rules.kinds])


def _doubts(kind: Kind, earlier_kinds: Sequence[Kind]) -> Iterator[str]:
    for earlier_kind in earlier_kinds:
        if earlier_kind.name == kind.name:
            yield f"name: {kind.name} is used twice"
        if all(any(set(own) <= set(wider) for own in kind.found_by) for wider in earlier_kind.found_by):
            yield f"found_by: {earlier_kind.name} always matches first, so move this kind before it"
    yield from (f"found_by: {doubt}" for doubt in _marker_doubts(kind.found_by))
    if (
        kind.forbidden.strip().casefold() in ("no", "false", "none", "n/a", "-", "nein")
        or kind.forbidden.isspace()
    ):
        yield "forbidden: any text forbids this kind, so omit the key to allow it"
    for key, period in (("valid", kind.valid), ("at_most", kind.at_most), ("rest", kind.rest)):
        if period is not None and period.months > _MONTHS_MAX:
            yield f"{key}: a prescription lasts at most {_MONTHS_MAX} months"
        if period == Period() and not kind.forbidden:
            yield f"{key}: 0 does not mean unlimited; for the same day, give 1 day and begins_with_first_day"
    if (
        kind.at_most
        and kind.valid.months * 28 + kind.valid.days > kind.at_most.months * 31 + kind.at_most.days
    ):
        yield "valid: it is longer than at_most"


def _marker_doubts(groups: Sequence[Sequence[str]]) -> Iterator[str]:
    if sum(any(map(_SCHEDULE.fullmatch, markers)) for markers in groups) > 1:
        yield "a drug would need two schedules, so put the alternatives in one list"
    for markers in groups:
        if not markers:
            yield "an empty list matches no prescription"
        for marker in markers:
            if _BAD_MARKER.search(marker):
                yield f"{marker!r} is not one marker: write each code in full, alone or after its system's URL"
            elif _TYPED_SCHEDULE.fullmatch(marker) and not any(map(_SCHEDULE.fullmatch, markers)):
                yield f"{marker!r} does not match a drug table's schedule: add a marker such as CII or CD2"


def _describe(kind: Kind) -> str:
    scope = ", and ".join(" or ".join(markers) for markers in kind.found_by) or "all others"
    refills, transfers = ("unlimited" if count is None else count for count in (kind.refills, kind.transfers))
    period = f"{kind.valid.months} months and {kind.valid.days} days"
    terms = f"valid for {period}, with {refills} refills and {transfers} transfers"
    return f"{kind.title} ({scope}) is {'forbidden' if kind.forbidden else terms}."
