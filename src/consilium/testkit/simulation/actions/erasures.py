"""Patients and guardians erase records, after which no store and no backup may have them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import charts, erasure
from consilium.client.operations.records import epochs
from consilium.client.operations.records.records import general_compartment
from consilium.contracts.erasure.erasure_types import CarryOutErasure
from consilium.contracts.kernel.switches import SHARING_VERSION_MIN
from consilium.contracts.records.records import RECORDS
from consilium.contracts.registry import operation
from consilium.runtime.retry import Retry
from consilium.storage.schema import ENVELOPE
from consilium.testkit.simulation import backups, remains
from consilium.testkit.simulation.actions import operations
from consilium.testkit.simulation.actions.charts import Write, diagnosis
from consilium.testkit.simulation.actions.consents import CATEGORY_CODES, compartment_of
from consilium.testkit.simulation.actions.people import DAY_MS, clinicians
from consilium.testkit.simulation.declarations import (
    ERASED,
    NOTHING_LOST,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import GENERAL, Item
from consilium.testkit.simulation.world import World, describe

FREQUENCY: Final = 0.5
BASIS: Final = "consent-withdrawn"
CONTEST_MS: Final = 30 * DAY_MS
ATTESTATION_POLL: Final = Retry(first_s=0.5, max_s=5.0, within_s=180.0)
SAMPLE_BYTES: Final = 32


@dataclass
class Erasures:
    """The ids of the erasures that were carried out, and a sample of each record's ciphertext, with its marker."""

    ids: list[bytes] = field(default_factory=list)
    samples: dict[bytes, str] = field(default_factory=dict)


async def _find_records(world: World, patient: str) -> dict[bytes, set[str]]:
    """Return the markers in each of a patient's records, and keep a sample of each ciphertext for the search."""
    identity, session = world.identity(patient), world.session(patient)
    chart = await world.call(patient, charts.read_chart, world.nodes, "PATRQT", identity, older=True)
    markers_by_record = {record.record: markers_in(bytes(record.payload)) for record in chart}
    for record_id, markers in markers_by_record.items():
        if markers and (entry := await session.state(RECORDS, record_id)) is not None:
            for member in world.network.members:
                if envelope := remains.decrypted_store(member, "vault").get(ENVELOPE + entry.envelope):
                    world.state(Erasures).samples[envelope[-SAMPLE_BYTES:]] = min(markers)
    return markers_by_record


def _versions(world: World, item: Item) -> list[Item]:
    return [other for other in world.model.chart(item.patient) if other.first_version is item.first_version]


def _is_erasable(world: World, item: Item) -> bool:
    """Return whether an item is certainly the current version of a record whose versions are all on the ledger."""
    is_recorded = all(version.stored.holds for version in _versions(world, item))
    return is_recorded and world.model.is_active(item.patient) and world.model.owes(item.patient, item)


async def _records_with(world: World, items: list[Item]) -> list[bytes]:
    """Return the ids of the records that contain the items. An HL7 v2 result is also in its original message."""
    markers = {item.marker for item in items}
    markers_by_record = await _find_records(world, items[0].patient)
    return [record_id for record_id in markers_by_record if markers_by_record[record_id] & markers]


def _may_be_erased(items: Iterable[Item]) -> None:
    for item in items:
        item.erased.holds = item.erased.holds or None


class BackUp(operations.BackUp, frozen=True):
    """{member} takes a backup."""

    is_preparation = True
    weight = 0.7


class EraseRecord(Action, frozen=True):
    """{patient} erases the record {marker}."""

    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        items = [item for patient in world.model.patients for item in world.model.chart(patient)]
        item = pick(rng, [item for item in items if _is_erasable(world, item)])
        return cls(item.patient, item.marker)

    async def run(self, world: World) -> None:
        item = require(world.model.items.get(self.marker))
        require(_is_erasable(world, item))
        versions = _versions(world, item)
        record_ids = require(await _records_with(world, versions))
        with world.changing(*(version.erased for version in versions)):
            verdict, _ = await erasure.request(world.session(self.patient), BASIS, record_ids=record_ids)
        world.state(Erasures).ids.append(verdict.erasure)


