"""The decision table that allows a data request, denies it with a code, or refers it to manual review.

The codes come from the GA4GH Data Use Ontology (release 2021-02-23). Terms start with a permission, which states
the allowed purposes, followed by modifiers, which add conditions. Each code has one rule here. The rules are
checked in the order of the terms, and the first that fails denies the request.

A request needs manual review if it concerns a topic that no code covers, such as crime, or a disease that is not in
the provider's hierarchy.

Approved researchers, projects, institutions and ethics approvals are not named on the ledger. A member institution
verifies them and attests which conditions are met.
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
"""Modifiers that restrict who may request the data."""
Duty = Literal["COL", "MOR", "PUB", "RTN"]
"""Modifiers that impose an obligation on the researcher."""
Limit = Literal["CC", "GS", "GSO", "NCU", "NMDS", "NPOA", "NPU", "NPUNCU", "RS", "TS"]
Code = Permission | Condition | Duty | Limit
Aim = Literal["ancestry", "care", "disease", "health", "methods", "other"]
"""The purpose of a use: population ancestry, patient care, a specific disease, general health research, methods
development or other research.
"""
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
"""Topics that no code covers, and which therefore need manual review."""

PERMISSIONS: Final[tuple[str, ...]] = get_args(Permission)
DUTIES: Final[tuple[str, ...]] = get_args(Duty)
CONDITIONS: Final[tuple[str, ...]] = get_args(Condition)
CODES: Final = (*PERMISSIONS, *CONDITIONS, *DUTIES, *get_args(Limit))

TERMS: Final = fields.Why("an offer's terms of use, which every node evaluates and which mention no patient")
ASKED: Final = fields.Why(
    "the intended use of the data, which every node evaluates and for which the requester is accountable"
)

Disease = Annotated[str, msgspec.Meta(max_length=32, pattern=r"^[A-Z]{2,12}:[0-9A-Za-z]{1,16}\Z")]
"""An ontology code, such as MONDO:0005105."""
Region = Annotated[str, msgspec.Meta(max_length=6, pattern=r"^[A-Z]{2}(-[A-Z0-9]{1,3})?\Z")]
"""An ISO 3166 country or subdivision, such as `DE` or `DE-BY`."""
Type = Annotated[str, msgspec.Meta(min_length=1, max_length=TYPE_CHARS_MAX)]
Months = Annotated[int, msgspec.Meta(ge=1, le=MONTHS_MAX)]


class Terms(codec.Wire, frozen=True):
    """A permission and its modifiers, with their parameters: `diseases` for DS, `regions` for GS, the research `type`
    for RS and `months` for TS.
    """

    codes: Annotated[list[Code], msgspec.Meta(min_length=1, max_length=len(CODES)), TERMS]
    diseases: Annotated[list[Disease], msgspec.Meta(max_length=DISEASES_MAX), TERMS]
    regions: Annotated[list[Region], msgspec.Meta(max_length=REGIONS_MAX), TERMS]
    type: Annotated[Type | None, TERMS]
    months: Annotated[Months | None, TERMS]


class Asked(codec.Wire, frozen=True):
    """The intended use of a dataset.

    `region` is where the data is processed, `type` is the optional research type, and `agrees` lists the
    obligations that the researcher accepts.
    """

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


class RequestDecision(NamedTuple):
    """The decision on a data request.

    `code` is the code that denies it, `why` explains a manual review or a denial, and `duties` are the obligations
    attached to an approval.
    """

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
"""Returns whether a disease is one of the given diseases or a subtype, or None if it is not in the hierarchy."""


class RuleInput(NamedTuple):
    """The input to the rules: the terms, the intended use and the attested requester conditions (`met`).

    `is_within` is whether the terms cover every requested disease, or None if that is unknown.
    """

    terms: Terms
    asked: Asked
    met: Collection[str]
    is_within: bool | None


# --- the table --------------------------------------------------------------------------------------------------------

PERMITS: Final[dict[str, Callable[[RuleInput, str], bool]]] = {
    "NRES": lambda one, aim: True,
    "GRU": lambda one, aim: True,
    "HMB": lambda one, aim: aim in ("disease", "health", "methods"),
    "DS": lambda one, aim: aim == "methods" or (aim == "disease" and one.is_within is True),
    "POA": lambda one, aim: aim in ("ancestry", "methods"),
}
"""For each permission, whether it allows a purpose. Methods development is allowed unless a modifier forbids it."""

HOLDS: Final[dict[str, Callable[[RuleInput], bool]]] = {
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
"""For each modifier, whether a request satisfies it."""


def decide(terms: Terms, asked: Asked, met: Collection[str], within: Within) -> RequestDecision:
    """Evaluate a request against terms of use."""
    by_codes = _by_codes(terms, asked, met, within)
    if not asked.topics:
        return by_codes
    # Tell the reviewer which denial an approval would overrule.
    overruled = f"; by the codes alone, {by_codes}" if by_codes.verdict == "no" else ""
    return RequestDecision("person", why=f"the request concerns {', '.join(asked.topics)}{overruled}")


def _by_codes(terms: Terms, asked: Asked, met: Collection[str], within: Within) -> RequestDecision:
    one = RuleInput(terms, asked, met, _together([within(each, terms.diseases) for each in asked.diseases]))
    permission, *modifiers = terms.codes
    if "care" in asked.aims and permission != "NRES" and "CC" not in modifiers:
        return RequestDecision("no", permission, "research only")
    is_unplaced = permission == "DS" and "disease" in asked.aims and one.is_within is None
    if is_unplaced:  # a request that is denied for any disease does not need manual review
        one = one._replace(is_within=True)
    if not all(PERMITS[permission](one, aim) for aim in asked.aims if aim != "care"):
        return RequestDecision("no", permission)
    forbids = next((code for code in modifiers if not HOLDS[code](one)), None)
    if forbids is not None:
        return RequestDecision("no", forbids)
    if is_unplaced:
        return RequestDecision("person", why="the disease is not in the provider's disease hierarchy")
    return RequestDecision("yes", duties=tuple(code for code in modifiers if code in DUTIES))


def accepted(terms: Terms) -> tuple[str, ...]:
    """Return the purposes that the permission allows, ignoring the modifiers."""
    nothing = Asked(["other"], [], [], None, None, None, False, False, False, [])
    one = RuleInput(terms, nothing, (), True)
    return tuple(aim for aim in get_args(Aim) if aim != "care" and PERMITS[terms.codes[0]](one, aim))


# --- validation -------------------------------------------------------------------------------------------------------


def validate_terms(terms: Terms) -> str | None:
    """Describe why the terms are invalid, or return None.

    Valid terms start with their only permission and have exactly the parameters that their codes need.
    """
    permission, *modifiers = terms.codes
    if permission not in PERMISSIONS or not set(modifiers).isdisjoint(PERMISSIONS):
        return f"the terms must have exactly one permission, listed first: {', '.join(PERMISSIONS)}"
    if len(set(modifiers)) < len(modifiers):
        return "a code is listed twice"
    given = {"DS": terms.diseases, "GS": terms.regions, "RS": terms.type, "TS": terms.months}
    wrong = next((code for code, value in given.items() if bool(value) != (code in terms.codes)), None)
    return None if wrong is None else f"{wrong} {NEEDS[wrong]}"


NEEDS: Final = {
    "DS": "and diseases must be given together",
    "GS": "and regions must be given together",
    "RS": "and a research type must be given together",
    "TS": "and a number of months must be given together",
}


def _together(placed: list[bool | None]) -> bool | None:
    """Combine the results for several diseases: False if any is False, otherwise None if any is unknown or there are
    none.
    """
    if False in placed:
        return False
    return None if None in placed or not placed else True


def _is_in(region: str | None, regions: Collection[str]) -> bool:
    """Return whether the region or its country is in the list."""
    return region is not None and (region in regions or region[:2] in regions)
