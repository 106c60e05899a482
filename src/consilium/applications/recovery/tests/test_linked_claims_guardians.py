"""A linked account's handover ends a guardianship only if a reviewer has seen it."""

from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from consilium.appkit import Request
from consilium.applications.recovery import client
from consilium.applications.recovery.database import linked_claims as store
from consilium.applications.recovery.routes import linked_claims, linked_safeguards
from consilium.applications.recovery.routes.recoveries import recovery_number
from consilium.applications.recovery.tests.client_fixtures import guarded
from consilium.client import boxes, deposits, handover, new_key_proof
from consilium.client.rpc.values import Hex16, Hex32, Hex64, encode_json
from consilium.client.wallet import Wallet
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.testkit.memory.network import DAY_MS, network, staff
from tests.support.databases import database as database, database_url as database_url

pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


class Holder:
    """North holds Petra's account, which her phone claims from a linked account."""

    def __init__(self, care, database, source):
        self.care, self.account = care, care.petra.identity
        self.phone = Wallet.create("phone", "patient").speaking_for(self.account)
        self.device = store.DeviceKey(
            self.account, self.phone.signing.public, source.identity, (source.signing.public,)
        )
        self.context = SimpleNamespace(
            session=care.north,
            database=database,
            person=AsyncMock(return_value=SimpleNamespace(accounts=(self.account, source.identity))),
            visible=AsyncMock(return_value={self.account}),
            names=AsyncMock(return_value={}),
        )

    async def receive_claim(self):
        north, phone = self.care.north, self.phone
        await self.care.pass_time(60_000)
        proof = Hex64(await new_key_proof(north, self.account, phone))
        keys = Hex32(phone.signing.public), Hex32(phone.encryption_public)
        content = encode_json(handover.Claim(Hex16(self.account), *keys, proof, []))
        sealed = boxes.seal_to(north.wallet.encryption_public, content)
        claim = store.LinkedClaim(self.device, "received", north.clock_ms, sealed)
        await linked_safeguards.write(
            self.context, lambda transaction: store.put_claim(transaction, claim, 0)
        )
        await self.care.pass_time(60_000)
        return await self.advance()

    async def claim(self):
        return await linked_safeguards.read(
            self.context, lambda transaction: store.claim_of(transaction, self.account)
        )

    async def advance(self):
        await linked_claims._advance(self.context, await self.claim())
        await self.care.tick()
        return (await self.claim()).stage

    async def decide(self, *actions):
        requested_ms, number = (await self.claim()).requested_ms, recovery_number(self.device.key)
        for action in actions:
            decision = linked_claims.Decision(self.account.hex(), requested_ms, action, number)
            await linked_claims.decide(self.context, Request("POST", value=decision))

    async def worklist(self):
        rows = (await linked_claims.worklist(self.context, Request("GET"))).body
        return [(row.stage, row.has_guardian) for row in rows]

    def may_hand_over(self):
        return linked_safeguards.may_hand_over(self.context, self.account, self.device.key)


@asynccontextmanager
async def holder_with(database):
    async with network() as care:
        ManagedWallets(database).put(StoredWallet.of(care.petra, "0" * 64))
        with patch.object(deposits, "store", AsyncMock(return_value=True)):
            yield Holder(care, database, await staff(care.west, "first account", "patient"))


async def test_a_reviewer_sees_the_guardian_and_the_confirmed_claim_proceeds(database):
    async with holder_with(database) as holder:
        await guarded(holder.care)
        await holder.receive_claim()
        assert await holder.worklist() == [("review", True)]
        await holder.decide("confirm", "notified")
        assert await holder.advance() == "waiting"
        await holder.care.pass_time(3 * DAY_MS)
        assert (await holder.advance(), await holder.may_hand_over()) == ("proposed", True)


async def test_a_guardian_who_is_appointed_during_the_wait_requires_a_new_review(database):
    async with holder_with(database) as holder:
        await holder.receive_claim()
        assert await holder.worklist() == [("review", False)]
        await holder.decide("confirm", "notified")
        await guarded(holder.care)
        await holder.care.pass_time(3 * DAY_MS)
        assert (await holder.advance(), await holder.may_hand_over()) == ("expired", False)

        await holder.receive_claim()  # The phone repeats an expired claim.
        assert await holder.worklist() == [("review", True)]
        await holder.decide("confirm", "notified")
        await holder.care.pass_time(3 * DAY_MS)
        assert (await holder.advance(), await holder.may_hand_over()) == ("proposed", True)


async def test_a_guardian_who_is_appointed_after_the_proposal_prevents_the_handover(database):
    async with holder_with(database) as holder:
        await holder.receive_claim()
        await holder.decide("confirm", "notified")
        await holder.care.pass_time(3 * DAY_MS)
        assert await holder.advance() == "proposed"
        await guarded(holder.care)
        assert not await holder.may_hand_over()
        assert await holder.advance() == "expired"
        assert not await client.proposals(holder.care.north, holder.account)
