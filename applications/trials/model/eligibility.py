"""Who may take part, as a sponsor writes it down, and whether a chart fits. It is a structure, and nothing that runs:

    {"title": "Two medicines for asthma", "about": "12 weeks, 4 visits",
     "who": {"diagnoses": ["J45"], "age": {"from": 18, "below": 65}, "sex": "female"},
     "not": {"diagnoses": ["C34"], "medicines": ["R03DC03"]}}

Of `who` all has to hold, and one of several codes; of `not` nothing may. A code stands for those below it, as J45 for
J45.9, and for what a chart calls it. What a chart does not say does not hold.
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
"""Letters that people write for FHIR's words."""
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
    """Full years: from so many, and below so many."""

    since: _Years = 0
    below: _Years | None = None


class Group(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """What a chart says of somebody."""

    diagnoses: _Codes = ()
    medicines: _Codes = ()
    sex: str | None = None
    age: Age | None = None


class Criteria(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, rename={"without": "not"}
):
    """See the module. `trial` is the id of whose they are, in hexadecimal."""

    title: Annotated[str, msgspec.Meta(min_length=1, max_length=TITLE_CHARS_MAX)]
    who: Group
    without: Group = Group()
    about: Annotated[str, msgspec.Meta(max_length=ABOUT_CHARS_MAX)] = ""
    trial: Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{32})?\Z")] = ""


def read(raw: bytes) -> Criteria:
    """A file, as people write it. Raises Refused `trials.bad_criteria`."""
    try:
        said = json.loads(as_utf8(raw))
        found = msgspec.convert(_plain(said), Criteria)
    except (ValueError, RecursionError) as error:  # msgspec's is one too
        raise BAD_CRITERIA(str(error)) from None
    if found.who == Group():
        raise BAD_CRITERIA("`who` names nothing that has to hold")
    for age in (found.who.age, found.without.age):
        if age is not None and age.below is not None and age.below <= age.since:
            raise BAD_CRITERIA(f"nobody is from {age.since} and below {age.below}")
    return found


def fits(criteria: Criteria, chart: Sequence[Resource], today: date) -> bool:
    """Whether somebody may take part, as far as their chart says. Nobody who has died does."""
    people = [one for one in chart if one.get("resourceType") == "Patient"]
    if any(one.get("deceasedBoolean") is True or one.get("deceasedDateTime") for one in people):
        return False
    return all(_holds(criteria.who, chart, people, today)) and not any(
        _holds(criteria.without, chart, people, today)
    )


def _holds(group: Group, chart: Sequence[Resource], people: Sequence[Resource], today: date) -> list[bool]:
    """Of everything that a group names, whether it is so."""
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
    """Whether a chart has one of these codes, in a resource that says that something is so."""
    asked = [one.strip().casefold() for one in wanted if one.strip()]
    said = {
        text.strip().casefold()
        for one in chart
        if one.get("resourceType") in kinds and not is_denied(one) and one.get("status") not in NEVER_TAKEN
        for text in codes(one)
    }
    return any(text == code or text.startswith(f"{code}.") for text in said for code in asked)


def _plain(said: Any) -> Any:
    """One code may stand without its list, and sexes are written in several ways."""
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
        raise ValueError(f"{text[:40]!r} is no sex that charts have: female, male, other or unknown")
    return found
