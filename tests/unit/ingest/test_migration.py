"""The ingestion stores of release ef180154 are imported whole, and their files are destroyed."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing

from consilium.appkit import plugins
from consilium.client.crypto import boxes
from consilium.formats.person_matching.traits import read_traits
from consilium.gateway.protocols.connector.state_store import (
    ResourceState,
    SyncStateStore,
    SyncStatus,
    source_name,
)
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.ingest.matching import legacy_traits
from consilium.ingest.matching.journal import (
    Confirmation,
    IntakeJournal,
    KnownPerson,
    RecordFingerprint,
    StartedImport,
)
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.inbox import Group, Inbox, QueuedPatient, Run, State
from consilium.ingest.validation.patient_identifiers import RecordNumber
from tests.unit.ingest.journals import plaintext_in, rows_about, rows_of

ADA, BOB, ERASED, FILE, BUNDLE, GROUP = (letter.encode() * 16 for letter in "ABEFUG")
OLD, NEW, BOBS, SAME = (letter.encode() * 16 for letter in "onbs")
KEY, NUMBER = "ab" * 32, "cd" * 32
TRAITS = read_traits({"birthDate": "1951-02-03", "gender": "female"}, b"a salt, 16 bytes")


def write(path, tables):
    """Create an SQLite file from table definitions and their rows."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with closing(sqlite3.connect(path)) as old, old:
        for definition, rows in tables.items():
            old.execute(f"CREATE TABLE {definition}")
            old.executemany(f"INSERT INTO {definition} VALUES ({', '.join('?' * len(rows[0]))})", rows)


def test_the_import_journal_is_migrated(database):
    fingerprints = [RecordFingerprint(one, b"name", b"content", b"version", 5, b"") for one in (OLD, NEW)]
    confirmed = Confirmation(FILE, "Patient.name", "she showed her passport", 12)
    tables = {
        "account (identity, person)": [(ADA, KEY)],
        "number (person, identity, system)": [(NUMBER, ADA, "system")],
        "traits (identity, marks)": [(ADA, legacy_traits.encode(TRAITS))],
        "confirmation (identity, file, differing, reason, at_ms)": [(ADA, *confirmed)],
        "class_mark (identity, mark)": [(ADA, b"mark")],
        "import (bundle, file, identity, done)": [(BUNDLE, FILE, ADA, 1), (GROUP, FILE, ADA, 0)],
        "closing (bundle, raw)": [(GROUP, b"signed")],
        "recorded (record, name, content, version, updated_ms, identifiers, identity, bundle)": [
            *((*one[:6], ADA, BUNDLE) for one in fingerprints),
            (SAME, *fingerprints[0][1:6], ADA, GROUP),
        ],
        "correction (record, outdated, identity, bundle)": [(NEW, OLD, ADA, BUNDLE)],
    }
    write(database.folder / "intake.sqlite", tables)
    journal = IntakeJournal(database)
    assert journal.known_by(NUMBER) == [KnownPerson(ADA, KEY, (RecordNumber(NUMBER, "system"),), TRAITS)]
    assert (journal.confirmations(ADA), journal.marks(ADA, [b"mark"])) == ([confirmed], {b"mark"})
    assert set(journal.imports(FILE)) == {
        StartedImport(BUNDLE, ADA, True),
        StartedImport(GROUP, ADA, False, b"signed"),
    }
    assert (journal.recorded(ADA), journal.corrections(ADA)) == (fingerprints, {NEW: OLD})
    assert plaintext_in(database, [ADA, KEY.encode(), TRAITS.salt, b"passport", OLD]) == []


