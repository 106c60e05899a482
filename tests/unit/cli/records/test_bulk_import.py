"""`records import` of many patients: groups, failures, a crash, the quota and progress."""

from __future__ import annotations

import asyncio
import itertools
import json
from concurrent.futures import Future
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest

from consilium.appkit.cli.output import Report, reporting
from consilium.cli.records import import_progress, import_run
from consilium.cli.records.import_results import ImportResults
from consilium.cli.records.import_run import ImportRun
from consilium.cli.records.import_workers import Importer, WorkerSetup
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import events_of, records_of
from consilium.client.rpc import lockstep
from consilium.client.session import Session
from consilium.contracts.network import ballot, quotas
from consilium.contracts.records import records
from consilium.database.managed_wallets import ManagedWallets
from consilium.database.suspensions import suspend
from consilium.ingest import bulk, load_quota
from consilium.ingest.classification.table import network_table
from consilium.ingest.intake import Intake
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.tables import ENROLMENT
from consilium.ingest.readers.input_files import Reader
from consilium.ledger.errors import Refused
from consilium.runtime.workers import Workers
from consilium.testkit.memory.network import EVERY_ROLE, empty_network
from tests.unit.ingest.journals import journal_at
from tests.unit.ingest.sources import export, observation, person


class Killed(BaseException):
    """Ends an import without any error handling."""


class Hospital:
    def __init__(self, care, folder):
        self.care, self.folder, self.journal = care, folder, journal_at(folder / "journal")
        self.wallets = ManagedWallets(self.journal.database)
        self.taken = []

    @asynccontextmanager
    async def connect(self):
        yield self.care.rpc, self.care.harness.genesis

    async def load(self, *contents, **options):
        """Import these files as a new process would, and return the results."""
        paths = [self.folder / f"{number}.json" for number in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content)
        node = SimpleNamespace(config=None, connect=self.connect)
        accounts = ManagedAccounts(self.wallets, self.folder)
        importer = Importer(node, self.care.north.wallet, self.journal, accounts, [], network_table())
        self.report = Report(as_json=False)
        taken = ImportResults()
        with closing(Reader()) as reader:
            try:
                await ImportRun(self.report, importer, taken, **options).import_files(
                    reader.read(paths).parts
                )
            finally:
                self.taken = list(taken)
        return self.taken

    async def charts(self):
        """Return the sorted numbers of visible records of all managed patients, whose wallets must have their keys."""
        await self.care.tick()
        found = []
        for stored in self.wallets.all():
            wallet, _ = stored.open(str)
            for one in (await self.care.north.state(records.PATIENTS, wallet.identity)).compartments:
                epoch = await self.care.north.state(records.EPOCHS, one, records.epoch_bytes(0))
                assert wallet.compartment_secret(one, 0).point == epoch.point
                assert self.care.custodian._shares.share(one, 0) is not None
            lines = await records_of(self.care.rpc, wallet.identity)
            found.append(sum(one.visible and one.later is None for one in lines))
        return sorted(found)

    async def enrolled(self):
        return len([one async for one in events_of(self.care.rpc, ("identity.enrolled",), None)])


@pytest.fixture
async def hospital(tmp_path, monkeypatch):
    monkeypatch.setattr(lockstep, "HELD_S_MAX", 3_600.0)  # A group that needs this timeout fails its test.
    async with empty_network(EVERY_ROLE) as care:
        care.rpc.has_token = True
        yield Hospital(care, tmp_path)


def chart(number, *values):
    results = [observation(f"o{number}-{one}", one, subject=f"p{number}") for one in values]
    return export(person(str(number)), *results)


async def test_a_patient_who_occurs_twice_in_a_group_gets_one_account(hospital):
    first, other, second = await hospital.load(chart(100, 1, 2), chart(200, 1), chart(100, 2, 3))
    assert first.imported.patient == second.imported.patient != other.imported.patient
    assert [(len(one.imported.records), one.known) for one in (first, other, second)] == [
        (3, 0),
        (2, 0),
        (1, 2),
    ]
    assert all(one.wallet.name.startswith(one.imported.patient.hex()) for one in (first, other, second))
    assert await hospital.charts() == [2, 4]


@pytest.mark.parametrize(
    ("sent", "takes_effect"), [(1, False), (2, True), (4, True), (5, False), (6, True), (7, True)]
)
async def test_an_import_resumes_after_a_crash(hospital, monkeypatch, sent, takes_effect):
    files, before = (chart(100, 1, 2), chart(200, 1), chart(100, 3)), await hospital.enrolled()
    send, count = Session.send, itertools.count(1)

    async def dying(session, signed, **options):
        if next(count) != sent:
            return await send(session, signed, **options)
        if takes_effect:
            await send(session, signed, **options)
        raise Killed

    with monkeypatch.context() as patched:
        patched.setattr(Session, "send", dying)
        with pytest.raises(BaseExceptionGroup) as raised:
            await hospital.load(*files)
    assert raised.group_contains(Killed)
    await hospital.care.tick()
    await hospital.load(*files, on_skip=lambda part, refusal: None)
    assert await hospital.charts() == [2, 4]
    assert await hospital.enrolled() == before + 2
    assert len([one async for one in events_of(hospital.care.rpc, (records.ANCHORED.name,), None)]) == 6


