"""A care relationship covers the staff for a limited time, and no later report changes its past."""

import msgspec
from hypothesis import given, strategies as st

from consilium.client.rpc.disclosure_log import NamedCare, StaffRead
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import care_relationships, staff_reads
from consilium.database.care_relationships import AFTER_CARE_MS, BEFORE_CARE_MS, SCHEMA, Care, updated

ADA, LEE, RITA, RECORD = (letter * 16 for letter in (b"a", b"l", b"r", b"e"))
NOW_MS = 20_000 * DAY_MS


def test_a_booking_covers_the_days_around_it():
    start_ms = NOW_MS + 10 * DAY_MS
    relationship = updated(None, Care("booking", start_ms, start_ms + 1), NOW_MS)
    offsets_ms = (-BEFORE_CARE_MS - 1, -BEFORE_CARE_MS, AFTER_CARE_MS, AFTER_CARE_MS + 1)
    assert [relationship.covers(LEE, start_ms + offset) for offset in offsets_ms] == [
        False,
        True,
        True,
        False,
    ]


def test_a_reader_cannot_start_or_extend_her_own_relationship():
    booked = updated(None, Care("booking", NOW_MS, NOW_MS, creators=(LEE,)), NOW_MS)
    assert (booked.covers(LEE, NOW_MS), booked.covers(RITA, NOW_MS)) == (False, True)
    arrived = updated(booked, Care("visit", NOW_MS, creators=(RITA,)), NOW_MS + 1)
    assert (arrived.covers(LEE, NOW_MS), arrived.covers(LEE, NOW_MS + 1)) == (False, True)
    extended = updated(arrived, Care("admission", NOW_MS, creators=(LEE,)), NOW_MS + 2)
    assert [extended.covers(LEE, NOW_MS + days * DAY_MS) for days in (1, 40)] == [True, False]


DAYS = st.integers(-40, 60).map(lambda days: NOW_MS + days * DAY_MS)
REPORTS = st.none() | st.builds(
    Care, st.just("visit"), st.none() | DAYS, st.none() | DAYS, st.booleans(), st.sampled_from([(), (LEE,)])
)


@given(st.lists(st.tuples(st.integers(0, 9), REPORTS), max_size=6))
def test_no_report_changes_the_past_and_a_cancellation_leaves_no_future(reports):
    relationship, now_ms = None, NOW_MS

    def covered_days(from_ms, until_ms):
        times_ms = range(from_ms, until_ms, DAY_MS)
        return [time_ms for time_ms in times_ms if relationship and relationship.covers(LEE, time_ms)]

    for wait_days, care in reports:
        now_ms += wait_days * DAY_MS
        past = covered_days(NOW_MS - 9 * DAY_MS, now_ms)
        relationship = updated(relationship, care, now_ms)
        assert covered_days(NOW_MS - 9 * DAY_MS, now_ms) == past
        assert care or not covered_days(now_ms, now_ms + 200 * DAY_MS)


def test_the_erasure_of_the_visits_record_or_of_the_patient_deletes_the_relationship(database):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for name in ("erased", "kept"):
            care_relationships.note(transaction, ADA, name, Care("visit", NOW_MS), NOW_MS)
        care_relationships.link_record(transaction, ADA, "erased", RECORD, is_sensitive=True)
        care_relationships.erase_copies(transaction, ADA, RECORD.__eq__)
        assert len(care_relationships.of_patients(transaction, [ADA], NOW_MS)[ADA]) == 1
        assert care_relationships.of_patients(transaction, [ADA], NOW_MS + 40 * DAY_MS) == {ADA: []}
    assert database.erase(ADA, [SCHEMA]) == 1


def test_a_log_entry_names_the_care_without_storing_it():
    read = StaffRead(NOW_MS, LEE.hex(), "", "", "TREAT", "chart")
    visit = updated(None, Care("visit", NOW_MS), NOW_MS)
    assert staff_reads.with_care(read, [visit]).care == NamedCare("visit", NOW_MS)
    assert "care" not in msgspec.to_builtins(staff_reads.with_care(read, []))
