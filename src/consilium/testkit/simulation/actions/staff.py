"""Staff join, change roles and leave."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.identity import identity
from consilium.client.operations.network import credentials
from consilium.testkit.simulation.actions.people import (
    ISSUER,
    TEMPORARY_STAFF,
    hire,
    hospitals,
    license_practitioner,
    unused_name,
)
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.model import LIMITED_ROLES, Person
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.5
ROLES: Final = ("clinician", "clinician", *LIMITED_ROLES)
GATE_REUSE_S: Final = 3
"""The gate reuses a result for at most two seconds."""
LEFT: Final = "left"


def _employees(world: World) -> list[str]:
    return [
        name
        for name in TEMPORARY_STAFF
        if world.model.is_active(name) and LEFT not in world.person(name).states
    ]


async def _read_with_old_token(world: World, name: str) -> None:
    """Request every chart with the token that a person got before a change, and then log them out."""
    await world.settle()
    await world.network.jump(GATE_REUSE_S)
    caller = world.http(name)
    old_caller = world.caller(name, caller.institution, token=caller.token)
    for patient in world.model.accounts:
        await old_caller.get(f"/fhir/Patient/{world.identity(patient).hex()}/$everything?_count=500")
    caller.token = ""


class Join(Action, frozen=True):
    """{employer} hires {name} with the role {role}."""

    weight = 0.7
    opening = 1
    name: str
    employer: str
    role: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(unused_name(world, TEMPORARY_STAFF), pick(rng, hospitals(world)), rng.choice(ROLES))

    async def run(self, world: World) -> None:
        (await hire(world, self.name, self.employer, self.role)).states.add(self.role)


class _Change(Action, frozen=True):
    """A change of a person's job, after which the person tries their old token."""

    is_interruptible = False
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, _employees(world)))

    async def run(self, world: World) -> None:
        require(not world.network.faults and self.name in _employees(world))
        if not (caller := world.http(self.name)).token:
            await caller.log_in()
        await self.perform(world, world.person(self.name))
        await _read_with_old_token(world, self.name)

    async def perform(self, world: World, person: Person) -> None:
        """Make the change."""
        raise NotImplementedError


class ChangeRole(_Change, frozen=True):
    """{name} now has only the role {role}."""

    role: str = "clinician"

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, _employees(world)), rng.choice(ROLES))

    async def perform(self, world: World, person: Person) -> None:
        await world.institution(self.name).command("gateway", "staff", "roles", self.name.lower(), self.role)
        person.roles, person.states = frozenset([self.role]), {self.role, "changed role"}


class Resign(_Change, frozen=True):
    """{name} resigns, and the employer removes the login."""

    weight = 0.2

    async def perform(self, world: World, person: Person) -> None:
        await world.institution(self.name).command("gateway", "staff", "remove", self.name.lower())
        person.roles, person.states = frozenset(), {LEFT}


class Suspend(_Change, frozen=True):
    """The employer suspends {name} on the ledger."""

    weight = 3

    async def perform(self, world: World, person: Person) -> None:
        with world.changing(person.suspended):
            await identity.suspend(world.institution(self.name).session, world.identity(self.name))


class LoseLicence(_Change, frozen=True):
    """{name} gets a licence, and its issuer revokes it."""

    weight = 1

    async def perform(self, world: World, person: Person) -> None:
        licence = await license_practitioner(world, self.name)
        person.states.add(LEFT)
        with world.changing(person.suspended):
            await credentials.revoke(world.institution(ISSUER).session, licence)


class Reinstate(Action, frozen=True):
    """The employer reinstates {name}."""

    weight = 3
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        suspended_names = [name for name in world.model.staff if world.person(name).suspended.holds]
        return cls(pick(rng, [name for name in suspended_names if LEFT not in world.person(name).states]))

    async def run(self, world: World) -> None:
        person, session = world.person(self.name), world.institution(self.name).session
        require(person.suspended.holds and LEFT not in person.states)
        with world.changing(person.suspended, to=False):
            await identity.reinstate(session, world.identity(self.name))
