"""Patients, their representatives and care teams write to each other, and only they read the conversations."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.applications.messages import client
from consilium.client import new_id
from consilium.testkit.simulation.actions.people import (
    DAY_MS,
    HOSPITALS,
    hospitals,
)
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    USED_ONCE,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Fact, Item, all_of, any_of, negate
from consilium.testkit.simulation.workplaces import (
    FIRST_ITEM_CHANCE,
    BlockEmployee,
    SetUp,
    employ,
    employee,
    may_read_copy,
    may_work_on,
    read_items,
    staff_rule,
)

APP = "/apps/messages"
HOURLY_LIMIT = 10


@dataclass
class Thread:
    patient: str
    hospital: str
    starter: str
    is_shared: bool
    id: str = ""
    hidden: Fact = field(default_factory=Fact)
    items: list = field(default_factory=list)
    filed_markers: set = field(default_factory=set)

    @property
    def nurse(self):
        return employee(self.hospital, "nurse")


class Teams(dict):
    """The id of each hospital's team."""


class Threads(dict):
    """The conversations, by the markers of their first messages."""


class SendingTimes(list):
    """The time of each message, with which the stories stay below the rate limit."""


def may_open(world, thread, name):
    """Return whether a person may read a conversation in the portal or the inbox."""
    model = world.model
    if world.person(name).is_staff:
        return staff_rule(world, thread.patient, [thread.nurse], needs_all_categories=True)(
            world.person(name)
        )
    if name == thread.patient:
        return True
    as_starter = all_of(name == thread.starter, model.represents(name, thread.patient))
    as_guardian = all_of(thread.is_shared, model.represents(name, thread.patient, as_guardian=True))
    if world.network.is_on_old_protocol or not model.is_active(name):
        return None
    return all_of(any_of((as_starter, as_guardian)), negate(thread.hidden.holds))


def add_message(world, thread, marker):
    def rule(reader):
        in_chart = marker in thread.filed_markers and may_read_copy(world, reader, item)
        if marker in thread.filed_markers and thread.hidden.holds is not False:
            in_chart = None  # The copy becomes restricted, and the model does not have that category.
        return any_of((may_open(world, thread, reader.name), in_chart))

    times, now_ms = world.state(SendingTimes), world.model.now_ms()
    require(sum(time_ms > now_ms - DAY_MS for time_ms in times) < HOURLY_LIMIT)
    times.append(now_ms)
    item = world.add_item(Item(marker, thread.patient, thread.hospital, "Communication", rule=rule))
    thread.items.append(item)
    return item


def find(world, name):
    thread = require(world.state(Threads).get(name))
    require(thread.hospital in world.members)
    return thread


def people_around(world, patient):
    """Return a patient and their present and former representatives."""
    appointments = (*world.model.guardians, *world.model.delegates)
    return [patient, *(appointment.grantee for appointment in appointments if appointment.patient == patient)]


async def connect(world, thread, name):
    return await client.connect(
        world.session(name), world.identity(thread.hospital), world.identity(thread.patient)
    )


async def send(world, thread, writer, marker, destination, is_allowed):
    patient, item = world.person(thread.patient), add_message(world, thread, marker)
    is_allowed = all_of(is_allowed, negate(patient.erased.holds), negate(world.model.is_dead(patient.name)))
    if world.network.is_on_old_protocol:
        is_allowed = is_allowed or None
    with world.attempt(is_allowed, f"{writer}'s message {marker}"), world.changing(item.stored):
        thread.id = await client.send(await connect(world, thread, writer), destination, marker, name=writer)


async def read(world, thread, reader):
    if world.person(reader).is_staff:
        return await read_items(world, reader, f"{APP}/threads/{thread.id}", thread.items)
    with world.attempt(may_work_on(world, reader, thread.items[0]), "a request for a conversation"):
        conversation = await client.read(await connect(world, thread, reader), thread.id)
        world.receive(reader, conversation, "the portal's messages", logged_at=thread.hospital)
        world.expect(NOTHING_LOST, reader, thread.items, conversation, "the portal's messages")
        if len({message.text for message in conversation.messages}) < len(conversation.messages):
            raise Violation(USED_ONCE, f"the conversation {thread.items[0].marker} repeats a message")
    return None


class Open(SetUp, frozen=True):
    """Both hospitals form a care team with one nurse."""

    async def prepare(self, world):
        for hospital in HOSPITALS:
            await employ(world, hospital, "nurse", "clinician", "messages.care-team")
            (team,) = await world.institution(hospital).command("messages", "team", "Family practice")
            world.state(Teams)[hospital] = team["id"]


