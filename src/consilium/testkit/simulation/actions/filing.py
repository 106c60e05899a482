"""Applications file entries in the charts, unless the patients have declined them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import charts
from consilium.client.operations.consent import filing as choices
from consilium.testkit.simulation.actions.charts import WITHHELD, get_from_chart
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.facts import is_disturbed
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import Answer, Fact, Item, all_of, negate
from consilium.testkit.simulation.world import World, describe

FREQUENCY: Final = 1
DELAY_MS: Final = 15 * 60_000
RELEASE_S: Final = 2
"""The time in which a gateway notices that a batch is due."""
TOPICS: Final[dict[str, choices.Topic]] = {
    "Encounter": "visits",
    "MedicationDispense": "medications",
    "MedicationRequest": "medications",
}


class WaitingEntries(dict[str, int]):
    """The time on its gateway's clock by which each entry must be on the ledger, by its marker."""


class Declined(dict[tuple[str, str, str], Fact]):
    """Whether a patient has declined a topic at an institution."""


class SecretCodes(set[str]):
    """The codes that no chart may contain."""


def entries(world: World) -> list[Item]:
    """Return the chart entries that applications have filed or left out."""
    return [item for item in world.model.items.values() if item.source is not None]


def has_declined(world: World, patient: str, institution: str, topic: str) -> Answer:
    """Return whether a patient has declined a topic at an institution."""
    return world.state(Declined).get((patient, institution, topic), Fact()).holds


def _due_markers(world: World) -> list[str]:
    return [
        marker
        for marker, deadline_ms in world.state(WaitingEntries).items()
        if deadline_ms <= world.gateway_time_ms(world.model.items[marker].author)
    ]


@contextmanager
def filing(world: World, source: Item, resource_type: str) -> Iterator[Item]:
    """Add and yield the chart entry of an application's item, which is filed if the block stores that item."""
    choice_key = (source.patient, source.author, TOPICS[resource_type])
    is_wanted = negate(has_declined(world, *choice_key))
    if (entry := world.model.items.get(source.marker)) is None:
        entry = Item(source.marker, source.patient, source.author, resource_type, source.category)
        entry.source, entry.filed = source, Fact()
        world.add_item(entry)
    elif choice_key in world.state(Declined):  # The first attempt may have met another choice.
        is_wanted = all_of(is_wanted, None)
    if is_wanted is not False and not entry.filed.holds:
        entry.filed.holds = entry.stored.holds = None
    try:
        yield entry
    finally:
        if has_declined(world, *choice_key) is None:  # The patient may have changed the choice meanwhile.
            is_wanted = None
            if entry.filed.holds is False:
                entry.filed.holds = entry.stored.holds = None
    if is_wanted and source.stored.holds and not entry.filed.holds:
        entry.filed.holds = True
        world.state(WaitingEntries)[entry.marker] = world.gateway_time_ms(entry.author) + DELAY_MS


async def read_as_colleague(world: World, reader: str, entry: Item) -> None:
    """Check that a clinician of the filing institution finds an entry, even before its batch."""
    path = f"/fhir/{entry.kind}?patient={world.identity(entry.patient).hex()}&_count=500"
    reply = await get_from_chart(world, reader, entry.patient, path)
    if reply.status not in WITHHELD:
        reply.accepted()
    is_owed = world.model.allows(reader, entry) and not world.network.faults and not is_disturbed()
    if is_owed and entry.marker not in markers_in(reply.body):
        raise Violation(NOTHING_LOST, f"{reader} did not find {describe(entry)} (status {reply.status})")


async def check_chart(world: World, patient: str) -> None:
    """Check that a patient's chart has each entry that is due, none that was declined, and no secret code."""
    identity = world.identity(patient)
    chart = await world.call(patient, charts.read_chart, world.nodes, "PATRQT", identity, older=True)
    content = b"\n".join(bytes(record.payload) for record in chart)
    own_entries = [entry for entry in entries(world) if entry.patient == patient]
    world.expect(NOTHING_LOST, patient, own_entries, content, "read_chart")
    markers = markers_in(content)
    for entry in own_entries:
        if entry.marker in markers and world.model.allows(patient, entry) is False:
            raise Violation(ONLY_ALLOWED, f"the chart has {describe(entry)}, which was declined or erased")
    if any(code.encode() in content for code in world.state(SecretCodes)):
        raise Violation(ONLY_ALLOWED, f"{patient}'s chart has a secret code")


async def wait_for_batches(world: World) -> None:
    """Let the batch delay pass. Some applications file entries that the model does not list."""
    await world.network.jump(DELAY_MS / 1_000)
    await _let_gateways_record(world)


async def _let_gateways_record(world: World) -> None:
    if world.network.faults:
        return
    deadlines, due_markers = world.state(WaitingEntries), _due_markers(world)
    await world.network.pause(RELEASE_S)
    await world.settle()
    for marker in due_markers:
        del deadlines[marker]
        world.model.items[marker].stored.holds = True


class Decline(Action, frozen=True):
    """{patient} tells {institution} to leave {topic} out of the chart."""

    weight = 0.8
    patient: str
    institution: str
    topic: choices.Topic

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        entry = pick(rng, entries(world))
        return cls(entry.patient, entry.author, TOPICS[entry.kind])

    async def run(self, world: World) -> None:
        session, institution = world.patient(self.patient), world.institution(self.institution)
        choice_key = (self.patient, self.institution, self.topic)
        for entry in entries(world):
            # An entry that still waits is removed, and the model does not know when its batch leaves.
            if (entry.patient, entry.author, TOPICS[entry.kind]) == choice_key and not entry.stored.holds:
                entry.filed.holds = all_of(entry.filed.holds, None)
                world.state(WaitingEntries).pop(entry.marker, None)
        with world.changing(world.state(Declined).setdefault(choice_key, Fact())):
            await choices.change(session, institution.identity, decline=[self.topic])


class Allow(Decline, frozen=True):
    """{patient} lets {institution} file {topic} again."""

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        declined = world.state(Declined)
        patient, institution, topic = pick(rng, [key for key in declined if declined[key].holds is not False])
        return cls(patient, institution, "visits" if topic == "visits" else "medications")

    async def run(self, world: World) -> None:
        session, institution = world.patient(self.patient), world.institution(self.institution)
        declined = require(world.state(Declined).get((self.patient, self.institution, self.topic)))
        with world.changing(declined, to=False):
            await choices.change(session, institution.identity, allow=[self.topic])


class AwaitBatch(Action, frozen=True):
    """Fifteen minutes pass, and {patient} looks for the filed entries in the chart."""

    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, entries(world)).patient)

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and not world.network.faults)
        await wait_for_batches(world)
        await check_chart(world, self.patient)


@invariant("step")
async def an_entry_is_recorded_within_the_delay(world: World) -> None:
    """From its deadline on, an entry is owed to every reader of the chart, as any other record is."""
    if _due_markers(world):
        await _let_gateways_record(world)


@invariant("end")
async def the_charts_have_the_filed_entries(world: World) -> None:
    """Every patient with an entry reads the chart after the last batch."""
    if entries(world):
        await wait_for_batches(world)
    for patient in dict.fromkeys(entry.patient for entry in entries(world)):
        if world.model.is_active(patient):
            await check_chart(world, patient)
