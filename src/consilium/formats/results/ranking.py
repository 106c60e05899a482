"""Rank a result by its flags, its reference range and the institution's critical limits.

For example, a potassium of 7.2 with the flag `Panic` is critical. With the flag `XQ` it is unclear, so a person must
look at it. Without any flag, it is critical only if the institution has adopted a limit for potassium.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import date
from functools import cached_property, lru_cache
from typing import Any, Final, Literal, NamedTuple, get_args

import msgspec

from consilium.formats.fhir.display import concept_text, mapping
from consilium.formats.fhir.values import Resource, code, codes, parts, text
from consilium.formats.results import comments, flags
from consilium.formats.results.limits import ABOVE_LIMIT, BELOW_LIMIT, NOT_COMPARABLE, Limit, limit_flag
from consilium.formats.results.ranges import range_flag

Level = Literal["critical", "unclear", "abnormal", "unflagged", "normal"]
LEVELS: Final[tuple[Level, ...]] = get_args(Level)
RESULT_TYPES: Final = ("Observation", "DiagnosticReport")
_OFF_SCALE: Final = (">", "<")
"""HL7 defines these flags as beyond the instrument's scale, and some laboratories use them for panic values."""
IN_COMMENT: Final = "see comment"
"""The flag of a result whose comment calls it critical."""
_COMMENT_WORD: Final = re.compile(rf"(?i)\b(?:hoch|n)?(?:{comments.CRITICAL_WORDS})".encode())
"""In JSON, the letter n of an escaped line break can precede a word."""
_COMMENT_STEMS: Final = [re.split(r"\W", word)[0].encode() for word in comments.CRITICAL_WORDS.split("|")]
"""The beginnings of those words, which a search finds many times faster than the pattern."""
_FLAG_ELEMENT: Final = re.compile(rb'"(?:interpretation|conclusionCode)"')
_CACHED_FLAGS_MAX: Final = 1_024
_CACHED_FLAG_BYTES_MAX: Final = 512


class Rank(NamedTuple):
    """How serious a result is, and the flag that says so. An unknown flag keeps its sender's words."""

    level: Level = "unflagged"
    flag: str = ""

    @property
    def needs_person(self) -> bool:
        """Whether the result is critical, or could be."""
        return self.level in ("critical", "unclear")


@dataclass(frozen=True, eq=False)
class ResultRules:
    """An institution's mapping of its senders' own flags, and its critical limits."""

    own_flags: flags.OwnFlags = field(default_factory=dict)
    limits: tuple[Limit, ...] = ()

    @cached_property
    def quoted_codes(self) -> set[bytes]:
        """The codes that have a limit, as JSON strings."""
        return {msgspec.json.encode(test_code) for limit in self.limits for test_code in limit.codes}


NO_RULES: Final = ResultRules()


def rank(result: Resource, rules: ResultRules = NO_RULES, birth_date: str = "") -> Rank:
    """Return the most serious rank of a result, its components and the results that it contains."""
    ranks = []
    for element in (result, *parts(result.get("contained"))):
        age_days = _age_days(birth_date, element, result) if rules.limits else None
        for measurement in (element, *parts(element.get("component"))):
            # One normal component does not make the whole result normal.
            ranks += [
                own_rank
                for own_rank in _ranks_of(measurement, rules, age_days)
                if measurement is result or own_rank.level != "normal"
            ]
    return min(ranks, key=lambda own: (LEVELS.index(own.level), flags.seriousness(own.flag)), default=Rank())


def may_need_person(resource_type: str, raw: bytes, rules: ResultRules = NO_RULES) -> bool:
    """Return False if a record's JSON certainly needs no person. This spares an import the parsing of most results."""
    if resource_type not in RESULT_TYPES:
        return False
    if any(map(raw.lower().__contains__, _COMMENT_STEMS)) and _COMMENT_WORD.search(raw):
        return True
    if any(quoted_code in raw for quoted_code in rules.quoted_codes):
        return True
    if not _FLAG_ELEMENT.search(raw):
        return False
    try:
        return _has_serious_flag(_decode_flags(raw), rules)
    except msgspec.DecodeError:
        return True


def raw_needs_person(resource_type: str, raw: bytes, rules: ResultRules = NO_RULES) -> bool:
    """Return whether a record's valid JSON needs a person at any age. The first conversion of a unit blocks."""
    return may_need_person(resource_type, raw, rules) and rank(msgspec.json.decode(raw), rules).needs_person


