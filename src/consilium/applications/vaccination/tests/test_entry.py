"""What makes two entries one vaccination, and which codes are a vaccine's."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.applications.vaccination.model import fields, vaccines
from consilium.applications.vaccination.model.entry import identity_digest
from consilium.applications.vaccination.model.vaccines import Code, code_of
from consilium.applications.vaccination.tests.clinic import DAY, ada


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "EXAMPLE, ADA"},
        {"name": "Dr. Adá  Example"},
        {"codes": (Code("atc", "J07BN01"),)},
        {"codes": (Code("snomed", "1119349007"), Code("cvx", "300"))},
        {"lot": "x", "dose": 1, "doses": None, "place": "", "product": "", "vaccine": "Covid"},
    ],
)
def test_different_spellings_of_a_vaccination_have_the_same_digest(changes: dict[str, Any]) -> None:
    assert identity_digest(ada(**changes)) == identity_digest(ada())


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "Ida Example"},
        {"born": DAY - timedelta(days=9_000)},
        {"day": DAY - timedelta(days=1)},
        {"codes": (Code("cvx", "141"),)},
    ],
)
def test_a_different_vaccination_has_a_different_digest(changes: dict[str, Any]) -> None:
    assert identity_digest(ada(**changes)) != identity_digest(ada())


def test_umlauts_and_their_transliterations_have_the_same_digest() -> None:
    assert identity_digest(ada(name="Jürgen Größe")) == identity_digest(ada(name="Juergen Groesse"))


@pytest.mark.parametrize(
    ("system", "text", "found"),
    [
        ("", "208", "cvx|208"),
        ("http://hl7.org/fhir/sid/cvx", "3", "cvx|03"),
        ("ATC", "j07bn01", "atc|J07BN01"),
        ("", "J07BB", "atc|J07BB"),
        ("SCT", "1119349007", "snomed|1119349007"),
        ("http://example.org/own", "X1", "None"),
    ],
)
def test_a_vaccine_code_is_recognised_by_its_system_or_its_format(system: str, text: str, found: str) -> None:
    assert str(code_of(system, text)) == found


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("N02BE01", "not a vaccine: ATC codes of vaccines begin with J07"),
        ("998", "CVX 998 is not a vaccine"),
        ("1119349008", "a digit is wrong"),
        ("Comirnaty", "the system is missing"),
    ],
)
def test_a_code_that_is_not_a_vaccine_is_rejected_with_the_reason(text: str, says: str) -> None:
    with pytest.raises(ValueError, match=says):
        code_of("", text)


def test_an_atc_code_inherits_the_diseases_of_its_parent_code() -> None:
    assert vaccines.against(Code("atc", "J07BB03")) == ("Influenza",)
    assert vaccines.against(Code("atc", "J07BD52")) == ("Measles", "Mumps", "Rubella")
    assert vaccines.against(Code("atc", "J07X")) == ()


def test_every_code_in_the_vaccine_table_parses() -> None:
    for system in vaccines.SYSTEMS:
        for code in vaccines._table()[system]:
            assert code_of(system, code) == Code(system, code)


@given(st.sets(st.integers(0, fields.LEAVES - 1)), st.data())
def test_every_subset_of_disclosed_fields_gives_the_same_merkle_root(
    shown: set[int], data: st.DataObject
) -> None:
    leaves = fields.salted_leaves(bytes(32), fields.texts_of(ada()))
    root = fields.root_of(leaves)
    hidden = fields.hidden_hashes(leaves, (), shown)
    assert hidden is not None
    part = [one for one in leaves if one.place in shown]
    assert fields.root_of(part, hidden) == root
    fewer = data.draw(st.sets(st.sampled_from(sorted(shown)))) if shown else set()
    less = fields.hidden_hashes(part, hidden, fewer)
    assert less == fields.hidden_hashes(leaves, (), fewer)
    assert fields.root_of([one for one in leaves if one.place in fewer], less or ()) == root


def test_a_vaccination_round_trips_through_certificate_fields() -> None:
    for one in (ada(), ada(dose=None, doses=None, place=""), ada(doses=None)):
        again = fields.vaccination_of(fields.texts_of(one))
        assert fields.texts_of(again) == fields.texts_of(one)
        assert identity_digest(again) == identity_digest(one)
