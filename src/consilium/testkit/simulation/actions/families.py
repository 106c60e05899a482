"""Children are born and come of age, and guardians and delegates act for patients."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from random import Random
from typing import Final, Literal, Self

from consilium.client.operations.charts import disclosures
from consilium.client.operations.consent import consent, representation
from consilium.client.operations.records import records
from consilium.contracts.access import consent as contract
from consilium.testkit.simulation.actions.charts import read_with_key
from consilium.testkit.simulation.actions.consents import ConsentIds
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    PATIENTS,
    claim_account,
    enrol_patient,
    hospitals,
    independent_member,
    unused_name,
)
from consilium.testkit.simulation.declarations import Action, invariant, pick, require
from consilium.testkit.simulation.model import GENERAL, Provision
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.5
CHILDREN: Final = ("Gus", "Hana")
MINOR: Final = "minor"
GENERAL_ONLY: Final = frozenset([GENERAL])


class Birthdays(dict[str, int]):
    """The time at which each child turns 18."""


def _today(world: World) -> datetime:
    return datetime.fromtimestamp(world.model.now_ms() / 1_000, UTC)


def _quarter_day(world: World, quarters_ahead: int) -> datetime:
    """Return the first day of a later quarter. A guardian's term must end on such a day."""
    today = _today(world)
    years, quarter = divmod((today.month - 1) // 3 + quarters_ahead, 4)
    return datetime(today.year + years, 3 * quarter + 1, 1, tzinfo=UTC)


def _milliseconds(day: datetime) -> int:
    return int(day.timestamp()) * 1_000


def _adults(world: World) -> list[str]:
    return [name for name in world.model.patients if name in PATIENTS]


def _appointments(world: World) -> list[Provision]:
    return [*world.model.guardians, *world.model.delegates]


def _current_appointments(world: World, patient: str, representative: str) -> list[Provision]:
    return [
        appointment
        for appointment in _appointments(world)
        if (appointment.patient, appointment.grantee) == (patient, representative)
        and not appointment.revoked.holds
    ]


class EnrolChild(Action, frozen=True):
    """{hospital} enrols the {age} {name}, and a second member confirms that {parent} is the guardian."""

    weight = 0.5
    is_interruptible = False
    name: str
    age: Literal["newborn", "teenager"]
    parent: str
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        name, parent = unused_name(world, CHILDREN), pick(rng, _adults(world))
        return cls(name, "newborn" if rng.random() < 0.4 else "teenager", parent, pick(rng, hospitals(world)))

    async def run(self, world: World) -> None:
        require(not world.network.faults and world.model.is_active(self.parent))
        # A teenager turns 18 on the day after the guardian's term ends.
        term_end = _quarter_day(world, 8 if self.age == "newborn" else 1)
        teenager_birth = term_end.replace(year=term_end.year - 18) + timedelta(days=1)
        birth = _today(world) if self.age == "newborn" else teenager_birth
        child = await enrol_patient(world, self.name, self.hospital, birth.date().isoformat())
        child.states.add(MINOR)
        world.state(Birthdays)[self.name] = _milliseconds(birth.replace(year=birth.year + 18, day=2))
        await world.settle()
        guardian = Provision(self.name, self.parent, GENERAL_ONLY, _milliseconds(term_end))
        world.model.guardians.append(guardian)
        session, parent = world.institution(self.hospital).session, world.identity(self.parent)
        appointment = await representation.appointment(
            session, parent, "guardian", guardian.until_ms, patient=world.identity(self.name)
        )
        with world.changing(guardian.granted):
            await representation.appoint(session, appointment, independent_member(world, self.name).wallet)


class ComeOfAge(Action, frozen=True):
    """{patient} has turned 18, and claims the account with a new wallet."""

    weight = 3
    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        birthdays = world.state(Birthdays)
        patient = pick(rng, [name for name in birthdays if birthdays[name] < world.model.now_ms()])
        require(not world.network.faults and world.model.is_active(patient))
        return cls(patient)

    async def run(self, world: World) -> None:
        require(not world.network.faults and world.model.is_active(self.patient))
        require(world.state(Birthdays).pop(self.patient, None))
        # Her parent has held the wallet, so the claim ends everything that it has granted.
        grants = (*_appointments(world), *world.model.executors, *world.model.consents.values())
        with world.changing(*(entry.revoked for entry in grants if entry.patient == self.patient)):
            await claim_account(world, self.patient)
        world.person(self.patient).states ^= {MINOR, "came of age"}


class Appoint(Action, frozen=True):
    """{patient} appoints {representative} as {capacity} until {quarters} quarter days have passed."""

    opening = 1
    patient: str
    representative: str
    capacity: Literal["guardian", "delegate"]
    quarters: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = pick(rng, world.model.patients)
        representative = pick(rng, [name for name in _adults(world) if name != patient])
        require(not _current_appointments(world, patient, representative))
        quarters = rng.choice((1, 8, 8))
        return cls(patient, representative, "guardian" if rng.random() < 0.7 else "delegate", quarters)

    async def run(self, world: World) -> None:
        session, representative = world.patient(self.patient), world.patient(self.representative).identity
        require(not _current_appointments(world, self.patient, self.representative))
        until_ms = _milliseconds(_quarter_day(world, self.quarters))
        entry = Provision(self.patient, self.representative, GENERAL_ONLY, until_ms)
        appointment = await representation.appointment(session, representative, self.capacity, until_ms)
        (world.model.guardians if self.capacity == "guardian" else world.model.delegates).append(entry)
        with world.changing(entry.granted):
            await representation.appoint(session, appointment)


class _Representation(Action, frozen=True):
    """An action that concerns a present or former representative."""

    patient: str
    representative: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        appointment = pick(rng, _appointments(world))
        return cls(appointment.patient, appointment.grantee)

    def appointment(self, world: World) -> Provision:
        """Return the appointment, or skip the action if it is not certainly in force."""
        appointment = require(_current_appointments(world, self.patient, self.representative))[-1]
        require(world.model.is_in_force(appointment) and world.model.is_active(self.patient))
        return appointment


class Dismiss(_Representation, frozen=True):
    """{patient} dismisses {representative}."""

    weight = 0.3

    async def run(self, world: World) -> None:
        with world.changing(self.appointment(world).revoked):
            await representation.dismiss(world.session(self.patient), world.identity(self.representative))


class EndGuardianship(_Representation, frozen=True):
    """Two members end {representative}'s guardianship of {patient}."""

    weight = 0.2

    async def run(self, world: World) -> None:
        appointment = self.appointment(world)
        require(not world.network.is_on_old_protocol and appointment in world.model.guardians)
        guardian, patient = world.identity(self.representative), world.identity(self.patient)
        with world.changing(appointment.revoked):
            for member in world.network.members[:2]:
                has_ended, _ = await representation.end(member.session, guardian, patient=patient)
                if has_ended:
                    break


class ReadAsRepresentative(_Representation, frozen=True):
    """{representative} tries to read {patient}'s chart and access log."""

    weight = 2

    async def run(self, world: World) -> None:
        await read_with_key(world, self.representative, self.patient)
        is_allowed = world.model.represents(self.representative, self.patient)
        is_certain = not world.network.is_on_old_protocol
        with world.attempt(is_allowed if is_certain else None, "a representative's request for the log"):
            await world.call(self.representative, disclosures.consult, world.identity(self.patient))


class ShareAsRepresentative(Action, frozen=True):
    """{representative} tries to let {hospital} read {patient}'s general records for 30 days ({name})."""

    name: str
    patient: str
    representative: str
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        appointment, name = pick(rng, _appointments(world)), f"consent {len(world.model.consents) + 1}"
        return cls(name, appointment.patient, appointment.grantee, pick(rng, hospitals(world)))

    async def run(self, world: World) -> None:
        session, patient = world.session(self.representative), world.identity(self.patient)
        is_allowed = world.model.represents(self.representative, self.patient)
        if world.network.is_on_old_protocol and not is_allowed:
            is_allowed = None
        entry = Provision(self.patient, self.hospital, GENERAL_ONLY, session.clock_ms + 30 * DAY_MS)
        entry.representative = self.representative
        ends_ms = [
            appointment.until_ms
            for appointment in _appointments(world)
            if (appointment.patient, appointment.grantee) == (self.patient, self.representative)
        ]
        if is_allowed and any(end_ms < entry.until_ms for end_ms in ends_ms):
            is_allowed = None  # A consent cannot outlast the appointment of the representative who gives it.
        compartment, _, _ = await records.general_compartment(session, patient)
        grantees = [world.identity(self.hospital)]
        permit = contract.Provision(0, "permit", grantees, ["TREAT"], [compartment], 0, entry.until_ms, False)
        if is_allowed is not False:
            world.model.consents[self.name] = entry
        with world.attempt(is_allowed, "a representative's consent"), world.changing(entry.granted):
            consent_id, _ = await consent.grant_provisions(session, [permit], patient=patient)
            world.state(ConsentIds)[self.name] = consent_id
            world.model.consents[self.name] = entry  # An overlapping action may have lifted a block.


@invariant("end")
async def only_representatives_have_their_powers(world: World) -> None:
    """Every present or former representative tries to read the chart and the access log."""
    for patient, representative in dict.fromkeys(
        (entry.patient, entry.grantee) for entry in _appointments(world)
    ):
        await ReadAsRepresentative(patient, representative).run(world)
