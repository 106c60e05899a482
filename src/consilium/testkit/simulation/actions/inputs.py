"""Records arrive through FHIR, HL7 v2 and files, with corrections and duplicates.

Everything that is acknowledged must be in the chart once, or in the review queue.
"""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from random import Random
from typing import Any, Final, Self

from consilium.client.operations.identity.managed import has_opted_in
from consilium.client.wallet import Wallet
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions.charts import (
    DIAGNOSES,
    RecordIds,
    Write,
    diagnosis,
    read_at_gateway,
)
from consilium.testkit.simulation.actions.people import (
    PATIENTS,
    claim_account,
    clinicians,
    independent_member,
    patient_resource,
    unused_name,
)
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import GENERAL, Fact, Item, Person, any_of
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.transport import HOST
from consilium.testkit.simulation.world import World, describe

FREQUENCY: Final = 0.6
HL7: Final = "HL7 v2"
FILE: Final = "a file"
START_OF_FRAME: Final = b"\x0b"
END_OF_FRAME: Final = b"\x1c\r"
URINE_COLOUR: Final = "5778-6^Color of Urine^LN"
HL7_TIME: Final = "%Y%m%d%H%M%S+0000"
ACKNOWLEDGEMENT_TIMEOUT_S: Final = 60
SOURCE_SERVER: Final = "https://ehr.example/fhir"
ASSIGNING_AUTHORITY: Final = "2.999.1"


@dataclass(frozen=True)
class Delivery:
    """What a hospital's source system has sent, so that it can send the same bytes again."""

    route: str
    content: bytes


class Deliveries(dict[str, Delivery]):
    """The delivery of each item, by its marker."""


class Registrations(dict[tuple[str, str], Fact]):
    """Whether a hospital has imported a patient's Patient resource, by hospital and patient."""


class HeldItems(dict[str, Fact]):
    """Whether the review queue must have an item, by its marker."""


class _SendersClock:
    time_s = 0.0


def senders_time(world: World) -> datetime:
    """Return the senders' time, which `next_second` may have moved ahead of the network's."""
    return datetime.fromtimestamp(max(world.model.now_ms() / 1_000, world.state(_SendersClock).time_s), UTC)


def next_second(world: World) -> None:
    """Advance the senders' clock, whose times decide which version is current."""
    world.state(_SendersClock).time_s = senders_time(world).timestamp() + 1


