"""A create needs one commit and a few statements, and none of them reads more rows as the database grows."""

from __future__ import annotations

import pytest
import sqlalchemy as sa

from consilium.gateway.protocols.writes import validation
from consilium.gateway.protocols.writes.schema import VERSIONS
from consilium.ingest.queue import splitter
from consilium.ingest.queue.tables import PARTS
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.writes.desk import entry
from tests.unit.gateway.protocols.writes.own_ids_fixtures import desk as desk

pytestmark = pytest.mark.integration

STATEMENTS_MAX = 22


async def test_a_create_commits_once_and_uses_selective_indexes(desk):
    await desk.send("POST", "Observation", desk.pulse(60), 201)
    statements, plans = [], []

    @sa.event.listens_for(desk.writes.store.database.backend.engine, "before_cursor_execute")
    def explain(connection, cursor, statement, parameters, context, is_many):
        statements.append(statement)
        if statement.startswith("SELECT"):
            plans.extend(
                row[-1] for row in cursor.execute(f"EXPLAIN QUERY PLAN {statement}", parameters).fetchall()
            )

    await desk.send("POST", "Observation", desk.pulse(61), 201)
    assert statements.count("BEGIN IMMEDIATE") == 1
    assert (
        sum(statement.startswith(("SELECT", "INSERT", "UPDATE")) for statement in statements)
        <= STATEMENTS_MAX
    )
    assert not [plan for plan in plans if "ix_writes_names_sender" in plan]
    scanned_tables = {plan.split()[1] for plan in plans if plan.startswith("SCAN")}
    assert scanned_tables <= {"CONSTANT", "database_identity", "queue_totals"}


async def test_a_create_whose_version_cannot_be_stored_is_not_queued(desk, monkeypatch):
    def fail(effects):
        raise Refused("database.unreachable")

    def row_counts():
        with desk.writes.store.database.read() as transaction:
            return [len(transaction.execute(table.select()).all()) for table in (PARTS, VERSIONS)]

    with monkeypatch.context() as patch:
        patch.setattr(desk.writes.store, "save", fail)
        await desk.send("POST", "Observation", desk.pulse(61), 503)
    assert row_counts() == [0, 0]
    for _ in range(2):
        await desk.send("POST", "Observation", desk.pulse(61), 201)
    assert row_counts() == [1, 1]


async def test_a_transaction_validates_each_resource_once_and_assembles_none(desk, monkeypatch):
    validated_resources, check = [], validation.check

    def counting_check(resource):
        validated_resources.append(resource)
        return check(resource)

    for module in (validation, splitter):
        monkeypatch.setattr(module, "check", counting_check)
    with monkeypatch.context() as patch:
        patch.setattr(desk.writes, "entry_of", pytest.fail)
        entries = [entry("POST", "Observation", desk.pulse(beats)) for beats in range(20)]
        response = await desk.bundle("transaction", *entries)
    assert len(validated_resources) == 20
    location = response["entry"][7]["response"]["location"]
    assert (await desk.endpoint.get(location))["valueInteger"] == 7
