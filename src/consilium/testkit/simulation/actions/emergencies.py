"""Two clinicians break the glass, which opens a whole chart for a few hours, even despite a block."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.charts import charts
from consilium.client.operations.consent import emergency
from consilium.testkit.simulation.actions.charts import get_from_chart
from consilium.testkit.simulation.actions.people import clinicians, license_practitioner
from consilium.testkit.simulation.declarations import DRAINED, Action, Violation, pick, require
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import CATEGORIES, Item, Provision, all_of, any_of, negate
from consilium.testkit.simulation.world import World, describe

FREQUENCY: Final = 0.4
DURATION_MS: Final = 3 * 3_600_000
PURPOSE: Final = "BTG"


class EmergencyIds(dict[tuple[str, str], bytes]):
    """The ledger id of the latest acknowledged emergency of each clinician and patient."""


def _emergencies(world: World, clinician: str, patient: str) -> list[Provision]:
    return [
        entry for entry in world.model.emergencies if (entry.grantee, entry.patient) == (clinician, patient)
    ]


async def _read(world: World, clinician: str, patient: str) -> None:
    """Read a chart for an emergency at the gateway and with a key. Both must be complete while the emergency lasts."""
    model, identity = world.model, world.identity(patient)

    def owed_items() -> list[Item]:
        is_open = model.covers(model.emergencies, patient, clinician)
        return [
            item
            for item in model.chart(patient)
            if all_of(is_open, item.stored.holds, negate(any_of((item.replaced.holds, item.erased.holds))))
        ]

    with world.attempt(bool(owed_items()) or None, "an emergency read"):
        path = f"/fhir/Patient/{identity.hex()}/$everything?_count=500"
        reply = await get_from_chart(world, clinician, patient, path, {"Purpose-Of-Use": PURPOSE})
        chart = await world.call(clinician, charts.read_chart, world.nodes, PURPOSE, identity)
        for route, content in ((f"$everything (status {reply.status})", reply.body), ("read_chart", chart)):
            markers = markers_in(content)
            for item in owed_items():
                if item.marker not in markers and not world.network.faults:
                    detail = f"{clinician} did not receive {describe(item)} through {route} in an emergency"
                    raise Violation(DRAINED, detail)


class Declare(Action, frozen=True):
    """{clinician} and {colleague} declare an emergency for {patient}, and {clinician} reads the chart."""

    clinician: str
    colleague: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        employed = [name for name in clinicians(world) if world.person(name).institution in world.members]
        clinician = pick(rng, employed)
        colleague = pick(rng, [name for name in employed if name != clinician])
        return cls(clinician, colleague, pick(rng, world.model.accounts))

    async def run(self, world: World) -> None:
        session, patient = world.session(self.clinician), world.identity(self.patient)
        require(not world.model.covers(world.model.emergencies, self.patient, self.clinician))
        licence = await world.once(license_practitioner, self.clinician)
        second_licence = await world.once(license_practitioner, self.colleague)
        entry = Provision(self.patient, self.clinician, CATEGORIES, session.clock_ms + DURATION_MS)
        world.model.emergencies.append(entry)
        with world.changing(entry.granted):
            world.state(EmergencyIds)[self.clinician, self.patient], _ = await emergency.declare(
                session,
                patient,
                "danger-to-life",
                licence,
                entry.until_ms,
                second=world.wallets[self.colleague],
                second_credential=second_licence,
            )
        await world.settle()
        await _read(world, self.clinician, self.patient)


class _FollowUp(Action, frozen=True):
    """An action that concerns a present or former emergency."""

    clinician: str
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(*pick(rng, world.state(EmergencyIds)))


class ReadAgain(_FollowUp, frozen=True):
    """{clinician} requests {patient}'s chart for an emergency again."""

    async def run(self, world: World) -> None:
        await _read(world, self.clinician, self.patient)


class Close(_FollowUp, frozen=True):
    """{clinician} ends the emergency for {patient}, and then requests the chart again."""

    async def run(self, world: World) -> None:
        emergency_id = require(world.state(EmergencyIds).get((self.clinician, self.patient)))
        entry = _emergencies(world, self.clinician, self.patient)[-1]
        require(world.model.is_in_force(entry) and world.institution(self.clinician))
        with world.changing(entry.revoked):
            await emergency.close(world.session(self.clinician), emergency_id)
        await world.settle()
        await _read(world, self.clinician, self.patient)
