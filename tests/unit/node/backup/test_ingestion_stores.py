"""A restore brings back the review queue, and does not bring back what an erasure has deleted."""

import pytest

from consilium.database.registry import built_in_schemas
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.schema import LISTS
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.items import Decision, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from tests.unit.ingest.review.review_store_fixtures import (
    INES,
    NORA,
    enrol,
    finding,
    number,
    stored_originals,
)

pytestmark = pytest.mark.integration


@pytest.fixture
def hospital(institution):
    institution.schemas[:] = built_in_schemas()
    enrol(institution.database, NORA, "4711")
    return institution


def contents(database):
    queue = ReviewQueue(database)
    return [(one, queue.original(one.number), queue.original(one.number, 1)) for one in queue.page(None)]


def lists_of(database):
    return PatientListStore(database, IntakeJournal(database), ["urn:mrn"])


@pytest.mark.extended
def test_the_backup_and_the_journal_restore_review_items_and_decisions(hospital):
    queue = ReviewQueue(hospital.database)
    queue.hold(finding(b"unchanged", accounts=[NORA]))
    decided = queue.hold(finding(b"decided", accounts=[NORA]))
    hospital.back_up()
    queue.decide(decided, Decision("assign", "ann", "", 1), assigned=INES, edited=b"edited")
    queue.decide(decided, Decision("discard", "ann", "", 2), state=State.DISCARDED)
    last = queue.hold(finding(b"new", identifiers=[number("5120")]))
    expected = contents(hospital.database)
    hospital.ship()

    assert hospital.lose_and_restore()["lost_changes"] == {}
    assert contents(hospital.database) == expected
    assert ReviewQueue(hospital.database).hold(finding(b"next")) == last + 1


@pytest.mark.extended
def test_an_erasure_after_the_backup_removes_rows_linked_only_by_record_number(hospital):
    database = hospital.database
    ReviewQueue(database).hold(finding(identifiers=[number("5120")]))
    lists_of(database).save(
        "List", "ward", {"id": "ward", "entry": [{"item": {"identifier": number("5120")[0]}}]}
    )
    (original,) = stored_originals(database)
    enrol(database, INES, "5120")
    hospital.back_up()
    database.erase(INES, hospital.schemas)
    hospital.ship()

    report = hospital.lose_and_restore()
    hospital.database.erase(INES, hospital.schemas)  # The node does this when it has caught up.

    assert lists_of(hospital.database).read("List", "ward") == {"id": "ward"}
    assert contents(hospital.database) == []
    with hospital.database.read() as transaction, pytest.raises(Refused, match=r"database\.erased"):
        transaction.decrypt(original)
    assert (report["journal"]["complete"], report["lost_changes"]) == (True, {})
    hospital.back_up()


@pytest.mark.extended
def test_a_restore_keeps_the_deletion_of_a_fhir_list(hospital):
    lists_of(hospital.database).save("List", "ward", {"id": "ward"})
    hospital.back_up()
    lists_of(hospital.database).remove("List", "ward")
    hospital.ship()
    assert hospital.lose_and_restore()["lost_changes"] == {}
    with hospital.database.read() as transaction:
        assert transaction.execute(LISTS.select()).all() == []