def bundle_file(world: World, patient: str, hospital: str, *records: tuple[str, dict[str, Any]]) -> bytes:
    """Return a Bundle with the patient and some named records. A name always gives the same URL."""
    person = patient_resource(world, patient, hospital, world.person(patient).birth_date)
    person["identifier"][0]["system"] = f"urn:oid:{ASSIGNING_AUTHORITY}"
    subject = {"subject": {"reference": _url("Patient", patient)}}
    entries = [
        {"fullUrl": _url(resource["resourceType"], name), "resource": resource | {"id": stable_id(name)}}
        for name, resource in ((patient, person), *((name, record | subject) for name, record in records))
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


def _url(kind: str, name: str) -> str:
    return f"{SOURCE_SERVER}/{kind}/{stable_id(name)}"


def stable_id(name: str) -> str:
    """Return an id that depends on a name and does not contain it, because the name may be a marker."""
    return uuid.uuid5(uuid.NAMESPACE_URL, name).hex[:20]


def _diagnosis_file(world: World, item: Item) -> bytes:
    resource = diagnosis(world, item) | {"meta": {"lastUpdated": senders_time(world).isoformat()}}
    return bundle_file(world, item.patient, item.author, (item.first_version.marker, resource))


def hl7_message(
    world: World, patient: Person, kind: str, name: str, segments: list[str], *, demographics: str = ""
) -> bytes:
    """Return a message from `patient.institution`. Its control id depends only on `name`."""
    demographics = demographics or f"Simulated^{patient.name}||{patient.birth_date.replace('-', '')}"
    parties = f"LAB|{patient.institution}|EHR|{patient.institution}"
    header = f"MSH|^~\\&|{parties}|{senders_time(world):{HL7_TIME}}||{kind}|{stable_id(name)}|P|2.5.1"
    identification = f"PID|1||{patient.name}^^^&{ASSIGNING_AUTHORITY}&ISO^MR||{demographics}"
    return "".join(f"{segment}\r" for segment in (header, identification, *segments)).encode()


def _result_message(world: World, item: Item, *, has_wrong_person: bool = False) -> bytes:
    """Return an ORU message whose value is the item's marker. All versions of a result have one order number."""
    order, status = stable_id(item.first_version.marker), "C" if item.corrects else "F"
    segments = [
        f"OBR|1||{order}|{URINE_COLOUR}|||203001010700+0000|||||||||||||||{senders_time(world):{HL7_TIME}}|||{status}",
        f"OBX|1|ST|{URINE_COLOUR}||{item.marker}||||||{status}",
    ]
    demographics = f"{item.marker[2:7]}^{item.marker[5:10]}||19500101" if has_wrong_person else ""
    patient = replace(world.person(item.patient), institution=item.author)
    return hl7_message(world, patient, "ORU^R01^ORU_R01", item.marker, segments, demographics=demographics)


async def import_file(world: World, institution: Institution, patient: str, content: bytes) -> None:
    path = world.network.folder / f"export-{stable_id(content.decode())}.json"
    path.write_bytes(content)
    await institution.command("records", "import", str(path), "--patient", world.identity(patient).hex())


async def register_number(world: World, hospital: str, patient: str) -> None:
    """Import the Patient resource, from which a hospital learns which account a record number belongs to."""
    require(not world.network.faults)
    registration = world.state(Registrations).setdefault((hospital, patient), Fact())
    was_attempted, content = registration.holds is not False, bundle_file(world, patient, hospital)
    with world.changing(registration):
        try:
            await import_file(world, world.institution(hospital), patient, content)
        except Refused as refusal:
            # An attempt that a fault has interrupted may have reached the ledger.
            if not was_attempted or refusal.code != "records.imported_before":
                raise
    await world.settle()


async def send_message(institution: Institution, message: bytes) -> None:
    """Send a message over MLLP. Raises ConnectionError unless the listener accepts it."""
    reader, writer = await asyncio.open_connection(HOST, institution.mllp_port)
    with closing(writer):
        writer.write(START_OF_FRAME + message + END_OF_FRAME)
        try:
            async with asyncio.timeout(ACKNOWLEDGEMENT_TIMEOUT_S):
                acknowledgement = await reader.readuntil(END_OF_FRAME)
        except asyncio.IncompleteReadError as error:
            raise ConnectionError("the MLLP listener closed the connection") from error
    if b"\rMSA|AA|" not in acknowledgement:
        raise ConnectionError(f"the MLLP listener answered {acknowledgement!r}")


async def _deliver(world: World, item: Item) -> None:
    delivery, institution = world.state(Deliveries)[item.marker], world.institution(item.author)
    if delivery.route == HL7:
        await send_message(institution, delivery.content)
    else:
        await import_file(world, institution, item.patient, delivery.content)


def _managed_wallets(institution: Institution) -> dict[bytes, Wallet]:
    with open_database(institution.config(), institution.wallet) as database:
        store = ManagedWallets(database)
        return {stored.identity: store.paired(stored.open(lambda: "")[0]) for stored in store.all()}


async def _number_in_queue(institution: Institution, item: Item) -> str:
    """Return the number of the open review item that shows a marker."""
    for row in await institution.command("review", "list"):
        if item.marker in markers_in(await institution.command("review", "show", str(row["id"]))):
            return str(row["id"])
    raise Violation(NOTHING_LOST, f"the review queue lacks {describe(item)}")


def is_current(world: World, item: Item) -> bool:
    """Return whether an item is certainly the current version of a record that its author can still change."""
    has_ended = any_of((item.replaced.holds, item.erased.holds))
    return bool(item.stored.holds) and has_ended is False and item.author in world.members


def _next_version(world: World, item: Item, marker: str) -> Item:
    require(is_current(world, item))
    return world.add_item(
        replace(item, marker=marker, stored=Fact(), erased=Fact(), replaced=Fact(), corrects=item)
    )


@contextmanager
def _replacing(world: World, old_item: Item, *facts: Fact) -> Iterator[None]:
    """Make facts true, and replace a record. An author can do so even after its basis for writing has ended."""
    with world.changing(*facts, old_item.replaced):
        yield


def employing_hospitals(world: World) -> list[str]:
    """Return the hospitals whose gateways have started."""
    employers = {world.person(name).institution for name in clinicians(world)}
    return [name for name in world.members if name in employers]


async def admit_patient(world: World, clinician: str, name: str, marker: str) -> None:
    """Admit a new patient through HL7 v2, and record a diagnosis while the hospital manages the account."""
    require(not world.network.faults and name not in world.model.people)
    institution = world.institution(clinician)
    person = Person(name, institution.name, birth_date="1975-03-09")
    known_accounts = _managed_wallets(institution).keys()
    await send_message(institution, hl7_message(world, person, "ADT^A04^ADT_A01", name, ["PV1|1|O"]))
    await world.settle()
    wallets = _managed_wallets(institution)
    if len(new_accounts := wallets.keys() - known_accounts) != 1:
        raise Violation(NOTHING_LOST, f"{name}'s admission created {len(new_accounts)} accounts")
    world.add_person(person, wallets[new_accounts.pop()])
    # The hospital has the wallet, so it files this record under its own category only.
    await Write(clinician, name, "hiv", marker).run(world)
    await world.settle()


async def claim_managed_account(world: World, name: str) -> None:
    """Let a patient claim their account. After a hospital has opted in, a second one approves the key."""
    wallet, patient = Wallet.create(name, "patient"), world.identity(name)
    if await has_opted_in(world.institution(name).session):
        approval = ("keys", "approve-claim", wallet.signing.public.hex(), "--patient", patient.hex(), "--yes")
        await independent_member(world, name).command(*approval)
        await world.settle()
    await claim_account(world, name, wallet)


class Admit(Action, frozen=True):
    """{clinician} treats the new patient {name}, who arrives through HL7 v2 and then claims the account ({marker})."""

    weight = 0.4
    is_interruptible = False
    clinician: str
    name: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, clinicians(world)), unused_name(world, PATIENTS), new_marker(rng))

    async def run(self, world: World) -> None:
        await admit_patient(world, self.clinician, self.name, self.marker)
        await claim_managed_account(world, self.name)


