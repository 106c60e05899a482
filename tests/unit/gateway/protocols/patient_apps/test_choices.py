"""The scopes that a patient is offered, the registration of a patients' app, and the portal's URL."""

import msgspec
import pytest

from consilium.gateway.protocols.patient_apps.choices import TYPES, choices_for, granted_scope
from consilium.gateway.protocols.patient_apps.routes import portal_url
from consilium.gateway.protocols.smart.clients import validate_client
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.patient_apps.gateway import CATEGORY, patient_app

LABORATORY = f"patient/Observation.rs?category={CATEGORY}|laboratory"


def test_a_covered_scope_is_offered_only_as_a_part_of_the_wider_one():
    custom = "patient/Observation.rs?code=1234-5"
    (everything,) = choices_for(
        f"openid patient/Flag.r {custom} {LABORATORY} patient/*.rs patient/Patient.read"
    )
    assert [one.type for one in everything.narrower] == [*TYPES, "Flag"]
    parts = [one.scope for one in everything.narrower[TYPES.index("Observation")].narrower]
    assert (parts.count(LABORATORY), parts[-1]) == (1, custom)


def test_the_granted_scope_has_the_chosen_scopes_and_the_context_scopes():
    requested = "launch/patient openid offline_access patient/*.read"
    assert granted_scope(requested, [LABORATORY]) == f"launch/patient openid {LABORATORY}"
    assert granted_scope(requested, ["offline_access"]) == "launch/patient openid offline_access"


@pytest.mark.parametrize(
    ("requested", "chosen"),
    [
        (LABORATORY, "patient/Observation.rs"),
        ("patient/Observation.r", LABORATORY),
        ("patient/*.rs", "user/*.rs"),
        ("patient/*.rs", "patient/*.cruds"),
        ("patient/*.rs", "patient/*.rs openid"),
        ("launch/patient patient/*.rs", ""),
    ],
)
def test_a_patient_cannot_grant_a_scope_that_was_not_requested(requested, chosen):
    with pytest.raises(Refused, match=r"gateway\.bad_request"):
        granted_scope(requested, chosen.split())


@pytest.mark.parametrize(
    "changed",
    [
        {"scope": "patient/*.cruds"},
        {"scope": "patient/Observation.write"},
        {"scope": "user/*.rs"},
        {"purposes": ("TREAT",)},
        {"launch": "https://diary.example/launch"},
    ],
)
def test_an_app_for_patients_is_registered_only_to_read(changed):
    validate_client(patient_app())
    with pytest.raises(Refused, match=r"smart\.bad_client"):
        validate_client(patient_app(**changed))


@pytest.mark.parametrize("name", ["Diary\u202e", "Diary\ncan read nothing.", "\u200b", " "])
def test_the_name_of_an_app_for_patients_is_visible_text(name):
    validate_client(msgspec.structs.replace(patient_app(), name="Tagebuch für Ärzte <b>"))
    with pytest.raises(Refused, match="must be visible text"):
        validate_client(msgspec.structs.replace(patient_app(), name=name))


def test_patients_are_sent_to_the_public_portal():
    known = ("http://localhost:7000/", "https://north.example/", "https://north.example:8443/")
    assert [portal_url("", known[:count]) for count in (0, 1, 3)] == ["", known[0], known[1]]
    assert portal_url("https://north.example:8443", known) == known[2]
    with pytest.raises(Refused, match=r"login\.patient_portal"):
        portal_url("https://elsewhere.example/", known)
