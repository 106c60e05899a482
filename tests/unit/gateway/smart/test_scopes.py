"""What an application asks for is cut to what it is registered for, and never grows."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.gateway.smart import scopes
from consilium.gateway.smart.clients import STANDARD_SCOPE

TYPES = ("*", "Observation", "Condition", "Consent")


def granted(asked: str, allowed: str = STANDARD_SCOPE, purposes=("TREAT",)) -> str:
    return str(scopes.grant(scopes.read(asked), scopes.read(allowed), purposes))


@pytest.mark.parametrize(
    ("asked", "allowed", "given_"),
    [
        ("patient/Observation.rs", "patient/*.rs", "patient/Observation.rs"),
        ("patient/*.rs", "patient/Observation.rs", "patient/Observation.rs"),
        ("patient/*.crs", "patient/*.cruds", "patient/*.crs"),
        ("patient/Consent.cruds", "patient/*.cruds", "patient/Consent.crds"),
        ("patient/Observation.cud", "patient/*.cruds", "patient/Observation.cud"),
        ("patient/Patient.cud", "patient/*.cruds", "patient/Patient.cu"),
        ("user/Observation.rs", "patient/*.rs", ""),
        ("patient/Observation.s", "patient/Observation.r", ""),
        ("openid profile fhirUser need-patient-banner", "openid fhirUser", "openid fhirUser"),
        ("offline_access", "online_access", "online_access"),
        ("patient/*.read", "patient/*.rs", "patient/*.rs"),
        ("user/*.*", "user/*.rs", "user/*.rs"),
        (
            "user/*.* patient/*.read openid profile",
            "openid user/*.rs patient/*.rs",
            "openid user/*.rs patient/*.rs",
        ),
        ("patient/Observation.write", "patient/*.cruds", "patient/Observation.cud"),
    ],
)
def test_scopes_are_cut(asked: str, allowed: str, given_: str) -> None:
    assert granted(asked, allowed) == f"{given_} purpose_of_use=TREAT".strip()


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ("patient/Observation.reads", "letters of cruds"),
        ("patient/Observation.sr", "in that order"),
        ("patient/Observation.", "in that order"),
        ("patient/observation.rs", "expected a scope such as"),
        ("patient/Observation.rs?category=laboratory", "?category=laboratory is not supported"),
        ("purpose_of_use=FUN", "not an HL7 PurposeOfUse code"),
        ("purpose_of_use=TREAT purpose_of_use=BTG", "one purpose"),
        ("openid " * 257, "The limit is 256"),
    ],
)
def test_what_would_mean_something_else_is_refused_by_name(asked: str, told: str) -> None:
    with pytest.raises(scopes.BadScope, match=f".*{told.replace('?', '[?]').replace('*', '[*]')}"):
        scopes.read(asked)


def test_a_purpose_is_one_of_those_that_are_registered() -> None:
    assert granted(
        "user/*.rs purpose_of_use=urn:oid:2.16.840.1.113883.5.8|HPAYMT", purposes=("TREAT", "HPAYMT")
    )
    with pytest.raises(scopes.BadScope, match="not registered for this purpose"):
        granted("user/*.rs purpose_of_use=HPAYMT")


RIGHTS = st.builds(
    lambda whose, kind, letters: f"{whose}/{kind}.{''.join(one for one in 'cruds' if one in letters)}",
    st.sampled_from(["patient", "user"]),
    st.sampled_from(TYPES),
    st.sets(st.sampled_from("cruds"), min_size=1),
)
ANY = st.lists(RIGHTS, max_size=4).map(" ".join)


@given(ANY, ANY)
def test_nothing_is_granted_that_was_not_both_asked_for_and_registered(asked: str, allowed: str) -> None:
    found, wanted, known = (scopes.read(one) for one in (granted(asked, allowed), asked, allowed))
    for letter in "cruds":
        for kind in TYPES[1:]:
            is_served = letter in scopes.SERVED.get(kind, scopes.RECORDS)
            if found.may(letter, kind):
                assert is_served
                assert wanted.may(letter, kind)
                assert known.may(letter, kind)
    again = granted(str(found), allowed)
    assert {*again.split()} == {*str(found).split()}, "a granted scope is granted again as it is"
