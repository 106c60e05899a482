"""The routes with which a reviewer decides doubtful matches, and undoes links."""

# ruff: noqa: F811
import pytest

from consilium.database.exchange import matches
from tests.unit.gateway.workflows.exchange.reception_fixtures import (  # noqa: F401
    add_match,
    clinic,
    clinic_before_vote,
    error_code,
    registration_of,
    transact,
)

pytestmark = pytest.mark.integration


def path_of(match):
    return f"matches/{match.account.hex()}/{match.other.hex()}"


@pytest.mark.parametrize(("is_same_person", "state"), [(True, "certain"), (False, "rejected")])
async def test_a_reviewer_sees_both_people_and_decides_once(clinic, is_same_person, state):
    match = add_match(clinic)
    (row,) = (await clinic.staff("matches"))["matches"]
    names = row["own_demographics"]["name"], row["other_demographics"]["name"], row["provider"]
    assert names == ("Nora Udall", "Norah Whitlock", "South")
    for _ in range(2):
        await clinic.staff(path_of(match), {"is_same_person": is_same_person})
    assert transact(clinic, matches.find, match.account, match.other).state == state
    outcome = await clinic.staff(path_of(match), {"is_same_person": not is_same_person}, 404)
    assert error_code(outcome) == "discovery.unknown_match"
    assert await clinic.staff("matches") == {"matches": [], "next": None}


async def test_undoing_a_link_queues_its_ending_once(clinic):
    match = add_match(clinic, "linked", link=b"{}")
    for _ in range(2):
        await clinic.staff(f"{path_of(match)}/undo", {})
    assert [ending.is_wrong for ending in registration_of(clinic).endings] == [True]
    assert clinic.audit.record.await_args.args[0].description.endswith("undone")


@pytest.mark.parametrize("blocking_account", ["kept", "retired"])
async def test_a_block_in_either_account_hides_the_pair(clinic, blocking_account):
    match = add_match(clinic, other=bytes.fromhex(clinic.retired))
    await clinic.block(
        getattr(clinic, blocking_account), await clinic.log_in_as_lee(), is_sensitive_only=True
    )
    assert (await clinic.staff("matches"))["matches"] == []
    await clinic.staff(path_of(match), {"is_same_person": True}, 403)
    await clinic.staff(f"{path_of(match)}/undo", {}, 403)
