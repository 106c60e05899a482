"""Send records to one institution through each of its sources, and read the resulting charts."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
from functools import partial
from types import SimpleNamespace

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import general_compartment
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.importer import import_bundle
from consilium.ingest.intake import Intake
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.fingerprints import Stage, stage_of
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice, PatientMatcher
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue.api import Change, IngestionBatch
from consilium.ingest.queue.contents import Person
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.queue.patients import document
from consilium.ingest.queue.tables import PARTS
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ingest.validation.sender_addresses import sender_base
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS, SourceVersion

SERVER = "https://ehr.example/fhir"
APPLICATION = sender_base(bytes(16))
WITHIN_S = 90
_numbers = itertools.count(1)


def person(number="100", family="Gale", given="Nora", born="1981-04-12"):
    kind = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}
    return {
        "resourceType": "Patient",
        "id": f"p{number}",
        "identifier": [{"type": kind, "system": "urn:oid:1.2.3.4", "value": f"A-{number}-77"}],
        "name": [{"family": family, "given": [given]}],
        "birthDate": born,
        "gender": "female",
    }


NORA = person()


def observation(name, value, day=None, status="final", code="8867-4", subject="p100", **more):
    meta = more.pop("meta", {}) | ({"lastUpdated": f"2026-03-{day:02}T00:00:00Z"} if day else {})
    return {
        "resourceType": "Observation",
        "id": name,
        **({"meta": meta} if meta else {}),
        "status": status,
        "code": {"coding": [{"system": "http://loinc.org", "code": code}]},
        "subject": {"reference": f"Patient/{subject}"},
        "valueQuantity": {"value": value},
        **more,
    }


def hl7(kind, hour, *segments, application="LAB", name="Gale^Nora"):
    """Return a message about Nora that was sent at this hour, with a control ID of its own."""
    header = (
        f"MSH|^~\\&|{application}|ELM|EHR|ELM|20260310{hour:02}0000+0000||{kind}|M{next(_numbers)}|P|2.5.1"
    )
    return "\r".join([header, f"PID|1||A-100-77^^^&1.2.3.4&ISO^MR||{name}||19810412|F", *segments, ""])


def report(hour, status, results, order="F1", taken="0600", **options):
    """Return an ORU with a numeric result for each LOINC code in `results`."""
    request = (
        f"OBR|1||{order}|51990-0^Panel^LN|||20260310{taken}+0000{'|' * 18}{'F' if status == 'W' else status}"
    )
    lines = [
        f"OBX|{at}|NM|{code}^Test^LN||{value}||||||{status}"
        for at, (code, value) in enumerate(results.items(), 1)
    ]
    return hl7("ORU^R01", hour, request, *lines, **options)


def allergies(hour, application, *codes):
    listed = [f"AL1|{at}|DA|{code}^Substance^RXNORM" for at, code in enumerate(codes, 1)]
    return hl7("ADT^A08", hour, "EVN|A08", f"PV1|1|I{'|' * 17}V1", *listed, application=application)


def export(*resources):
    entries = [
        {"fullUrl": f"{SERVER}/{one['resourceType']}/{one['id']}", "resource": one} for one in resources
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


class Sources:
    """The sources of the institution that `test_pipeline.opened` provides. None of them waits for the queue."""

    def __init__(self, hospital, senders=NO_PROFILES):
        self.senders = senders
        self.hospital, self.session, self.database = hospital, hospital.care.north, hospital.database
        self.journal = IntakeJournal(self.database)
        names, store = RecordIds(self.session.wallet.root), ActiveRecordStore(self.database)
        clock = itertools.count(1_800_000_000_000 + 1_000_000 * next(_numbers))
        self._handler = MessageHandler(
            hospital.road, names, store, lambda: next(clock), lambda claim: None, senders
        )

    async def mllp(self, *messages):
        for message in messages:
            answer = await self._handler.answer(Frame(message.encode()))
            assert b"MSA|AA|" in answer, answer

    async def connector(self, *changes):
        """Queue resources or changes under the server's names, as the connector does."""
        return await self._queue(SERVER, "", changes)

    async def rest(self, *resources, **options):
        """Queue resources under an application's addresses, as the FHIR endpoint does."""
        return await self._queue("FHIR application", f"{APPLICATION}/", resources, **options)

    async def _queue(self, source, base, resources, **options):
        changes = tuple(
            Change(f"{base}{one['resourceType']}/{one['id']}", json.dumps(one).encode(), **options)
            if isinstance(one, dict)
            else one
            for one in resources
        )
        key = hashlib.sha256(repr(changes).encode()).digest()
        return await self.hospital.road.take(IngestionBatch(key, source, changes))

    async def file(self, content, passphrase=None):
        """Import a file as `records import` does, and return the result for each patient."""
        path = self.hospital.folder / f"file-{next(_numbers)}"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        folder = wallet_folder.folder_of(self.database.config)
        accounts = ManagedAccounts.open(ManagedWallets(self.database), folder, passphrase)
        intake = Intake(
            self.session.rpc,
            self.session.genesis,
            self.session.wallet,
            accounts,
            self.journal,
            lease=partial(import_lease, self.database),
        )
        reader = Reader(senders=self.senders)
        try:
            found = reader.read([path])
            assert found.parts, found.outcomes
            return [await intake.take(part) for part in found.parts]
        finally:
            reader.close()

    def confirm(self, patient):
        """Confirm a Patient's details for her number's account, as a reviewer does for a result."""
        account, version = self.account(patient), SourceVersion(sent_ms=BEFORE_ANY_ADT_MS)
        choice = OperatorChoice(account, reason="The ward has checked.")
        matcher = PatientMatcher(SimpleNamespace(find_account=lambda key: account), self.journal, (), choice)
        matcher.record_account(document(Person(json.dumps(patient).encode(), None), version=version), account)

    async def sdk(self, content, **options):
        wallets = ManagedWallets(self.database)
        wallet = wallets.open(wallets.of_account(self.account()), str)
        return await import_bundle(self.session, wallet, content, **options)

    def account(self, patient=NORA):
        (known,) = self.journal.known_by(says_who(patient, None, ()).keys[0])
        return known.identity

    async def wait_until_empty(self):
        async with asyncio.timeout(WITHIN_S):
            while True:
                decided = self.hospital.road._outcome_event
                with self.database.read() as transaction:
                    if transaction.execute(PARTS.select().limit(1)).first() is None:
                        break
                await decided.wait()

    async def drain(self):
        """Wait until the queue is empty and its records are certified."""
        await self.wait_until_empty()
        await self.hospital.care.tick()

    async def lines(self, patient=NORA):
        await self.drain()
        return [one for one in await records_of(self.session.rpc, self.account(patient)) if one.visible]

    async def chart(self, kind, patient=NORA):
        """Return the ledger entry and content of each current resource of a type that is not entered in error."""
        current = [one for one in await self.lines(patient) if one.later is None]
        found = [(one, (await read_own_record(self.session, one.record)).resource) for one in current]
        return [
            one for one in found if one[1]["resourceType"] == kind and stage_of(one[1]) is not Stage.RETRACTED
        ]

    async def values(self, patient=NORA):
        """Return the sorted values of the current results."""
        found = [one["valueQuantity"]["value"] for _, one in await self.chart("Observation", patient)]
        return sorted(float(one[""]) if isinstance(one, dict) else one for one in found)

    async def codes(self, kind):
        return sorted(one["code"]["coding"][0]["code"] for _, one in await self.chart(kind))

    async def is_general(self, line):
        general, _, _ = await general_compartment(self.session, self.account())
        return line.compartment == general
