"""A hospital adopts an offline key with one online key for each use, and a thief steals one of them at a time."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.network.operators import APPROVAL_NEEDED, KEY_CHANGES
from consilium.ledger.crypto import SigningKey
from consilium.testkit.simulation import thief
from consilium.testkit.simulation.approvals import operators_of
from consilium.testkit.simulation.attempts import Procedure
from consilium.testkit.simulation.declarations import ONLY_ALLOWED, Action, Violation, pick, require
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.safes import GRACE_S, KeyRenewal, Safe, Safes, finish_key_change
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15
HOSPITAL: Final = "North"


async def _enrol_victims(world: World) -> tuple[bytes, bytes]:
    """Enrol a managed patient and a practitioner whom no other action changes, and return their ids."""
    hospital = world.institution(HOSPITAL)
    patient, practitioner = Wallet.create("victim", "patient"), Wallet.create("victim", "practitioner")
    await records.enrol(hospital.session, "patient", patient)
    await records.enrol(hospital.session, "practitioner", practitioner)
    await records.open_compartments(hospital.session, patient, hospital.identity, lambda wallet: None)
    await world.settle()
    return patient.identity, practitioner.identity


async def _expect_powers(
    world: World, hospital: Institution, key: SigningKey, powers: tuple[str, ...]
) -> None:
    """Check that exactly these of the thief's attempts succeed. He sends them through another member's node.

    If the hospital requires two operators, even its key for voting casts no vote.
    """
    other_member = next(member for member in world.network.members if member is not hospital)
    session = world.network.session(other_member, hospital.wallet)
    attempts = await thief.build_attempts(session, key, *await world.once(_enrol_victims))
    codes = await thief.try_attempts(session, key, attempts)
    for description, code in codes.items():
        expected_codes: tuple[str, ...] = ("ok",) if description in powers else thief.KEY_ERRORS
        if powers and operators_of(world, hospital):
            if description in powers and description in thief.POWERS["voting"]:
                expected_codes = (APPROVAL_NEEDED,)
            elif attempts[description].name in KEY_CHANGES:
                expected_codes += (APPROVAL_NEEDED,)
        if code not in expected_codes:
            raise Violation(ONLY_ALLOWED, f'the thief\'s attempt to "{description}" ended with {code}')


class AdoptOfflineKey(Procedure, frozen=True):
    """North registers an offline key, and a thief tries its earlier key after the grace period."""

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return cls.is_possible(world)

    @classmethod
    def is_possible(cls, world: World) -> bool:
        return HOSPITAL not in world.state(Safes) and not world.network.is_on_old_protocol

    async def perform(self, world: World) -> None:
        hospital = world.institution(HOSPITAL)
        earlier_key = hospital.wallet.signing
        await Safe(world, hospital).adopt()
        await finish_key_change(world, [hospital])
        await world.network.jump(GRACE_S)
        await _expect_powers(world, hospital, earlier_key, ())


class RenewOnlineKeys(KeyRenewal, frozen=True):
    """The members with an offline key add new online keys before the current ones expire."""


class StealOnlineKey(Action, frozen=True):
    """A thief tries North's key for {use}, before and after North revokes it."""

    weight = 1.5
    is_interruptible = False
    use: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(HOSPITAL in world.state(Safes) and not world.network.faults)
        return cls(pick(rng, thief.POWERS))

    async def run(self, world: World) -> None:
        safe, hospital = require(world.state(Safes).get(HOSPITAL)), world.institution(HOSPITAL)
        require(not world.network.faults)
        stolen_key = hospital.wallet.key_for(self.use)
        await _expect_powers(world, hospital, stolen_key, thief.POWERS[self.use])
        await safe.change_keys("revoke", stolen_key.public.hex())
        await finish_key_change(world, [hospital])
        await _expect_powers(world, hospital, stolen_key, ())
        world.network.events.add("after a key theft")
