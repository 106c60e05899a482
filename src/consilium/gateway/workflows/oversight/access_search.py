"""Search the auditor's tables for accesses and flags. The functions here block, and raise Refused `database.*`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database, DatabaseTransaction
from consilium.gateway.workflows.oversight import access_tables
from consilium.gateway.workflows.oversight.access_tables import (
    ACCESSES,
    ALL_READERS,
    DAYS,
    PREFIX_BYTES,
    PREFIX_DIGITS,
    SLOT_MS,
    TOTALS,
)
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.gateway.workflows.oversight.flags import KINDS_BY_RULE, Flag, Rule, Thresholds

_COUNTS: Final[dict[Rule, sa.ColumnElement[int]]] = {
    "volume": DAYS.c.charts,
    "relationship": DAYS.c.unrelated,
    "denials": DAYS.c.denials,
}


class Person(NamedTuple):
    """The readers to search for: those with these ids, and those whose id begins with `digits`."""

    ids: Collection[str] = ()
    digits: str = ""

    def matches(self, reader: str) -> bool:
        """Return whether a reader is meant. A short text, such as "Ada", is never the beginning of an id."""
        return reader in self.ids or (len(self.digits) >= PREFIX_DIGITS and reader.startswith(self.digits))


class Matches(NamedTuple):
    """The newest accesses and flags that match a search, and the numbers of all matches."""

    accesses: list[Access]
    total: int
    flags: list[Flag]
    flags_total: int


def whole_utc_days(period: range) -> range:
    """Widen a period to whole days in UTC. Flags count by those, so that all auditors review the same flags."""
    return range(period.start // DAY_MS * DAY_MS, (period[-1] // DAY_MS + 1) * DAY_MS)


def search(
    database: Database,
    period: range,
    limits: Thresholds,
    rows_max: int,
    person: Person | None = None,
    accounts: Collection[bytes] = (),
) -> Matches:
    """Return at most `rows_max` accesses of a period, and as many of the flags to which the matches contribute.

    `accounts` limits the search to one patient's accounts.
    """
    patient_refs = [database.patient_ref(account) for account in accounts]
    with database.read() as transaction:
        own_accesses, late_reports = map(ACCESSES.select().where, _period_conditions(period))
        day_filters, readers = [], [ALL_READERS]
        if person is not None:
            readers = _reader_keys(transaction, person, period)
            own_accesses = own_accesses.where(ACCESSES.c.reader.in_(readers))
            # The cast makes SQLite use the index of the few reports instead of that of all the readers' accesses.
            late_reports = late_reports.where(sa.cast(ACCESSES.c.reader, sa.LargeBinary).in_(readers))
            day_filters.append(DAYS.c.reader.in_(readers))
        if patient_refs:
            is_patient = ACCESSES.c.patient.in_(patient_refs)
            own_accesses, late_reports = own_accesses.where(is_patient), late_reports.where(is_patient)
        rows: list[sa.Row[Any]] = []
        for query in (own_accesses, late_reports):
            newest_first = query.order_by(ACCESSES.c.slot.desc(), ACCESSES.c.position.desc())
            rows += transaction.execute(newest_first.limit(rows_max - len(rows))).all()
        total = _count(transaction, late_reports) + (
            _stored_total(transaction, readers, period)
            if not patient_refs
            else _count(transaction, own_accesses)
        )
        flags, flags_total = [], 0
        for rule, count in _COUNTS.items():
            query = DAYS.select().where(
                _is_flagged(rule, limits), _is_in_search(rule, period, patient_refs), *day_filters
            )
            first_days = query.order_by(DAYS.c.day_ms.desc(), count.desc(), DAYS.c.reader).limit(rows_max)
            flags += [_flag(transaction, rule, day) for day in transaction.execute(first_days).all()]
            flags_total += _count(transaction, query)
        found_accesses = _with_flags(transaction, rows, limits)
    found_accesses.sort(key=lambda access: (access.time_ms, access.id), reverse=True)
    flags.sort(key=lambda flag: (-flag.day_ms, -flag.count, flag.reader, flag.rule))
    return Matches(found_accesses, total, flags[:rows_max], flags_total)


def find_flag(database: Database, rule: Rule, reader: str, day_ms: int, limits: Thresholds) -> Flag | None:
    """Return the flag that a rule has raised for a person on a UTC day."""
    is_day = sa.and_(DAYS.c.reader == access_tables.reader_key(database, reader), DAYS.c.day_ms == day_ms)
    with database.read() as transaction:
        day = transaction.execute(DAYS.select().where(is_day, _is_flagged(rule, limits))).first()
        return None if day is None else _flag(transaction, rule, day)


def select(
    database: Database, entry_ids: Collection[str], period: range, limits: Thresholds
) -> tuple[list[tuple[Access, list[Part]]], int]:
    """Return a period's accesses with these ids and their parts, and the number of rows in an export of the period."""
    keys = [access_tables.entry_key(database, entry_id) for entry_id in entry_ids]
    is_in_period = sa.or_(*_period_conditions(period))
    with database.read() as transaction:
        rows = list(access_tables.rows_with(transaction, ACCESSES.c.entry, keys, is_in_period))
        parts_by_access = access_tables.parts_of(transaction, [row.position for row in rows])
        selected = [
            (access, parts_by_access[row.position])
            for row, access in zip(rows, _with_flags(transaction, rows, limits), strict=True)
        ]
        row_count = transaction.execute(sa.select(sa.func.sum(ACCESSES.c.export_rows)).where(is_in_period))
        return selected, int(row_count.scalar() or 0)


