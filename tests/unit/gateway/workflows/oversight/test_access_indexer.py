"""The auditor's tables count each access once, whatever crashes, competes, is restored or is erased.

A stand-in node serves generated events and log entries. Everything after the RPC is the product's code.
"""

import asyncio
import bisect
from datetime import date
from types import SimpleNamespace
from unittest import mock

import pytest

from consilium.appkit import Request
from consilium.client.rpc import BEFORE_ALL, Cursor, EventAt
from consilium.client.rpc.local_access_log import READING_VERSION, OwnReading
from consilium.client.rpc.readings import ReadsPage
from consilium.contracts.access import accounting
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import care_relationships
from consilium.database.jobs import failed_items
from consilium.gateway.workflows.oversight import (
    access_indexer,
    access_search,
    access_tables,
    audit,
    audit_export,
)
from consilium.gateway.workflows.oversight.access_indexer import AccessIndexer
from consilium.gateway.workflows.oversight.access_search import Person
from consilium.gateway.workflows.oversight.flags import Thresholds
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event

MONDAY, SUNDAY = date(2026, 1, 5), date(2026, 1, 11)
START_MS = (MONDAY - date(1970, 1, 1)).days * DAY_MS
WEEK = range(START_MS, START_MS + 7 * DAY_MS)
HOSPITAL, LEE, ADA, BEN = (bytes([number]) * 16 for number in range(1, 5))


class Node:
    """A node with one event in each block, and a log of local reads."""

    def __init__(self):
        self.blocks, self.log, self.recoveries = [], [], []
        self.base_height, self.time_ms, self.page_entries, self._request_count = 0, START_MS, 1_000, 0

    def _emit(self, kind, data, patient):
        self._request_count += 1
        request = self._request_count.to_bytes(32, "big")
        event = Event(
            kind=kind.name,
            subjects=[patient],
            data=codec.encode(data),
            transaction=request,
            operation=0,
            time_ms=self.time_ms,
        )
        self.blocks.append(EventAt(Cursor(len(self.blocks) + 1, 0), event))
        return request

    def decide(self, patient, reader=LEE, basis="consent"):
        line = accounting.AccessLine(0, bytes(16), [], 250, True, basis, None, 0)
        decision = accounting.AccessDecided(patient, reader, HOSPITAL, None, False, "TREAT", 1, [line])
        return self._emit(accounting.DECIDED, decision, patient)

    def release(self, patient, request, count):
        fields = (patient, 1, HOSPITAL, LEE, HOSPITAL, request, 0, 0, bytes(16), [], count, self.time_ms)
        self._emit(accounting.RELEASED, accounting.RecordsReleased(*fields), patient)

    def read_locally(self, patient):
        position = (READING_VERSION, HOSPITAL, len(self.log) + 1, bytes(32), patient, 1)
        request = (LEE, bytes(32), "TREAT", [ADA, BEN], self.time_ms, bytes(32), bytes(64), bytes(32))
        self.log.append(OwnReading(*position, *request))

    def recover(self, height):
        del self.blocks[height:]
        self.recoveries.append({"generation": len(self.recoveries) + 1, "height": height})

    async def status(self):
        return {
            "height": len(self.blocks),
            "tip_is_empty": False,
            "clock": {"time_ms": self.time_ms},
            "validators": [],
            "sync": {"base_height": self.base_height},
            "recovery": {"lost_after": self.recoveries},
        }

    async def certified_height(self, _=0):
        return len(self.blocks)

    async def block(self, _):
        return SimpleNamespace(transactions=[b""])

    async def events(self, after=BEFORE_ALL, limit=1_000, kinds=None, subject=None):
        if subject is not None:  # This ledger has no treatment attestations.
            return []
        start = bisect.bisect(self.blocks, after, key=lambda event_at: event_at.cursor)
        return self.blocks[start : start + limit]

    async def ask(self, _method, params, _result_type, *, privileged):
        entries = self.log[params["after"] :]
        entries = [entry for entry in entries if entry.read_ms >= params["since_ms"]][: self.page_entries]
        next_sequence = entries[-1].sequence if len(entries) == self.page_entries else None
        return ReadsPage([codec.encode(entry) for entry in entries], next_sequence, 0)


