"""Encryption, erasure and the import of an earlier release's file, on both database engines."""

import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from consilium.applications.devices.database import alerts, assignments, device_names, minutes, schema
from consilium.applications.devices.database.days import readings
from consilium.applications.devices.database.store import DATABASE_FILE, DeviceDatabase
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.acceptance import UNCOUNTED, Binding
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, bind, clock, home, reading
from consilium.applications.devices.workflows import recording
from consilium.ledger.api import codec
from consilium.ledger.errors import Refused

ADA, BEA, NORTH = b"ada's ledger id.", b"bea's ledger id.", b"north's identity"
NOON_MS = 20_000 * DAY_MS + 12 * HOUR_MS
SERIAL = "urn:canary|SN-77310842"


def stored_bytes(database):
    """Return every value of the store and every file of the institution."""
    with database.read() as transaction:
        rows = [row for table in schema.SCHEMA.tables for row in transaction.execute(table.select())]
    values = [one if isinstance(one, bytes) else str(one).encode() for row in rows for one in row]
    return b"\0".join(values + [path.read_bytes() for path in database.folder.rglob("*") if path.is_file()])


def readings_of(book, who):
    return book.ask(lambda one: readings(one, assignments.person_of(one, who), 0, codec.UINT_MAX))


async def watch(book, who):
    plan = alerts.Plan("canary plan", b"the plan's id...", b"salt", "glucose above 500 mg/dL", [NORTH], 15)
    await book.change(lambda one: alerts.keep_plan(one, plan))
    await book.change(lambda one: alerts.watch(one, who, plan.name, 0))


async def test_no_row_or_file_contains_personal_data(database):
    async with DeviceDatabase(database) as book:
        await book.owner(NORTH)
        await bind(book, ADA, device=SERIAL)
        await watch(book, ADA)
        came = [
            clock(NOON_MS, NOON_MS, SERIAL),
            reading(1, NOON_MS, "612.34567", device=SERIAL, person=("Ada Canary",)),
            reading(None, NOON_MS, "123.45678", device=SERIAL),
            reading(2, NOON_MS + DAY_MS, "234.56789", device=SERIAL),
            reading(1, NOON_MS, "345.67891", device="unassigned canary"),
        ]
        outcomes = (await book.take(came, NOON_MS))[1:]
        assert [one.verdict for one in outcomes] == ["kept", "kept", "refused", "refused"]
        (alert,) = await book.ask(alerts.open_alerts)
        await book.change(lambda one: alerts.mark_closed(one, alert.id, NOON_MS, "a canary note"))
        value_hash = outcomes[1].position.number
        assert [(one.run, one.number) for one in await readings_of(book, ADA)] == [
            (UNCOUNTED, value_hash),
            (1, 1),
        ]
        assert await book.ask(lambda one: assignments.entry_of(one, SERIAL, None, value_hash)) == 5
    texts = [
        "anary",
        "77310842",
        "612.34567",
        "123.45678",
        "234.56789",
        "345.67891",
        "glucose",
        str(value_hash),
    ]
    stored = stored_bytes(database)
    assert [one for one in (ADA, alert.id, *map(str.encode, texts)) if one in stored] == []


