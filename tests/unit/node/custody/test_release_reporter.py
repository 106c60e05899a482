"""The ledger is told of every release: in batches, after a crash too, and no bad item holds up the rest."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator

import pytest

from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent
from consilium.contracts.access import (
    accounting,
    disclosures,
)
from consilium.contracts.access.disclosures import (
    ATTESTATIONS_MAX,
    AttestReleases,
)
from consilium.ledger import codec
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation
from consilium.node.custody.release_reporter import (
    BACKOFF,
    GATHER_S,
    ReleaseReporter,
)
from consilium.node.rpc.status import UNTOLD_LONG_MS
from consilium.storage.kv import MemoryKV
from consilium.storage.releases import ReleaseJournal, ReleaseKey, ReleaseNote
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.unit.node.custody.release_reporter_fixtures import submitter_of


class Ear:
    """A ledger that answers as it is told to, and remembers what it heard."""

    def __init__(self, *answers: str) -> None:
        self.answers = list(answers)
        self.heard: list[list[tuple[int, int]]] = []
        self.refuses: dict[int, str] = {}
        """By the index of a verdict: why a batch with it is refused."""

    async def submit(self, operation: Operation) -> str:
        body = codec.decode(operation.body, AttestReleases, OPERATION_BODY_BYTES_MAX)
        self.heard.append([(one.verdict, one.records) for one in body.releases])
        for one in body.releases:
            if one.verdict in self.refuses:
                return self.refuses[one.verdict]
        return self.answers.pop(0) if self.answers else "ok"


def journal_of(*counts: int) -> ReleaseJournal:
    journal = ReleaseJournal(MemoryKV())
    for verdict, count in enumerate(counts):
        key = ReleaseKey(bytes(32), 0, verdict)
        journal.note([ReleaseNote(key, 0, tuple(range(count)), 5, 100)])
    return journal


def reporter_of(journal: ReleaseJournal, ear: Ear) -> ReleaseReporter:
    return ReleaseReporter(journal, ear, lambda: 0)


async def test_pending_releases_are_attested_in_one_transaction() -> None:
    journal, ear = journal_of(1, 2, 3), Ear()
    assert await reporter_of(journal, ear).attest_batch()
    assert ear.heard == [[(0, 1), (1, 2), (2, 3)]]
    assert journal.waiting == 0
    assert await reporter_of(journal, ear).attest_batch()
    assert len(ear.heard) == 1


async def test_too_many_releases_for_one_transaction_are_split() -> None:
    journal, ear = ReleaseJournal(MemoryKV()), Ear()
    for number in range(ATTESTATIONS_MAX + 1):
        key = ReleaseKey(number.to_bytes(32, "big"), 0, 0)
        journal.note([ReleaseNote(key, 0, (0,), 5, 100)])
    told = reporter_of(journal, ear)
    await told.attest_batch()
    await told.attest_batch()
    assert list(map(len, ear.heard)) == [ATTESTATIONS_MAX, 1]


@pytest.mark.parametrize("code", ["rpc.timeout", "mempool.full", "identity.suspended"])
async def test_an_attestation_is_retried_after_a_temporary_error(code: str) -> None:
    journal, ear = journal_of(1), Ear(code)
    told = reporter_of(journal, ear)
    assert not await told.attest_batch()
    assert journal.waiting == 1
    assert await told.attest_batch()
    assert journal.waiting == 0


async def test_one_rejected_release_does_not_block_the_others() -> None:
    journal, ear = journal_of(1, 2, 3), Ear()
    ear.refuses = {1: "disclosure.outside_window"}
    assert await reporter_of(journal, ear).attest_batch()
    assert ear.heard == [[(0, 1), (1, 2), (2, 3)], [(0, 1)], [(1, 2)], [(2, 3)]]
    assert journal.waiting == 0


async def test_the_background_task_batches_releases_and_backs_off() -> None:
    journal, ear = journal_of(), Ear("mempool.full", "mempool.full")
    naps: list[float] = []
    heard = asyncio.Event()

    async def sleep(seconds: float) -> None:
        naps.append(seconds)
        await asyncio.sleep(0)

    def outcome(code: str, count: int) -> None:
        assert count == 1
        if code == "ok":
            heard.set()

    told = ReleaseReporter(journal, ear, lambda: 0, on_attested=outcome, sleep=sleep)
    task = asyncio.create_task(told.run())
    journal.note([ReleaseNote(ReleaseKey(bytes(32), 0, 0), 0, (0,), 5, 100)])
    told.wake()
    async with asyncio.timeout(60):
        await heard.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert naps == [GATHER_S, BACKOFF.first_s, 2 * BACKOFF.first_s]
    assert journal.waiting == 0
    assert len(ear.heard) == 3


@pytest.mark.parametrize(("persons_second", "gathered_count"), [(None, 8), (0, 1), (3, 4)])
async def test_automated_reads_gather_for_eight_seconds_unless_a_person_reads(
    persons_second: int | None, gathered_count: int
) -> None:
    journal, ear, attested, seconds = journal_of(), Ear(), asyncio.Event(), itertools.count()

    async def read_during_sleep(duration_s: float) -> None:
        assert duration_s == 1
        if attested.is_set():
            await asyncio.Event().wait()
        key = ReleaseKey(bytes(32), 0, second := next(seconds))
        journal.note([ReleaseNote(key, 0, (0,), 5, 100, is_automated=second != persons_second)])

    reporter = ReleaseReporter(
        journal, ear, lambda: 0, on_attested=lambda code, count: attested.set(), sleep=read_during_sleep
    )
    task = asyncio.create_task(reporter.run())
    reporter.wake()
    await attested.wait()
    task.cancel()
    assert ear.heard == [[(verdict, 1) for verdict in range(gathered_count)]]


def test_an_automated_release_survives_a_restart_and_then_waits_no_longer() -> None:
    store = MemoryKV()
    ReleaseJournal(store).note([ReleaseNote(ReleaseKey(bytes(32), 0, 0), 0, (0,), 5, 100, is_automated=True)])
    journal = ReleaseJournal(store)
    assert (journal.waiting, journal.has_only_automated) == (1, False)


async def test_releases_pending_at_startup_are_attested_automatically() -> None:
    journal, ear, heard = journal_of(4), Ear(), asyncio.Event()

    async def sleep(seconds: float) -> None:
        await asyncio.sleep(0)

    told = ReleaseReporter(journal, ear, lambda: 0, on_attested=lambda code, count: heard.set(), sleep=sleep)
    task = asyncio.create_task(told.run())
    async with asyncio.timeout(60):
        await heard.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ear.heard == [[(0, 4)]]


# --- on a ledger ----------------------------------------------------------------------------------------------------


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


async def read(care: MemoryNetwork) -> access.Asked:
    imported = await care.import_notes(2)
    now_ms = care.node.clock.wall_ms
    await consent.grant(
        care.patient,
        care.south.identity,
        ["TREAT"],
        not_before_ms=now_ms - 1,
        not_after_ms=now_ms + 86_400_000,
    )
    asked = await access.request(care.south, "TREAT", record_ids=imported.records)
    await access.fetch(care.south, asked, care.rpc)  # type: ignore[arg-type]
    return asked


async def test_a_release_reaches_the_ledger_and_attesting_it_twice_is_harmless(care: MemoryNetwork) -> None:
    asked = await read(care)
    lost = ReleaseJournal(care.journal._store.crash())  # type: ignore[attr-defined]
    owed = care.service.status()["custodian"]
    assert (owed["untold"], owed["note"]) == (1, "")
    left_ms = care.journal.waiting_since_ms
    assert left_ms is not None
    now_ms, care.node.clock.wall_ms = care.node.clock.wall_ms, left_ms + UNTOLD_LONG_MS
    owed = care.service.status()["custodian"]
    assert (owed["untold_age_ms"], owed["note"]) == (UNTOLD_LONG_MS, "releases wait to be attested")
    care.node.clock.wall_ms = now_ms
    assert await ReleaseReporter(care.journal, submitter_of(care), lambda: 0).attest_batch()
    owed = care.service.status()["custodian"]
    assert (owed["untold"], owed["untold_age_ms"], owed["note"]) == (0, None, "")
    place = disclosures.release_key_parts(asked.transaction, 0, 0, care.harness.wallets[0].identity)
    entry = disclosures.RELEASES.get(care.node.executor.store.state, *place)
    assert entry is not None
    assert entry.records == 2
    head = accounting.head_of(care.node.executor.store.state, care.petra.identity)
    assert head.lines == 2
    # The node died before it knew that the ledger had heard.
    assert lost.waiting == 1
    assert await ReleaseReporter(lost, submitter_of(care), lambda: 0).attest_batch()
    assert lost.waiting == 0
    assert accounting.head_of(care.node.executor.store.state, care.petra.identity) == head
