"""Each kind of job stores a bad item, continues with the others, and finishes every item once."""

import asyncio
from types import SimpleNamespace

import pytest
import sqlalchemy as sa

from consilium.client.rpc import Cursor, EventAt
from consilium.database import StoreSchema, patient_column
from consilium.database.jobs import Follower, ItemId, WorkQueue, failed_items, for_each
from consilium.database.jobs.follower import OUTAGES_PER_EVENT_MAX
from consilium.database.jobs.item_loop import known_failure_count
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.runtime.jobs import JobRunner
from consilium.runtime.retry import Retry

ADA, BEN = b"a" * 16, b"b" * 16
PATIENTS = {1: ADA, 2: BEN, 3: ADA}
HOUR_MS = 3_600_000
SCHEMA = StoreSchema("test_jobs")
ROWS = SCHEMA.table(
    "rows",
    sa.Column("number", sa.BigInteger, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
)
BOOKMARK = SCHEMA.table("bookmark", sa.Column("job", sa.Text, primary_key=True), sa.Column("text", sa.Text))


class Work:
    """Three items, of which the first and the last are Ada's. `errors` makes an item fail."""

    def __init__(self, database):
        self.database, self.now_ms, self.errors, self.finished, self.recoveries = (
            database,
            HOUR_MS,
            {},
            [],
            [],
        )
        for schema in (SCHEMA, failed_items.SCHEMA):
            database.prepare(schema)
        with database.write() as transaction:
            for number, patient in PATIENTS.items():
                transaction.insert(
                    ROWS, {"number": number, "patient": database.patient_ref(patient), "due_ms": number}
                )

    def clock_ms(self):
        return self.now_ms

    async def check(self, number):
        if number in self.errors:
            raise self.errors[number]
        return number

    def finish(self, transaction, number):
        transaction.execute(ROWS.delete().where(ROWS.c.number == number))
        self.finished.append(number)

    async def handle(self, number):
        await self.check(number)
        with self.database.write() as transaction:
            self.finish(transaction, number)

    def select(self, table):
        with self.database.read() as transaction:
            return transaction.execute(table.select().order_by(table.c.number)).all()

    def failures(self):
        return [(row.code, row.is_failed) for row in self.select(failed_items.ITEMS)]

    def change_failures(self, **values):
        with self.database.write() as transaction:
            transaction.execute(failed_items.ITEMS.update().values(values))

    def queue(self, **options):
        options = {"handle": self.handle, "read": lambda _, rows: rows[0].number, **options}
        return WorkQueue(name="test", database=self.database, clock_ms=self.clock_ms, table=ROWS, **options)

    def loop(self):
        async def run_once():
            numbers = [row.number for row in self.select(ROWS)]
            await for_each(
                self.database,
                "test",
                numbers,
                self.handle,
                identify=lambda number: ItemId(number, PATIENTS[number]),
                clock_ms=self.clock_ms,
            )

        return SimpleNamespace(run_once=run_once)

    def follower(self, **options):
        async def status():
            return {"recovery": {"lost_after": self.recoveries}}

        async def certified_height(_=0):
            return 3

        async def events(after, *_):
            entries = [
                EventAt(Cursor(number, 0), Event("test", [patient], bytes(32), number, 0, b""))
                for number, patient in PATIENTS.items()
            ]
            return [entry for entry in entries if entry.cursor > after and not self.recoveries]

        return Follower(
            name="test",
            database=self.database,
            rpc=SimpleNamespace(status=status, certified_height=certified_height, events=events),
            clock_ms=self.clock_ms,
            kinds=["test"],
            load_bookmark=lambda transaction: transaction.execute(sa.select(BOOKMARK.c.text)).scalar(),
            save_bookmark=lambda transaction, text: transaction.upsert(
                BOOKMARK, {"job": "test", "text": text}
            ),
            find=lambda entry: self.check(entry.event.operation),
            patient_of=lambda event: event.subjects[0],
            **{"apply": self.finish, **options},
        )


@pytest.fixture
def work(database):
    return Work(database)


@pytest.fixture(params=["queue", "loop", "follower"])
def new_job(request, work):
    return getattr(work, request.param)


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (KeyError("bug"), ("KeyError", True)),
        (Refused("rpc.request_too_large"), ("rpc.request_too_large", True)),
        (Refused("quota.patient_full"), ("quota.patient_full", False)),
        (TimeoutError(), ("jobs.timeout", False)),
    ],
)
async def test_a_bad_item_is_stored_and_tried_again_after_a_restart(work, new_job, error, failure):
    work.errors[1] = error
    await new_job().run_once()
    assert (work.finished, work.failures()) == ([2, 3], [failure])
    work.errors.clear()
    await new_job().run_once()
    assert work.finished == [2, 3]
    work.now_ms += HOUR_MS
    await new_job().run_once()
    assert (work.finished, work.failures()) == ([2, 3, 1], [])


