"""The one table that decides whether a request fits the terms of data: yes; no, by which code; or a person decides.

The codes are those of GA4GH's Data Use Ontology (release 2021-02-23). Terms begin with a permission, which says for
what the data may be used, and go on with modifiers, which add conditions. Each code has one rule here. The first that
does not hold forbids the use, in the order in which the terms name them.

Where a request is about something on which no code speaks, such as crime, no table should decide: a person does. So it
is where nobody said of which wider disease the disease is one.

Approved researchers, projects and institutions, and an ethics committee's approval, are not here by name. Somebody of
the network looked at them, and said which of these conditions are met.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Annotated, Final, Literal, NamedTuple, get_args

import msgspec

from consilium.contracts.api import fields
from consilium.ledger.api import codec

DISEASES_MAX: Final = 16
REGIONS_MAX: Final = 64
MONTHS_MAX: Final = 1_200
TYPE_CHARS_MAX: Final = 64

Permission = Literal["NRES", "GRU", "HMB", "DS", "POA"]
Condition = Literal["IRB", "IS", "PS", "US"]
"""Modifiers about who asks."""
Duty = Literal["COL", "MOR", "PUB", "RTN"]
"""Modifiers that say what the researcher must do, and agrees to."""
Limit = Literal["CC", "GS", "GSO", "NCU", "NMDS", "NPOA", "NPU", "NPUNCU", "RS", "TS"]
Code = Permission | Condition | Duty | Limit
Aim = Literal["ancestry", "care", "disease", "health", "methods", "other"]
"""What the use is for: where a population came from; the care of a patient; a disease; health, and no one disease; new
methods; any other research."""
Topic = Literal[
    "children",
    "controls",
    "crime",
    "gender",
    "minds",
    "other",
    "population",
    "sexuality",
    "stigma",
    "vulnerable people",
]
"""What a person decides about: no code speaks of it."""

PERMISSIONS: Final[tuple[str, ...]] = get_args(Permission)
DUTIES: Final[tuple[str, ...]] = get_args(Duty)
CONDITIONS: Final[tuple[str, ...]] = get_args(Condition)
CODES: Final = (*PERMISSIONS, *CONDITIONS, *DUTIES, *get_args(Limit))

TERMS: Final = fields.Why("the terms of an offer: every node decides by them, and they speak of no patient")
ASKED: Final = fields.Why(
    "what somebody wants data for: every node decides by it, and the asker answers for it"
)

Disease = Annotated[str, msgspec.Meta(max_length=32, pattern=r"^[A-Z]{2,12}:[0-9A-Za-z]{1,16}\Z")]
"""As an ontology names it: MONDO:0005105."""
Region = Annotated[str, msgspec.Meta(max_length=6, pattern=r"^[A-Z]{2}(-[A-Z0-9]{1,3})?\Z")]
"""Of ISO 3166: `DE`, or a part of it, `DE-BY`."""
Type = Annotated[str, msgspec.Meta(min_length=1, max_length=TYPE_CHARS_MAX)]
Months = Annotated[int, msgspec.Meta(ge=1, le=MONTHS_MAX)]


class Terms(codec.Wire, frozen=True):
    """A permission and its modifiers, and what some of them need: the `diseases` of DS, the `regions` of GS, the `type`
    of research of RS, and the `months` of TS."""

    codes: Annotated[list[Code], msgspec.Meta(min_length=1, max_length=len(CODES)), TERMS]
    diseases: Annotated[list[Disease], msgspec.Meta(max_length=DISEASES_MAX), TERMS]
    regions: Annotated[list[Region], msgspec.Meta(max_length=REGIONS_MAX), TERMS]
    type: Annotated[Type | None, TERMS]
    months: Annotated[Months | None, TERMS]


class Asked(codec.Wire, frozen=True):
    """What somebody wants the data for. `region` is where they are worked on, `type` the type of research, if it has
    one. `agrees` are the duties that the researcher takes on."""

    aims: Annotated[list[Aim], msgspec.Meta(min_length=1, max_length=len(get_args(Aim))), ASKED]
    diseases: Annotated[list[Disease], msgspec.Meta(max_length=DISEASES_MAX), ASKED]
    topics: Annotated[list[Topic], msgspec.Meta(max_length=len(get_args(Topic))), ASKED]
    type: Annotated[Type | None, ASKED]
    region: Annotated[Region | None, ASKED]
    months: Annotated[Months | None, ASKED]
    genetic: Annotated[bool, ASKED]
    commercial: Annotated[bool, ASKED]
    for_profit: Annotated[bool, ASKED]
    agrees: Annotated[list[Duty], msgspec.Meta(max_length=len(get_args(Duty))), ASKED]


class Answer(NamedTuple):
    """`code` forbids it; `why` says what a person decides about, or what is special about a no. `duties` go with a
    yes."""

    verdict: Literal["yes", "no", "person"]
    code: str = ""
    why: str = ""
    duties: tuple[str, ...] = ()

    def __str__(self) -> str:
        if self.verdict == "no":
            return f"no: {self.code}" + (f": {self.why}" if self.why else "")
        if self.verdict == "person":
            return f"a person decides: {self.why}"
        return "yes" + (f": duties: {', '.join(self.duties)}" if self.duties else "")


Within = Callable[[str, Collection[str]], bool | None]
"""Whether a disease is one of these, or narrower than one; None where nobody said where it belongs."""


class Question(NamedTuple):
    """A request for data on these terms. `met` are the conditions about who asks that somebody found to be met;
    `is_within` is whether all its diseases are those of the terms, None where that is not known."""

    terms: Terms
    asked: Asked
    met: Collection[str]
    is_within: bool | None


# --- the table --------------------------------------------------------------------------------------------------------

PERMITS: Final[dict[str, Callable[[Question, str], bool]]] = {
    "NRES": lambda one, aim: True,
    "GRU": lambda one, aim: True,
    "HMB": lambda one, aim: aim in ("disease", "health", "methods"),
    "DS": lambda one, aim: aim == "methods" or (aim == "disease" and one.is_within is True),
    "POA": lambda one, aim: aim in ("ancestry", "methods"),
}
"""Whether research with this aim is permitted. New methods are, as long as no modifier says otherwise."""

HOLDS: Final[dict[str, Callable[[Question], bool]]] = {
    "CC": lambda one: True,
    "COL": lambda one: "COL" in one.asked.agrees,
    "GS": lambda one: _is_in(one.asked.region, one.terms.regions),
    "GSO": lambda one: one.asked.genetic,
    "IRB": lambda one: "IRB" in one.met,
    "IS": lambda one: "IS" in one.met,
    "MOR": lambda one: "MOR" in one.asked.agrees,
    "NCU": lambda one: not one.asked.commercial,
    "NMDS": lambda one: "methods" not in one.asked.aims or one.is_within is True,
    "NPOA": lambda one: "ancestry" not in one.asked.aims,
    "NPU": lambda one: not one.asked.for_profit,
    "NPUNCU": lambda one: not one.asked.for_profit and not one.asked.commercial,
    "PS": lambda one: "PS" in one.met,
    "PUB": lambda one: "PUB" in one.asked.agrees,
    "RS": lambda one: one.asked.type == one.terms.type,
    "RTN": lambda one: "RTN" in one.asked.agrees,
    "TS": lambda one: one.asked.months is not None and one.asked.months <= (one.terms.months or 0),
    "US": lambda one: "US" in one.met,
}
"""Whether a modifier lets the request pass."""


def decide(terms: Terms, asked: Asked, met: Collection[str], within: Within) -> Answer:
    """What the terms say to a request."""
    by_codes = _by_codes(terms, asked, met, within)
    if not asked.topics:
        return by_codes
    # Who decides must know what they would overrule.
    overruled = f"; by the codes alone, {by_codes}" if by_codes.verdict == "no" else ""
    return Answer("person", why=f"it is about {', '.join(asked.topics)}{overruled}")


def _by_codes(terms: Terms, asked: Asked, met: Collection[str], within: Within) -> Answer:
    one = Question(terms, asked, met, _together([within(each, terms.diseases) for each in asked.diseases]))
    permission, *modifiers = terms.codes
    if "care" in asked.aims and permission != "NRES" and "CC" not in modifiers:
        return Answer("no", permission, "research only")
    is_unplaced = permission == "DS" and "disease" in asked.aims and one.is_within is None
    if is_unplaced:  # what is forbidden wherever the disease belongs is nothing for a person to decide
        one = one._replace(is_within=True)
    if not all(PERMITS[permission](one, aim) for aim in asked.aims if aim != "care"):
        return Answer("no", permission)
    forbids = next((code for code in modifiers if not HOLDS[code](one)), None)
    if forbids is not None:
        return Answer("no", forbids)
    if is_unplaced:
        return Answer("person", why="nobody said of which wider disease this is one")
    return Answer("yes", duties=tuple(code for code in modifiers if code in DUTIES))


def accepted(terms: Terms) -> tuple[str, ...]:
    """For which aims the permission is, whatever the modifiers add."""
    nothing = Asked(["other"], [], [], None, None, None, False, False, False, [])
    one = Question(terms, nothing, (), True)
    return tuple(aim for aim in get_args(Aim) if aim != "care" and PERMITS[terms.codes[0]](one, aim))


# --- what is written as it should be ----------------------------------------------------------------------------------


def fault_of(terms: Terms) -> str | None:
    """What is wrong with terms: they have one permission, first, and what their codes need, and no more."""
    permission, *modifiers = terms.codes
    if permission not in PERMISSIONS or not set(modifiers).isdisjoint(PERMISSIONS):
        return f"terms have one permission, and it stands first: {', '.join(PERMISSIONS)}"
    if len(set(modifiers)) < len(modifiers):
        return "a code stands there twice"
    given = {"DS": terms.diseases, "GS": terms.regions, "RS": terms.type, "TS": terms.months}
    wrong = next((code for code, value in given.items() if bool(value) != (code in terms.codes)), None)
    return None if wrong is None else f"{wrong} {NEEDS[wrong]}"


NEEDS: Final = {
    "DS": "goes with diseases, and they with it",
    "GS": "goes with regions, and they with it",
    "RS": "goes with a type of research, and that with it",
    "TS": "goes with a number of months, and that with it",
}


def _together(placed: list[bool | None]) -> bool | None:
    """Of several diseases: one that is certainly another is enough for a no."""
    if False in placed:
        return False
    return None if None in placed or not placed else True


def _is_in(region: str | None, regions: Collection[str]) -> bool:
    """A country has its parts in it."""
    return region is not None and (region in regions or region[:2] in regions)
