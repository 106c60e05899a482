"""A retention rule keeps one application's rows after an erasure, until its period ends."""

from types import SimpleNamespace

import pytest

from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.database.tables import notes_of, put_notes
from consilium.contracts.custody.erasure_restoration import RESTORED, executed_in
from consilium.contracts.erasure.erasure_types import CARRIED
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.validation.bundle import PatientKey
from consilium.node.app.erasures import apply_erasure
from consilium.node.app.retention_expiry import RetentionExpiry
from consilium.node.custody.lost_erasures.view import StateWithErasures
from consilium.testkit.contracts import DAY_MS, NORTH, PAUL, PETRA, ContractHarness
from tests.unit.contracts.erasure.lost_blocks import lost_branch
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.ingest.journals import rows_about
from tests.unit.node.app.retention_expiry_fixtures import chain_of


def run_round(expiry):
    for patient in expiry.due_patients():
        expiry.expire(patient)


@pytest.mark.parametrize("event_kinds", [(), (CARRIED, RESTORED)], ids=["enforced", "restored"])
def test_a_rule_that_a_recovery_has_lost_keeps_its_rows_for_exactly_its_period(event_kinds):
    world = ContractHarness().populate()
    branch = lost_branch(world)
    branch.ok(NORTH, DeclareRetention("accounts", "legal-obligation", 3 * DAY_MS))
    branch.ok(PETRA, request := erasing())
    state = StateWithErasures(world.state, [executed_in(branch.state, request.erasure)])
    chain, erased = chain_of(world, state, *event_kinds), []
    expiry = RetentionExpiry(chain, NORTH.id, erased.append, ends_on_withdrawal=True, has_recovered=True)
    run_round(expiry)
    assert erased == []
    chain.tip.time_ms += 3 * DAY_MS
    run_round(expiry)
    assert erased == [PETRA.id]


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
    run_round(restarted)
    assert left() == ({b"payment": "Petra's invoice"}, [])
    assert IntakeJournal(database).person(PETRA.id) is None

    chain.tip.time_ms += DAY_MS
    run_round(restarted)
    assert left() == ({}, [])
    assert rows_about(database, PETRA.id) == set()


@pytest.mark.parametrize("ends_on_withdrawal", [False, True])
def test_a_kept_key_is_destroyed_at_the_start_and_a_withdrawal_can_end_the_period(ends_on_withdrawal):
    world = ContractHarness().populate()
    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", DAY_MS))
    for number, patient in enumerate((PETRA, PAUL)):
        world.ok(patient, erasing(str(number), patient=patient))
    chain, erased = chain_of(world, world.state, CARRIED), []
    expiry = RetentionExpiry(
        chain, NORTH.id, erased.append, PETRA.id.__eq__, ends_on_withdrawal=ends_on_withdrawal
    )
    run_round(expiry)
    run_round(expiry)
    assert erased == [PETRA.id]

    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", 0))
    chain.state = world.state
    run_round(expiry)
    run_round(expiry)
    assert erased[1:] == ([PETRA.id, PAUL.id] if ends_on_withdrawal else [])