async def test_an_operator_can_retry_an_item_at_once(work, new_job):
    work.errors[1] = KeyError("bug")
    await new_job().run_once()
    work.errors.clear()
    work.change_failures(due_ms=0)
    await new_job().run_once()
    assert (work.finished, work.failures()) == ([2, 3, 1], [])


@pytest.mark.parametrize("kind", ["queue", "follower"])
async def test_an_operator_can_discard_an_item(work, kind):
    job, work.errors[1] = getattr(work, kind)(is_discardable=True), KeyError("bug")
    await job.run_once()
    work.errors.clear()
    work.change_failures(due_ms=0, is_discarded=True)
    work.now_ms += HOUR_MS
    await job.run_once()
    assert (work.finished, work.failures()) == ([2, 3], [])


async def test_an_erasure_ends_the_patients_failed_items(work, new_job):
    work.errors[1] = KeyError("bug")
    await new_job().run_once()
    work.database.erase(ADA, [SCHEMA, failed_items.SCHEMA])
    work.now_ms += HOUR_MS
    await new_job().run_once()
    assert (work.finished, work.failures()) == ([2, 3], [])


@pytest.mark.parametrize("kind", ["queue", "follower"])
async def test_two_gateways_finish_each_item_once(work, kind):
    await asyncio.gather(*(getattr(work, kind)().run_once() for _ in range(2)))
    assert sorted(work.finished) == [1, 2, 3]


async def test_a_failed_event_holds_only_the_later_events_with_its_key(work):
    follower, work.errors[1] = work.follower(order_by=lambda event: event.subjects[0]), KeyError("bug")
    await follower.run_once()
    assert (work.finished, work.failures()) == ([2], [("KeyError", True), ("", False)])
    work.errors.clear()
    work.now_ms += HOUR_MS
    await follower.run_once()
    assert (work.finished, work.failures()) == ([2, 1, 3], [])


async def test_an_event_that_failed_at_another_gateway_holds_a_later_one_without_findings(work):
    async def find(entry):
        if entry.event.operation == 1:
            work.errors[1] = KeyError("bug")
            await failing_follower._handle(bookmark.at(entry.cursor), entry)
            return 1
        return None

    failing_follower, follower = (work.follower(order_by=lambda event: event.subjects[0]) for _ in range(2))
    (bookmark, _), follower.find = await failing_follower._resume(), find
    await follower.run_once()
    assert (work.finished, work.failures()) == ([], [("KeyError", True), ("", False)])


async def test_an_outage_pauses_a_follower_until_one_event_proves_to_be_its_cause(work):
    follower, work.errors[2] = work.follower(), Refused("rpc.unreachable")
    for _ in range(OUTAGES_PER_EVENT_MAX - 1):
        with pytest.raises(Refused, match=r"rpc\.unreachable"):
            await follower.run_once()
        assert (work.finished, work.failures()) == ([1], [])
    await follower.run_once()
    assert (work.finished, work.failures()) == ([1, 3], [("rpc.unreachable", False)])