class SendResult(Action, frozen=True):
    """{hospital}'s laboratory sends a result for {patient} through HL7 v2 ({marker})."""

    weight = 2.0
    hospital: str
    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, employing_hospitals(world)), pick(rng, world.model.patients), new_marker(rng))

    async def prepare(self, world: World) -> Item:
        """Add the result to the model."""
        require(world.model.is_active(self.patient) and self.hospital in employing_hospitals(world))
        await world.once(register_number, self.hospital, self.patient)
        return world.add_item(Item(self.marker, self.patient, self.hospital, "Observation"))

    async def run(self, world: World) -> None:
        item = await self.prepare(world)
        world.state(Deliveries)[self.marker] = Delivery(HL7, _result_message(world, item))
        with world.changing(item.stored):
            await _deliver(world, item)


class SendResultWithWrongName(SendResult, frozen=True):
    """{hospital}'s laboratory sends a result with {patient}'s record number and another person's name ({marker})."""

    weight = 0.7

    async def run(self, world: World) -> None:
        item, is_held = await self.prepare(world), Fact()
        world.state(HeldItems)[self.marker] = is_held
        # Until a reviewer has decided, the result belongs in no chart.
        item.rule = lambda reader: False
        with world.changing(is_held):
            message = _result_message(world, item, has_wrong_person=True)
            await send_message(world.institution(self.hospital), message)


class AssignHeldResult(Action, frozen=True):
    """{hospital}'s operator confirms that the held result {marker} is {patient}'s, and replays it."""

    is_interruptible = False
    hospital: str
    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        held_items = world.state(HeldItems)
        item = world.model.items[pick(rng, [marker for marker in held_items if held_items[marker].holds])]
        return cls(item.author, item.patient, item.marker)

    async def run(self, world: World) -> None:
        is_held = require(world.state(HeldItems).get(self.marker))
        require(is_held.holds and not world.network.faults and world.model.is_active(self.patient))
        institution, item = world.institution(self.hospital), world.model.items[self.marker]
        number, account = await _number_in_queue(institution, item), world.identity(self.patient).hex()
        await institution.command("review", "correct", number, "--patient", account, "--reason", "Checked")
        item.rule, is_held.holds = None, False
        with world.changing(item.stored):
            await institution.command("review", "replay", number)


class ImportFile(Action, frozen=True):
    """{hospital} imports a file with a {category} diagnosis for {patient} ({marker})."""

    weight = 1.5
    hospital: str
    patient: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient, category = pick(rng, world.model.patients), pick(rng, [GENERAL, *DIAGNOSES])
        return cls(pick(rng, employing_hospitals(world)), patient, category, new_marker(rng))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and self.hospital in world.members)
        await world.once(register_number, self.hospital, self.patient)
        item = world.add_item(Item(self.marker, self.patient, self.hospital, "Condition", self.category))
        world.state(Deliveries)[self.marker] = Delivery(FILE, _diagnosis_file(world, item))
        with world.changing(item.stored):
            await _deliver(world, item)


