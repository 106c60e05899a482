"""Clinicians write several records at once, and a reader checks which segments the custodians help to open."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.crypto.release import SegmentPartial
from consilium.client.custody.releases import Answer, fetch_release
from consilium.client.operations.charts import access
from consilium.client.operations.network.history import records_of
from consilium.client.request_keys import request_key
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.session import Session
from consilium.contracts.access.access import RECORDS_PER_REQUEST_MAX
from consilium.contracts.writing.segments import SEGMENTS
from consilium.testkit.simulation.actions.charts import diagnosis
from consilium.testkit.simulation.actions.people import clinicians
from consilium.testkit.simulation.declarations import (
    ERASED,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Item
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.5


class WriteTogether(Action, frozen=True):
    """{clinician} records several diagnoses for {patient} in one transaction ({markers})."""

    weight = 3
    clinician: str
    patient: str
    markers: tuple[str, ...]

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        markers = tuple(new_marker(rng) for _ in range(rng.randint(2, 4)))
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), markers)

    async def run(self, world: World) -> None:
        caller, patient = world.http(self.clinician), world.person(self.patient)
        items = [
            world.add_item(
                Item(marker, patient.name, caller.institution.name, "Condition", writer=self.clinician)
            )
            for marker in self.markers
        ]
        entries = [
            {"resource": diagnosis(world, item), "request": {"method": "POST", "url": "Condition"}}
            for item in items
        ]
        with (
            world.attempt(patient.erased.holds is False or None, "a write"),
            world.changing(*(item.stored for item in items)),
        ):
            (
                await caller.post(
                    "/fhir", {"resourceType": "Bundle", "type": "transaction", "entry": entries}
                )
            ).accepted()


class AskForSegments(Action, frozen=True):
    """{patient} asks the custodians for the keys of segments that her requests do not wholly cover."""

    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, world.model.patients))

    async def run(self, world: World) -> None:
        require(not world.network.faults and world.model.is_active(self.patient))
        await _check_segments(world, self.patient)


@invariant("end")
async def no_key_opens_a_withheld_record(world: World) -> None:
    """Make that request for every patient."""
    for patient in filter(world.model.is_active, world.model.patients):
        await _check_segments(world, patient)


async def _check_segments(world: World, patient: str) -> None:
    """Request a chart's segments, first whole and then without the last record of each."""
    session = world.session(patient)
    lines = [line for line in await records_of(session.rpc, session.identity) if line.is_in_segment]
    segments = [
        segment for segment in await session.states(SEGMENTS, [line.record for line in lines]) if segment
    ]
    if not segments:
        return
    erased_ids = {line.record for line in lines if line.erased}
    await world.settle()
    with world.attempt(None, "a request for segments"):
        request = await access.request(
            session, "PATRQT", compartments=sorted({line.compartment for line in lines})
        )
        points = await _released_points(world, session, request)
        if any(segment.point in points and erased_ids.intersection(segment.records) for segment in segments):
            raise Violation(
                ERASED, f"a custodian helped with a key that opens one of {patient}'s erased records"
            )
        record_ids = [record_id for segment in segments for record_id in segment.records[:-1]]
        request = await access.request(session, "PATRQT", record_ids=record_ids[:RECORDS_PER_REQUEST_MAX])
        if await _released_points(world, session, request):
            raise Violation(
                ONLY_ALLOWED, "a custodian helped with a key that opens a record outside the decision"
            )


async def _released_points(world: World, session: Session, request: access.Asked) -> set[bytes]:
    signature = (await request_key(session)).sign(
        access.release_digest(session.chain_id, request.transaction, 0)
    )
    answers = [
        await fetch_release(
            request.transaction, signature, request.ephemeral, node, only=ReleaseFilter(segments=True)
        )
        for node in world.nodes
    ]
    partials = [
        partial for answer in answers if isinstance(answer, Answer) for partial in answer.partials.values()
    ]
    return {partial.segment for partial in partials if isinstance(partial, SegmentPartial)}
