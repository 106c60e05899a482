"""The age of the oldest critical result that no one has acknowledged."""

import pytest

from consilium.database import inbox, queued_patients
from consilium.gateway.shared.core import backlog_metrics
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from tests.scale.query_steps import add_rows, count_steps, on_sqlite
from tests.support.databases import database as database, database_url as database_url

NOW_MS = 1_800_000_000_000
PATIENT, DOCTOR = b"p" * 16, b"d" * 16


def add_result(transaction, name, age_s, *, is_critical=True, **fields):
    parts = (inbox.Part("Potassium", is_critical=is_critical),)
    inbox.add(transaction, inbox.Item(PATIENT, name, "result", parts, **fields), NOW_MS - age_s * 1_000)


@pytest.mark.integration
async def test_the_gauge_follows_the_oldest_unacknowledged_critical_result(database, monkeypatch):
    monkeypatch.setattr(backlog_metrics, "wall_ms", lambda: NOW_MS)
    metrics = BacklogMetrics(database)

    async def age_s():
        await metrics.refresh()
        return metrics.registry.get_sample_value("consilium_inbox_oldest_critical_seconds")

    assert await age_s() == 0
    for schema in (inbox.SCHEMA, queued_patients.SCHEMA):
        database.prepare(schema)
    with database.write() as transaction:
        add_result(transaction, "normal", 900, is_critical=False)
        add_result(transaction, "with the orderer", 800, due_ms=NOW_MS + 1)
        add_result(transaction, "with a clinician", 400, clinician=DOCTOR)
        add_result(transaction, "with a team", 300, team="ward")
        add_result(transaction, "with everyone", 200)
        queued_patients.note_accepted(transaction, [(b"q" * 16, queued_patients.LIVE)], NOW_MS - 700_000)
        queued_patients.note_accepted(transaction, [(PATIENT, queued_patients.CRITICAL)], NOW_MS - 100_000)
    for name, expected_age_s in (("with a clinician", 400), ("with a team", 300), ("with everyone", 200)):
        assert await age_s() == expected_age_s
        with database.write() as transaction:
            inbox.close(transaction, PATIENT, name, NOW_MS, DOCTOR)
    assert await age_s() == 100
    with database.write() as transaction:
        queued_patients.note_handled(transaction, PATIENT, 1, None)
    assert await age_s() == 0


@on_sqlite
def test_finding_the_oldest_critical_item_costs_the_same_in_a_full_inbox(database):
    database.prepare(inbox.SCHEMA)
    critical_position = inbox.position_of(NOW_MS, is_critical=True)
    columns = [
        {"state": state, "team": team, "position": position}
        for state in ("open", "done")
        for team in (None, "ward")
        for position in (NOW_MS, critical_position)
    ]
    step_counts = []
    with database.write() as transaction:
        for first_number, row_count in ((0, 2), (1_000, 30)):
            for index, values in enumerate(columns):
                start = first_number + index * row_count
                add_rows(transaction, inbox.ITEMS, range(start, start + row_count), values)
            step_counts.append(count_steps(transaction, inbox.oldest_critical_ms))
        assert inbox.oldest_critical_ms(transaction) == NOW_MS
    assert step_counts[0] == step_counts[1]