class EraseCategory(Action, frozen=True):
    """{patient} erases the category {category}."""

    weight = 0.4
    is_interruptible = False
    patient: str
    category: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        items = [item for patient in world.model.patients for item in world.model.chart(patient)]
        # A scanned letter or a video may be labelled `restricted`, which names no category.
        categories = CATEGORY_CODES.keys() - {GENERAL}
        item = pick(
            rng, [item for item in items if item.category in categories and _is_erasable(world, item)]
        )
        require(not world.network.faults)
        return cls(item.patient, item.category)

    async def run(self, world: World) -> None:
        session = world.patient(self.patient)
        require(not world.network.faults)
        await _find_records(world, self.patient)
        sensitive_items = [item for item in world.model.chart(self.patient) if item.category != GENERAL]
        # A sensitive record may be filed under every sensitive category, and is then erased with any of them.
        _may_be_erased(sensitive_items)
        items = [item for item in sensitive_items if item.category == self.category and item.stored.holds]
        compartment = await compartment_of(session, self.category)
        with world.changing(*(item.erased for item in items)):
            verdict, _ = await erasure.request(session, BASIS, compartment=compartment)
        world.state(Erasures).ids.append(verdict.erasure)
        await epochs.renew_erased(session, session.wallet, partial(world.wallets.__setitem__, self.patient))
        if any((await epochs.erased_keys(session, session.identity)).values()):
            raise Violation(NOTHING_LOST, f"{self.patient}'s erased category accepts no new record")


class ErasePatient(Action, frozen=True):
    """{patient} erases everything."""

    is_concurrent = True
    weight = 0.5
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(len(world.model.patients) > 1)
        return cls(pick(rng, [name for name in world.model.patients if world.model.chart(name)]))

    async def run(self, world: World) -> None:
        session = world.patient(self.patient)
        await _find_records(world, self.patient)
        items = [item for item in world.model.items.values() if item.patient == self.patient]
        _may_be_erased(item for item in items if item.outlives_erasure)
        erased_facts = [item.erased for item in items if not item.outlives_erasure]
        with world.changing(world.person(self.patient).erased, *erased_facts):
            verdict, _ = await erasure.request(session, BASIS)
        world.state(Erasures).ids.append(verdict.erasure)


class EraseAsGuardian(Action, frozen=True):
    """A guardian requests an erasure, and tries to carry it out after the period for objections."""

    is_interruptible = False
    guardian: str
    patient: str
    marker: str
    is_contested: bool

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        guardian = pick(rng, world.model.guardians)
        diagnoses = [item for item in world.model.chart(guardian.patient) if item.kind == "Condition"]
        item = pick(
            rng, [item for item in diagnoses if item.category == GENERAL and _is_erasable(world, item)]
        )
        return cls(guardian.grantee, guardian.patient, item.marker, rng.random() < 0.3)

    async def run(self, world: World) -> None:
        model, session = world.model, world.session(self.guardian)
        item = require(model.items.get(self.marker))
        require(
            not world.network.faults and not world.network.is_on_old_protocol and _is_erasable(world, item)
        )
        versions, erasure_id = _versions(world, item), b""
        record_ids, patient = await _records_with(world, versions), world.identity(self.patient)
        with world.attempt(model.represents(self.guardian, self.patient, as_guardian=True), "the request"):
            verdict, _ = await erasure.request(session, BASIS, patient=patient, record_ids=record_ids)
            erasure_id = verdict.erasure
        if not erasure_id:
            return
        await world.settle()
        with world.attempt(False, "a guardian's erasure before the period for objections had ended"):
            await erasure.carry_out(session, erasure_id)
        if self.is_contested:
            await erasure.contest(world.session(self.patient), erasure_id)
        await world.network.jump((CONTEST_MS + DAY_MS) / 1_000)
        is_allowed = not self.is_contested and model.represents(self.guardian, self.patient, as_guardian=True)
        erased_facts = [] if is_allowed is False else [version.erased for version in versions]
        with world.attempt(is_allowed, "a guardian's erasure"), world.changing(*erased_facts):
            await erasure.carry_out(session, erasure_id)
            world.state(Erasures).ids.append(erasure_id)

    def sentence(self) -> str:
        objection = f" {self.patient} contests it." if self.is_contested else ""
        request = (
            f"{self.guardian} requests the erasure of {self.patient}'s record {self.marker} as a guardian."
        )
        return f"{request}{objection} After 31 days, {self.guardian} tries to carry it out."