@pytest.mark.parametrize(
    ("code", "imported"), [("records.other_custodian", [1, 2]), ("rpc.unreachable", [1])]
)
async def test_only_an_error_that_affects_all_patients_stops_later_groups(
    hospital, monkeypatch, code, imported
):
    files, take = (chart(100, 1), chart(200, 1), chart(300, 1), chart(100, 2)), Intake.take

    async def failing(intake, file, *arguments, **options):
        if file.path.name == "0.json":
            raise Refused(code)
        return await take(intake, file, *arguments, **options)

    monkeypatch.setattr(bulk, "GROUP_PATIENTS_MAX", 2)
    with monkeypatch.context() as patched:
        patched.setattr(Intake, "take", failing)
        with pytest.raises(Refused, match=rf"{code}: .*0\.json.*Files imported: {len(imported)} of 4"):
            await hospital.load(*files)
    standing, _ = hospital.report._partial_result
    assert [one["file"] for one in standing["imported"]] == [
        str(hospital.folder / f"{one}.json") for one in imported
    ]
    assert len(await hospital.load(*files)) == 4 - len(imported)
    assert await hospital.charts() == [2, 2, 3]
    with pytest.raises(Refused, match=r"records\.imported_before: .*0\.json.*3\.json"):
        await hospital.load(*files)


async def test_observations_swapped_between_two_patients_of_an_import_end_in_the_right_charts(hospital):
    def charts(day, ours, theirs):
        return (
            export(person("100"), observation(ours, 1, day, subject="p100")),
            export(person("200"), observation(theirs, 2, day, subject="p200")),
        )

    await hospital.load(*charts(1, "a", "b"))
    await hospital.care.tick()
    moved = await hospital.load(*charts(2, "b", "a"))
    assert [len(one.imported.records) for one in moved] == [1, 1]
    assert await hospital.charts() == [3, 3]  # Each has the Patient, the new result and a withdrawal.


async def test_an_import_beyond_the_quota_needs_an_allowance(hospital):
    north, files = hospital.care.north, (chart(100, *range(30)), chart(200, 1))
    await governance.propose(north, ballot.ChangeQuotas(quotas.Quotas(100_000, 65_536)))
    await hospital.care.tick()
    with pytest.raises(Refused, match=r"quota\.member_full: .* 1 MiB are missing.*governance allowance 1`"):
        await hospital.load(*files)
    assert await hospital.charts() == []
    await governance.propose_allowance(north, north.identity, load_quota.MIB)
    await hospital.care.tick()
    await hospital.load(*files)
    assert await hospital.charts() == [2, 31]
    spent = load_quota.MIB - (await north.state(quotas.ALLOWANCES, north.identity)).bytes - 2 * 65_536
    estimated = 33 * load_quota.RECORD_BYTES + 2 * (load_quota.BUNDLE_BYTES + load_quota.ENROLMENT_BYTES)
    estimated += 33 * load_quota.SEGMENT_RECORD_BYTES + 2 * load_quota.SEGMENT_BYTES
    assert estimated == pytest.approx(spent, rel=0.1)


def test_progress_goes_to_standard_error_and_leaves_the_json_intact(monkeypatch, capsys):
    monkeypatch.setattr(import_progress, "monotonic_s", iter([0.0, 5.0, 20.0]).__next__)
    items = [{"text": "two\nlines", "records": [1, 2]}, {}]
    with reporting(True) as report:
        with import_progress.progress(report, "importing", "resources", 10_000) as advance:
            advance(500)
            advance(1_500)
        report.result_list(iter(items), lambda console: None)
    told = capsys.readouterr()
    assert told.err == "importing: 2,000 of 10,000 resources, 100 a second, about 0:01:20 left\n"
    assert told.out == json.dumps(items, indent=2) + "\n"


async def test_a_group_of_imported_patients_submits_its_transactions_together(hospital, monkeypatch):
    commit, sizes = hospital.care.rpc.commit, []

    async def counted(transactions, timeout_s):
        sizes.append(len(transactions))
        return await commit(transactions, timeout_s)

    monkeypatch.setattr(hospital.care.rpc, "commit", counted)
    await hospital.load(*(chart(100 + number, 1) for number in range(3)))
    assert sizes == [3] * 3  # These are the enrolments, the compartments with appointments, and the records.