@pytest.fixture
def node():
    return Node()


@pytest.fixture
def indexer(node, database):
    session = SimpleNamespace(rpc=node, identity=HOSPITAL, clock_ms=START_MS)
    return AccessIndexer(session, database, mock.AsyncMock(return_value=set()))


def search(database, **filters):
    return access_search.search(database, WEEK, Thresholds(), 100, **filters)


def flag_counts(database):
    return [(flag.rule, flag.count) for flag in search(database).flags]


def numbered_id(number):
    return number.to_bytes(16, "little")


async def test_twenty_decisions_are_one_row_and_a_later_opening_is_another(node, indexer, database):
    requests = []
    for _ in range(20):
        requests.append(node.decide(ADA))
        node.time_ms += 1_000
        await indexer.run()
    node.time_ms += DAY_MS
    for request in requests:
        node.release(ADA, request, 250)
        node.release(ADA, request, 100)
    node.decide(ADA)
    await indexer.run()
    rows = search(database).accesses
    assert [(row.records, row.released) for row in rows] == [(250, 0), (5_000, 5_000)]


async def test_competing_gateways_and_a_crash_count_each_entry_once(node, indexer, database, monkeypatch):
    monkeypatch.setattr(access_indexer, "BATCH_EVENTS", 2)
    node.page_entries = 3
    for number in range(6):
        node.decide(numbered_id(number % 3))
        node.read_locally(numbered_id(number % 3))
    await indexer.add_events()
    failure = mock.patch.object(access_tables, "_update_days", side_effect=Refused("database.locked"))
    with failure, pytest.raises(Refused):
        await indexer.run()
    other_gateway = AccessIndexer(indexer.session, database, indexer.linked_accounts)
    await asyncio.gather(indexer.run(), other_gateway.run())
    rows = sorted((row.source, row.records) for row in search(database).accesses)
    assert rows == [("ledger", 500)] * 3 + [("local", 2)] * 3
    assert flag_counts(database) == [("relationship", 3)]


async def test_a_recovery_removes_the_discarded_decisions_and_their_flags(node, indexer, database):
    node.decide(ADA)
    node.decide(ADA)
    node.decide(BEN)
    node.read_locally(ADA)
    await indexer.run()
    assert flag_counts(database) == [("relationship", 2)]
    node.recover(1)
    node.decide(numbered_id(9), basis="policy")
    await indexer.run()
    rows = {(row.source, row.patient, row.records) for row in search(database).accesses}
    assert rows == {
        ("ledger", ADA.hex(), 250),
        ("local", ADA.hex(), 2),
        ("ledger", numbered_id(9).hex(), 250),
    }
    assert flag_counts(database) == [("relationship", 1)]


async def test_a_restored_log_that_reuses_its_numbers_loses_no_read(node, indexer, database):
    node.read_locally(ADA)
    node.read_locally(BEN)
    await indexer.run()
    del node.log[1:]
    node.time_ms += 1_000
    node.read_locally(numbered_id(9))
    await indexer.run()
    assert sorted(row.id for row in search(database).accesses) == ["local-1", "local-2", "local-2"]
    selected, _ = access_search.select(database, ["local-1", "local-2"], WEEK, Thresholds())
    rows, reads = audit_export.rows_of(selected)
    assert [len(reads[row.id]) for row in rows] == [1, 1, 1]
    assert len(reads) == 3


async def test_tables_that_a_restore_has_set_back_are_filled_again(node, indexer, database):
    tables = access_tables.SCHEMA.tables
    # A restore returns all of these tables to the time of the backup.
    assert all(table.info["backed_up"] and not table.info["journaled"] for table in tables)
    node.decide(ADA)
    node.read_locally(ADA)
    await indexer.run()
    with database.read() as transaction:
        backup = {table: [row._asdict() for row in transaction.execute(table.select())] for table in tables}
    for patient in (ADA, BEN):
        node.decide(patient)
        node.read_locally(patient)
    await indexer.run()
    expected = search(database)
    with database.write() as transaction:
        for table, rows in backup.items():
            transaction.execute(table.delete())
            transaction.insert(table, rows)
    await indexer.run()
    assert (search(database), expected.total) == (expected, 4)


