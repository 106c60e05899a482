"""A backup and its journal restore the applications' stores."""

from datetime import date
from importlib import import_module

import pytest

from consilium.appkit.cli.idempotency_entry import OutboxEntry
from consilium.appkit.cli.idempotency_table import EntryRow
from consilium.applications.claims.database.schema import (
    DRAFTS as DRAFT_CLAIMS,
    INTERCHANGES,
    PATIENT_PAYMENTS,
    QUEUE,
    SHARED_CARDS,
)
from consilium.applications.claims.tests import store_fixtures as claims
from consilium.applications.prescription.database.schema import (
    BOOKMARKS,
    DELIVERIES,
    DRAFTS,
    ORDERS,
    RESTRICTIONS,
)
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.tests import slip_store_fixtures as prescription
from consilium.applications.questions.database.aggregations import AggregationTables
from consilium.applications.questions.database.tables import AnswerTables
from consilium.applications.questions.database.values import SavedRound, UsedRow
from consilium.applications.questions.tests import store_fixtures as questions
from consilium.applications.recovery import database as invitations
from consilium.applications.rewards.database import goals as reward_goals
from consilium.applications.rewards.database.schema import SCHEMA as REWARDS
from consilium.applications.rewards.model.goals import Offer, Participant
from consilium.applications.trials.tests import store_fixtures as trials

pytestmark = pytest.mark.integration

SCHEMAS = [claims.SCHEMA, prescription.SCHEMA, questions.SCHEMA, trials.SCHEMA, REWARDS]


def fill(database):
    claims.write_earlier_file(database.folder / "claims.sqlite")
    questions.write_earlier_files(database.folder / "questions", questions.PATIENTS[:3])
    trials.write_earlier_file(database.folder / "trials" / "south.book")
    for schema in SCHEMAS:
        database.prepare(schema, import_module(schema.legacy).paths(database.config))
    with database.write() as transaction:
        EntryRow(transaction, REWARDS, "key").put(OutboxEntry(b"transaction", ()), 1_800_000_000.25)
        reward_goals.put_offer(transaction, Offer(b"programme", ("adherence",)))
        reward_goals.put(transaction, Participant(prescription.ADA, b"secret"))
        AnswerTables(transaction).save_used_values(b"table", {questions.PATIENTS[0]: {"weight": 70}})
        aggregations = AggregationTables(transaction)
        aggregations.put_rows(b"table", {questions.PATIENTS[0]: UsedRow({"weight": 70})})
        aggregations.add_participation(b"aggregation", b"secret")
        aggregations.add_round(b"aggregation", 0, SavedRound(b"", b"vector"))
        for patient in (None, prescription.ADA):
            slip = slips.new()
            prescription.SlipTables(transaction).put(slip, prescription.SavedSlip(code=slip.code), patient)
        owner = database.patient_ref(prescription.ADA)
        row, value = {"key": b"key", "patient": owner}, transaction.encrypt(owner, b"value")
        transaction.insert(
            QUEUE, row | {"sequence": 1, "coverage": b"c", "is_rejected": False, "entry": value}
        )
        transaction.insert(DRAFT_CLAIMS, row | {"sequence": 1, "is_open": True, "draft": value})
        transaction.insert(SHARED_CARDS, row | {"is_pending": True, "card": value})
        transaction.insert(PATIENT_PAYMENTS, row | {"coverage": b"c", "payment": value})
        transaction.insert(INTERCHANGES, {"key": b"key", "control_number": 1, "time_ms": 1})
        transaction.insert(DRAFTS, row | {"waits_for": b"doctor", "until_ms": 1, "draft": value})
        transaction.insert(DELIVERIES, row | {"until_ms": 1, "delivery": value})
        transaction.insert(RESTRICTIONS, row | {"due_ms": 1, "value": value})
        transaction.insert(BOOKMARKS, {"name": "corrections", "bookmark": "1.0"})
        transaction.insert(ORDERS, row | {"state": "sent", "sent_ms": 1, "details": value})


def rows(database, tables):
    with database.read() as transaction:
        return {
            table.name: [tuple(row) for page in transaction.pages(table) for row in page] for table in tables
        }


@pytest.mark.extended
@pytest.mark.parametrize("source", ["backup", "journal"])
def test_every_row_of_the_application_stores_is_restored(institution, source):
    institution.schemas += SCHEMAS
    if source == "journal":
        institution.back_up()
    fill(institution.database)
    (institution.back_up if source == "backup" else institution.ship)()
    tables = [
        one for schema in SCHEMAS for one in schema.tables if source == "backup" or one.info["journaled"]
    ]
    expected = rows(institution.database, tables)
    assert [name for name, found in expected.items() if not found] == []
    institution.lose_and_restore()
    assert rows(institution.database, tables) == expected


def test_neither_the_backup_nor_the_journal_revives_an_invitation(institution):
    institution.schemas += [invitations.SCHEMA]
    institution.database.prepare(invitations.SCHEMA)
    for patient, save in ((bytes(16), institution.back_up), (bytes(range(16)), institution.ship)):
        with institution.database.write() as transaction:
            invitation = invitations.Invitation(patient, "Ada", date(1980, 5, 17), 2**62, False, 0)
            invitations.put(transaction, patient.hex(), invitation)
        save()
    assert len(rows(institution.database, invitations.SCHEMA.tables)["recovery_invitations"]) == 2
    institution.lose_and_restore()
    assert rows(institution.database, invitations.SCHEMA.tables) == {"recovery_invitations": []}