async def test_the_error_that_stops_the_run_determines_the_exit_status(hospital, monkeypatch):
    async def failing(intake, file, *arguments, **options):
        raise Refused("bundle.another_patient" if file.path.name == "0.json" else "rpc.unreachable")

    monkeypatch.setattr(Intake, "take", failing)
    with pytest.raises(Refused, match=r"^rpc\.unreachable: .*1\.json.*0\.json"):
        await hospital.load(chart(100, 1), chart(200, 1))


@pytest.mark.parametrize("error", [asyncio.CancelledError, Refused])
async def test_a_patients_finished_files_are_reported_after_an_interruption(hospital, monkeypatch, error):
    take = Intake.take

    async def interrupted(intake, file, *arguments, **options):
        if file.path.name == "0.json":
            return await take(intake, file, *arguments, **options)
        if error is Refused:
            raise Refused("rpc.unreachable")
        loading.cancel()
        return await asyncio.Event().wait()

    monkeypatch.setattr(Intake, "take", interrupted)
    loading = asyncio.create_task(hospital.load(chart(100, 1), chart(100, 2), again=True))
    with pytest.raises(error, match="--again would record these twice" if error is Refused else None):
        await loading
    listed = hospital.report._partial_result[0]["imported"]
    assert [(one["file"], len(one["records"])) for one in listed] == [(str(hospital.folder / "0.json"), 2)]


async def test_ctrl_c_finishes_the_groups_in_progress_and_starts_no_more(hospital, monkeypatch):
    (done,) = await hospital.load(chart(100, 1))
    groups, running = [], Future()

    def submit(work, setup, group, again):
        groups.append(group)
        loading.cancel()
        return running

    def note(report, text):
        running.set_result(bulk.GroupResult(imported={0: done}))

    monkeypatch.setattr(bulk, "GROUP_PATIENTS_MAX", 1)
    monkeypatch.setattr(import_run, "WORKER_RESOURCES_MIN", 0)
    monkeypatch.setattr(Report, "note", note)
    workers = Workers(SimpleNamespace(submit=submit), 1), WorkerSetup(None, [], b"", None, None)
    loading = asyncio.create_task(hospital.load(chart(200, 1), chart(300, 1), workers=workers))
    with pytest.raises(asyncio.CancelledError):
        await loading
    assert (len(groups), hospital.taken) == (1, [done])


async def test_duplicates_and_recorded_patients_do_not_exhaust_the_quota(hospital):
    north, file = hospital.care.north, chart(100, *range(30))
    await governance.propose(north, ballot.ChangeQuotas(quotas.Quotas(80_000, 65_536)))
    await hospital.care.tick()
    assert [one.known for one in await hospital.load(file, file + b" ", file + b"  ")] == [0, 31, 31]
    await hospital.care.tick()
    assert [one.known for one in await hospital.load(file + b"\n", file + b"\n\n")] == [31, 31]


async def test_a_large_import_prints_totals_instead_of_every_file(hospital, monkeypatch, capsys):
    results = ImportResults()
    for position, one in enumerate(await hospital.load(chart(100, 1, 2), chart(200, 1), chart(100, 2, 3))):
        results.add(position, one)
    monkeypatch.setattr(import_run, "TABLE_ROWS_MAX", 2)
    capsys.readouterr()
    import_run.show_imported_files(results, hospital.report.console)
    assert [word for word in capsys.readouterr().out.split() if word.isdigit()] == [
        "3",
        "2",
        "6",
        "2",
        "0",
        "0",
    ]


@pytest.mark.parametrize("items", [[], [{"text": "two\nlines", "records": [1, 2]}, {}]])
def test_a_failed_command_streams_its_partial_result(capsys, items):
    report = Report(as_json=True)
    report.stands({"imported": iter(items)})
    report.error("rpc.unreachable", "the node has stopped")
    told = capsys.readouterr().out
    assert told == json.dumps({"imported": items, "error": json.loads(told)["error"]}, indent=2) + "\n"


async def test_an_import_creates_no_wallets_while_enrolment_is_suspended(hospital):
    with hospital.journal.database.write() as transaction:
        suspend(transaction, ENROLMENT)
    with pytest.raises(Refused) as refused:
        await hospital.load(chart(100, 1), chart(200, 1))
    assert refused.value.code == "records.enrolment_suspended"
    assert not list(hospital.wallets.all())


async def test_creating_wallets_in_bulk_does_not_replace_an_existing_wallet(hospital):
    keys = [digit * 64 for digit in "abc"]
    accounts, other = (ManagedAccounts(hospital.wallets, hospital.folder) for _ in range(2))
    existing = other.patient(keys[0]).identity
    accounts.create_all([*keys, keys[1]])
    identities = [other.find_account(key) for key in keys]
    assert identities[0] == existing
    assert [accounts.patient(key).identity for key in keys] == identities
    assert sorted(hospital.wallets.accounts()) == sorted(identities)