class EraseLaterRecord(Action, frozen=True):
    """{guardian} tries to erase {patient}'s general records although {marker} has arrived during his wait."""

    is_interruptible = False
    weight = 0.3
    guardian: str
    patient: str
    clinician: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        guardian = pick(rng, world.model.guardians)
        return cls(guardian.grantee, guardian.patient, pick(rng, clinicians(world)), new_marker(rng))

    async def run(self, world: World) -> None:
        model, session, patient = world.model, world.session(self.guardian), world.identity(self.patient)
        require(not world.network.faults and world.network.protocol >= SHARING_VERSION_MIN)
        require(
            model.is_active(self.patient) and model.represents(self.guardian, self.patient, as_guardian=True)
        )
        compartment, _, _ = await general_compartment(session, patient)
        verdict, _ = await erasure.request(session, BASIS, patient=patient, compartment=compartment)
        await Write(self.clinician, self.patient, GENERAL, self.marker).run(world)
        await world.settle()
        require(model.items[self.marker].stored.holds)
        await world.network.jump((CONTEST_MS + DAY_MS) / 1_000)
        with world.attempt(False, "a guardian's erasure of a record that is newer than his request"):
            # The SDK would refuse before the ledger does.
            await session.submit([operation("erasure.carry_out", CarryOutErasure(verdict.erasure))])


async def _missing_attestations(world: World) -> list[str]:
    """Return the members that have not attested an erasure. An institution that has left need not."""
    session = world.network.members[0].session
    entries = [await erasure.status(session, erasure_id) for erasure_id in world.state(Erasures).ids]
    missing = {holder for entry in entries for holder in entry.missing}
    return [member.name for member in world.network.members if member.identity in missing]


async def _wait_for_attestations(world: World) -> None:
    if members := await ATTESTATION_POLL.poll(lambda: _missing_attestations(world), lambda names: not names):
        raise Violation(ERASED, f"an erasure lacks the attestations of {members}")


class WriteAfterErasure(Action, frozen=True):
    """After every member has attested {patient}'s erasure, {clinician} tries to record a diagnosis ({marker})."""

    is_interruptible = False
    clinician: str
    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = pick(rng, [name for name in world.model.accounts if world.person(name).erased.holds])
        return cls(pick(rng, clinicians(world)), patient, new_marker(rng))

    async def run(self, world: World) -> None:
        caller = world.http(self.clinician)
        require(world.person(self.patient).erased.holds and not world.network.faults)
        await _wait_for_attestations(world)
        item = world.add_item(Item(self.marker, self.patient, caller.institution.name, "Condition"))
        with world.attempt(False, "a write for an erased patient"):
            (await caller.post("/fhir/Condition", diagnosis(world, item))).accepted()


def _require_absent(world: World, items: list[Item], contents: Iterable[tuple[str, bytes]]) -> None:
    items_by_marker, samples = {item.marker: item for item in items}, world.state(Erasures).samples
    for place, content in contents:
        markers = markers_in(content) | {marker for sample, marker in samples.items() if sample in content}
        for marker in sorted(markers & items_by_marker.keys()):
            raise Violation(ERASED, f"{place} still has {describe(items_by_marker[marker])}")


@invariant("step")
async def an_erasure_covers_overlapping_writes(world: World) -> None:
    """A write that came first is erased, and a later one is refused, so nothing remains in either order."""
    for item in world.model.items.values():
        patient = world.model.people.get(item.patient)
        if patient and patient.erased.holds and not item.outlives_erasure:
            item.erased.holds = True


@invariant("end")
async def erased_content_is_gone(world: World) -> None:
    """Search every member's stores, and its backups after the next one.

    Single records and categories may stay in the backups until those expire. An application keeps the source of an
    erased chart entry until the patient erases everything.
    """
    items = [item for item in world.model.items.values() if (item.source or item).erased.holds]
    if not items:
        return
    await _wait_for_attestations(world)
    items_of_erased_patients = [
        item
        for item in items
        if item.patient in world.model.people and world.person(item.patient).erased.holds
    ]
    for member in world.network.members:
        _require_absent(world, items, remains.in_stores(member))
        for table in remains.tables_with_erased_owners(member):
            raise Violation(ERASED, f"{member.name}'s table {table} has a row of an erased patient")
        if items_of_erased_patients and member.name in world.state(backups.Backups):
            await backups.back_up(world, member)
            contents = remains.in_backups(member, backups.recovery_key(world, member))
            _require_absent(world, items_of_erased_patients, contents)
