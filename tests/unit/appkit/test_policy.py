"""The role policy, as pure functions, and the store of roles."""

import pytest

from consilium.appkit.policy.access import Assignment, access_of
from consilium.appkit.policy.licences import Licence
from consilium.appkit.policy.roles import parse_roles, require_known_names, shipped_roles
from consilium.cli.gateway.roles import application_roles
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.ledger.errors import Refused

CLERK, PHARMACIST = "claims.billing-clerk", "prescription.pharmacist"
PRACTITIONER = bytes(16)


def access(*roles, licence=Licence.NEVER, purpose="TREAT", denies_unassigned=False):
    assignment = Assignment(roles, has_had_role=bool(roles))
    return access_of(assignment, licence, denies_unassigned=denies_unassigned).for_purpose(purpose)


def test_every_role_of_an_application_is_shipped_with_valid_names():
    assert {name for name in shipped_roles() if "." in name} == set(application_roles())
    for definition in shipped_roles().values():
        require_known_names(definition, ())


def test_only_a_clinician_can_write_an_order_or_read_a_note():
    for role in shipped_roles().keys() - {"clinician"}:
        assert not access(role, purpose="").allows("write", "MedicationRequest"), role
        assert not access(role, purpose="").allows("read", "DocumentReference"), role
        assert not access(role, purpose="").allows("read", "Condition", [HIV]), role


def test_a_role_applies_only_to_its_own_purposes():
    assert access(CLERK, purpose="CLMATTCH").allows("read", "Encounter", [GENERAL])
    assert not access(CLERK, PHARMACIST, purpose="TREAT").allows("read", "Encounter")
    assert not access(CLERK, PHARMACIST, purpose="HPAYMT").allows("read", "MedicationRequest")


@pytest.mark.parametrize(
    ("roles", "licence", "denies_unassigned", "acting_role"),
    [
        ((), Licence.NEVER, False, "unassigned"),
        ((), Licence.NEVER, True, ""),
        ((), Licence.ENDED, False, ""),
        ((), Licence.VALID, True, "clinician"),
        (("audit.auditor",), Licence.VALID, False, "clinician"),
        ((PHARMACIST,), Licence.VALID, False, PHARMACIST),
        (("clinician", PHARMACIST), Licence.NEVER, True, "clinician"),
    ],
)
def test_who_is_a_clinician(roles, licence, denies_unassigned, acting_role):
    assert access(*roles, licence=licence, denies_unassigned=denies_unassigned).role == acting_role


@pytest.mark.parametrize(
    "document",
    [
        {"clinician": {"title": "Mine", "purposes": ["*"]}},
        {"Porter": {"title": "Porter", "purposes": ["TREAT"]}},
        {"porter": {"title": "Porter", "purposes": ["treatment"]}},
        {"porter": {"title": "Porter", "purposes": ["TREAT"], "allow": [{"actions": ["view"]}]}},
        {
            "porter": {
                "title": "Porter",
                "purposes": ["TREAT"],
                "allow": [{"actions": ["read"], "type": ["Patient"]}],
            }
        },
        {"porter": {"title": "Porter", "purposes": ["TREAT"], "allow": [{"actions": ["read"], "types": []}]}},
        {"porter": {"title": "Porter", "purposes": ["TREAT"], "includes": ["clinician"]}},
    ],
)
def test_a_mistake_in_a_definition_is_refused(document):
    with pytest.raises(Refused, match=r"config\.invalid_value"):
        parse_roles(document, [CLERK])


@pytest.mark.integration
def test_losing_a_profession_does_not_make_a_licensed_person_a_clinician(database):
    store = StaffRoles(database)

    def acting_role():
        return access_of(store.assignment(PRACTITIONER), Licence.VALID, denies_unassigned=False).role

    store.define(
        parse_roles({"dietitian": {"title": "Dietitian", "purposes": ["TREAT"], "profession": True}}, ())
    )
    store.assign(PRACTITIONER, ["dietitian"])
    store.define({})
    assert acting_role() == "dietitian"
    store.assign(PRACTITIONER, [])
    assert (acting_role(), store.of(PRACTITIONER)) == ("", [])
    store.assign(PRACTITIONER, ["clinician"])
    assert acting_role() == "clinician"
