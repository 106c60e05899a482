"""Patients enrol, and staff join."""

from __future__ import annotations

import json
from random import Random
from typing import Any, Final, Self

from consilium.client.operations.consent import representation
from consilium.client.operations.identity.identity import add_key
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.gateway.protocols.smart import store as smart_store
from consilium.gateway.protocols.smart.staff_keys import permanent_wallets
from consilium.ingest.importer import import_bundle
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.model import CLINICIANS, Person
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
HOSPITALS: Final = ("North", "South")
PATIENTS: Final = ("Ada", "Ben", "Cleo", "Dev", "Eva", "Finn")
TEMPORARY_STAFF: Final = ("Lowe", "Moss", "Nash")
"""The cast is small, so that many actions meet at the same people."""
ISSUER: Final = "West"
DAY_MS: Final = 86_400_000
LICENCE_MS: Final = 30 * 365 * DAY_MS


def unused_name(world: World, names: tuple[str, ...]) -> str:
    """Return the first name that nobody has, or skip the action."""
    return require(next((name for name in names if name not in world.model.people), None))


def hospitals(world: World) -> list[str]:
    """Return the hospitals that are still members."""
    return [name for name in HOSPITALS if name in world.members]


def patient_resource(world: World, name: str, hospital: str, birth_date: str) -> dict[str, Any]:
    """Return a Patient whose record number at the hospital is the person's name."""
    number = {
        "type": {"coding": [{"code": "MR"}]},
        "system": world.institution(hospital).record_numbers,
        "value": name,
    }
    return {
        "resourceType": "Patient",
        "identifier": [number],
        "name": [{"given": [name], "family": "Simulated"}],
        "birthDate": birth_date,
    }


async def enrol_patient(world: World, name: str, hospital: str, birth_date: str = "1980-05-17") -> Person:
    """Enrol a patient who has their own wallet, with a chart that contains only the Patient resource."""
    require(name not in world.model.people)
    wallets, institution = [Wallet.create(name, "patient")], world.institution(hospital)
    resource = json.dumps(patient_resource(world, name, hospital, birth_date)).encode()
    await import_bundle(institution.session, wallets[0], resource, save=wallets.append)
    world.add_person(person := Person(name, hospital, birth_date=birth_date), wallets[-1])
    return person


async def claim_account(world: World, name: str, wallet: Wallet | None = None) -> None:
    """Replace the wallet that a hospital or a parent has held with one that only the patient has."""
    takeover = await representation.take_over(
        world.session(name), wallet or Wallet.create(name, "patient"), lambda new_wallet: None
    )
    world.wallets[name] = takeover.wallet
    world.person(name).states.add("claimed account")


async def hire(world: World, name: str, employer: str, *roles: str, has_standby_key: bool = True) -> Person:
    """Enrol a practitioner, and give them a login with roles at their employer's gateway."""
    require(name not in world.model.people)
    wallet, institution = Wallet.create(name, "practitioner"), world.institution(employer)
    await records.enrol(institution.session, "practitioner", wallet)
    await world.settle()
    if institution.gateway is None:
        await institution.start_gateway()
    options = [word for role in roles for word in ("--role", role)]
    await institution.command(
        "gateway", "staff", "add", name.lower(), wallet.identity.hex(), "--name", name, "--yes", *options
    )
    world.add_person(person := Person(name, employer, is_staff=True), wallet)
    person.roles = frozenset(roles) or person.roles
    if has_standby_key:
        login = smart_store.Person(name, wallet.identity, name)
        await add_key(world.session(name), permanent_wallets(institution.wallet, login)[-1])
    return person


async def license_practitioner(world: World, name: str) -> bytes:
    """Issue a licence that outlasts the story, and return its id. Call this through `World.once`."""
    subject, until_ms = world.identity(name), world.model.now_ms() + LICENCE_MS
    issuer = world.institution(ISSUER).session
    licence, _ = await credentials.issue(issuer, subject, "licence", until_ms, holder=world.wallets[name])
    await world.settle()
    return licence


def independent_member(world: World, name: str) -> Institution:
    """Return a member that did not enrol a person, to countersign for the one that did."""
    return next(member for member in world.network.members if member.name != world.person(name).institution)


def clinicians(world: World) -> list[str]:
    """Return the clinicians, who keep their jobs throughout the story."""
    return [name for name in world.model.staff if name in CLINICIANS]


def chart_readers(world: World) -> list[str]:
    """Return the staff members who try to read charts, including those who have left."""
    return [name for name in world.model.staff if name in (*CLINICIANS, *TEMPORARY_STAFF)]


class Hire(Action, frozen=True):
    """{employer} hires the clinician {name}."""

    weight = 0.5
    opening = 2
    name: str
    employer: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        employers = require(hospitals(world))
        return cls(unused_name(world, CLINICIANS), employers[len(clinicians(world)) % len(employers)])

    async def run(self, world: World) -> None:
        await hire(world, self.name, self.employer, "clinician")


class Enrol(Action, frozen=True):
    """{hospital} enrols the patient {name}."""

    weight = 0.5
    opening = 2
    name: str
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(unused_name(world, PATIENTS), pick(rng, hospitals(world)))

    async def run(self, world: World) -> None:
        await enrol_patient(world, self.name, self.hospital)