async def test_a_failed_apply_stores_nothing_of_its_event(work):
    def apply(transaction, number):
        transaction.execute(ROWS.delete().where(ROWS.c.number == number))
        if number == 2:
            raise KeyError("bug")

    await work.follower(apply=apply).run_once()
    assert ([row.number for row in work.select(ROWS)], work.failures()) == ([2], [("KeyError", True)])


async def test_a_stored_event_of_a_discarded_block_is_dropped(work):
    work.errors[3] = KeyError("bug")
    await work.follower().run_once()
    work.errors.clear()
    work.recoveries.append({"generation": 1, "height": 2})
    work.now_ms += HOUR_MS
    await work.follower().run_once()
    assert (work.finished, work.failures()) == ([1, 2], [])


async def test_an_outage_ends_a_loop_whose_next_round_begins_with_the_other_items(work):
    work.errors[1] = Refused("rpc.unreachable")
    for finished in ([], [2, 3]):
        with pytest.raises(Refused, match=r"rpc\.unreachable"):
            await work.loop().run_once()
        assert work.finished == finished
        work.now_ms += HOUR_MS


async def test_a_claim_survives_a_crash_and_then_expires(work):
    assert len(await work.queue()._claim_due()) == 1
    await work.queue().run_once()
    assert work.finished == [2, 3]
    work.now_ms += HOUR_MS
    await work.queue().run_once()
    assert work.finished == [2, 3, 1]


async def test_a_renewed_claim_outlasts_a_slow_item_and_expires_soon_after_a_crash(work, monkeypatch):
    monkeypatch.setattr("consilium.database.jobs.work_queue.REVISIT_EVERY_S", 0)
    has_started = asyncio.Event()

    async def hang(_):
        has_started.set()
        await asyncio.Event().wait()

    async def claim_left_ms():
        return work.select(ROWS)[0].due_ms - work.now_ms

    queue = work.queue(handle=hang, timeout_s=3_600, renews_claims=True, poll_interval_s=0.05)
    task = asyncio.create_task(JobRunner([queue]).run())
    try:
        await has_started.wait()
        for _ in range(3):
            poll = Retry(first_s=0.05, within_s=30).poll(claim_left_ms, lambda left_ms: left_ms == 70_000)
            assert await poll == 70_000
            work.now_ms += 50_000
        await work.queue().run_once()
        assert work.finished == [2, 3]
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_a_queue_that_is_stopped_gives_up_its_claim(work):
    has_started = asyncio.Event()

    async def hang(_):
        has_started.set()
        await asyncio.Event().wait()

    task = asyncio.create_task(JobRunner([work.queue(handle=hang)]).run())
    await has_started.wait()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    await work.queue().run_once()
    assert sorted(work.finished) == [1, 2, 3]


async def test_an_unreadable_row_is_a_failed_item(work):
    await work.queue(read=lambda _, rows: {2: 2, 3: 3}[rows[0].number]).run_once()
    assert (work.finished, work.failures()) == ([2, 3], [("KeyError", True)])


async def test_rows_with_one_key_are_one_item(work):
    items = []

    async def handle(numbers):
        items.append(numbers)

    await work.queue(
        key=["patient"], read=lambda _, rows: [row.number for row in rows], handle=handle
    ).run_once()
    assert items == [[1, 3], [2]]


async def test_an_empty_list_reads_its_failures_once_until_it_has_an_item(database, monkeypatch):
    work, queries, query = Work(database), [], database.query
    monkeypatch.setattr(database, "query", lambda *arguments: queries.append(arguments) or query(*arguments))
    work.errors[1] = ValueError()

    async def run_round(*numbers):
        await for_each(database, "test", numbers, work.handle, identify=ItemId, clock_ms=work.clock_ms)
        return await known_failure_count(database, "test")

    assert [await run_round() for _ in range(3)] == [0, 0, 0]
    assert len(queries) == 1
    assert await run_round(1) == 1
    assert await run_round() == 0
    assert work.failures() == []
