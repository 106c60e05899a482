"""A retention rule keeps one application's rows after an erasure, until its period ends."""

from types import SimpleNamespace

import pytest

from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.database.tables import notes_of, put_notes
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.validation.bundle import PatientKey
from consilium.node.app.erasures import apply_erasure
from consilium.node.app.retention_expiry import RetentionExpiry
from consilium.testkit.contracts import DAY_MS, NORTH, PAUL, PETRA, ContractHarness
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.ingest.journals import rows_about


def test_an_erasure_keeps_only_retained_rows_and_deletes_them_when_retention_ends(database):
    world = ContractHarness().populate()
    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", DAY_MS))
    database.prepare(SCHEMA)
    with database.write() as transaction:
        put_notes(transaction, {b"payment": "Petra's invoice"}, PETRA.id)
    for number, patient in enumerate((PETRA, PAUL)):
        IntakeJournal(database).note_known(KnownPerson(patient.id, PatientKey(str(number) * 64)))
        world.ok(patient, erasing(str(number), patient=patient))
    rows = [(b"", ERASED_PATIENTS.key(one.id), b"") for one in (PETRA, PAUL)]
    chain = SimpleNamespace(
        state=world.state, tip=SimpleNamespace(time_ms=world.time_ms), state_rows=lambda: rows
    )

    def erase(patient):
        apply_erasure(database, chain, NORTH.id, patient)

    def left():
        with database.read() as transaction:
            notes = notes_of(transaction, [b"payment"])
        return notes, [one for one in (PETRA, PAUL) if database.keys.of_patient(database.patient_ref(one.id))]

    erase(PETRA.id)
    erase(PAUL.id)
    restarted = RetentionExpiry(chain, NORTH.id, erase)
    restarted.round()
    assert left() == ({b"payment": "Petra's invoice"}, [])
    assert IntakeJournal(database).person(PETRA.id) is None

    chain.tip.time_ms += DAY_MS
    restarted.round()
    assert left() == ({}, [])
    assert rows_about(database, PETRA.id) == set()


@pytest.mark.parametrize("ends_on_withdrawal", [False, True])
def test_a_kept_key_is_destroyed_at_the_start_and_a_withdrawal_can_end_the_period(ends_on_withdrawal):
    world = ContractHarness().populate()
    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", DAY_MS))
    for number, patient in enumerate((PETRA, PAUL)):
        world.ok(patient, erasing(str(number), patient=patient))
    rows = [(b"", ERASED_PATIENTS.key(patient.id), b"") for patient in (PETRA, PAUL)]
    chain = SimpleNamespace(
        state=world.state, tip=SimpleNamespace(time_ms=world.time_ms), state_rows=lambda: rows
    )
    erased = []
    expiry = RetentionExpiry(
        chain, NORTH.id, erased.append, PETRA.id.__eq__, ends_on_withdrawal=ends_on_withdrawal
    )
    expiry.round()
    expiry.round()
    assert erased == [PETRA.id]

    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", 0))
    chain.state = world.state
    expiry.round()
    expiry.round()
    assert erased[1:] == ([PETRA.id, PAUL.id] if ends_on_withdrawal else [])
