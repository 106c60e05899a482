"""Rewards by their functions, on a network in memory: what somebody signs at home becomes money, once."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part
from consilium.applications.accounts.model import voucher
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.tests.fund import fund
from consilium.applications.vaccination import client as vaccination
from consilium.applications.vaccination.model import certificate
from consilium.applications.vaccination.tests.clinic import ada
from consilium.client.operations.identity import patients
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import programme_of
from consilium.formats.national_identifiers import official_number
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, later
from tests.unit.node.services.patient_index.founders import founders

NUMBER = official_number("us-ssn", "536-22-8143")


async def test_an_attendance_earns_a_voucher_that_only_approved_places_accept() -> None:
    async with fund() as here:
        me, home = await here.admitted(), here.at_home()
        reward = await client.earn(home, me, await here.came())
        assert reward.amount == 5_00
        paper = voucher.read(reward.code)
        assert await code_of(accounts.take(here.care.west, paper)) == "accounts.not_a_place"
        await accounts.take(here.care.south, paper)
        (has,) = await accounts.balance(here.care.south)
        assert has.units == 55_00


async def test_retrying_a_claim_after_a_lost_response_returns_the_same_voucher(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with fund() as here:
        me, home, came = await here.admitted(), here.at_home(), await here.came()
        asked = here.care.rpc.ask

        async def lost(*question: Any, **options: Any) -> None:
            await asked(*question, **options)
            raise Refused("rpc.unreachable", "the line broke")

        with monkeypatch.context() as patch:
            patch.setattr(here.care.rpc, "ask", lost)
            assert await code_of(client.earn(home, me, came)) == "rpc.unreachable"
        before_certification = await client.earn(home, me, came)
        await here.care.catch_up()
        first = await client.earn(home, me, came)
        assert (first.code, first.amount, first.done) == (before_certification.code, 5_00, None)
        assert await code_of(client.earn(home, await here.admitted(), came)) == "rewards.not_seen"
        (known,) = [one async for one in client.earned(home, me)]
        assert (known.code, known.amount) == (first.code, 5_00)
        assert known.left is not None
        await accounts.take(here.care.south, voucher.read(first.code))
        (known,) = [one async for one in client.earned(home, me)]
        assert known.left is None


async def test_a_claim_above_the_budget_succeeds_after_a_top_up() -> None:
    async with fund(budget=4_99) as here:
        me, home, came = await here.admitted(), here.at_home(), await here.came()
        assert await code_of(client.earn(home, me, came)) == "accounts.not_enough"
        await accounts.transfer(here.care.north, here.usd, [Part(here.programme, 1, None)])
        assert (await client.earn(home, me, came)).amount == 5_00
        found = await client.programme(home, here.programme)
        assert found is not None
        assert found.budget is not None
        assert found.budget.left == 0


async def test_a_vaccination_certificate_earns_a_reward() -> None:
    async with fund() as here:
        care = here.care
        await vaccination.permit(care.west, care.south.identity, "South Clinic", later(care, DAY_MS))
        issued = (await vaccination.certify(care.south, ada())).certificate
        me, key = await here.admitted(), certificate.signing_key(issued)
        assert (await client.earn(here.at_home(), me, key)).amount == 15_00


@pytest.mark.integration
async def test_a_second_clinic_cannot_admit_the_same_national_identifier(tmp_path: Path) -> None:
    async with fund() as here, founders(here.care, tmp_path) as three:
        await three.found_key()
        care = here.care
        both = [care.south.identity, care.west.identity]
        await client.open(care.north, here.rules(name="Numbers", admitters=both, scheme="us-ssn"))
        (programme,) = [one.id for one in await client.programmes(care.north) if one.rules.name == "Numbers"]
        _, south, west = three.sessions
        marked = await client.mark(south, programme, NUMBER, three.members)
        await client.admit(care.south, programme, codes.new_member().id, marked)
        again = await client.mark(west, programme, official_number("us-ssn", "536228143"), three.members)
        assert await code_of(client.admit(care.west, programme, codes.new_member().id, again)) == (
            "rewards.admitted_already"
        )
        other = official_number("gb-nhs", "943 476 5919")
        assert await code_of(client.mark(west, programme, other, three.members)) == "rewards.wrong_number"
        assert len(await client.members(care.north, programme)) == 1
        await client.open(care.north, here.rules(name="Others", admitters=both, scheme="us-ssn"))
        other_programme = programme_of(care.north.identity, "Others")
        assert await client.mark(south, other_programme, NUMBER, three.members) != marked


@pytest.mark.integration
async def test_only_clinics_look_up_members_and_members_see_lookups_and_can_unlink(tmp_path: Path) -> None:
    async with fund(scheme="us-ssn") as here, founders(here.care, tmp_path) as three:
        await three.found_key()
        care, programme, ada = here.care, here.programme, codes.new_member()
        owner, south, west = three.sessions
        mark = await client.mark(south, programme, NUMBER, three.members)
        await client.admit(care.south, programme, ada.id, mark)
        assert (
            await code_of(client.mark(owner, programme, NUMBER, three.members)) == "patients.tag_not_needed"
        )
        output, _ = await patients.tag(owner, NUMBER, three.members, f"rewards/{programme.hex()}")
        assert await owner.state(contract.MARKS, programme, output[:16]) is None

        # The clinic that admitted her still answers after the fund has replaced it.
        rules = here.rules(admitters=[west.identity], scheme="us-ssn", until_ms=later(care, 60_000))
        await client.open(care.north, rules)
        assert await client.mark(west, programme, NUMBER, three.members) == mark
        report = await client.lookups(owner, ada, three.members)
        assert [one.institution for one in report.lookups] == [west.identity]
        assert await code_of(client.unlink(owner, ada, three.members)) == "patients.still_enrolled"
        await care.pass_time(120_000)
        assert await client.unlink(owner, ada, three.members) == 1
        assert (await client.lookups(owner, ada, three.members)).links == 0


@pytest.mark.parametrize("wrong", ["", "MEMBER", "KEPT-{}", "MEMBER-{}A", "VISIT-{}", "{}"])
def test_a_member_code_tolerates_case_and_spacing_but_malformed_codes_are_rejected(wrong: str) -> None:
    me = codes.new_member()
    letters = me.code.removeprefix("MEMBER-")
    assert codes.read_member(codes.link(me.code.lower().replace("-", " "))).id == me.id
    with pytest.raises(Refused, match=r"rewards\.bad_code"):
        codes.read_member(wrong.format(letters))
    assert codes.read_card(me.card) == me.id
    assert contract.member_of(me.signing.public) == me.id
