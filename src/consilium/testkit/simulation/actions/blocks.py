"""Patients block people and institutions, and link their accounts so that a block applies to both."""

from __future__ import annotations

import math
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import charts, linked_denials, linking
from consilium.client.operations.consent import consent
from consilium.contracts.access import consent as contract
from consilium.testkit.simulation.actions.charts import read_at_gateway, read_with_key
from consilium.testkit.simulation.actions.consents import ALL, ConsentIds, categories_in, compartment_of
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    PATIENTS,
    chart_readers,
    enrol_patient,
    hospitals,
)
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.model import Fact, Provision, all_of, negate
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.6
COPY: Final = "the copy of {}"


def _copy_block(world: World, name: str, account: str) -> Provision:
    block = world.model.blocks[name]
    # A copy ends at the next midnight in UTC, because equal times would reveal the link.
    until_ms = math.ceil(block.until_ms / DAY_MS) * DAY_MS
    copy = Provision(account, block.grantee, block.categories, until_ms)
    world.model.blocks[COPY.format(name)] = copy
    return copy


async def _update_linked_account(world: World, patient: str, copied_fact: Fact) -> None:
    """Copy the changes of a patient's blocks to their other account, as the option `--linked-wallet` does."""
    other_account, identity = world.person(patient).linked_account, world.identity(patient)
    if not world.model.is_active(other_account):
        return
    await world.settle()
    # During a fault, the other account's node may not have the change yet, and the client then copies nothing.
    copied_facts = [] if world.network.faults else [copied_fact]
    links = await world.call(other_account, charts.links_in, world.wallets[other_account], world.nodes)
    # The link is a record, so an erasure may have ended it.
    if link := next((link for link in links if link.account == identity), None):
        with world.changing(*copied_facts):
            session = world.session(other_account)
            await linked_denials.keep_up(session, identity, world.wallets[patient], linked=link)


class Block(Action, frozen=True):
    """{patient} denies {reader} {scope} records for {days} days ({name})."""

    is_concurrent = True
    weight = 2.0
    name: str
    patient: str
    reader: str
    scope: str
    days: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        model, patient = world.model, pick(rng, world.model.patients)
        appointments = (*model.guardians, *model.delegates, *model.executors)
        relatives = [appointment.grantee for appointment in appointments if appointment.patient == patient]
        reader = pick(rng, [*chart_readers(world) * 2, *hospitals(world), *relatives * 4])
        scope, days = rng.choice((ALL, ALL, "hiv")), rng.choice((30, 400, 400))
        return cls(f"block {len(model.blocks) + 1}", patient, reader, scope, days)

    async def run(self, world: World) -> None:
        session, reader = world.patient(self.patient), world.identity(self.reader)
        until_ms = session.clock_ms + self.days * DAY_MS
        compartments = None if self.scope == ALL else [await compartment_of(session, self.scope)]
        denial = contract.Provision(0, "deny", [reader], None, compartments, 0, until_ms, False)
        block = Provision(self.patient, self.reader, categories_in(self.scope), until_ms)
        world.model.blocks[self.name] = block
        # A gateway that has seen the link applies the block to the other account even before it is copied.
        other_account = world.person(self.patient).linked_account
        copy = _copy_block(world, self.name, other_account) if other_account else None
        if copy:
            copy.granted.holds = None
        with world.changing(block.granted):
            world.state(ConsentIds)[self.name], _ = await consent.grant_provisions(session, [denial])
        if copy:
            await _update_linked_account(world, self.patient, copy.granted)


class Unblock(Action, frozen=True):
    """{patient} lifts {name}."""

    is_concurrent = True
    weight = 0.7
    patient: str
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        blocks = world.model.blocks
        name = pick(rng, [name for name in blocks if name in world.state(ConsentIds)])
        require(blocks[name].revoked.holds is False and world.model.is_active(blocks[name].patient))
        return cls(blocks[name].patient, name)

    async def run(self, world: World) -> None:
        block_id, session = require(world.state(ConsentIds).get(self.name)), world.patient(self.patient)
        block, copy = world.model.blocks[self.name], world.model.blocks.get(COPY.format(self.name))
        require(block.revoked.holds is False)
        if copy:
            copy.revoked.holds = None
        with world.changing(block.revoked):
            await consent.revoke(session, block_id)
        if copy:
            await _update_linked_account(world, self.patient, copy.revoked)


class ReadDespiteBlock(Action, frozen=True):
    """{reader}, whom {patient} has blocked at some time, tries to read the chart."""

    is_concurrent = True
    weight = 2
    reader: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        block = pick(rng, [block for block in world.model.blocks.values() if block.grantee in world.wallets])
        return cls(block.grantee, block.patient)

    async def run(self, world: World) -> None:
        await read_with_key(world, self.reader, self.patient)
        if world.person(self.reader).is_staff:
            await read_at_gateway(world, self.reader, self.patient, "$everything")


class LinkAccounts(Action, frozen=True):
    """{hospital} enrols {patient} again as {account}, and the patient links the two accounts."""

    weight = 0.7
    is_interruptible = False
    patient: str
    account: str
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = pick(rng, [name for name in world.model.patients if name in PATIENTS])
        require(not world.network.faults and not world.person(patient).linked_account)
        return cls(patient, f"{patient}2", pick(rng, hospitals(world)))

    async def run(self, world: World) -> None:
        model = world.model
        require(not world.network.faults and model.is_active(self.patient))
        account = await enrol_patient(world, self.account, self.hospital)
        await world.settle()
        wallets = world.wallets[self.patient], world.wallets[self.account]
        await linking.link(world.institution(self.hospital).session, *wallets)
        world.person(self.patient).linked_account, account.linked_account = self.account, self.patient
        for name, block in list(model.blocks.items()):
            if block.patient == self.patient:
                is_standing = all_of(block.granted.holds, negate(block.revoked.holds))
                _copy_block(world, name, self.account).granted.holds = is_standing
