"""Preferences: what is not named stays as it was, and only the patient says them."""

from __future__ import annotations

import asyncio

import pytest

from consilium.client.operations.consent import preferences
from consilium.contracts.people.preferences import Preferences
from consilium.ledger import codec
from consilium.testkit.memory.network import code_of, network


async def test_one_preference_is_changed_at_a_time() -> None:
    async with network() as care:
        who = care.petra.identity
        assert await preferences.preferences_of(care.south, who) == Preferences(
            emergency_deny=False, opt_out=False, summary_opt_out=False
        )
        now, _ = await preferences.set_preferences(care.patient, emergency_deny=True)
        assert now == Preferences(emergency_deny=True, opt_out=False, summary_opt_out=False)
        await care.tick()
        now, _ = await preferences.set_preferences(care.patient, opt_out=True)
        await care.tick()
        now, _ = await preferences.set_preferences(care.patient, emergency_deny=False)
        await care.tick()
        assert await preferences.preferences_of(care.south, who) == now
        assert now == Preferences(emergency_deny=False, opt_out=True, summary_opt_out=False)


async def test_an_institution_cannot_set_patient_preferences() -> None:
    async with network() as care:
        assert await code_of(preferences.set_preferences(care.north, opt_out=True)) != "ok"


@pytest.mark.parametrize("by_first_release", [False, True])
async def test_a_change_keeps_preferences_from_the_newest_uncertified_block(by_first_release: bool) -> None:
    """No header has certified it yet, and so certified state does not show it."""
    async with network(by_first_release=by_first_release) as care:
        await care.patient.act("preferences.set", Preferences(emergency_deny=False, opt_out=True))
        now, _ = await preferences.set_preferences(care.patient, emergency_deny=True)
        assert now == Preferences(emergency_deny=True, opt_out=True)
        await care.catch_up()
        assert await preferences.preferences_of(care.south, care.petra.identity) == now


@pytest.mark.parametrize("by_first_release", [False, True])
async def test_concurrent_preference_changes_do_not_overwrite_each_other(by_first_release: bool) -> None:
    async with network(by_first_release=by_first_release) as care:
        await asyncio.gather(
            preferences.set_preferences(care.patient, emergency_deny=True),
            preferences.set_preferences(care.patient, opt_out=True),
            preferences.set_preferences(care.patient, summary_opt_out=True),
        )
        await care.catch_up()
        said = await preferences.preferences_of(care.south, care.petra.identity)
        assert said == Preferences(emergency_deny=True, opt_out=True, summary_opt_out=True)


async def test_the_ledger_changes_one_preference_and_keeps_the_others() -> None:
    """So there is no moment at which an opt-out does not stand, whatever another device knows."""
    async with network() as care:
        await preferences.set_preferences(care.patient, opt_out=True)
        before = care.rpc.calls.count("submit")
        await preferences.set_preferences(care.patient, emergency_deny=True)
        assert care.rpc.calls.count("submit") == before + 1
        told = await care.rpc.events(kinds=["preferences.changed"])
        assert [codec.decode(one.event.data, Preferences, 100).opt_out for one in told] == [True, True]
