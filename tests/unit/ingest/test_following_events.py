"""The institution's own plans, patients and orders start and end following, and its orders come back."""

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from consilium.client.operations.records.records import Payload
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.database import care_plans, following, inbox
from consilium.ingest.matching import care_events
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal

NOW = datetime(2026, 6, 10, 12, tzinfo=UTC)
NOW_MS = int(NOW.timestamp() * 1_000)
ADA, LEE, STRANGER, PRACTICE, HOSPITAL, NURSE = (bytes([number]) * 16 for number in range(1, 7))
PLAN = {"resourceType": "CarePlan", "status": "active", "intent": "plan"}
ORDER = {
    "resourceType": "ServiceRequest",
    "status": "active",
    "intent": "order",
    "authoredOn": NOW.isoformat(),
}


def practitioner(ledger_id):
    return {"reference": f"Practitioner/{ledger_id.hex()}"}


class Practice:
    """Writes the versions of one resource."""

    identity = PRACTICE

    def __init__(self, database):
        self.journal, self.database, self.versions = IntakeJournal(database), database, []

    async def states(self, slot, ledger_ids):
        sponsors = {LEE: PRACTICE, STRANGER: HOSPITAL}
        return [SimpleNamespace(sponsor=sponsors.get(ledger_id)) for ledger_id in ledger_ids]

    async def write(self, resource, creator=b"", category=GENERAL):
        record_id = bytes([len(self.versions) + 100]) * 16
        fingerprint = RecordFingerprint(record_id, b"name", b"", b"", 0, b"", resource["resourceType"])
        version = care_events.Version(
            fingerprint, [*self.versions], Payload(json.dumps(resource).encode(), None, (category,))
        )
        self.journal.note_care(ADA, await care_events.with_names(self, [version]), creator, NOW_MS)
        self.versions.append(fingerprint)

    def do(self, work, *arguments):
        with self.database.write() as transaction:
            return work(transaction, *arguments)

    def followers(self):
        return [(one.reason, one.clinician) for one in self.do(following.followers_of, [ADA], NOW_MS)]

    def checks(self):
        return self.do(
            lambda transaction: [
                transaction.unpack(row.value, inbox.Check) for row in transaction.rows_of(inbox.CHECKS, ADA)
            ]
        )


@pytest.fixture
def practice(database):
    return Practice(database)


@pytest.mark.parametrize(
    ("resource", "followers"),
    [
        (PLAN, [("care-plan", b"")]),
        (PLAN | {"author": practitioner(LEE)}, [("care-plan", LEE)]),
        (PLAN | {"period": {"end": "2020-01-01"}}, []),
        (PLAN | {"intent": "proposal"}, []),
        ({"resourceType": "Patient", "generalPractitioner": [practitioner(LEE)]}, [("family-doctor", LEE)]),
        ({"resourceType": "Patient", "generalPractitioner": [practitioner(STRANGER)]}, []),
        ({"resourceType": "Patient", "generalPractitioner": [{"display": "Dr. Lee"}]}, []),
        (
            {
                "resourceType": "Patient",
                "generalPractitioner": [{"reference": f"Organization/{PRACTICE.hex()}"}],
            },
            [("family-doctor", b"")],
        ),
        (ORDER | {"requester": practitioner(LEE)}, [("order", LEE)]),
        (ORDER | {"code": {"coding": [{"code": "3457005"}]}}, [("referral", b"")]),
        (ORDER | {"requester": practitioner(STRANGER)}, []),
        (ORDER | {"authoredOn": "2020-01-01"}, []),
        (ORDER | {"status": "draft"}, []),
    ],
)
async def test_own_records_start_following(practice, resource, followers):
    await practice.write(resource)
    assert practice.followers() == followers


async def test_a_plan_keeps_its_author_until_it_ends_and_the_patients_stop_outlasts_new_versions(practice):
    await practice.write(PLAN, LEE)
    practice.do(following.stop, ADA, NOW_MS)
    await practice.write(PLAN | {"title": "Diabetes"}, NURSE)
    assert practice.followers() == []
    practice.do(following.resume, [ADA])
    assert practice.followers() == [("care-plan", LEE)]
    await practice.write(PLAN | {"status": "completed"})
    assert practice.followers() == []


def test_a_plan_of_an_earlier_release_counts(practice):
    care_plans.change(practice.database, ADA, NOW_MS, has_plan=True)
    assert practice.followers() == [("care-plan", b"")]


@pytest.mark.parametrize(("status", "is_followed"), [("revoked", False), ("completed", True)])
async def test_an_order_comes_back_unless_its_author_ends_it(practice, status, is_followed):
    await practice.write(ORDER | {"priority": "urgent"}, LEE)
    (item,) = practice.do(inbox.of_patient, ADA)
    assert (item.kind, item.state, item.clinician) == ("overdue-order", "waiting", LEE)
    assert item.due_ms == NOW_MS + 3 * DAY_MS
    await practice.write(ORDER | {"status": status}, LEE)
    assert [item.state for item in practice.do(inbox.of_patient, ADA)] == ["done"]
    assert (bool(practice.followers()), practice.checks()) == (is_followed, [])


@pytest.mark.parametrize(
    ("statuses", "states"),
    [
        (["completed"], {"overdue-order": "waiting"}),
        (["revoked"], {"overdue-order": "done", "cancelled": "open"}),
        (["entered-in-error"], {"overdue-order": "done", "cancelled": "open"}),
        (["revoked", "active"], {"overdue-order": "waiting", "cancelled": "open"}),
    ],
)
async def test_a_system_cannot_end_an_order_without_its_author_knowing(practice, statuses, states):
    await practice.write(ORDER, LEE)
    for status in statuses:
        await practice.write(ORDER | {"status": status})
    items = practice.do(inbox.of_patient, ADA)
    assert {item.kind: item.state for item in items} == states
    assert ({item.clinician for item in items}, practice.followers()) == ({LEE}, [("order", LEE)])


async def test_identical_orders_without_an_id_all_await_their_results(practice):
    record_ids = [bytes([number]) * 16 for number in (101, 102, 103)]
    payload = Payload(json.dumps(ORDER).encode(), None, (GENERAL,))
    versions = [
        care_events.Version(
            RecordFingerprint(record_id, b"same content", b"", b"", 0, b"", "ServiceRequest"), [], payload
        )
        for record_id in record_ids
    ]
    practice.journal.note_care(ADA, versions, LEE, NOW_MS)
    followers = practice.do(following.followers_of, [ADA], NOW_MS)
    references = {reference for follower in followers for reference in follower.references}
    assert references == {f"ServiceRequest/{record_id.hex()}" for record_id in record_ids}


async def test_a_sensitive_order_asks_for_access_once(practice):
    await practice.write(ORDER, LEE, RESTRICTED)
    await practice.write(ORDER | {"priority": "stat"}, LEE, RESTRICTED)
    assert [check.asks_access for check in practice.checks()] == [True]


@pytest.mark.parametrize(("flag", "check_count"), [("LL", 1), ("L", 0)])
async def test_a_critical_result_is_checked_although_nobody_follows(practice, flag, check_count):
    component = {"interpretation": [{"coding": [{"code": flag}]}]}
    await practice.write({"resourceType": "Observation", "status": "final", "component": [component]})
    assert len(practice.checks()) == check_count