def measurements_of(result: Resource) -> list[Resource]:
    """Split a result into its own value and its components, each with the result's time, to rank them separately."""
    times = {name: value for name, value in result.items() if name.startswith(("effective", "issued"))}
    return [
        {**times, **measurement, "component": None, "contained": None}
        for measurement in (result, *parts(result.get("component")))
    ]


def level_of(flag: str) -> Level:
    """Return the level of a rank's flag, if that rank is not unclear."""
    if flag in (*flags.CRITICAL, ABOVE_LIMIT, BELOW_LIMIT):
        return "critical"
    return "abnormal" if flags.is_abnormal(flag) else "normal" if flag else "unflagged"


def agreed_birth_date(birth_dates: Iterable[str]) -> str:
    """Return the date of birth on which a patient's records agree, or an empty string."""
    distinct_dates = set(filter(None, birth_dates))
    return distinct_dates.pop() if len(distinct_dates) == 1 else ""


def _ranks_of(measurement: Resource, rules: ResultRules, age_days: int | None) -> Iterator[Rank]:
    concepts = measurement.get("interpretation")
    is_judged = is_normal = False
    for concept in concepts if isinstance(concepts, list) else [concepts]:
        if (flag := flags.flag_of(concept, rules.own_flags)) is None:
            yield Rank("unclear", text(concept) or min(code(concept), default="") or concept_text(concept))
        elif flag:
            # A sender may set N by default, so that flag does not rule out the comparison with the range.
            is_judged |= flag not in flags.NEUTRAL and flag != "N"
            is_normal |= flag in flags.NORMAL
            yield Rank("unclear" if flag in _OFF_SCALE else level_of(flag), flag)
    for conclusion in parts(measurement.get("conclusionCode")):
        if flag := flags.critical_conclusion(conclusion, rules.own_flags):
            yield Rank("critical", flag)
        elif own_codes := [
            own_code for system, own_code in codes(conclusion) if system == flags.SENDERS_FLAG
        ]:
            yield Rank("unclear", min(own_codes))
    # A sender may set N by default, so that flag does not rule out a call to the ward.
    if (comment := _comments_of(measurement)) and (
        comments.reports_notification(comment) if is_normal else comments.announces_critical_result(comment)
    ):
        yield Rank("unclear", IN_COMMENT)
    if flag := limit_flag(measurement, rules.limits, age_days):
        yield Rank("unclear" if flag == NOT_COMPARABLE else level_of(flag), flag)
    if not is_judged and (flag := range_flag(measurement)):
        yield Rank("abnormal", flag)


def _comments_of(measurement: Resource) -> str:
    """Return a result's own words: its value if that is text, its conclusion and its notes."""
    texts = [text(measurement.get(name)) for name in ("valueString", "conclusion")]
    texts.append(text(mapping(measurement.get("valueCodeableConcept")).get("text")))
    notes = "\n".join(text(note.get("text")) for note in parts(measurement.get("note")))
    return ";".join(filter(None, (*texts, notes)))


def _age_days(birth_date: str, *results: Resource) -> int | None:
    """Return the patient's age on the day of the first result that has a date, or None if it is unknown."""
    for result in results:
        start = mapping(result.get("effectivePeriod")).get("start")
        times = (result.get("effectiveDateTime"), result.get("effectiveInstant"), start, result.get("issued"))
        if time := next(filter(None, map(text, times)), ""):
            try:
                return max(0, (date.fromisoformat(time[:10]) - date.fromisoformat(birth_date[:10])).days)
            except ValueError:
                return None
    return None


class _Flags(msgspec.Struct, rename="camel"):
    interpretation: msgspec.Raw = msgspec.Raw()
    conclusion_code: Any = None
    component: list[_Flags] = []
    contained: list[_Flags] = []


_decode_flags: Final = msgspec.json.Decoder(_Flags).decode


def _has_serious_flag(element: _Flags, rules: ResultRules) -> bool:
    concepts = bytes(element.interpretation)
    return (
        len(concepts) > _CACHED_FLAG_BYTES_MAX
        or (bool(concepts) and _is_serious(concepts, rules))
        or (
            bool(element.conclusion_code)
            and rank({"conclusionCode": element.conclusion_code}, rules).needs_person
        )
        or any(_has_serious_flag(member, rules) for member in (*element.component, *element.contained))
    )


@lru_cache(_CACHED_FLAGS_MAX)
def _is_serious(concepts: bytes, rules: ResultRules) -> bool:
    return rank({"interpretation": msgspec.json.decode(concepts)}, rules).needs_person