def test_the_queue_and_the_message_store_are_migrated(database):
    hasher = QueueHasher(database.wallet)
    patient, result = (
        hasher.hash_reference("hl7v2 Patient/v2-1"),
        hasher.hash_reference("hl7v2 Observation/v2-7"),
    )
    person, part = boxes.lock(hasher.key, b"her resource"), boxes.lock(hasher.key, b"her part")
    queue = {
        "delivery (number, key, records, waiting, height, code, at_ms)": [
            (1, b"first", OLD + BOBS + bytes(16), 0, 9, "", 5),
            (2, b"second", NEW, 1, 0, "", 6),
        ],
        "share (number, delivery, person, batch, sealed)": [(7, 2, ADA, GROUP, part)],
        "person (identity, sealed)": [(ADA, person), (BOB, person), (ERASED, b"")],
        "name (mark, person, record)": [(patient, ADA, OLD), (result, ADA, NEW)],
        "record (record, person, delivery, stands, before)": [
            (OLD, ADA, 1, SAME, None),
            (BOBS, BOB, 1, BOBS, None),
            (NEW, ADA, 2, NEW, OLD),
        ],
        "run (digest, person, same, is_done)": [(b"digest", ADA, NEW + SAME, 1)],
        "ordered (erasure, due_ms)": [(FILE, 70)],
        "unlinked (mark)": [(b"blocked",)],
        "room (one, bytes)": [(1, len(part))],
    }
    messages = {
        "standing (topic, reference)": [(b"topic", "Observation/v2-7"), (b"other", "Observation/v2-8")],
        "ending (delivery, reference)": [(b"second", "Observation/v2-8")],
        "spent (reference)": [("Observation/v2-9",)],
        "person (reference, traits)": [("Patient/v2-1", legacy_traits.encode(TRAITS))],
    }
    write(database.folder / "receiving.sqlite", queue)
    write(database.folder / "data/gateway/messages.sqlite", messages)

    store, inbox = ActiveRecordStore(database), Inbox(database, 1_000)
    assert inbox.state(b"first") == State(b"first", (OLD, BOBS, None), 0, 9, "")
    assert inbox.record(NEW) == (ADA, NEW, State(b"second", (NEW,), 1, 0, ""), [b"her part"])
    assert inbox.resolve_references([patient]) == {patient: (QueuedPatient(ADA, b"her resource"), SAME)}
    assert (inbox.load_run(b"digest"), inbox.due_erasures(69), inbox.due_erasures(70)) == (
        Run({NEW: SAME}, True),
        [],
        [FILE],
    )
    assert [inbox.is_erased(one, [b"blocked"]) for one in (ADA, ERASED, b"")] == [False, True, True]
    (pending,) = inbox.leases.available((), 5)
    assert inbox.next_group(pending) == Group(ADA, GROUP, [1], [b"her part"], follows_another=False)
    inbox.finish_parts(ADA, [1], height=0, error_code="records.not_yours", ledger_ids={})
    assert (inbox.ledger_id(NEW), rows_of(database)["queue_totals"][0].pending_bytes) == (SAME, 0)

    store.finish(b"second")
    assert (store.references_of(b"topic"), store.references_of(b"other")) == ({"Observation/v2-7"}, set())
    assert [store.has_retracted([f"Observation/v2-{number}"]) for number in (7, 8, 9)] == [False, True, True]
    assert store.traits_of("Patient/v2-1") == TRAITS
    assert plaintext_in(database, [ADA, OLD, TRAITS.salt, b"v2-7"]) == []

    database.erase(ADA, plugins.schemas())
    assert (rows_about(database, ADA), inbox.state(b"first")) == (set(), None)
    assert (store.references_of(b"topic"), store.traits_of("Patient/v2-1")) == (set(), None)


def test_the_connectors_state_is_migrated(database):
    base, held = (
        "https://ehr.example/fhir",
        ResourceState("Condition/1", "Patient/mrn-1", b"v", SyncStatus.HELD, 2),
    )
    tables = {
        "thing (name, patient, mark, fate, times)": [held],
        "said (what, value)": [("compare Condition", "12.5")],
        "handed (delivery, names)": [(b"batch", json.dumps([held.name]))],
    }
    write(database.folder / "data/following" / source_name(base) / "known.sqlite", tables)
    store = SyncStateStore.open(database, base)
    assert (store.unsettled("", 5), store.get_value("compare Condition")) == ([held], 12.5)
    assert store.pending_batches(b"", 5) == [(b"batch", [held.name])]
    assert plaintext_in(database, [b"mrn-1"]) == []
