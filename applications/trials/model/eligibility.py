"""Parse a trial's eligibility criteria and test a chart against them. Criteria are data, never executable code.

    {"title": "Two medicines for asthma", "about": "12 weeks, 4 visits",
     "who": {"diagnoses": ["J45"], "age": {"from": 18, "below": 65}, "sex": "female"},
     "not": {"diagnoses": ["C34"], "medicines": ["R03DC03"]}}

Every criterion in `who` must be met, and none in `not`. A list of codes matches if any code does. A code also
matches its subcodes (J45 matches J45.9) and a chart's display text. A criterion is not met if the chart lacks the
information.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import date
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.trials.errors import BAD_CRITERIA
from consilium.formats import Resource, age_in_years as years, as_utf8, codes_of as codes, is_denied

FILE_BYTES_MAX: Final = 64 * 1024
CODES_MAX: Final = 256
TITLE_CHARS_MAX: Final = 200
ABOUT_CHARS_MAX: Final = 4_000
AGE_MAX: Final = 150
SEXES: Final = {"f": "female", "m": "male", "w": "female"}
"""Common abbreviations of FHIR's gender codes."""
DIAGNOSES: Final = ("Condition",)
MEDICINES: Final = (
    "MedicationAdministration",
    "MedicationDispense",
    "MedicationRequest",
    "MedicationStatement",
)
NEVER_TAKEN: Final = frozenset({"cancelled", "not-taken"})

_Years = Annotated[int, msgspec.Meta(ge=0, le=AGE_MAX)]
_Codes = Annotated[
    tuple[Annotated[str, msgspec.Meta(min_length=1, max_length=TITLE_CHARS_MAX)], ...],
    msgspec.Meta(max_length=CODES_MAX),
]


class Age(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, rename={"since": "from"}
):
    """An age range in completed years, from `since` to less than `below`."""

    since: _Years = 0
    below: _Years | None = None


class Group(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A set of inclusion or exclusion criteria."""

    diagnoses: _Codes = ()
    medicines: _Codes = ()
    sex: str | None = None
    age: Age | None = None


class Criteria(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, rename={"without": "not"}
):
    """A trial's inclusion (`who`) and exclusion (`without`) criteria. `trial` is its id in hexadecimal."""

    title: Annotated[str, msgspec.Meta(min_length=1, max_length=TITLE_CHARS_MAX)]
    who: Group
    without: Group = Group()
    about: Annotated[str, msgspec.Meta(max_length=ABOUT_CHARS_MAX)] = ""
    trial: Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{32})?\Z")] = ""


def read(raw: bytes) -> Criteria:
    """Parse a criteria file. Raises `trials.bad_criteria` if it is invalid."""
    try:
        said = json.loads(as_utf8(raw))
        found = msgspec.convert(_plain(said), Criteria)
    except (ValueError, RecursionError) as error:  # msgspec's errors are ValueErrors too
        raise BAD_CRITERIA(str(error)) from None
    if found.who == Group():
        raise BAD_CRITERIA("`who` has no inclusion criteria")
    for age in (found.who.age, found.without.age):
        if age is not None and age.below is not None and age.below <= age.since:
            raise BAD_CRITERIA(f"the age range from {age.since} and below {age.below} is empty")
    return found


def is_eligible(criteria: Criteria, chart: Sequence[Resource], today: date) -> bool:
    """Return whether a patient's chart meets the criteria. A deceased patient is never eligible."""
    people = [one for one in chart if one.get("resourceType") == "Patient"]
    if any(one.get("deceasedBoolean") is True or one.get("deceasedDateTime") for one in people):
        return False
    return all(_holds(criteria.who, chart, people, today)) and not any(
        _holds(criteria.without, chart, people, today)
    )


def _holds(group: Group, chart: Sequence[Resource], people: Sequence[Resource], today: date) -> list[bool]:
    """Evaluate each criterion of a group against a chart."""
    found = []
    if group.diagnoses:
        found.append(_has(chart, DIAGNOSES, group.diagnoses))
    if group.medicines:
        found.append(_has(chart, MEDICINES, group.medicines))
    if group.sex is not None:
        found.append(any(one.get("gender") == group.sex for one in people))
    if group.age is not None:
        ages = [years(str(one["birthDate"]), today) for one in people if one.get("birthDate")]
        below = AGE_MAX if group.age.below is None else group.age.below
        found.append(any(one is not None and group.age.since <= one < below for one in ages))
    return found


def _has(chart: Sequence[Resource], kinds: Sequence[str], wanted: Sequence[str]) -> bool:
    """Return whether a chart has one of these codes in a resource that is not negated or cancelled."""
    asked = [one.strip().casefold() for one in wanted if one.strip()]
    said = {
        text.strip().casefold()
        for one in chart
        if one.get("resourceType") in kinds and not is_denied(one) and one.get("status") not in NEVER_TAKEN
        for text in codes(one)
    }
    return any(text == code or text.startswith(f"{code}.") for text in said for code in asked)


def _plain(said: Any) -> Any:
    """Normalise criteria JSON: the case of keys, a single code without a list, and spellings of sex."""
    if not isinstance(said, dict):
        return said
    plain = {str(name).strip().casefold(): value for name, value in said.items()}
    for name in ("who", "not"):
        if isinstance(plain.get(name), dict):
            group = {str(key).strip().casefold(): value for key, value in plain[name].items()}
            for key in ("diagnoses", "medicines"):
                if isinstance(group.get(key), str):
                    group[key] = [group[key]]
            if isinstance(group.get("sex"), str):
                group["sex"] = _sex(group["sex"])
            plain[name] = group
    return plain


def _sex(text: str) -> str:
    word = text.strip().casefold()
    found = SEXES.get(word, word)
    if found not in ("female", "male", "other", "unknown"):
        raise ValueError(f"{text[:40]!r} is not a valid sex: use female, male, other or unknown")
    return found
