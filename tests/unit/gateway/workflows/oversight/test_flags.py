"""Each rule flags exactly what it states."""

from typing import Any

import pytest

from consilium.contracts.access.treatment import Relationship
from consilium.gateway.workflows.oversight import access_search, access_tables
from consilium.gateway.workflows.oversight.access_search import Matches
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.gateway.workflows.oversight.event_scan import DAY_MS
from consilium.gateway.workflows.oversight.flags import Thresholds, is_treating, needs_relationship

TODAY_MS = 20_000 * DAY_MS
READER, OTHER, HOSPITAL = (bytes([one]) * 16 for one in (1, 2, 3))


def access(patient: int = 0, days_ago: int = 0, **changes: Any) -> Access:
    fields = {"id": "", "source": "ledger", "time_ms": TODAY_MS - days_ago * DAY_MS + 100, "records": 5}
    fields |= {"reader": READER.hex(), "institution": HOSPITAL.hex(), "patient": f"{patient:032x}"}
    return Access(**fields | {"purpose": "TREAT", "allowed": True, "bases": ["policy"]} | changes)


@pytest.fixture
def search(database):
    """Return a function that stores accesses, as the hospital judges them, and searches today. It keeps nothing."""

    def store_and_search(accesses: list[Access], *relationships: Relationship) -> Matches:
        parts = [Part(str(number), read, height=1) for number, read in enumerate(accesses)]
        for part in parts:
            is_judged = needs_relationship(part.access, HOSPITAL.hex())
            part.is_unrelated = is_judged and not is_treating(part.access, relationships)
        database.prepare(access_tables.SCHEMA)
        with database.write() as transaction:
            access_tables.add(transaction, parts)
            matches = access_search.search(database, range(TODAY_MS, TODAY_MS + DAY_MS), Thresholds(), 100)
            access_tables.discard_blocks(transaction, 1)
        return matches

    return store_and_search


@pytest.fixture
def flags_of(search):
    return lambda accesses: search(accesses).flags


def charts(count: int, days_ago: int = 0) -> list[Access]:
    return [access(one, days_ago) for one in range(count)]


@pytest.mark.parametrize(
    ("today", "earlier", "expected"),
    [
        (9, {}, []),
        (10, {}, [(10, None, 0)]),
        (12, {1: 4, 2: 4, 3: 50}, []),
        (13, {1: 4, 2: 4, 30: 50}, [(13, 4, 3)]),
        (13, {31: 50}, [(13, None, 0)]),
    ],
)
def test_the_volume_rule_compares_distinct_charts_with_the_readers_median(
    flags_of, today, earlier, expected
) -> None:
    history = [one for days_ago, count in earlier.items() for one in charts(count, days_ago)]
    found = flags_of([*history, *charts(today), *charts(today)])
    assert [(one.count, one.usual, one.baseline_days) for one in found] == expected


@pytest.mark.parametrize(
    ("changes", "is_flagged"),
    [
        ({}, False),
        ({"practitioners": [READER]}, False),
        ({"ended_ms": TODAY_MS + 101}, False),
        ({"practitioners": [OTHER]}, True),
        ({"institution": OTHER}, True),
        ({"patient": OTHER}, True),
        ({"begun_ms": TODAY_MS + 101}, True),
        ({"not_after": TODAY_MS + 100}, True),
        ({"ended_ms": TODAY_MS + 100}, True),
    ],
)
def test_an_access_is_flagged_unless_a_relationship_covers_the_reader_at_that_time(
    search, changes, is_flagged
) -> None:
    fields = {"patient": bytes(16), "institution": HOSPITAL, "practitioners": None, "begun_ms": TODAY_MS}
    fields |= {"not_after": TODAY_MS + DAY_MS, "ended_ms": None, "witness": None}
    read = access(bases=["consent"])
    matches = search([read, access(1)], Relationship(**fields | changes))
    found, (read,) = matches.flags, [row for row in matches.accesses if row.patient == read.patient]
    assert [(one.rule, one.count, one.charts) for one in found] == [("relationship", 1, 2)] * is_flagged
    assert read.flags == ["relationship"] * is_flagged


def test_emergencies_guests_and_name_lookups_are_not_flagged(flags_of) -> None:
    lookups = [access(one, source="local", bases=["own-records"], records=1) for one in range(20)]
    assert (
        flags_of([access(bases=["break-glass"]), access(bases=["consent"], institution=""), *lookups]) == []
    )


def test_the_denials_rule_counts_each_day_separately(flags_of) -> None:
    def denials(*days_ago: int) -> list[Access]:
        return [access(0, one, allowed=False, bases=["no-basis"]) for one in days_ago]

    assert flags_of(denials(0, 0, 1, 1, 1)) == []
    assert [(one.rule, one.count) for one in flags_of(denials(0, 0, 0))] == [("denials", 3)]


@pytest.mark.parametrize(
    ("changes", "rules"),
    [({}, []), ({"purpose": "HRESCH"}, ["relationship", "volume"]), ({"allowed": False}, ["denials"])],
)
def test_the_institutions_checks_for_reminders_raise_no_flag(flags_of, changes, rules) -> None:
    checks = [access(patient, reader=HOSPITAL.hex(), bases=["consent"], **changes) for patient in range(20)]
    assert [flag.rule for flag in flags_of(checks)] == rules


def test_another_institutions_reads_are_flagged_by_every_rule_except_the_relationship_rule(flags_of) -> None:
    reads = [access(patient, institution=OTHER.hex(), bases=["consent"]) for patient in range(10)]
    denials = [access(institution=OTHER.hex(), allowed=False, bases=["no-basis"])] * 3
    assert [flag.rule for flag in flags_of([*reads, *denials])] == ["volume", "denials"]
