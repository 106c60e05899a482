"""The store of the care relationships that the institution's bookings, visits, admissions, orders and referrals create.

For example, reception checks Ada in, and her doctor then opens her chart without stating a reason. A relationship never
replaces consent, and the ledger does not know it. Past periods stay, because the auditor's flags and the patient's log
are derived from them. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, NamedTuple

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.rpc.disclosure_log import CareKind
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

BEFORE_CARE_MS: Final = 3 * DAY_MS
"""Staff prepare Monday's visits on Friday."""
AFTER_CARE_MS: Final = 30 * DAY_MS
"""Results and letters follow a visit for some weeks."""
OPEN_DAYS_MAX: Final[dict[CareKind, int]] = {
    "booking": 1,
    "visit": 1,
    "admission": 90,
    "order": 1,
    "referral": 60,
}
"""How long care lasts if nobody reports its end."""
LATE_REPORT_MS_MAX: Final = DAY_MS
"""Care that had ended longer than this before the institution first reported it is history."""
PERIODS_MAX: Final = 64
RECORDS_MAX: Final = 64
PATIENTS_PER_QUERY: Final = 500

SCHEMA: Final = StoreSchema("care_relationships")
RELATIONSHIPS: Final = SCHEMA.table(
    "relationships",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("last_day", sa.Integer, nullable=False),  # The exact time would identify a visit on the ledger.
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_care_relationships_patient_day", "patient", "last_day"),
    retainable=False,
)
_BY_KEY: Final = sa.select(RELATIONSHIPS.c.value).where(RELATIONSHIPS.c.key == sa.bindparam("of"))


class Care(NamedTuple):
    """The state of a booking, visit, admission, order or referral.

    Attributes:
        start_ms: When the care begins or began, or None if its source does not say.
        end_ms: Its planned or actual end, or None if that is unknown.
        is_finished: Whether the care is over, even if `end_ms` is unknown.
        creators: The ledger ids of the people who reported this state. It gives them no relationship.
        is_news: Whether the source has only just issued this state, which therefore is not imported history.
    """

    kind: CareKind
    start_ms: int | None
    end_ms: int | None = None
    is_finished: bool = False
    creators: tuple[bytes, ...] = ()
    is_news: bool = False


class Period(msgspec.Struct, frozen=True):
    """A time during which the relationship covers all staff except `creators`. `until_ms` is exclusive."""

    from_ms: int
    until_ms: int
    creators: tuple[bytes, ...]


class CareRelationship(msgspec.Struct, frozen=True):
    """The relationship that one booking, visit, admission, order or referral has created.

    Attributes:
        start_ms: When the care begins or began.
        finished_ms: When the care ended, or None if it is not over.
        records: The chart's records of the care. Their erasure deletes the relationship.
        is_sensitive: Whether any of those records was in a sensitive category.
    """

    kind: CareKind
    start_ms: int
    finished_ms: int | None = None
    periods: tuple[Period, ...] = ()
    records: tuple[bytes, ...] = ()
    is_sensitive: bool = False

    @property
    def is_general(self) -> bool:
        """Whether the care is in the chart's general records, so that a representative may learn of it."""
        return bool(self.records) and not self.is_sensitive

    def covers(self, reader: bytes, time_ms: int) -> bool:
        """Return whether the relationship applies to one of the institution's staff at a time."""
        return any(
            period.from_ms <= time_ms < period.until_ms and reader not in period.creators
            for period in self.periods
        )


def updated(earlier: CareRelationship | None, care: Care | None, now_ms: int) -> CareRelationship | None:
    """Return a relationship after a report of its care, or after a cancellation if `care` is None.

    A report never changes which past reads were covered. The result is None if there never was a relationship.
    """
    if care is None:
        return earlier and replace(earlier, periods=_limited(earlier.periods, now_ms, now_ms, now_ms))
    start_ms = earlier.start_ms if earlier and care.start_ms is None else care.start_ms
    if start_ms is None:
        return None
    end_ms = care.end_ms
    # A transfer shows that a long stay continues, even after its planned end.
    is_continued = care.kind == "admission" and not care.is_finished and (earlier is not None or care.is_news)
    if end_ms is None and care.is_finished:
        end_ms = (earlier.finished_ms or now_ms) if earlier else start_ms
    elif is_continued and (end_ms is None or end_ms < now_ms):
        end_ms = max(start_ms, now_ms) + OPEN_DAYS_MAX[care.kind] * DAY_MS
    elif end_ms is None:
        end_ms = start_ms + OPEN_DAYS_MAX[care.kind] * DAY_MS
    if earlier is None and end_ms < now_ms - LATE_REPORT_MS_MAX:
        return None
    # A wrong or distant end must not give a relationship for years.
    end_ms = min(end_ms, max(start_ms, now_ms) + max(OPEN_DAYS_MAX.values()) * DAY_MS)
    period = Period(max(now_ms, start_ms - BEFORE_CARE_MS), end_ms + AFTER_CARE_MS, care.creators)
    relationship = earlier or CareRelationship(care.kind, start_ms)
    periods = _limited(relationship.periods, period.from_ms, period.until_ms, now_ms)
    return replace(
        relationship,
        kind=care.kind,
        start_ms=start_ms,
        finished_ms=end_ms if care.is_finished else None,
        periods=_joined(periods, period)[-PERIODS_MAX:],
    )


