"""The auditor's tables: accesses by time, reader and patient, and each staff member's counts for each day.

For example, twenty decisions that open one chart are twenty rows of PARTS, one row of ACCESSES, and one chart in the
reader's row of DAYS. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from statistics import median
from typing import Any, Final

import msgspec
import sqlalchemy as sa

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database, DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.database.transaction import insert_or_add
from consilium.gateway.workflows.oversight import accesses
from consilium.gateway.workflows.oversight.accesses import Access, Part, Release
from consilium.gateway.workflows.oversight.flag_reviews import KEPT_DAYS
from consilium.gateway.workflows.oversight.flags import BASELINE_DAYS, CHART_KINDS, AccessKind, kind_of

SLOT_MS: Final = 15 * 60 * 1_000
"""An exact time would identify a row on the ledger. A day begins at a whole quarter of an hour in every time zone."""
PREFIX_DIGITS: Final = 8
"""The digits of a reader's id by which a search can find the reader."""
PREFIX_BYTES: Final = 8
VALUES_PER_QUERY: Final = 500
ALL_READERS: Final = b""

_REBUILT: Final = "The gateway reads the ledger and the node's log again, from the restored position."

SCHEMA: Final = StoreSchema("audit_accesses")
PARTS: Final = SCHEMA.table(
    "parts",
    sa.Column("position", sa.BigInteger, primary_key=True),
    sa.Column("key", sa.LargeBinary, nullable=False, index=True),
    patient_column(),
    sa.Column("access", sa.BigInteger, nullable=False, index=True),
    sa.Column("is_local", sa.Boolean, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    cache=_REBUILT,
)
ACCESSES: Final = SCHEMA.table(
    "accesses",
    sa.Column("position", sa.BigInteger, primary_key=True),  # the position of its first part
    sa.Column("entry", sa.LargeBinary, nullable=False, index=True),  # a keyed hash of its id
    patient_column(),
    sa.Column("reader", sa.LargeBinary, nullable=False),
    sa.Column("opening", sa.LargeBinary),  # a keyed hash of what a further part must match
    sa.Column("slot", sa.BigInteger, nullable=False),
    sa.Column("reported_slot", sa.BigInteger, index=True),  # only for an emergency summary
    sa.Column("kind", sa.Integer, nullable=False),
    sa.Column("parts", sa.Integer, nullable=False),
    sa.Column("export_rows", sa.Integer, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_audit_accesses_slot", "slot", "position"),
    sa.Index("ix_audit_accesses_patient_slot", "patient", "slot"),
    sa.Index("ix_audit_accesses_reader_slot", "reader", "slot", "position"),
    sa.Index("ix_audit_accesses_opening_slot", "opening", "slot"),
    cache=_REBUILT,
)
DAYS: Final = SCHEMA.table(
    "days",
    sa.Column("reader", sa.LargeBinary, primary_key=True),
    sa.Column("day_ms", sa.BigInteger, primary_key=True, index=True),
    sa.Column("charts", sa.Integer, nullable=False),
    sa.Column("unrelated", sa.Integer, nullable=False),
    sa.Column("denials", sa.Integer, nullable=False),
    sa.Column("usual", sa.Float),
    sa.Column("baseline_days", sa.Integer, nullable=False),
    sa.Column("person", sa.LargeBinary, nullable=False),  # the reader's id and institution, encrypted
    cache=_REBUILT,
    unowned=Unowned("A row counts a staff member's reads on one day.", days=KEPT_DAYS, column="day_ms"),
)
TOTALS: Final = SCHEMA.table(
    "totals",
    sa.Column("reader", sa.LargeBinary, primary_key=True),  # as in ACCESSES, or ALL_READERS
    sa.Column("slot", sa.BigInteger, primary_key=True),
    sa.Column("accesses", sa.Integer, nullable=False),
    cache=_REBUILT,
    unowned=Unowned("A row counts the accesses of a quarter of an hour.", until="those accesses are erased"),
)
CURSORS: Final = SCHEMA.table(
    "cursors",
    sa.Column("source", sa.Text, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    cache=_REBUILT,
    unowned=Unowned("A row says how far a log has been read.", until="the database is deleted"),
)

_DAY_COUNTS: Final = sa.select(
    sa.func.count(sa.distinct(sa.case((ACCESSES.c.kind.in_(CHART_KINDS), ACCESSES.c.patient)))),
    sa.func.count(sa.distinct(sa.case((ACCESSES.c.kind == AccessKind.UNRELATED.value, ACCESSES.c.patient)))),
    sa.func.count(sa.case((ACCESSES.c.kind == AccessKind.DENIED.value, 1))),
).where(
    ACCESSES.c.reader == sa.bindparam("of"),
    ACCESSES.c.slot.between(sa.bindparam("first_slot"), sa.bindparam("last_slot")),
)
_DELETE_EMPTY_TOTAL: Final = TOTALS.delete().where(
    TOTALS.c.reader == sa.bindparam("of"), TOTALS.c.slot == sa.bindparam("at"), TOTALS.c.accesses == 0
)


def reader_key(database: Database, reader: str) -> bytes:
    """Return a reader's keyed hash. Its first PREFIX_BYTES depend only on the first PREFIX_DIGITS of the id."""
    prefix = database.lookup("audit_accesses.prefix", reader[:PREFIX_DIGITS])[:PREFIX_BYTES]
    return prefix + database.lookup("audit_accesses.reader", reader)


def entry_key(database: Database, entry_id: str) -> bytes:
    """Return the keyed hash of the id of an access or of a part."""
    return database.lookup("audit_accesses.entry", entry_id)


def rows_with(
    transaction: DatabaseTransaction,
    column: sa.Column[Any],
    values: Collection[Any],
    *conditions: sa.ColumnElement[bool],
) -> Iterator[sa.Row[Any]]:
    """Yield the rows in which a column has one of the values."""
    distinct_values = list(set(values))
    for start in range(0, len(distinct_values), VALUES_PER_QUERY):
        is_listed = column.in_(distinct_values[start : start + VALUES_PER_QUERY])
        yield from transaction.execute(column.table.select().where(is_listed, *conditions)).all()


def parts_of(transaction: DatabaseTransaction, positions: Collection[int]) -> dict[int, list[Part]]:
    """Return the parts of the accesses at these positions, oldest first."""
    parts_by_access: dict[int, list[Part]] = {}
    for row in sorted(rows_with(transaction, PARTS.c.access, positions), key=lambda row: row.position):
        parts_by_access.setdefault(row.access, []).append(transaction.unpack(row.value, Part))
    return parts_by_access


def add(transaction: DatabaseTransaction, parts: Sequence[Part], releases: Sequence[Release] = ()) -> None:
    """Store new parts and releases, and update their accesses and days. Erased patients' parts are dropped."""
    database = transaction.database
    patients = transaction.without_erased(PARTS, {bytes.fromhex(part.access.patient) for part in parts})
    owners = {patient.hex(): database.patient_ref(patient) for patient in patients}
    new_parts = {entry_key(database, part.id): part for part in parts if part.access.patient in owners}
    for row in list(rows_with(transaction, PARTS.c.key, new_parts)):
        del new_parts[row.key]
    transaction.require_keys(list(owners.values()))
    openings = _stored_openings(transaction, new_parts.values())
    last_position = transaction.execute(sa.select(sa.func.max(PARTS.c.position))).scalar() or 0
    rows: list[dict[str, Any]] = []
    for position, (key, part) in enumerate(new_parts.items(), last_position + 1):
        owner = owners[part.access.patient]
        rows.append(
            {
                "position": position,
                "key": key,
                "patient": owner,
                "access": openings.join(part.access, position),
                "is_local": part.reading is not None,
                "value": transaction.pack(owner, part),
            }
        )
    transaction.insert(PARTS, rows)
    changed_positions = {row["access"] for row in rows} | _add_releases(transaction, releases)
    _update_accesses(transaction, changed_positions)


def discard_blocks(transaction: DatabaseTransaction, first_height: int) -> None:
    """Remove the parts that came from the blocks that a recovery has discarded."""
    newest_parts = PARTS.select().where(~PARTS.c.is_local).order_by(PARTS.c.position.desc())
    while True:
        rows = transaction.execute(newest_parts.limit(VALUES_PER_QUERY)).all()
        discarded = [(row, transaction.unpack(row.value, Part)) for row in rows]
        discarded = [(row, part) for row, part in discarded if part.height >= first_height]
        if not discarded:
            return
        positions = [row.position for row, _ in discarded]
        transaction.execute(PARTS.delete().where(PARTS.c.position.in_(positions)))
        _update_accesses(
            transaction, {row.access for row, _ in discarded}, [part.access for _, part in discarded]
        )


def _opening_key(database: Database, access: Access) -> bytes | None:
    name = accesses.opening_name(access)
    return None if name is None else database.lookup("audit_accesses.opening", name)


def _stored_openings(transaction: DatabaseTransaction, parts: Collection[Part]) -> accesses.Openings:
    """Return the stored accesses that these parts may continue."""
    openings, slots = accesses.Openings(), [part.access.time_ms // SLOT_MS for part in parts]
    keys = {_opening_key(transaction.database, part.access) for part in parts} - {None}
    is_near = ACCESSES.c.slot.between(min(slots, default=0) - 1, max(slots, default=0) + 1)
    rows = rows_with(transaction, ACCESSES.c.opening, keys, is_near)
    for row in sorted(rows, key=lambda row: row.position):
        openings.begin(transaction.unpack(row.value, Access), row.position, row.parts)
    return openings


def _add_releases(transaction: DatabaseTransaction, releases: Sequence[Release]) -> set[int]:
    """Add the custodians' reports to their decisions, and return the positions of the accesses that they concern."""
    releases_by_key: dict[bytes, list[Release]] = {}
    for release in releases:
        releases_by_key.setdefault(entry_key(transaction.database, release.decision), []).append(release)
    rows, updated_rows = list(rows_with(transaction, PARTS.c.key, releases_by_key)), []
    for row in rows:
        part = transaction.unpack(row.value, Part)
        for release in releases_by_key[row.key]:
            part.add_release(release)
        updated_rows.append({**row._asdict(), "value": transaction.pack(row.patient, part)})
    transaction.upsert(PARTS, updated_rows)
    return {row.access for row in rows}


def _update_accesses(
    transaction: DatabaseTransaction, positions: Collection[int], discarded: Iterable[Access] = ()
) -> None:
    """Derive the accesses at these positions from their parts, delete those without any, and update their days."""
    database, rows, updated_accesses = transaction.database, [], []
    for position, parts in parts_of(transaction, positions).items():
        access = accesses.combine(parts)
        owner = database.patient_ref(bytes.fromhex(access.patient))
        updated_accesses.append(access)
        rows.append(
            {
                "position": position,
                "entry": entry_key(database, access.id),
                "patient": owner,
                "reader": reader_key(database, access.reader),
                "opening": _opening_key(database, access),
                "slot": access.time_ms // SLOT_MS,
                "reported_slot": parts[0].reported_ms // SLOT_MS if access.source == "summary" else None,
                "kind": kind_of(access, is_unrelated=any(part.is_unrelated for part in parts)).value,
                "parts": len(parts),
                "export_rows": len(parts) if access.source == "ledger" else 1,
                "value": transaction.pack(owner, access),
            }
        )
    institutions = {
        (access.reader, access.time_ms // DAY_MS * DAY_MS): access.institution
        for access in (*updated_accesses, *discarded)
        if access.institution  # Patients, relatives and guests have no employer.
    }
    earlier_counts = {reader_day: _count_day(transaction, *reader_day) for reader_day in institutions}
    _update_totals(transaction, rows, rows_with(transaction, ACCESSES.c.position, positions))
    if empty_positions := set(positions) - {row["position"] for row in rows}:
        transaction.execute(ACCESSES.delete().where(ACCESSES.c.position.in_(empty_positions)))
    transaction.upsert(ACCESSES, rows)
    _update_days(transaction, institutions, earlier_counts)


@SCHEMA.before_erasure
def _subtract_from_totals(transaction: DatabaseTransaction, patient: bytes) -> None:
    _update_totals(transaction, (), transaction.rows_of(ACCESSES, patient))


def _update_totals(
    transaction: DatabaseTransaction,
    added_rows: Iterable[Mapping[str, Any]],
    removed_rows: Iterable[sa.Row[Any]],
) -> None:
    """Adjust TOTALS to a change of ACCESSES, and delete the totals that become zero."""
    changes = Counter((reader, row["slot"]) for row in added_rows for reader in (row["reader"], ALL_READERS))
    changes.subtract((reader, row.slot) for row in removed_rows for reader in (row.reader, ALL_READERS))
    rows = [
        {"reader": reader, "slot": slot, "accesses": change}
        for (reader, slot), change in changes.items()
        if change
    ]
    if rows:
        transaction.execute(insert_or_add(type(transaction.database.backend), TOTALS.c.accesses), rows)
    for (reader, slot), change in changes.items():
        if change < 0:
            transaction.execute(_DELETE_EMPTY_TOTAL, {"of": reader, "at": slot})


def _count_day(transaction: DatabaseTransaction, reader: str, day_ms: int) -> dict[str, int]:
    slots = {"first_slot": day_ms // SLOT_MS, "last_slot": (day_ms + DAY_MS - 1) // SLOT_MS}
    row = transaction.execute(_DAY_COUNTS, {"of": reader_key(transaction.database, reader), **slots}).one()
    return dict(zip(("charts", "unrelated", "denials"), row, strict=True))


def _update_days(
    transaction: DatabaseTransaction,
    institutions: Mapping[tuple[str, int], str],
    earlier_counts: Mapping[tuple[str, int], Mapping[str, int]],
) -> None:
    """Update the counts of some readers' days, and the baselines of the days that follow them.

    A stored count changes only by the difference from `earlier_counts`, because it also includes erased patients.
    """
    if not institutions:
        return
    keys = {reader: reader_key(transaction.database, reader) for reader, _ in institutions}
    days_ms, baseline_ms = [day_ms for _, day_ms in institutions], BASELINE_DAYS * DAY_MS
    is_near = DAYS.c.day_ms.between(min(days_ms) - baseline_ms, max(days_ms) + baseline_ms)
    stored_days = {
        (row.reader, row.day_ms): row._asdict()
        for row in rows_with(transaction, DAYS.c.reader, keys.values(), is_near)
    }
    days = dict(stored_days)
    for (reader, day_ms), institution in institutions.items():
        key, counts = keys[reader], _count_day(transaction, reader, day_ms)
        if (day := days.get((key, day_ms))) is None:
            day = {"person": transaction.pack(None, (reader, institution))}
        else:
            counts = {
                name: day[name] + counts[name] - earlier_counts[reader, day_ms][name] for name in counts
            }
        days[key, day_ms] = {**day, "reader": key, "day_ms": day_ms, **counts}
    changed_rows, first_day_ms = [], min(days_ms)
    for (key, day_ms), day in days.items():
        if day_ms >= first_day_ms:
            earlier_days = (
                days.get((key, time_ms)) for time_ms in range(day_ms - baseline_ms, day_ms, DAY_MS)
            )
            baseline = [earlier["charts"] for earlier in earlier_days if earlier and earlier["charts"]]
            row = {**day, "usual": median(baseline) if baseline else None, "baseline_days": len(baseline)}
            if row != stored_days.get((key, day_ms)):
                changed_rows.append(row)
    transaction.upsert(DAYS, changed_rows)


class Cursor(msgspec.Struct, frozen=True):
    """How far the tables have read the ledger or the node's log of local reads.

    Attributes:
        time_ms: The time of the last entry that was read.
        bookmark: The text of the ledger's `Bookmark`.
        holes: The periods whose blocks the node did not have, because it started from a snapshot.
        since_ms: The time from which to read the local log.
        sequence: The number of the last local entry that was read, or 0 to find the position by `since_ms`.
        entry_hash: The hash of that entry if it is known. It shows whether the log was restored from a backup.
        before_failures: The cursor before the oldest entry that may still be set aside.
    """

    time_ms: int = 0
    bookmark: str | None = None
    holes: tuple[tuple[int, int], ...] = ()
    since_ms: int = 0
    sequence: int = 0
    entry_hash: bytes = b""
    before_failures: Cursor | None = None


def read_cursor(database: Database, source: str) -> Cursor:
    """Return the position in the source `ledger` or `local`."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        value = transaction.execute(sa.select(CURSORS.c.value).where(CURSORS.c.source == source)).scalar()
        return Cursor() if value is None else transaction.unpack(value, Cursor)


def advance(
    database: Database,
    source: str,
    cursors: tuple[Cursor, Cursor],
    parts: Sequence[Part] = (),
    releases: Sequence[Release] = (),
    discarded_height: int | None = None,
) -> bool:
    """Atomically store a batch and move its source from the first cursor to the second.

    Return False, and store nothing, if another gateway has moved the cursor meanwhile.
    """
    with database.write() as transaction:
        if read_cursor(database, source) != cursors[0]:
            return False
        if discarded_height is not None:
            discard_blocks(transaction, discarded_height)
        add(transaction, parts, releases)
        transaction.upsert(CURSORS, {"source": source, "value": transaction.pack(None, cursors[1])})
    return True


@SCHEMA.after_restore
def _rewind_to_failures(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """Read the entries again that were set aside at the backup. The journal may have finished their failed items."""
    for row in transaction.execute(CURSORS.select()).all():
        if (cursor := transaction.unpack(row.value, Cursor).before_failures) is not None:
            transaction.upsert(CURSORS, {"source": row.source, "value": transaction.pack(None, cursor)})
    return []
