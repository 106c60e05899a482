"""A workload for drills: hospitals enrol patients, write records and erase some of them."""

import asyncio
import os
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel.classes import CLASSES, GENERAL
from consilium.contracts.records.records import PATIENTS, RECORDS
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_transient_error
from tests.cluster.founded_network import session_at

SENSITIVE = next(code for code in CLASSES if code != GENERAL)
HEADER = HeaderFields("Observation", "o", "text/plain")
PATIENTLY = Retry(first_s=0.25, max_s=1.0, within_s=600)


@dataclass
class Patient:
    """A patient who holds their own wallet, and what the network has acknowledged about their records.

    `erased` maps each erased record to the digest that its envelope had.
    """

    wallet: Wallet
    written: dict[bytes, Payload] = field(default_factory=dict)
    durable: set[bytes] = field(default_factory=set)
    erased: dict[bytes, bytes] = field(default_factory=dict)
    erased_compartments: list[bytes] = field(default_factory=list)

    @property
    def kept(self):
        """The contents of the records that were reported durable and have not been erased, by record."""
        return {record: self.written[record].raw for record in self.durable - self.erased.keys()}


class Hospital:
    """One institution's client program, which knows only its own node and retries while that is down."""

    def __init__(self, folder):
        self.folder = folder
        self.patients = []
        """The patients for whom the hospital keeps writing."""
        self._writing = asyncio.Lock()
        self._height = 0
        self._is_stopped = False

    async def run(self, pause_s):
        """Write continuously until the hospital is stopped."""
        while not self._is_stopped:
            await self.write()
            await asyncio.sleep(pause_s)

    async def write(self):
        """Write for the patient whose turn it is, unless the hospital is stopped."""
        async with self._writing:
            if self.patients and not self._is_stopped:
                self.patients.append(patient := self.patients.pop(0))
                await self._write(patient)

    async def stop(self):
        async with self._writing:
            self._is_stopped = True

    async def admit(self):
        """Enrol a new patient, and return the patient once their first records are durable."""
        patient = Patient(Wallet.create("patient", "patient"))

        def save(wallet):
            patient.wallet = wallet

        async def enrol(session):
            await sdk.records.enrol(session, "patient", patient.wallet)
            return session.identity

        institution = await self._retried(enrol)
        await self._retried(
            lambda own: sdk.records.open_compartments(own, patient.wallet, institution, save), patient
        )
        await self.take_over(patient)
        return patient

    async def take_over(self, patient):
        """Keep writing for a patient, and return once the first of those records are durable."""
        async with self._writing:
            self.patients.append(patient)
            records = await self._write(patient)
        await self._retried(lambda session: sdk.durability.wait_until_durable(session.rpc, records, 600))
        patient.durable.update(records)

    async def erase(self, patient, scope):
        """Erase one "record", the sensitive "compartment" or the whole "patient", and return the erasure's id."""
        erasure, digests = os.urandom(16), {}
        covered = sorted(patient.kept)[:1]
        if scope != "record":
            async with self._writing:
                self.patients.remove(patient)
            classes = {GENERAL, SENSITIVE} if scope == "patient" else {SENSITIVE}
            covered = [record for record, one in patient.written.items() if classes.issuperset(one.classes)]

        async def prepare(session):
            entries = await session.states(RECORDS, covered)
            digests.update({record: one.envelope for record, one in zip(covered, entries, strict=True)})
            if scope == "patient":
                return {}, (await session.state(PATIENTS, session.identity)).compartments
            if scope == "record":
                return {"record_ids": covered}, []
            sensitive = (await sdk.records.class_map_from(session, patient.wallet)).compartment(SENSITIVE)
            return {"compartment": sensitive}, [sensitive]

        async def request(session):
            if await session.state(ERASURES, erasure) is None:
                await sdk.erasure.request(session, "consent-withdrawn", identifier=erasure, **target)

        target, compartments = await self._retried(prepare, patient)
        await self._retried(request, patient, also=("erasure.id_taken",))
        patient.erased |= digests
        patient.erased_compartments += compartments
        return erasure

    async def _write(self, patient):
        """Write a general and a sensitive record, and note which earlier records are now durable."""
        payloads = [Payload(os.urandom(200), HEADER, (code,)) for code in (GENERAL, SENSITIVE)]

        async def write(session):
            class_map = await sdk.records.class_map_from(session, patient.wallet)
            done = await sdk.records.import_records(
                session, patient.wallet.identity, payloads, class_map=class_map
            )
            self._height = max(self._height, done.height)
            return done.records

        async def note_durable(session):
            owners = {record: one for one in self.patients for record in one.written.keys() - one.durable}
            for answer in await sdk.durability.durability_of(session.rpc, list(owners)):
                if answer.status == "durable":
                    owners[answer.record].durable.add(bytes(answer.record))

        records = await self._retried(write)
        patient.written.update(zip(records, payloads, strict=True))
        await self._retried(note_durable)
        return records

    async def _retried(self, attempt, patient=None, also=()):
        """Run `attempt` in a new session of the patient or the institution, until no transient error stops it."""
        attempts = PATIENTLY.schedule()
        while True:
            try:
                async with session_at(self.folder, patient and patient.wallet) as session:
                    # A node that has lost its disk shows old state until it has caught up.
                    await session.rpc.certified_height(self._height)
                    result = await attempt(session)
                    self._height = max(self._height, await session.rpc.certified_height())
                    return result
            except Refused as refusal:
                if not ((is_transient_error(refusal) or refusal.code in also) and await attempts.pause()):
                    raise


@asynccontextmanager
async def writing(folders, pause_s):
    """Yield a hospital for each folder, by name.

    Unless `pause_s` is None, the hospitals also write in the background. If one of them fails, the caller fails.
    """
    hospitals = {name: Hospital(folder) for name, folder in folders.items()}
    async with asyncio.TaskGroup() as group:
        if pause_s is not None:
            for hospital in hospitals.values():
                group.create_task(hospital.run(pause_s))
        yield hospitals
        await asyncio.gather(*(hospital.stop() for hospital in hospitals.values()))
