"""What an application asks for is cut to what it is registered for, and never grows."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given, strategies as st

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.clients import STANDARD_SCOPE

LAB = "patient/Observation.rs?category=laboratory"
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
        ("offline_access", "online_access offline_access", "offline_access"),
        ("patient/*.read", "patient/*.rs", "patient/*.read"),
        ("patient/*.read", "patient/*.r", "patient/*.r"),
        ("patient/*.rs", "patient/*.read", "patient/*.rs"),
        (f"{LAB} patient/Observation.sr", "patient/*.rs", LAB),
        ("patient/*.rs", LAB, LAB),
        (f"{LAB} patient/Observation.rs", "patient/*.rs", "patient/Observation.rs"),
        (
            "patient/Observation.rs?status=final",
            LAB,
            "patient/Observation.rs?status=final&category=laboratory",
        ),
        ("patient/Observation.cruds?category=laboratory", "patient/*.cruds", LAB),
        ("user/*.*", "user/*.rs", "user/*.read"),
        (
            "user/*.* patient/*.read openid profile",
            "openid user/*.rs patient/*.rs",
            "openid user/*.read patient/*.read",
        ),
        ("patient/Observation.write", "patient/*.cruds", "patient/Observation.write"),
    ],
)
def test_requested_scopes_are_narrowed_to_the_allowed_ones(asked: str, allowed: str, given_: str) -> None:
    assert granted(asked, allowed) == f"{given_} purpose_of_use=TREAT".strip()


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ("patient/Observation.reads", "letters of cruds"),
        ("patient/Observation.sr", "in that order"),
        ("patient/Observation.", "in that order"),
        ("patient/observation.rs", "expected a scope such as"),
        ("patient/MedicationOrder.rs", "no resource type MedicationOrder"),
        ("patient/Observation.rs?colour=red", "no search parameter colour"),
        ("patient/Observation.rs?", "only token parameters"),
        ("patient/Observation.rs?category=", "only token parameters"),
        ("patient/Observation.rs?category:not=laboratory", "only token parameters"),
        ("patient/Observation.rs?category%3Anot=laboratory", "only token parameters"),
        ("patient/Observation.rs?date=2024", "only token parameters"),
        ("patient/Observation.rs?_count=1", "only token parameters"),
        ("patient/Observation.rs?patient.gender=male", "only token parameters"),
        ("patient/Observation.rs?category=a|b|c", "is not a token"),
        ("patient/Observation.c?category=laboratory", "only reading and searching"),
        ("patient/*.rs?_tag=a", "cannot have search parameters"),
        ("patient/AuditEvent.rs?type=rest", "cannot have search parameters"),
    ],
)
def test_an_unsupported_scope_is_dropped_with_its_reason(asked: str, told: str) -> None:
    found = scopes.read(f"openid {asked}")
    assert str(found) == "openid"
    (reason,) = found.dropped
    assert reason.startswith(f"{asked}: ")
    assert told in reason


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ("purpose_of_use=FUN", "not an HL7 PurposeOfUse code"),
        ("purpose_of_use=TREAT purpose_of_use=BTG", "one purpose"),
        ("openid " * 257, "The limit is 256"),
    ],
)
def test_an_invalid_scope_string_is_refused_with_its_reason(asked: str, told: str) -> None:
    with pytest.raises(scopes.BadScope, match=f".*{told.replace('?', '[?]').replace('*', '[*]')}"):
        scopes.read(asked)


def test_only_a_registered_purpose_is_granted() -> None:
    assert granted(
        "user/*.rs purpose_of_use=urn:oid:2.16.840.1.113883.5.8|HPAYMT", purposes=("TREAT", "HPAYMT")
    )
    with pytest.raises(scopes.BadScope, match="not registered for this purpose"):
        granted("user/*.rs purpose_of_use=HPAYMT")


RIGHTS = st.builds(
    lambda whose, kind, letters, query: (
        f"{whose}/{kind}.{''.join(one for one in 'cruds' if one in letters)}{query}"
    ),
    st.sampled_from(["patient", "user"]),
    st.sampled_from(TYPES),
    st.sets(st.sampled_from("cruds"), min_size=1),
    st.sampled_from(["", "", "?category=a", "?category=b", "?category=a&code=c"]),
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
    assert scopes.beyond(replace(found, purpose=None), wanted) == []
    assert scopes.beyond(replace(found, purpose=None), known) == []
    again = granted(str(found), allowed)
    assert {*again.split()} == {*str(found).split()}, "a granted scope is granted again as it is"