async def test_an_erasure_spares_other_patients_and_their_proofs(database):
    async with DeviceDatabase(database) as book:
        secret = (await book.owner(NORTH)).secret
        await book.change(lambda one: minutes.begin(one, NORTH, secret, NOON_MS // MINUTE_MS))
        await bind(book, ADA)
        await bind(book, BEA, device="D2")
        await watch(book, ADA)
        came = [reading(1, NOON_MS, 600), reading(2, NOON_MS + DAY_MS), reading(1, NOON_MS, device="D2")]
        await book.take(came, NOON_MS)
        (batch,) = await book.change(
            lambda one: minutes.pending_batches(one, NORTH, secret, NOON_MS // MINUTE_MS + 1)
        )
        await book.change(lambda one: minutes.mark_anchored(one, NORTH, batch.position))

        database.erase(ADA, [schema.SCHEMA])

        assert (
            await readings_of(book, ADA)
            == await book.ask(alerts.open_alerts)
            == await book.ask(alerts.watched)
            == []
        )
        assert await book.ask(lambda one: assignments.rejection_counts(one, [1], 0)) == []
        assert {
            one.person for one in await book.ask(lambda one: assignments.device_statuses(one, NOON_MS))
        } == {
            None,
            BEA,
        }
        entry = await book.ask(lambda one: assignments.entry_of(one, "D2", None, 1))
        *_, shown = await book.ask(lambda one: minutes.prove_entry(one, secret, entry))
        assert entries.is_included_in(shown, batch.root)

        # The device still sends the erased patient's readings, and later it sends its memory for a new patient.
        (outcome,) = await book.take([reading(3, NOON_MS + MINUTE_MS)], NOON_MS + MINUTE_MS)
        assert outcome.refusal.code == "devices.bound_to_nobody"
        await bind(book, BEA, NOON_MS + HOUR_MS)
        later_ms = NOON_MS + 2 * HOUR_MS
        outcomes = await book.take(
            [reading(1, NOON_MS, 600), reading(4, None), reading(5, later_ms)], later_ms
        )
        assert [one.verdict for one in outcomes] == ["refused", "refused", "kept"]
        assert await book.ask(lambda one: assignments.rejection_counts(one, [1], 0)) == [
            ("D1", "devices.whose_is_unknown", 1)
        ]
    assert database.keys.of_patient(database.patient_ref(ADA)) is None


async def test_erasing_a_patient_while_their_daily_record_is_written_skips_that_record(database, monkeypatch):
    real = recording.import_records

    async def erase_first(session, patient, *arguments, **options):
        database.erase(patient, [schema.SCHEMA])
        return await real(session, patient, *arguments, **options)

    monkeypatch.setattr(recording, "import_records", erase_first)
    async with home(database) as at:
        await at.measure(1)
        await at.pass_time(2 * DAY_MS)
        assert [one.record for one in (await at.gateway.tick()).recorded if one.record] == []
        assert database.keys.of_patient(database.patient_ref(at.care.petra.identity)) is None


def released_file(database, *statements):
    """Write the released file to the institution's folder, change it, and return its rows."""
    with closing(sqlite3.connect(database.folder / DATABASE_FILE, isolation_level=None)) as file:
        file.executescript(Path(__file__).with_name("released.sql").read_text() + ";".join(statements))
        file.row_factory = sqlite3.Row
        tables = [name for (name,) in file.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {name: [dict(row) for row in file.execute(f"SELECT * FROM {name}")] for name in tables}


async def test_a_legacy_database_file_is_imported_completely(database):
    going = codec.encode(recording.QueuedRecord(b"r" * 16, None, b"signed"))
    old = released_file(
        database,
        "UPDATE readings SET nth = -1, person = NULL, sensitivity = NULL, code = 'devices.bound_to_nobody'"
        " WHERE number = 1",
        f"UPDATE days SET going = x'{going.hex()}'",
        "INSERT INTO asked VALUES (zeroblob(16))",
        "INSERT INTO seen VALUES (x'01', 'a position')",
    )
    (database.folder / f"{DATABASE_FILE}.lock").touch()
    (owner,), (person,), (binding,), (closed, look) = (
        old["owner"],
        old["people"],
        old["bindings"],
        old["looks"],
    )
    who, serial = person["who"], old["called"][0]["name"]
    async with DeviceDatabase(database) as book:
        assert await book.owner(owner["who"]) == tuple(owner.values())
        assert await book.ask(lambda one: device_names.require_device(one, serial)) == 1
        assert await book.ask(lambda one: assignments.bindings_of(one, 1)) == (
            Binding(who, binding["since_ms"]),
        )
        assert [one.number for one in await readings_of(book, who)] == [
            one["number"] for one in old["readings"][1:]
        ]
        assert await book.take_up(1) == 1
        raws = {one["number"]: one["raw"] for one in old["entries"]}
        sent = [entries.reading_of(raws[one["entry"]]) for one in old["readings"]]
        assert [one.reading for one in await readings_of(book, who)] == sent
        assert {one.verdict for one in await book.take(sent, sent[-1].arrived_ms)} == {"repeated"}
        for number, raw in raws.items():
            _, batch, shown = await book.ask(
                lambda one, number=number: minutes.prove_entry(one, owner["secret"], number)
            )
            assert shown.entry == raw
            assert batch.root in [one["root"] for one in old["minutes"]]
            assert entries.is_included_in(shown, batch.root)
        assert [(one.id, one.person, one.rule) for one in await book.ask(alerts.open_alerts)] == [
            (look["id"], who, look["rule"])
        ]
        first, _ = await book.ask(
            lambda one: alerts.alerts_of(one, database.patient_ref(who), 0, codec.UINT_MAX)
        )
        del closed["sensitivity"]
        assert first._asdict() == {**closed, "person": who}
        assert await book.ask(alerts.watched) == [(who, old["plans"][0]["name"])]
        assert await book.ask(alerts.external_alert_ids) == [bytes(16)]
        assert await book.ask(lambda one: alerts.cursor_of(one, b"\1")) == "a position"
        assert {one.transaction for _, one in await book.ask(recording._pending_days)} == {b"signed"}
    assert list(database.folder.glob(f"{DATABASE_FILE}*")) == []
    stored = stored_bytes(database)
    assert [one for one in (who, look["id"], look["rule"].encode(), *raws.values()) if one in stored] == []


async def test_a_legacy_file_is_not_merged_into_a_store_in_use(database):
    async with DeviceDatabase(database) as book:
        await bind(book, ADA)
    released_file(database)
    with pytest.raises(Refused, match=r"database\.not_migrated.*cannot be merged"):
        database.prepare(schema.SCHEMA, [database.folder / DATABASE_FILE])
    assert (database.folder / DATABASE_FILE).exists()


@pytest.mark.integration
def test_the_commands_do_not_import_sqlalchemy():
    modules = ", ".join(
        f"consilium.applications.devices.cli.{name}" for name in ("alerts", "hub", "patients")
    )
    subprocess.run(
        [sys.executable, "-c", f"import sys, {modules}; assert 'sqlalchemy' not in sys.modules"], check=True
    )
