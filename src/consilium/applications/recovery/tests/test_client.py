"""Recovery: guardians give a patient who lost every key a new one, unless a live key says no in time."""

from __future__ import annotations

import pytest

from consilium.applications.recovery import client, contract
from consilium.applications.recovery.tests.client_fixtures import proposed
from consilium.client.operations.consent import lost_keys
from consilium.client.operations.records.records import class_map_from
from consilium.client.wallet import Wallet
from consilium.contracts.kernel import settings
from consilium.testkit.memory.network import code_of, network, staff
from tests.support.network_settings import with_veto_period

WAIT_MS = 600_000


async def test_guardians_give_a_new_key_after_the_waiting_time(monkeypatch: pytest.MonkeyPatch) -> None:
    short = with_veto_period(WAIT_MS)
    monkeypatch.setattr(settings, "DEFAULTS", short)
    async with network() as care:
        guardians, fresh, offer = await proposed(care)
        who, key = care.petra.identity, fresh.signing.public
        (open_,) = await client.proposals(care.north, who)
        assert (open_.key, open_.ready_ms, open_.approved_by) == (key, None, [guardians[0].identity])
        assert fresh.root not in b"".join((offer.key, offer.encryption_key, offer.proof))
        await client.approve(guardians[1], who, key)
        assert await code_of(client.complete(guardians[0], who, key)) == "recovery.too_few_approvals"
        await client.approve(care.north, who, key)
        await care.tick()
        (open_,) = await client.proposals(care.north, who)
        assert open_.ready_ms is not None
        assert await code_of(client.complete(guardians[0], who, key)) == "recovery.not_ready"
        await care.pass_time(WAIT_MS + 60_000)
        await client.complete(guardians[0], who, key)
        await care.tick()
        assert (await care.north.identity_of(who)).keys == [key]
        assert await client.proposals(care.north, who) == []
        suspended_grants = await lost_keys.suspended(care.session(fresh.speaking_for(who)))
        assert {guardian.identity for guardian in guardians} <= {grant.id for grant in suspended_grants}


async def test_a_new_wallet_restores_record_categories_from_the_former_wallet(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(settings, "DEFAULTS", with_veto_period(WAIT_MS))
    async with network() as care:
        who, fresh = care.petra.identity, Wallet.create("fresh").speaking_for(care.petra.identity)
        before = await class_map_from(care.patient, care.petra)
        offer = await client.offer(care.north, who, fresh)
        await client.propose(care.north, offer)
        await client.cancel(care.north, who, offer.key)
        assert await client.proposals(care.north, who) == []
        await client.propose(care.north, offer)
        await client.approve(care.session(care.harness.wallets[1], care.rpc), who, offer.key)
        await care.pass_time(WAIT_MS + 60_000)
        await client.complete(care.north, who, offer.key)
        assert await code_of(class_map_from(care.north, fresh)) == "records.class_map_wrong"
        await client.recommit(care.session(fresh), care.petra)
        after = await class_map_from(care.north, fresh)
        assert all(after.class_of(one.compartment) == one.class_code for one in before.entries)


async def test_the_patient_can_veto_a_recovery_with_a_valid_key() -> None:
    async with network() as care:
        guardians, fresh, _ = await proposed(care)
        key = fresh.signing.public
        assert await code_of(client.veto(care.south, key)) != "ok"
        await client.veto(care.patient, key)
        await care.tick()
        assert await client.proposals(care.north, care.petra.identity) == []
        late = client.approve(guardians[1], care.petra.identity, key)
        assert await code_of(late) != "ok"


async def test_one_guardian_cannot_complete_a_recovery_and_a_stranger_cannot_propose_one() -> None:
    async with network() as care:
        guardians, fresh, offer = await proposed(care)
        alone = client.complete(guardians[0], care.petra.identity, fresh.signing.public)
        assert await code_of(alone) != "ok"
        assert (
            await code_of(client.propose(care.session(await staff(care.north, "sam", "patient")), offer))
            == "recovery.not_a_guardian"
        )


async def test_an_approved_proposal_expires_one_lifetime_after_its_waiting_period_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The time to complete is counted from the end of the waiting time, not from the proposal."""
    short = with_veto_period(WAIT_MS)
    monkeypatch.setattr(settings, "DEFAULTS", short)
    monkeypatch.setattr(contract, "LIFETIME_MS", WAIT_MS)
    async with network() as care:
        guardians, fresh, _ = await proposed(care)
        who, key = care.petra.identity, fresh.signing.public
        await client.approve(guardians[1], who, key)
        await client.approve(care.north, who, key)
        await care.pass_time(WAIT_MS + 60_000)
        assert [one.key for one in await client.proposals(care.north, who)] == [key]
        await care.pass_time(WAIT_MS)
        assert await client.proposals(care.north, who) == []
        assert await code_of(client.complete(guardians[0], who, key)) == "recovery.unknown"