async def test_an_erasure_deletes_a_patients_rows_and_later_events_do_not_bring_them_back(
    node, indexer, database
):
    node.decide(ADA)
    node.read_locally(ADA)
    await indexer.run()
    with database.read() as transaction:
        stored = repr([transaction.execute(table.select()).all() for table in access_tables.SCHEMA.tables])
    assert not any(text in stored for text in (ADA.hex(), repr(ADA)[2:-1], LEE.hex(), "TREAT"))
    assert database.erase(ADA, [access_tables.SCHEMA]) == 4
    assert (search(database).total, flag_counts(database)) == (0, [("relationship", 1)])
    node.decide(ADA)
    node.decide(BEN)
    await indexer.run()
    assert [row.patient for row in search(database).accesses] == [BEN.hex()]


async def test_the_stored_totals_follow_new_accesses_recoveries_and_erasures(node, indexer, database):
    def totals():
        people = (None, Person([LEE.hex()]), Person([BEN.hex()]))
        return [access_search.search(database, WEEK, Thresholds(), 0, person).total for person in people]

    node.decide(ADA)
    await indexer.run()
    node.decide(BEN)
    await indexer.run()
    assert totals() == [2, 2, 0]
    node.recover(1)
    await indexer.run()
    assert totals() == [1, 1, 0]
    for _ in range(2):
        database.erase(ADA, [access_tables.SCHEMA])
        assert totals() == [0, 0, 0]
    with database.read() as transaction:
        assert not transaction.execute(access_tables.TOTALS.select()).all()


async def test_a_later_access_on_the_same_day_keeps_the_counts_of_an_erased_patient(node, indexer, database):
    node.decide(ADA)
    await indexer.run()
    database.erase(ADA, [access_tables.SCHEMA])
    node.decide(BEN)
    await indexer.run()
    assert flag_counts(database) == [("relationship", 2)]
    node.recover(1)
    await indexer.run()
    assert flag_counts(database) == [("relationship", 1)]


async def test_a_care_relationship_of_a_linked_account_prevents_the_flag(node, indexer, database):
    database.prepare(care_relationships.SCHEMA)
    with database.write() as transaction:
        care_relationships.note(
            transaction, BEN, "visit", care_relationships.Care("visit", START_MS), START_MS
        )
    indexer.linked_accounts = mock.AsyncMock(side_effect=lambda account: {BEN} if account == ADA else set())
    for patient in (ADA, BEN, numbered_id(9)):
        node.decide(patient)
    await indexer.run()
    assert [row.patient for row in search(database).accesses if row.flags] == [numbered_id(9).hex()]


async def test_an_earlier_day_that_arrives_late_corrects_the_baseline(node, indexer, database):
    for number in range(10):
        node.read_locally(numbered_id(number))
    node.time_ms += DAY_MS
    for number in range(10):
        node.decide(numbered_id(number), basis="policy")
    await indexer.add_events()
    assert flag_counts(database) == [("volume", 10)]
    await indexer.run()
    assert {flag.day_ms for flag in search(database).flags} == {START_MS}


async def test_a_node_from_a_snapshot_reports_the_time_before_it_as_a_gap(node, indexer):
    node.decide(ADA)
    node.base_height, node.time_ms = 1, START_MS + DAY_MS + 1
    node.decide(BEN)
    assert await indexer.catch_up(WEEK) == ["ledger", "baseline"]
    assert await indexer.catch_up(range(START_MS + 2 * DAY_MS, WEEK.stop)) == ["baseline"]


async def test_a_node_that_is_behind_the_tables_gives_a_gap_and_no_error(node, indexer, database):
    node.decide(ADA)
    await indexer.run()
    node.certified_height = mock.AsyncMock(side_effect=[1, Refused("rpc.behind")])
    assert {"ledger", "filling"} <= set(await indexer.catch_up(WEEK))
    assert search(database).total == 1