class SendAgain(Action, frozen=True):
    """{hospital} delivers {patient}'s record {marker} again through {route}."""

    weight = 1.5
    hospital: str
    patient: str
    marker: str
    route: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        marker, delivery = pick(rng, world.state(Deliveries).items())
        item = world.model.items[marker]
        return cls(item.author, item.patient, marker, delivery.route)

    async def run(self, world: World) -> None:
        require(self.marker in world.state(Deliveries) and self.hospital in world.members)
        item = world.model.items[self.marker]
        # An import refuses a file that it has seen. A duplicate must not bring an erased or replaced version back.
        is_allowed = (self.route == HL7 and item.erased.holds is False) or None
        with world.attempt(is_allowed, "a duplicate"), world.changing(item.stored):
            await _deliver(world, item)
        await world.settle()
        for clinician in clinicians(world):
            if world.person(clinician).institution == self.hospital:
                await read_at_gateway(world, clinician, self.patient, "$everything")


class SendCorrection(Action, frozen=True):
    """{hospital} corrects {patient}'s record {marker} through {route} ({new_marker})."""

    weight = 1.5
    hospital: str
    patient: str
    marker: str
    route: str
    new_marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        deliveries, items = world.state(Deliveries), world.model.items
        item = pick(rng, [items[marker] for marker in deliveries if is_current(world, items[marker])])
        return cls(item.author, item.patient, item.marker, deliveries[item.marker].route, new_marker(rng))

    async def run(self, world: World) -> None:
        old_item = require(world.model.items.get(self.marker))
        item = _next_version(world, old_item, self.new_marker)
        next_second(world)
        content = _result_message(world, item) if self.route == HL7 else _diagnosis_file(world, item)
        world.state(Deliveries)[self.new_marker] = Delivery(self.route, content)
        with _replacing(world, old_item, item.stored):
            await _deliver(world, item)


class Delete(Action, frozen=True):
    """{clinician} deletes {patient}'s diagnosis {marker} through FHIR."""

    weight = 0.5
    clinician: str
    patient: str
    marker: str

    @staticmethod
    def target(world: World, rng: Random) -> tuple[str, str, str]:
        """Choose a diagnosis, and a clinician of the hospital that wrote it."""
        items = [world.model.items[marker] for marker in world.state(RecordIds)]
        item = pick(rng, [item for item in items if is_current(world, item)])
        colleagues = [name for name in clinicians(world) if world.person(name).institution == item.author]
        return pick(rng, colleagues), item.patient, item.marker

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(*cls.target(world, rng))

    def record(self, world: World) -> tuple[Item, str]:
        """Return the diagnosis and its id, or skip the action unless the clinician may certainly change it."""
        record_id, item = require(world.state(RecordIds).get(self.marker)), world.model.items[self.marker]
        require(is_current(world, item) and world.model.allows(self.clinician, item))
        return item, record_id

    async def run(self, world: World) -> None:
        caller, (item, record_id) = world.http(self.clinician), self.record(world)
        with _replacing(world, item):
            (await caller.delete(f"/fhir/Condition/{record_id}")).accepted()


class Update(Delete, frozen=True):
    """{clinician} corrects {patient}'s diagnosis {marker} through FHIR, and repeats the request ({new_marker})."""

    weight = 1.5
    new_marker: str = ""

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(*cls.target(world, rng), new_marker(rng))

    async def run(self, world: World) -> None:
        caller, (old_item, record_id) = world.http(self.clinician), self.record(world)
        item = _next_version(world, old_item, self.new_marker)
        item.writer, world.state(RecordIds)[self.new_marker] = self.clinician, record_id
        resource = diagnosis(world, item) | {"id": record_id}
        with _replacing(world, old_item, item.stored):
            for _ in range(2):
                (await caller.put(f"/fhir/Condition/{record_id}", resource)).accepted()


@invariant("end")
async def held_input_is_in_the_review_queue(world: World) -> None:
    """The operators find every result that they have not decided yet."""
    for marker, is_held in world.state(HeldItems).items():
        item = world.model.items[marker]
        if is_held.holds and item.erased.holds is False and item.author in world.members:
            await _number_in_queue(world.institution(item.author), item)
