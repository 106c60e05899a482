"""Recover the account of a patient who has never had a phone.

Usage: `python -m tests.simulation.managed_recovery`. It prints the result as JSON.
"""

from consilium import sdk
from consilium.applications.recovery.client.category_backup import categories_of
from consilium.applications.recovery.tests.simulation import WAITING_PERIOD_MS, complete_recovery
from consilium.client.wallet import Wallet
from consilium.testkit.simulation.actions import inputs
from tests.simulation import linked_accounts


async def a_recovery_by_other_hospitals_keeps_a_managed_accounts_categories(region):
    world = region.world
    await inputs.admit_patient(world, "North-prescriber", "Ada", "marker")
    await region.wait()
    patient, categories = world.identity("Ada"), await categories_of(world.session("Ada"))
    proposer, approver, *_ = (member for member in world.network.members if member.name != "North")
    new_wallet = Wallet.create("new phone", "patient").speaking_for(patient)
    offer = await sdk.recovery.offer(proposer.session, patient, new_wallet)
    await sdk.recovery.propose(proposer.session, offer)
    await world.settle()
    await sdk.recovery.approve(approver.session, patient, offer.key)
    for _ in range(4):
        await region.wait()
    await world.network.jump(WAITING_PERIOD_MS / 1_000 + 600)
    await complete_recovery(proposer.session, patient, offer.key)
    await world.settle()
    await sdk.recovery.recommit(session := world.network.session(proposer, new_wallet, patient))
    assert await categories_of(session) == categories


if __name__ == "__main__":
    linked_accounts.main([a_recovery_by_other_hospitals_keeps_a_managed_accounts_categories])
