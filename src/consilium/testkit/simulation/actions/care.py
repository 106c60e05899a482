"""A hospital's feed admits patients, cancels admissions, sends history, and reports deaths that it then corrects.

Each action leaves the hospital as it found it, so the other groups need no model of care relationships. Every reply is
still checked against the patient's consents, which neither a relationship nor a recorded death may change.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from http import HTTPStatus
from random import Random
from typing import Final, Self

from consilium.testkit.simulation.actions.inputs import (
    hl7_message,
    next_second,
    register_number,
    send_message,
    stable_id,
)
from consilium.testkit.simulation.actions.people import clinicians, hire
from consilium.testkit.simulation.declarations import (
    DRAINED,
    ONLY_ALLOWED,
    Action,
    Violation,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15
RECEPTIONIST: Final = "admissions clerk"


class _WardAction(Action, frozen=True):
    """An action of the hospital that employs `clinician`. `name` makes its messages unique."""

    is_interruptible = False
    clinician: str
    patient: str
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), stable_id(new_marker(rng)))

    async def prepare(self, world: World) -> Institution:
        """Skip the action unless it can run, and return the hospital, which knows the patient's record number."""
        require(not world.network.faults and self.clinician in clinicians(world))
        require(world.model.is_active(self.patient))
        institution = world.institution(self.clinician)
        await world.once(register_number, institution.name, self.patient)
        return institution

    async def send(self, world: World, event: str, visit: str, death_indicator: str = "") -> None:
        """Send an ADT message, and wait until it is recorded."""
        next_second(world)
        institution = world.institution(self.clinician)
        patient = replace(world.person(self.patient), institution=institution.name)
        demographics = f"Simulated^{patient.name}||{patient.birth_date.replace('-', '')}"
        demographics += f"{'|' * 23}{death_indicator}" if death_indicator else ""
        message_name = f"{self.name} {event} {death_indicator}"
        message = hl7_message(
            world, patient, f"ADT^{event}", message_name, [visit], demographics=demographics
        )
        await send_message(institution, message)
        await world.settle()


class AdmitAndCancel(_WardAction, frozen=True):
    """{clinician} opens {patient}'s chart after an old stay, an admission and its cancellation have arrived."""

    weight = 2

    async def run(self, world: World) -> None:
        institution = await self.prepare(world)
        stay = f"PV1|1|I{'|' * 17}{self.name}"
        async with _asking_for_reasons(institution):
            was_asked = await self._is_asked(world)
            await self.send(world, "A03", f"{stay}-old{'|' * 25}20200101|20200105")
            if was_asked and not await self._is_asked(world):
                raise Violation(ONLY_ALLOWED, f"an old stay gave {self.clinician} a relationship")
            await self.send(world, "A01", stay)
            if await self._is_asked(world):
                raise Violation(DRAINED, f"{self.clinician} needs a reason for the admitted {self.patient}")
            await self.send(world, "A11", stay)
            if was_asked and not await self._is_asked(world):
                raise Violation(ONLY_ALLOWED, f"a cancelled admission left {self.clinician} a relationship")

    async def _is_asked(self, world: World) -> bool:
        path = f"/fhir/Patient/{world.identity(self.patient).hex()}/$everything"
        return "gateway.reason_required" in (await world.http(self.clinician).get(path)).text


class RecordDeathByMistake(_WardAction, frozen=True):
    """{clinician}'s hospital records the death of {patient}, who then walks in, and corrects it."""

    async def run(self, world: World) -> None:
        hospital = (await self.prepare(world)).name
        clerk = f"{hospital}-{RECEPTIONIST}"
        await world.once(hire, clerk, hospital, "visit.reception")
        desk = world.http(clerk)
        walk_in = {"patient": world.identity(self.patient).hex(), "chart": False}
        await self.send(world, "A31", "PV1|1|N", death_indicator="Y")
        refusal = await desk.post("/apps/visit/walk-ins", walk_in)
        await self.send(world, "A31", "PV1|1|N", death_indicator="N")
        if refusal.status < HTTPStatus.BAD_REQUEST:
            raise Violation(ONLY_ALLOWED, f"{self.patient} was checked in while recorded as dead")
        if refusal.status == HTTPStatus.UNPROCESSABLE_ENTITY:  # The patient has not blocked the hospital.
            (await desk.post("/apps/visit/walk-ins", walk_in)).accepted()


@asynccontextmanager
async def _asking_for_reasons(institution: Institution) -> AsyncIterator[None]:
    async def restart_gateway(setting: str) -> None:
        institution.configure({"gateway.require_reason": setting})
        if institution.gateway is not None:
            await institution.gateway.stop()
        await institution.start_gateway()

    await restart_gateway("true")
    try:
        yield
    finally:
        await restart_gateway("false")
