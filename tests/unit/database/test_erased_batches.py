"""A job that stores many patients' rows drops an erased patient's, and keeps the others."""

import pytest
import sqlalchemy as sa

from consilium.applications.datasets.database import store as datasets
from consilium.applications.questions.database import schema as questions
from consilium.applications.questions.database.tables import AnswerTables
from consilium.applications.trials.database import schema as trials
from consilium.applications.trials.database.tables import LogTables
from consilium.applications.trials.database.values import Person, SavedInvitation
from consilium.gateway.protocols.audit import log
from consilium.gateway.workflows.staff import draft_store, handovers
from consilium.ledger.errors import Refused

ADA, BEA = b"a" * 16, b"b" * 16


def add_sale(transaction):
    datasets.add_members(transaction, b"order", [ADA, BEA])


def add_table(transaction):
    AnswerTables(transaction).save_table(b"table", "plain", b"digest", [ADA, BEA])


def add_used_values(transaction):
    AnswerTables(transaction).save_used_values(b"table", {ADA: {"age": 1}, BEA: {"age": 2}})


def add_invitation(transaction):
    invitation = SavedInvitation(invitation=b"id", call=b"call", sealed=b"sealed", people=[ADA, BEA])
    LogTables(transaction, b"log").add_invitation(invitation)


@pytest.mark.parametrize(
    ("schema", "table", "write"),
    [
        (datasets.SCHEMA, datasets.MEMBERS, add_sale),
        (questions.SCHEMA, questions.MEMBERS, add_table),
        (questions.SCHEMA, questions.USED_VALUES, add_used_values),
        (trials.SCHEMA, trials.RECIPIENTS, add_invitation),
    ],
)
def test_a_batch_keeps_the_other_patients_rows(database, schema, table, write):
    database.erase(ADA, [schema])
    with database.write() as transaction:
        write(transaction)
        assert transaction.execute(sa.select(table.c.patient)).scalars().all() == [database.patient_ref(BEA)]


def test_a_trial_refuses_a_participants_name_if_her_account_is_erased(database):
    database.erase(ADA, [trials.SCHEMA])
    with pytest.raises(Refused, match=r"database\.erased"), database.write() as transaction:
        LogTables(transaction, b"log").add_person(Person(participant=b"pseudonym", name="Ada", patient=ADA))


def test_the_audit_log_keeps_a_later_event_without_the_erased_patient(database):
    def event_about(patient):
        reference = {"identifier": {"value": patient.hex()}}
        return {
            "id": f"event-{patient[0]}",
            "recorded": "2026-01-01T00:00:00Z",
            "source": {"observer": {"identifier": {"value": "00"}}},
            "agent": [{"requestor": True, "who": reference}],
            "entity": [{"role": {"code": "1"}, "what": reference}],
        }

    audit_log, events = log.AuditLog(database), [event_about(ADA), event_about(BEA)]
    database.erase(ADA, [log.SCHEMA])
    audit_log.add(events)
    anonymous_event, other_event = (audit_log.find(event["id"]) for event in events)
    assert (anonymous_event["recorded"], other_event) == (events[0]["recorded"], events[1])
    assert ADA.hex() not in str(anonymous_event)


def test_a_handover_keeps_the_other_patients_notes(database):
    store, giver, taker = handovers.Handovers(database), b"g" * 16, b"t" * 16
    notes = [handovers.Line(patient.hex(), "Name", "Check the drain.") for patient in (ADA, BEA)]
    database.erase(ADA, [handovers.SCHEMA])
    handover, repeated = (
        store.give(giver, handovers.HandoverRequest(taker.hex(), notes), 0) for _ in range(2)
    )
    assert (handover.lines, repeated, store.of(taker)) == (notes[1:], handover, [handover])
    assert database.keys.of_patient(database.patient_ref(ADA)) is None
    with pytest.raises(Refused, match=r"database\.erased"):
        store.give(giver, handovers.HandoverRequest(taker.hex(), notes[:1]), 0)


def test_a_refused_draft_about_several_patients_creates_no_key(database):
    store = draft_store.DraftStore(database, "draft", draft_store.Limits(60, 1_000, 1, 1))
    database.erase(ADA, [draft_store.SCHEMA])
    with pytest.raises(Refused, match=r"database\.erased"):
        store.put(b"d" * 16, "handover", f'["{ADA.hex()}", "{BEA.hex()}"]'.encode())
    assert database.keys.of_patient(database.patient_ref(ADA)) is None
