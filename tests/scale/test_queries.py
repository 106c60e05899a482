"""The queries whose tables the simulated region does not fill cost the same at two sizes, also after a migration."""

from functools import partial

import pytest
import sqlalchemy as sa

from consilium.applications.claims.database import schema as claims
from consilium.applications.claims.database.tables import ClaimsTables
from consilium.applications.datasets.database import store as datasets
from consilium.applications.devices.database import alerts, schema as devices
from consilium.applications.prescription.database import deliveries, schema as prescription
from consilium.applications.rewards.database import goals, schema as rewards
from consilium.database import care_plans, filings, versions
from consilium.database.schema import STORES
from consilium.gateway.workflows.oversight import access_search, access_tables
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.gateway.workflows.oversight.flags import Thresholds
from tests.scale.query_steps import add_rows, count_steps, on_sqlite
from tests.support.databases import database as database, database_url as database_url

NOW_MS = 1_800_000_000_000
QUERIES = {
    "expired orders": (
        prescription.SCHEMA,
        prescription.ORDERS,
        {"state": "accepted", "sent_ms": NOW_MS},
        partial(deliveries.sweep, now_ms=NOW_MS),
    ),
    "due goals": (
        rewards.SCHEMA,
        rewards.PARTICIPANTS,
        {"due_ms": NOW_MS + 1},
        partial(goals.due, now_ms=NOW_MS, limit=5),
    ),
    "unfunded payouts": (
        datasets.SCHEMA,
        datasets.PAYMENTS,
        {"is_funded": True},
        partial(datasets.unfunded, limit=5),
    ),
    "patients with plans": (
        care_plans.SCHEMA,
        care_plans.PATIENTS,
        {"has_plan": False},
        lambda transaction: care_plans.with_plans(transaction.database, 0, 5),
    ),
    "open alerts": (devices.SCHEMA, devices.ALERTS, {"state": "closed"}, alerts.open_alerts),
    "payments on one side": (
        claims.SCHEMA,
        claims.PAYMENTS,
        {"is_committed": True},
        lambda transaction: ClaimsTables(transaction).newest_payments("payer", bytes(16), 5),
    ),
}
"""Each query's store and table, the values of the rows that it must skip, and the function that runs it."""

EARLIER_INDEXES = (
    (prescription.SCHEMA, 4, prescription.ORDERS, "sent_ms", {"ix_prescription_orders_state": "state"}),
    (care_plans.SCHEMA, 1, care_plans.PATIENTS, "has_plan", {}),
)
"""A released store's version, the table and column whose indexes have changed since, and their earlier form."""


@on_sqlite
@pytest.mark.parametrize("name", QUERIES)
def test_a_query_does_not_read_the_rows_that_it_leaves_out(database, name):
    schema, table, values, query = QUERIES[name]
    database.prepare(schema)
    step_counts = []
    with database.write() as transaction:
        for numbers in (range(10), range(10, 60)):
            add_rows(transaction, table, numbers, values)
            step_counts.append(count_steps(transaction, query))
    assert 0 < step_counts[0] == step_counts[1]


@on_sqlite
def test_the_changed_charts_are_read_only_up_to_the_limit(database):
    database.prepare(filings.SCHEMA)
    step_counts = []
    with database.write() as transaction:
        for numbers in (range(10), range(10, 60)):
            for number in numbers:
                filings.note(transaction, number.to_bytes(16), filings.FOLLOWED_TYPES, number)
            step_counts.append(
                count_steps(transaction, partial(filings.changed, resource_type="Immunization", limit=5))
            )
    assert 0 < step_counts[0] == step_counts[1]


@pytest.mark.parametrize(("schema", "version", "table", "column", "earlier_indexes"), EARLIER_INDEXES)
def test_a_released_store_gets_the_current_indexes(database, schema, version, table, column, earlier_indexes):
    database.prepare(schema)
    with database.write() as transaction:
        add_rows(transaction, table, range(3), {})
        for index in table.indexes:
            if column in index.columns:
                index.drop(transaction.connection)
        earlier_table = sa.Table(table.name, sa.MetaData(), *map(sa.Column, earlier_indexes.values()))
        for name, indexed_column in earlier_indexes.items():
            sa.Index(name, earlier_table.c[indexed_column]).create(transaction.connection)
        transaction.execute(STORES.update().where(STORES.c.name == schema.name).values(version=version))
    versions.upgrade(database, schema)
    with database.read() as transaction:
        connection = transaction.connection
        stored_indexes = sa.inspect(connection).get_indexes(table.name, connection.schema_for_object(table))
        assert len(transaction.execute(table.select()).all()) == 3
    assert {index["name"]: index["column_names"] for index in stored_indexes} == {
        index.name: index.columns.keys() for index in table.indexes
    }


@on_sqlite
@pytest.mark.parametrize("person", [None, access_search.Person(["01" * 16])])
def test_the_auditors_search_costs_the_same_if_a_reader_opens_more_charts(database, person):
    database.prepare(access_tables.SCHEMA)
    fields = {
        "source": "ledger",
        "time_ms": NOW_MS,
        "records": 5,
        "reader": "01" * 16,
        "institution": "02" * 16,
    }
    fields |= {"purpose": "TREAT", "allowed": True, "bases": ["policy"]}
    search = partial(
        access_search.search, database, range(NOW_MS, NOW_MS + 3_600_000), Thresholds(), 5, person
    )
    step_counts = []
    with database.write() as transaction:
        for numbers in (range(100), range(100, 200)):
            accesses = [Access(id=str(number), patient=f"{number:032x}", **fields) for number in numbers]
            access_tables.add(transaction, [Part(access.id, access, height=1) for access in accesses])
            assert search().total == numbers.stop
            step_counts.append(count_steps(transaction, lambda _: search()))
    assert 0 < step_counts[1] <= step_counts[0] * 1.02
