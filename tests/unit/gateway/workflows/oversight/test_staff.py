"""The audit log shows which roles an administrator gave to whom."""

from types import SimpleNamespace

import pytest

from consilium.gateway.protocols.audit.requests import AuditedRequest, audit_events, without_query
from consilium.gateway.shared.core import request_facts
from consilium.gateway.workflows.oversight import staff

ADMINISTRATOR, NEWCOMER, INSTITUTION = (bytes([number]) * 16 for number in (1, 2, 3))


def context_of(database, staff_directory):
    return SimpleNamespace(
        database=database,
        caller=SimpleNamespace(person=ADMINISTRATOR),
        services=SimpleNamespace(staff=staff_directory),
    )


def audited_roles(facts):
    request = AuditedRequest("POST", "/apps/console/staff", 200, "", "", 0, facts)
    (event,) = audit_events(request, INSTITUTION)
    (entity,) = without_query(event)["entity"]
    return entity["what"]["identifier"]["value"], entity["detail"][0]["valueString"]


async def test_a_new_member_is_audited_even_if_the_request_then_fails(database):
    async def add(login, name, assign_roles):
        await database.run(assign_roles, NEWCOMER)
        raise OSError("the list of staff cannot be written")

    request = SimpleNamespace(value=staff.NewMember("sam", "Sam", ["clinician"]))
    with request_facts.collecting() as facts, pytest.raises(OSError, match="list of staff"):
        await staff.add_member(context_of(database, SimpleNamespace(add=add)), request)
    assert audited_roles(facts) == (NEWCOMER.hex(), "clinician")


async def test_a_role_that_is_given_and_taken_back_is_audited_twice(database):
    context = context_of(database, SimpleNamespace(people=lambda: [SimpleNamespace(practitioner=NEWCOMER)]))
    for roles, previous_roles, expected in ((["clinician"], [], "clinician"), ([], ["clinician"], "(none)")):
        request = SimpleNamespace(value=staff.RoleChange(roles, previous_roles), path={"id": NEWCOMER.hex()})
        with request_facts.collecting() as facts:
            await staff.change_roles(context, request)
        assert audited_roles(facts) == (NEWCOMER.hex(), expected)