def note(transaction: DatabaseTransaction, patient: bytes, name: str, care: Care | None, now_ms: int) -> None:
    """Store the state of the care that a source calls `name`. None cancels it, which ends the relationship at once."""
    earlier = find(transaction, patient, name)
    if (relationship := updated(earlier, care, now_ms)) is not None and relationship != earlier:
        _save(transaction, patient, name, relationship)


def link_record(
    transaction: DatabaseTransaction, patient: bytes, name: str, record_id: bytes, *, is_sensitive: bool
) -> None:
    """Note that a chart's record describes the care of a relationship, if the relationship exists."""
    if (relationship := find(transaction, patient, name)) is not None:
        record_ids = tuple(dict.fromkeys((*relationship.records, record_id)))[-RECORDS_MAX:]
        is_sensitive = is_sensitive or relationship.is_sensitive
        _save(
            transaction, patient, name, replace(relationship, records=record_ids, is_sensitive=is_sensitive)
        )


def find(transaction: DatabaseTransaction, patient: bytes, name: str) -> CareRelationship | None:
    """Return the relationship of the care that a source calls `name`."""
    value = transaction.execute(_BY_KEY, {"of": _key(transaction, patient, name)}).scalar()
    return None if value is None else transaction.unpack(value, CareRelationship)


def of_patients(
    transaction: DatabaseTransaction, patients: Collection[bytes], since_ms: int
) -> dict[bytes, list[CareRelationship]]:
    """Return each patient's relationships, without those that had ended before the day of `since_ms`."""
    patients_by_ref = {transaction.database.patient_ref(patient): patient for patient in patients}
    refs = list(patients_by_ref)
    relationships: dict[bytes, list[CareRelationship]] = {patient: [] for patient in patients}
    for start in range(0, len(refs), PATIENTS_PER_QUERY):
        query = RELATIONSHIPS.select().where(
            RELATIONSHIPS.c.patient.in_(refs[start : start + PATIENTS_PER_QUERY]),
            RELATIONSHIPS.c.last_day >= since_ms // DAY_MS,
        )
        for row in transaction.execute(query).all():
            relationships[patients_by_ref[row.patient]].append(
                transaction.unpack(row.value, CareRelationship)
            )
    return relationships


def nearest_covering(
    relationships: Iterable[CareRelationship], reader: bytes, time_ms: int
) -> CareRelationship | None:
    """Return the relationship that best explains a read: of those that cover it, the one whose care is nearest."""
    return min(
        (relationship for relationship in relationships if relationship.covers(reader, time_ms)),
        key=lambda relationship: (abs(time_ms - relationship.start_ms), relationship.kind),
        default=None,
    )


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Delete the relationships whose care the patient has erased from the chart."""
    for row in list(transaction.rows_of(RELATIONSHIPS, patient)):
        if any(map(is_erased, transaction.unpack(row.value, CareRelationship).records)):
            transaction.execute(RELATIONSHIPS.delete().where(RELATIONSHIPS.c.key == row.key))


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's relationships for their export."""
    for row in transaction.rows_of(RELATIONSHIPS, patient):
        yield "relationships", transaction.unpack(row.value, CareRelationship)


def _limited(periods: Iterable[Period], from_ms: int, until_ms: int, now_ms: int) -> tuple[Period, ...]:
    """Keep the past of each period, and the part of its future that lies between `from_ms` and `until_ms`."""
    limited_periods: tuple[Period, ...] = ()
    for period in periods:
        past = replace(period, until_ms=min(period.until_ms, now_ms))
        future = Period(max(period.from_ms, from_ms), min(period.until_ms, until_ms), period.creators)
        limited_periods = _joined(_joined(limited_periods, past), future)
    return limited_periods


def _joined(periods: tuple[Period, ...], added: Period) -> tuple[Period, ...]:
    """Add a period unless it is empty, and merge it with those of the same creators that it touches."""
    if added.from_ms >= added.until_ms:
        return periods
    other_periods = []
    for period in periods:
        if period.creators == added.creators and (
            period.from_ms <= added.until_ms and added.from_ms <= period.until_ms
        ):
            added = Period(
                min(period.from_ms, added.from_ms), max(period.until_ms, added.until_ms), added.creators
            )
        else:
            other_periods.append(period)
    return (*other_periods, added)


def _save(
    transaction: DatabaseTransaction, patient: bytes, name: str, relationship: CareRelationship
) -> None:
    owner, key = transaction.database.patient_ref(patient), _key(transaction, patient, name)
    last_ms = max((period.until_ms for period in relationship.periods), default=0)
    row = {"key": key, "patient": owner, "last_day": last_ms // DAY_MS}
    transaction.upsert(RELATIONSHIPS, {**row, "value": transaction.pack(owner, relationship)})


def _key(transaction: DatabaseTransaction, patient: bytes, name: str) -> bytes:
    return transaction.database.lookup("care_relationships.name", patient, name)
