"""The table of codes: what each lets pass, alone and together."""

from __future__ import annotations

from typing import Any, get_args

import pytest
from hypothesis import given, strategies as st

from consilium.applications.datasets.contract import duo
from consilium.applications.datasets.contract.duo import Asked, Terms
from consilium.applications.datasets.model import duo_codes
from consilium.applications.datasets.tests.cases import CANCER, DIABETES, MELANOMA, asking

WIDER = {MELANOMA: [CANCER], CANCER: [], DIABETES: []}
BESIDE: dict[str, dict[str, Any]] = {
    "DS": {"diseases": [CANCER]},
    "GS": {"regions": ["DE", "FR-IDF"]},
    "RS": {"type": "children"},
    "TS": {"months": 24},
}


def within(disease: str, wanted: Any) -> bool | None:
    if disease not in WIDER:
        return None
    return disease in wanted or any(one in wanted for one in WIDER[disease])


def terms(*said: str) -> Terms:
    plain: dict[str, Any] = {"diseases": [], "regions": [], "type": None, "months": None}
    for code in said:
        plain |= BESIDE.get(code, {})
    return Terms(list(said), **plain)


def answer(said: str, asked: Asked, *met: str) -> str:
    return str(duo.decide(terms(*said.split()), asked, met, within))


@pytest.mark.parametrize(
    ("said", "change", "met", "told"),
    [
        ("DS", {}, "", "yes"),
        ("DS", {"diseases": [MELANOMA, DIABETES]}, "", "no: DS"),
        (
            "DS",
            {"diseases": ["MONDO:1"]},
            "",
            "a person decides: the disease is not in the provider's disease hierarchy",
        ),
        ("DS", {"diseases": ["MONDO:1", DIABETES]}, "", "no: DS"),
        ("DS", {"aims": ["methods"], "diseases": []}, "", "yes"),
        ("DS NMDS", {"aims": ["methods"]}, "", "yes"),
        ("DS NMDS", {"aims": ["methods"], "diseases": [DIABETES]}, "", "no: NMDS"),
        ("HMB", {"aims": ["ancestry", "health"]}, "", "no: HMB"),
        ("HMB", {"topics": ["crime"]}, "", "a person decides: the request concerns crime"),
        ("DS GS", {"diseases": ["MONDO:1"], "region": "US"}, "", "no: GS"),
        (
            "GRU US",
            {"topics": ["crime"]},
            "",
            "a person decides: the request concerns crime; by the codes alone, no: US",
        ),
        ("POA", {"aims": ["care"]}, "", "no: POA: research only"),
        ("POA CC", {"aims": ["care"]}, "", "yes"),
        ("GRU GS", {"region": "DE-BY"}, "", "yes"),
        ("GRU GS", {"region": "FR"}, "", "no: GS"),
        ("GRU GS", {"region": None}, "", "no: GS"),
        ("GRU RS", {"type": "children"}, "", "yes"),
        ("GRU TS", {"months": 25}, "", "no: TS"),
        ("GRU TS", {"months": None}, "", "no: TS"),
        ("GRU NPU NCU", {"for_profit": True, "commercial": True}, "", "no: NPU"),
        ("GRU US IRB", {}, "US", "no: IRB"),
        ("GRU US IRB PUB COL", {"agrees": ["COL", "PUB"]}, "US IRB", "yes: duties: PUB, COL"),
    ],
)
def test_each_duo_code_gives_the_expected_decision(
    said: str, change: dict[str, Any], met: str, told: str
) -> None:
    assert answer(said, asking(**change), *met.split()) == told


MODIFIERS = [one for one in duo.CODES if one not in duo.PERMISSIONS]
REQUESTS = st.builds(
    asking,
    aims=st.lists(st.sampled_from(get_args(duo.Aim)), min_size=1, unique=True),
    diseases=st.lists(st.sampled_from([*WIDER, "MONDO:1"]), min_size=1, unique=True),
    region=st.sampled_from([None, "DE", "US"]),
    months=st.sampled_from([None, 12, 36]),
    type=st.sampled_from([None, "children"]),
    genetic=st.booleans(),
    commercial=st.booleans(),
    for_profit=st.booleans(),
    agrees=st.lists(st.sampled_from(duo.DUTIES), unique=True),
)


@given(
    st.sampled_from(duo.PERMISSIONS),
    st.lists(st.sampled_from(MODIFIERS), unique=True),
    REQUESTS,
    st.lists(st.sampled_from(duo.CONDITIONS), unique=True),
)
def test_adding_a_modifier_never_allows_a_denied_request(
    permission: str, modifiers: list[str], asked: Asked, met: list[str]
) -> None:
    """But for the care of patients, which CC is there to allow."""
    before = duo.decide(terms(permission), asked, met, within)
    after = duo.decide(terms(permission, *modifiers), asked, met, within)
    assert duo.validate_terms(terms(permission, *modifiers)) is None
    if before.verdict != "yes" and not ("CC" in modifiers and "care" in asked.aims):
        assert after.verdict != "yes"
    if after.verdict == "no":
        assert after.code in (permission, *modifiers)


@pytest.mark.parametrize("said", ["IRB", "GRU HMB", "GRU PUB PUB", "PUB GRU"])
def test_terms_have_one_permission_and_no_code_twice(said: str) -> None:
    assert duo.validate_terms(terms(*said.split())) is not None


def test_terms_must_have_exactly_the_parameters_that_their_codes_need() -> None:
    assert duo.validate_terms(Terms(["DS"], [], [], None, None)) == "DS and diseases must be given together"
    assert (
        duo.validate_terms(Terms(["GRU"], [], ["DE"], None, None)) == "GS and regions must be given together"
    )


def test_a_duo_code_is_recognised_in_every_notation() -> None:
    written = (
        "hmb",
        "DUO:0000006",
        "http://purl.obolibrary.org/obo/DUO_0000006",
        "Health or medical or biomedical research",
    )
    assert {duo_codes.code(one) for one in written} == {"HMB"}
    assert set(duo_codes.PUBLISHED) == set(duo.CODES)
