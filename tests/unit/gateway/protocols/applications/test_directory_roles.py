"""Each role has one source, and no group makes an administrator."""

import pytest

from consilium.appkit.policy.access import access_of
from consilium.appkit.policy.licences import Licence
from consilium.appkit.policy.roles import RoleDefinition
from consilium.config.loader import load_config
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.smart.directory import GroupMapping
from consilium.ledger.errors import Refused

GRACE = bytes(16)
PHARMACIST = "prescription.pharmacist"
GROUP_ROLES = [f"pharmacy={PHARMACIST}", "doctors=", "managers=manager"]


def mapping(database, group_roles):
    return GroupMapping(StaffRoles(database, group_roles), group_roles)


def test_the_operator_and_the_directory_cannot_change_each_others_roles(database):
    groups, roles = mapping(database, GROUP_ROLES), StaffRoles(database, GROUP_ROLES)
    groups.update_roles(GRACE, ["pharmacy"])
    roles.assign(GRACE, ["console.observer"])
    assert roles.assignment(GRACE).roles == ("console.observer", PHARMACIST)
    assert (roles.of(GRACE), roles.from_directory(GRACE)) == (["console.observer"], [PHARMACIST])
    with pytest.raises(Refused, match=r"smart\.directory_role"):
        roles.assign(GRACE, [PHARMACIST])
    groups.update_roles(GRACE, ["doctors"])
    assert roles.assignment(GRACE).roles == ("console.observer",)


def test_a_role_ends_when_it_changes_its_source(database):
    StaffRoles(database).assign(GRACE, [PHARMACIST])
    mapping(database, GROUP_ROLES).update_roles(GRACE, ["managers"])
    assert StaffRoles(database).assignment(GRACE).roles == ("manager",)
    mapping(database, []).update_roles(GRACE, ["managers"])
    assert StaffRoles(database).assignment(GRACE).roles == ()


def test_a_group_never_widens_access_beyond_its_roles(database):
    groups, roles = mapping(database, GROUP_ROLES), StaffRoles(database)

    def acting_roles(licence):
        return [
            name for name, _ in access_of(roles.assignment(GRACE), licence, denies_unassigned=False).roles
        ]

    groups.update_roles(GRACE, ["doctors"])
    assert (acting_roles(Licence.NEVER), acting_roles(Licence.VALID)) == ([], ["clinician"])
    groups.update_roles(GRACE, ["pharmacy"])
    groups.update_roles(GRACE, ["doctors"])
    assert acting_roles(Licence.VALID) == []


def test_a_group_gives_no_role_that_includes_the_administrators(database):
    roles = StaffRoles(database)
    mapping(database, GROUP_ROLES).update_roles(GRACE, ["managers"])
    roles.define({"manager": RoleDefinition("Manager", ("HOPERAT",), includes=("console.administrator",))})
    assert roles.assignment(GRACE).with_included == ()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[login]\ngroup_roles = ["it = console.administrator"]', "cannot give console.administrator"),
        ('[login]\ngroup_roles = ["doctors"]', "GROUP=ROLE"),
        (
            f'[login]\ngroup_roles = ["audit=privacy-officer"]\n[gateway]\nprivacy_officers = ["{GRACE.hex()}"]',
            "a group gives privacy-officer",
        ),
    ],
)
def test_an_unsafe_mapping_is_refused_when_the_configuration_loads(tmp_path, text, message):
    (tmp_path / "consilium.toml").write_text(text)
    with pytest.raises(Refused, match=message):
        load_config(tmp_path / "consilium.toml", {})