class Block(BlockEmployee, frozen=True):
    jobs = ("nurse",)


class Start(Action, frozen=True):
    """{writer} tries to start a {privacy} conversation about {patient} ({marker})."""

    weight = 1.5
    marker: str
    writer: str
    patient: str
    privacy: str

    @classmethod
    def is_due(cls, world, rng):
        return not world.state(Threads) and rng.random() < FIRST_ITEM_CHANCE

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        patient = pick(rng, world.model.accounts)
        return cls(
            new_marker(rng),
            pick(rng, people_around(world, patient)),
            patient,
            rng.choice(("private", "shared")),
        )

    async def run(self, world):
        hospital = world.institution(self.patient).name
        thread = Thread(self.patient, hospital, world.person(self.writer).name, self.privacy == "shared")
        opening = client.Opening(
            require(world.state(Teams).get(hospital)), "A question", is_shared=thread.is_shared
        )
        is_allowed = may_open(world, thread, self.writer)
        await send(world, thread, self.writer, self.marker, opening, is_allowed)
        if thread.id:
            world.state(Threads)[self.marker] = thread


class Reply(Action, frozen=True):
    """{writer} tries to reply in the conversation {thread} ({marker})."""

    weight = 2
    marker: str
    thread: str
    writer: str

    @classmethod
    def choose(cls, world, rng):
        thread = find(world, name := pick(rng, world.state(Threads)))
        return cls(new_marker(rng), name, pick(rng, [thread.nurse, *people_around(world, thread.patient)]))

    async def run(self, world):
        thread = find(world, self.thread)
        is_allowed = may_open(world, thread, self.writer)
        if not world.person(self.writer).is_staff:
            await send(world, thread, self.writer, self.marker, thread.id, is_allowed)
            return
        item = add_message(world, thread, self.marker)
        message = {"id": new_id().hex(), "thread": thread.id, "text": self.marker}
        with (
            world.attempt(all_of(is_allowed, negate(item.erased.holds)), "the answer"),
            world.changing(item.stored),
        ):
            for _ in range(2):  # The second request is a retry, which must have no effect.
                (await world.http(self.writer).post(f"{APP}/messages", message)).accepted()


class Read(Action, frozen=True):
    """{reader} tries to read the conversation {thread}."""

    weight = 3
    thread: str
    reader: str

    @classmethod
    def choose(cls, world, rng):
        thread = find(world, name := pick(rng, world.state(Threads)))
        outsiders = [pick(rng, world.model.accounts), employee(pick(rng, hospitals(world)), "nurse")]
        return cls(name, pick(rng, [thread.nurse, *people_around(world, thread.patient), *outsiders]))

    async def run(self, world):
        await read(world, find(world, self.thread), self.reader)


class _OnThread(Action, frozen=True):
    weight = 0.6
    thread: str

    @classmethod
    def choose(cls, world, rng):
        return cls(pick(rng, world.state(Threads)))


class Hide(_OnThread, frozen=True):
    """The patient hides the conversation {thread} from all representatives."""

    async def run(self, world):
        thread = find(world, self.thread)
        require(world.model.is_active(thread.patient))
        with world.changing(thread.hidden):
            await (await connect(world, thread, thread.patient)).call("hide", thread.id)


class File(_OnThread, frozen=True):
    """The nurse files the conversation {thread} in the general chart."""

    async def run(self, world):
        thread = find(world, self.thread)
        # Any other conversation would be filed as restricted, and the model does not have that category.
        is_general = thread.is_shared or all(
            entry.patient != thread.patient for entry in world.model.guardians
        )
        require(is_general and thread.hidden.holds is False and world.model.is_active(thread.patient))
        require(may_open(world, thread, thread.nurse))
        thread.filed_markers |= {item.marker for item in thread.items}
        filing = {"category": "general", "seen": len(thread.items)}
        (await world.http(thread.nurse).post(f"{APP}/threads/{thread.id}/filings", filing)).accepted()
        await world.settle()
        chart = await world.call(
            thread.patient, sdk.charts.read_chart, world.nodes, "PATRQT", world.identity(thread.patient)
        )
        world.expect(NOTHING_LOST, thread.patient, thread.items, chart, "read_chart")


@invariant("end")
async def both_sides_have_every_message(world):
    for thread in world.state(Threads).values():
        if thread.hospital in world.members:
            for reader in (thread.patient, thread.nurse):
                await read(world, thread, reader)
