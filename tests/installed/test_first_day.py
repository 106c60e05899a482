"""Three hospitals in strict mode run the installed wheel and get only their feeds. No command names a patient."""

import asyncio
from functools import partial

import pytest

from tests.installed.hospitals import MIRELA, Patient, founded_hospitals
from tests.installed.installation import eventually

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1800)]

TWIN = Patient("Marela", "Dorvasel", "19720821", "536-20-1011", "A11")
EDITH = Patient("Edith", "Lindqvist", "19480302", "412-33-7068", "A12")


async def agree_at_one_desk_and_refuse_at_another(st_anna, north, harbour):
    twin, at_st_anna, at_north, at_harbour = await asyncio.gather(
        st_anna.admit(TWIN, "Aspirin"),
        st_anna.admit(MIRELA, "Penicillin"),
        north.admit(MIRELA),
        harbour.admit(MIRELA, "Latex"),
    )
    charts = [(st_anna, at_st_anna, ["Penicillin"]), (north, at_north, []), (harbour, at_harbour, ["Latex"])]
    for hospital, account, own_allergies in charts:
        await hospital.wait_for_allergies(account, *own_allergies)
    status, outcome = await north.get(f"Patient/{at_st_anna}")
    assert (status, "gateway.reason_required" in str(outcome)) == (403, True), "strict mode asks for a reason"

    await north.choose(at_north, "agreed")
    for hospital, account, _ in charts:
        await hospital.wait_for_allergies(account, "Latex", "Penicillin")
    for path in ("Patient/{}/$summary", "Patient/{}/$everything"):
        assert await north.allergies(at_north, path) == ["Latex", "Penicillin"]
    assert await st_anna.allergies(twin) == ["Aspirin"]

    await harbour.choose(at_harbour, "refused")
    for hospital, account, own_allergies in charts:
        await hospital.wait_for_choice(account, "refused")
        await hospital.wait_for_allergies(account, *own_allergies)
    assert (await st_anna.desk(twin))["choice"] is None
    return at_north, twin


async def test_one_agreement_shares_one_refusal_stops_it_and_opt_out_needs_neither(
    tmp_path, installed_programs
):
    async with founded_hospitals(installed_programs, tmp_path, 3, "opt-in") as hospitals:
        st_anna, north, _ = hospitals
        changes = [change for hospital in hospitals for change in hospital.applied["changes"]]
        assert "Set up the key with which the providers find patients." in changes
        mirela_at_north, twin = await agree_at_one_desk_and_refuse_at_another(*hospitals)

        proposal = (await st_anna.run("governance sharing opt-out"))["proposal"]
        await north.run("governance vote", proposal)
        for hospital, account in ((st_anna, twin), (north, mirela_at_north)):
            await eventually(partial(hospital.desk, account), lambda desk: desk["default"] == "opt-out")
        await st_anna.wait_for_allergies(await st_anna.admit(EDITH, "Iodine"), "Iodine")
        await north.wait_for_allergies(await north.admit(EDITH), "Iodine")
        await north.wait_for_allergies(await north.admit(TWIN), "Aspirin")
        assert await north.allergies(mirela_at_north) == []