async def test_a_search_finds_a_reader_by_the_beginning_of_the_id(node, indexer, database):
    similar_reader = LEE[:4] + bytes(12)
    node.decide(ADA)
    node.decide(ADA, similar_reader)
    await indexer.run()
    for digit_count, expected_count in ((7, 0), (8, 2), (10, 1), (32, 1)):
        matches = search(database, person=Person(digits=LEE.hex()[:digit_count]))
        assert (matches.total, matches.flags_total) == (expected_count, expected_count)


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.timeout(900)
async def test_the_auditor_finds_the_last_of_100_000_accesses_in_a_week_with_its_flag(
    node, indexer, database
):
    access_count = 100_000
    for number in range(access_count - 1):
        node.time_ms = START_MS + number * 6_000
        node.decide(numbered_id(number % 5_000), numbered_id(number % 199), "policy")
    node.decide(ADA)
    context = SimpleNamespace(
        session=indexer.session,
        database=database,
        settings=Thresholds(charts_min=100),
        services=SimpleNamespace(gate=indexer),
        account=mock.AsyncMock(return_value=ADA),
    )

    async def search_page(patient=""):
        parameters = audit.Filter(MONDAY, SUNDAY, patient=patient)
        return await audit.search_accesses(context, Request("GET", parameters=parameters))

    assert "filling" in (await search_page(ADA.hex()))["gaps"]
    await audit.index_accesses(context)
    for patient, total in ((ADA.hex(), 1), ("", access_count)):
        found = await search_page(patient)
        last = found["accesses"][0]
        assert (found["total"], found["gaps"]) == (total, [])
        assert (last.patient, last.flags) == (ADA.hex(), ["relationship"])
        assert [(flag["rule"], flag["reader"]) for flag in found["flags"]] == [("relationship", LEE.hex())]


@pytest.mark.parametrize("error", [KeyError("a bug"), Refused("rpc.request_too_large")], ids=["bug", "final"])
async def test_a_bad_entry_holds_only_its_patient_and_answers_admit_the_gap(node, indexer, database, error):
    def fail_for_ada(transaction, parts, releases=()):
        if any(part.access.patient == ADA.hex() for part in parts):
            raise error
        add(transaction, parts, releases)

    def rows():
        return sorted((row.source, row.patient, row.released) for row in search(database).accesses)

    add, request = access_tables.add, node.decide(ADA)
    node.decide(BEN)
    for patient in (ADA, BEN):
        node.read_locally(patient)
    with mock.patch.object(access_tables, "add", fail_for_ada):
        await indexer.run()
        node.release(ADA, request, 250)
        node.decide(numbered_id(9))
        assert await indexer.catch_up(WEEK) == ["ledger", "local", "baseline"]
    assert {patient for _, patient, _ in rows()} == {BEN.hex(), numbered_id(9).hex()}
    with database.read() as transaction:
        assert [item.state for item in failed_items.oldest(transaction, "", 0, 9)] == [
            "failed",
            "failed",
            "held",
        ]
    indexer.session.clock_ms += DAY_MS
    await indexer.run()
    assert [row for row in rows() if row[1] == ADA.hex()] == [
        ("ledger", ADA.hex(), 250),
        ("local", ADA.hex(), 2),
    ]
    assert await indexer.catch_up(WEEK) == []


@pytest.mark.parametrize("ending", ["recovery", "erasure"])
async def test_an_entry_that_was_set_aside_ends_with_its_block_or_its_patient(
    node, indexer, database, ending
):
    node.decide(BEN)
    await indexer.run()
    node.decide(ADA)
    with mock.patch.object(indexer, "_mark_unrelated", side_effect=KeyError):
        await indexer.run()
    if ending == "recovery":
        node.recover(1)
    else:
        database.erase(ADA, [failed_items.SCHEMA])
    indexer.session.clock_ms += DAY_MS
    await indexer.run()
    assert ([row.patient for row in search(database).accesses], await indexer.catch_up(WEEK)) == (
        [BEN.hex()],
        [],
    )


async def test_a_restore_reads_the_entries_again_that_were_set_aside_at_the_backup(node, indexer, database):
    node.decide(ADA)
    with mock.patch.object(indexer, "_mark_unrelated", side_effect=KeyError):
        await indexer.run()
    with database.write() as transaction:
        transaction.execute(failed_items.ITEMS.delete())  # The journal has finished the item since.
        for hook in access_tables.SCHEMA.restore_hooks:
            hook(transaction, True)
    await indexer.run()
    assert [row.patient for row in search(database).accesses] == [ADA.hex()]
