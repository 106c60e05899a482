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
    """The terms of use of a dataset: one permission code, its modifier codes and their parameters.

    The parameters are `diseases` for DS, `regions` for GS, the research `type` for RS and `months` for TS.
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
    """The input to the rules: the terms, the intended use and the requester conditions that are attested as met.

    `is_within` is whether the terms cover every requested disease, or None if that is unknown.
    """

    terms: Terms
    request: Asked
    met_conditions: Collection[str]
    is_within: bool | None


# --- the table --------------------------------------------------------------------------------------------------------

PERMITS: Final[dict[str, Callable[[RuleInput, str], bool]]] = {
    "NRES": lambda case, aim: True,
    "GRU": lambda case, aim: True,
    "HMB": lambda case, aim: aim in ("disease", "health", "methods"),
    "DS": lambda case, aim: aim == "methods" or (aim == "disease" and case.is_within is True),
    "POA": lambda case, aim: aim in ("ancestry", "methods"),
}
"""For each permission, whether it allows a purpose. Methods development is allowed unless a modifier forbids it."""

HOLDS: Final[dict[str, Callable[[RuleInput], bool]]] = {
    "CC": lambda case: True,
    "COL": lambda case: "COL" in case.request.agrees,
    "GS": lambda case: _is_in(case.request.region, case.terms.regions),
    "GSO": lambda case: case.request.genetic,
    "IRB": lambda case: "IRB" in case.met_conditions,
    "IS": lambda case: "IS" in case.met_conditions,
    "MOR": lambda case: "MOR" in case.request.agrees,
    "NCU": lambda case: not case.request.commercial,
    "NMDS": lambda case: "methods" not in case.request.aims or case.is_within is True,
    "NPOA": lambda case: "ancestry" not in case.request.aims,
    "NPU": lambda case: not case.request.for_profit,
    "NPUNCU": lambda case: not case.request.for_profit and not case.request.commercial,
    "PS": lambda case: "PS" in case.met_conditions,
    "PUB": lambda case: "PUB" in case.request.agrees,
    "RS": lambda case: case.request.type == case.terms.type,
    "RTN": lambda case: "RTN" in case.request.agrees,
    "TS": lambda case: case.request.months is not None and case.request.months <= (case.terms.months or 0),
    "US": lambda case: "US" in case.met_conditions,
}
"""For each modifier, whether a request satisfies it."""


def decide(
    terms: Terms, request: Asked, met_conditions: Collection[str], is_subtype: Within
) -> RequestDecision:
    """Evaluate a request against terms of use."""
    code_decision = _decide_by_codes(terms, request, met_conditions, is_subtype)
    if not request.topics:
        return code_decision
    # Tell the reviewer which denial an approval would overrule.
    overruled_note = f"; by the codes alone, {code_decision}" if code_decision.verdict == "no" else ""
    return RequestDecision("person", why=f"the request concerns {', '.join(request.topics)}{overruled_note}")


def _decide_by_codes(
    terms: Terms, request: Asked, met_conditions: Collection[str], is_subtype: Within
) -> RequestDecision:
    rule_input = RuleInput(
        terms,
        request,
        met_conditions,
        _combine_matches([is_subtype(disease, terms.diseases) for disease in request.diseases]),
    )
    permission, *modifiers = terms.codes
    if "care" in request.aims and permission != "NRES" and "CC" not in modifiers:
        return RequestDecision("no", permission, "research only")
    is_unknown_disease = permission == "DS" and "disease" in request.aims and rule_input.is_within is None
    if is_unknown_disease:  # a request that is denied for any disease does not need manual review
        rule_input = rule_input._replace(is_within=True)
    if not all(PERMITS[permission](rule_input, aim) for aim in request.aims if aim != "care"):
        return RequestDecision("no", permission)
    violated_code = next((code for code in modifiers if not HOLDS[code](rule_input)), None)
    if violated_code is not None:
        return RequestDecision("no", violated_code)
    if is_unknown_disease:
        return RequestDecision("person", why="the disease is not in the provider's disease hierarchy")
    return RequestDecision("yes", duties=tuple(code for code in modifiers if code in DUTIES))


def accepted(terms: Terms) -> tuple[str, ...]:
    """Return the purposes that the permission allows, ignoring the modifiers."""
    empty_request = Asked(["other"], [], [], None, None, None, False, False, False, [])
    rule_input = RuleInput(terms, empty_request, (), True)
    return tuple(aim for aim in get_args(Aim) if aim != "care" and PERMITS[terms.codes[0]](rule_input, aim))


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
    parameters_by_code = {"DS": terms.diseases, "GS": terms.regions, "RS": terms.type, "TS": terms.months}
    invalid_code = next(
        (code for code, parameter in parameters_by_code.items() if bool(parameter) != (code in terms.codes)),
        None,
    )
    return None if invalid_code is None else f"{invalid_code} {NEEDS[invalid_code]}"


NEEDS: Final = {
    "DS": "and diseases must be given together",
    "GS": "and regions must be given together",
    "RS": "and a research type must be given together",
    "TS": "and a number of months must be given together",
}


def _combine_matches(matches: list[bool | None]) -> bool | None:
    """Combine the results for several diseases.

    Returns False if any result is False, None if any is unknown or the list is empty, and True otherwise.
    """
    if False in matches:
        return False
    return None if None in matches or not matches else True


def _is_in(region: str | None, regions: Collection[str]) -> bool:
    """Return whether the region or its country is in the list."""
    return region is not None and (region in regions or region[:2] in regions)