def erased_among(database: Database, patients: Collection[bytes]) -> set[bytes]:
    """Return the patients who have no rows here because they were erased."""
    with database.read() as transaction:
        return set(patients) - set(transaction.without_erased(ACCESSES, patients))


def _count(transaction: DatabaseTransaction, query: sa.Select[Any]) -> int:
    counting = query.with_only_columns(sa.func.count(), maintain_column_froms=True)
    return int(transaction.execute(counting).scalar_one())


def _stored_total(transaction: DatabaseTransaction, readers: Collection[bytes], period: range) -> int:
    """Return the number of these readers' accesses in a period, without reading the accesses."""
    query = sa.select(sa.func.sum(TOTALS.c.accesses)).where(
        TOTALS.c.reader.in_(readers), _is_within(TOTALS.c.slot, period)
    )
    return int(transaction.execute(query).scalar() or 0)


def _is_within(slot: sa.ColumnElement[int], period: range) -> sa.ColumnElement[bool]:
    return slot.between(period.start // SLOT_MS, period[-1] // SLOT_MS)


def _period_conditions(period: range) -> list[sa.ColumnElement[bool]]:
    """Match a period's own accesses, and the summaries that were opened in an earlier outage and reported in it."""
    utc_days = whole_utc_days(period)
    # The addition makes the database use the index of the few reports instead of that of all earlier accesses.
    is_earlier = ACCESSES.c.slot + 0 < utc_days.start // SLOT_MS
    return [_is_within(ACCESSES.c.slot, period), _is_within(ACCESSES.c.reported_slot, utc_days) & is_earlier]


def _reader_keys(transaction: DatabaseTransaction, person: Person, period: range) -> list[bytes]:
    keys = [access_tables.reader_key(transaction.database, reader) for reader in person.ids]
    if len(person.digits) < PREFIX_DIGITS:
        return keys
    key = access_tables.reader_key(transaction.database, person.digits)
    has_prefix = ACCESSES.c.reader.between(key[:PREFIX_BYTES], key[:PREFIX_BYTES].ljust(len(key), b"\xff"))
    one_row_for_each_reader = (
        sa.select(sa.func.max(ACCESSES.c.position))
        .where(has_prefix, sa.or_(*_period_conditions(period)))
        .group_by(ACCESSES.c.reader)
    )
    positions = transaction.execute(one_row_for_each_reader).scalars().all()
    return keys + [
        row.reader
        for row in access_tables.rows_with(transaction, ACCESSES.c.position, positions)
        if person.matches(transaction.unpack(row.value, Access).reader)
    ]


def _is_flagged(rule: Rule, limits: Thresholds) -> sa.ColumnElement[bool]:
    """Match the days that meet a rule. The thresholds apply here, so that a change of them also applies to the past."""
    if rule == "volume":
        usual_charts = sa.func.coalesce(DAYS.c.usual, 0.0)
        return (DAYS.c.charts >= limits.charts_min) & (DAYS.c.charts > usual_charts * limits.charts_factor)
    return _COUNTS[rule] >= (limits.denials_min if rule == "denials" else 1)


def _is_in_search(rule: Rule, period: range, patient_refs: Collection[bytes]) -> sa.ColumnElement[bool]:
    """Match the days on which an access of the period, and to the patient if one is given, counts for a rule."""
    utc_days, first_slot = whole_utc_days(period), DAYS.c.day_ms // SLOT_MS
    is_in_period = DAYS.c.day_ms.between(utc_days.start, utc_days[-1])
    conditions = [ACCESSES.c.kind.in_(KINDS_BY_RULE[rule]), _is_within(ACCESSES.c.slot, period)]
    if patient_refs:
        patient_days = sa.select(
            ACCESSES.c.reader, ACCESSES.c.slot // (DAY_MS // SLOT_MS) * sa.literal(DAY_MS, sa.BigInteger)
        )
        patient_days = patient_days.where(ACCESSES.c.patient.in_(patient_refs), *conditions)
        return sa.tuple_(DAYS.c.reader, DAYS.c.day_ms).in_(patient_days)
    is_same_day = ACCESSES.c.slot.between(first_slot, first_slot + (DAY_MS // SLOT_MS - 1))
    has_access = sa.exists().where(ACCESSES.c.reader == DAYS.c.reader, is_same_day, *conditions)
    # A whole day needs no access, so its flag outlasts the erasure of the patients.
    return is_in_period & (DAYS.c.day_ms.between(period.start, period.stop - DAY_MS) | has_access)


def _flag(transaction: DatabaseTransaction, rule: Rule, day: sa.Row[Any]) -> Flag:
    reader, institution = transaction.unpack(day.person, tuple[str, str])
    return Flag(
        rule=rule,
        reader=reader,
        institution=institution,
        day_ms=day.day_ms,
        count=day._mapping[_COUNTS[rule]],
        charts=day.charts,
        usual=day.usual,
        baseline_days=day.baseline_days,
    )


def _with_flags(
    transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]], limits: Thresholds
) -> list[Access]:
    """Decrypt rows of ACCESSES, and add to each the rules that it contributes to breaking."""
    days_ms, readers = [row.slot * SLOT_MS // DAY_MS * DAY_MS for row in rows], {row.reader for row in rows}
    is_listed_day = DAYS.c.day_ms.in_(set(days_ms))
    flagged_days = {
        (rule, day.reader, day.day_ms)
        for rule in _COUNTS
        for day in access_tables.rows_with(
            transaction, DAYS.c.reader, readers, is_listed_day, _is_flagged(rule, limits)
        )
    }
    found_accesses = []
    for index, (row, day_ms) in enumerate(zip(rows, days_ms, strict=True)):
        if index % access_tables.VALUES_PER_QUERY == 0:
            next_rows = rows[index : index + access_tables.VALUES_PER_QUERY]
            transaction.load_keys([next_row.patient for next_row in next_rows])
        access = transaction.unpack(row.value, Access)
        access.flags = [
            rule
            for rule, kinds in KINDS_BY_RULE.items()
            if row.kind in kinds and (rule, row.reader, day_ms) in flagged_days
        ]
        found_accesses.append(access)
    return found_accesses
