"""The store of the clinicians' inbox: its items, its teams, and the new records that the gateway has yet to check.

An item has a name that is unique for its patient, so adding it twice has no effect. It stays open until somebody
acknowledges it. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, Unowned, patient_column
from consilium.runtime.clock import wall_ms

Kind = Literal[
    "admission",
    "discharge",
    "emergency-visit",
    "result",
    "corrected-result",
    "letter",
    "withheld-letter",
    "referral",
    "order",
    "declined",
    "cancelled",
    "overdue-order",
    "overdue-referral",
    "medication-stop",
    "medication-pause",
    "medication-resume",
    "medication-change",
    "not-recorded",
    "held-result",
    "patient-uncertain",
    "wrong-link",
    "sharing-ended",
    "sharing-ending",
]
State = Literal["waiting", "open", "done"]
Change = Literal["", "corrected", "withdrawn", "outdated", "erased", "discarded"]
OLD_RESULTS_PER_DAY_MAX: Final = 5
"""A history can also arrive one message at a time, so only this many old results open items on one day."""

ALL_CLINICIANS: Final = ""
"""The id of the default team."""
KEPT_MS: Final = 400 * DAY_MS
"""How long a closed item is kept, so that a correction can reopen it."""
ID_BYTES: Final = 16
_CRITICAL_POSITION: Final = 1 << 50
_UNCLEAR_POSITION: Final = 1 << 49

SCHEMA: Final = StoreSchema("inbox")
ITEMS: Final = SCHEMA.table(
    "items",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("state", sa.Text, nullable=False),
    sa.Column("clinician", sa.LargeBinary),  # a keyed hash
    sa.Column("team", sa.Text),  # null while only the clinician has the item
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("due_ms", sa.BigInteger, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_inbox_items_clinician", "state", "clinician", "position", "id"),
    sa.Index("ix_inbox_items_team", "state", "team", "position", "id"),
    retainable=False,
)
CHECKS: Final = SCHEMA.table(
    "checks",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
SETTINGS: Final = SCHEMA.table(
    "settings",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A row holds the teams, the absences of staff, a count, or a position on the ledger.",
        until="the database is deleted",
    ),
)
_OF_PATIENT: Final = sa.select(ITEMS.c.value).where(
    ITEMS.c.patient == sa.bindparam("of", type_=sa.LargeBinary)
)
_SETTING: Final = sa.select(SETTINGS.c.value).where(SETTINGS.c.name == sa.bindparam("of"))


class PreviousValue(msgspec.Struct, frozen=True):
    """The value and the flag of a result's earlier version. The erasure of `record` deletes them."""

    record: bytes
    value: str
    flag: str


class Part(msgspec.Struct, frozen=True):
    """What an item says about one record.

    Attributes:
        record: The record's ledger id, or empty if the part describes no record.
        time_ms: The clinical time, or 0 if it is unknown.
        end_ms: The end of a stay.
        flag: The sender's interpretation code, such as `HH`.
        change: What has happened since the first notice. `outdated` means that a newer version was not read.
        digest: A hash of the clinical content, which a repair or a reclassification does not change.
        title_record: The record that supplied the title, if it is not `record`. Its erasure also erases the part.
        is_unclear: Whether the result could be critical, for example because its flag is unknown.
        is_late: Whether the result arrived more than seven days after its clinical time.
        previous: The value that a correction has replaced.
        needs_reading: Whether a result is unfinished, or says more than its value, in a comment or a file.
        corrected_files: The ids of the records that last replaced a document's separate files.
    """

    title: str
    record: bytes = b""
    resource_type: str = ""
    value: str = ""
    time_ms: int = 0
    end_ms: int = 0
    flag: str = ""
    is_critical: bool = False
    is_sensitive: bool = False
    change: Change = ""
    digest: bytes = b""
    title_record: bytes = b""
    is_unclear: bool = False
    is_late: bool = False
    previous: PreviousValue | None = None
    needs_reading: bool = False
    corrected_files: bytes = b""

    @property
    def needs_person(self) -> bool:
        """Whether the result is critical or could be, so that a person must acknowledge it."""
        return self.is_critical or self.is_unclear

    @property
    def lacks_content(self) -> bool:
        """Whether `without_content` has made this part."""
        return bool(self.title_record) and not self.record

    def without_content(self) -> Part:
        """Return a part that names only the record's type and time. The record's erasure erases it too."""
        return Part(
            self.resource_type,
            resource_type=self.resource_type,
            time_ms=self.time_ms,
            is_sensitive=self.is_sensitive,
            change=self.change,
            title_record=self.record,
        )


class Acknowledgement(msgspec.Struct, frozen=True):
    """Who closed an item, and when. `person` is empty if the software closed it."""

    person: bytes
    time_ms: int


class Item(msgspec.Struct, frozen=True):
    """Something that needs the attention of a clinician or a team.

    Attributes:
        name: Identifies the item among the patient's items.
        source: The ledger id of the institution that caused the item.
        clinician: The responsible clinician's ledger id, or empty if the team is responsible.
        team: The team that takes over. If it is empty, `add` chooses the clinician's first team.
        is_with_team: Whether the team sees the item although it has a clinician.
        is_responsible: Whether the institution must act, and is not merely informed.
        due_ms: When a waiting item opens.
        changed_ms: When the item last opened, changed or was passed on.
        version: Grows with each change that a reader must see before acknowledging the item.
        orderer: The institution whose receipt for the result makes a waiting item unnecessary.
        link: The portal's address of the page on which to act, if that is not the chart.
        patient_name: The name to show if the institution has no Patient resource of its own.
        audience: Identifies the follower for whom the gateway made the item from new records.
        is_escalated: Whether all of the institution's clinicians have the critical item.
        review_item: The number of the review item that holds the results, if they are in no chart.
    """

    patient: bytes
    name: str
    kind: Kind
    parts: tuple[Part, ...]
    source: bytes = b""
    clinician: bytes = b""
    team: str = ALL_CLINICIANS
    is_with_team: bool = False
    is_responsible: bool = False
    state: State = "open"
    due_ms: int | None = None
    changed_ms: int = 0
    version: int = 1
    acknowledgement: Acknowledgement | None = None
    orderer: bytes = b""
    link: str = ""
    patient_name: str = ""
    audience: str = ""
    is_escalated: bool = False
    review_item: int = 0

    @property
    def is_critical(self) -> bool:
        """Whether any part is critical, or was so before it changed."""
        return any(part.is_critical for part in self.parts)

    @property
    def position(self) -> int:
        """The item's place in a list, in which the highest comes first."""
        if self.acknowledgement is not None:
            return self.acknowledgement.time_ms
        if not self.is_critical and any(part.is_unclear for part in self.parts):
            return self.changed_ms + _UNCLEAR_POSITION
        return position_of(self.changed_ms, is_critical=self.is_critical)


class Team(msgspec.Struct, frozen=True):
    """Staff who share items. `members` are their ledger ids."""

    name: str
    members: tuple[bytes, ...]


class Check(msgspec.Struct, frozen=True):
    """New records that the gateway must look at: a bundle, one of the institution's own records, or neither.

    Without either, the gateway only looks for changes to the records in the patient's items. `name` makes it unique.
    With `asks_access`, the record is a sensitive order, and the gateway asks the patient for access to its result.
    `missed` has the records that the follower `audience` could not read, and that a new consent may open.
    If new records cover all `missed_compartments`, the missed ones are tried again only after a read in one of those.
    `height` is the block that completed the bundle or corrected a record, so that earlier ones need no search.
    """

    patient: bytes
    name: str
    queued_ms: int
    bundle: bytes = b""
    record: bytes = b""
    asks_access: bool = False
    attempts: int = 0
    audience: str = ""
    missed: tuple[bytes, ...] = ()
    height: int = 0
    missed_compartments: tuple[bytes, ...] = ()


@SCHEMA.after_restore
def _check_own_records_again(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    put_setting(transaction, "restored_ms", wall_ms())
    warning = "Inbox items that staff acknowledged after the backup are open again."
    return [] if has_journal else [warning]


def position_of(time_ms: int, *, is_critical: bool) -> int:
    """Return a number that sorts critical items before others, and newer items before older ones."""
    return time_ms + (_CRITICAL_POSITION if is_critical else 0)


def id_of(transaction: DatabaseTransaction, patient: bytes, name: str) -> bytes:
    """Return the id of a patient's item. It is the same at every gateway, and after a restore."""
    return transaction.database.lookup("inbox.item", patient, name)[:ID_BYTES]


def add(transaction: DatabaseTransaction, item: Item, now_ms: int) -> bool:
    """Add an item unless its name exists, and return whether it was added. With `due_ms`, it opens at that time."""
    if find(transaction, item.patient, item.name) is not None:
        return False
    save(transaction, assigned(transaction, item, now_ms))
    return True


def assigned(transaction: DatabaseTransaction, item: Item, now_ms: int) -> Item:
    """Return a new item with its team and its state. The team has it immediately if the clinician is absent."""
    team = item.team or next(iter(teams_of(transaction, item.clinician)), ALL_CLINICIANS)
    is_with_team = item.is_with_team or absences(transaction).get(item.clinician, 0) > now_ms
    state: State = "open" if item.due_ms is None else "waiting"
    return replace(item, team=team, is_with_team=is_with_team, state=state, changed_ms=now_ms)


def reopened(item: Item, now_ms: int) -> Item:
    """Return an item that must be acknowledged again. A waiting item keeps waiting."""
    if item.state == "waiting":
        return item
    # Further results must not postpone the escalation of an unacknowledged critical one.
    changed_ms = item.changed_ms if item.state == "open" and item.is_critical else now_ms
    return replace(
        item,
        state="open",
        acknowledgement=None,
        changed_ms=changed_ms,
        version=item.version + 1,
        is_escalated=item.is_escalated and item.state == "open",
    )


def change(
    transaction: DatabaseTransaction, patient: bytes, name: str, parts: Sequence[Part], now_ms: int
) -> None:
    """Replace an item's parts. If they differ, an acknowledged item opens again."""
    if (item := find(transaction, patient, name)) is not None and item.parts != tuple(parts):
        save(transaction, replace(reopened(item, now_ms), parts=tuple(parts)))


def set_due(transaction: DatabaseTransaction, patient: bytes, name: str, due_ms: int) -> None:
    """Hide an item, even a closed one, until a time at which it opens."""
    if (item := find(transaction, patient, name)) is not None:
        save(transaction, replace(item, state="waiting", due_ms=due_ms, acknowledgement=None))


def close(
    transaction: DatabaseTransaction, patient: bytes, name: str, now_ms: int, person: bytes = b""
) -> None:
    """Close an item, if it exists. Without a `person`, it appears in nobody's list of acknowledged items."""
    if (item := find(transaction, patient, name)) is not None and item.state != "done":
        acknowledgement = Acknowledgement(person, now_ms)
        save(transaction, replace(item, state="done", due_ms=None, acknowledgement=acknowledgement))


def save(transaction: DatabaseTransaction, item: Item) -> None:
    """Store an item as it is, or delete it if it has no parts."""
    owner, item_id = (
        transaction.database.patient_ref(item.patient),
        id_of(transaction, item.patient, item.name),
    )
    if not item.parts:
        transaction.execute(ITEMS.delete().where(ITEMS.c.id == item_id))
        return
    if not transaction.admits(ITEMS, owner):
        return
    due_ms, is_listed = item.due_ms, True
    if item.acknowledgement is not None:
        due_ms, is_listed = item.acknowledgement.time_ms + KEPT_MS, bool(item.acknowledgement.person)
    elif item.state == "open":
        # The gateway adds its setting, so that a change of the setting applies to existing items.
        due_ms = item.changed_ms if item.is_critical and not item.is_escalated else None
    row = {
        "id": item_id,
        "patient": owner,
        "state": item.state,
        "clinician": clinician_key(transaction, item.clinician) if item.clinician and is_listed else None,
        "team": item.team if is_listed and (item.is_with_team or not item.clinician) else None,
        "position": item.position,
        "due_ms": due_ms,
    }
    transaction.upsert(ITEMS, {**row, "value": transaction.pack(owner, item)})


def find(transaction: DatabaseTransaction, patient: bytes, name: str) -> Item | None:
    """Return a patient's item with a name."""
    return by_id(transaction, id_of(transaction, patient, name))


def by_id(transaction: DatabaseTransaction, item_id: bytes) -> Item | None:
    """Return the item with an id."""
    return next(iter(select(transaction, ITEMS.c.id == item_id)), None)


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[Item]:
    """Return all items of one account."""
    values = (
        transaction.execute(_OF_PATIENT, {"of": transaction.database.patient_ref(patient)}).scalars().all()
    )
    return [transaction.unpack(value, Item) for value in values]


def select(
    transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool], limit: int | None = None
) -> list[Item]:
    """Return the items whose rows meet the conditions."""
    values = transaction.execute(sa.select(ITEMS.c.value).where(*conditions).limit(limit)).scalars().all()
    return [transaction.unpack(value, Item) for value in values]


def page(
    transaction: DatabaseTransaction,
    state: State,
    clinician: bytes,
    team_ids: Collection[str],
    after: tuple[int, bytes] | None,
    limit: int,
) -> list[tuple[bytes, Item]]:
    """Return the ids and items of a clinician and of some teams that follow a position and an id, highest first."""
    owners = [ITEMS.c.team == team_id for team_id in team_ids]
    owners += [ITEMS.c.clinician == clinician_key(transaction, clinician)] if clinician else []
    query = ITEMS.select().where(ITEMS.c.state == state).order_by(ITEMS.c.position.desc(), ITEMS.c.id.desc())
    if after is not None:
        last_key = sa.tuple_(sa.literal(after[0], sa.BigInteger), sa.literal(after[1], sa.LargeBinary))
        query = query.where(sa.tuple_(ITEMS.c.position, ITEMS.c.id) < last_key)
    values = {
        (row.position, row.id): row.value
        for owner in owners
        for row in transaction.execute(query.where(owner).limit(limit)).all()
    }
    return [(key[1], transaction.unpack(values[key], Item)) for key in sorted(values, reverse=True)[:limit]]


def open_values(transaction: DatabaseTransaction, column: sa.Column[Any]) -> set[Any]:
    """Return a column's values among the open items, with one step through its index for each value."""
    query = sa.select(column).where(ITEMS.c.state == "open").order_by(column).limit(1)
    values, value = set(), transaction.execute(query.where(column.is_not(None))).scalar()
    while value is not None:
        values.add(value)
        value = transaction.execute(query.where(column > value)).scalar()
    return values


def oldest_critical_ms(transaction: DatabaseTransaction) -> int | None:
    """Return the earliest `changed_ms` of the open critical items, with one step through an index for each team."""
    query = sa.select(sa.func.min(ITEMS.c.position)).where(
        ITEMS.c.state == "open", ITEMS.c.position >= _CRITICAL_POSITION
    )
    positions = [
        position
        for team_id in (None, *open_values(transaction, ITEMS.c.team))
        if (position := transaction.execute(query.where(ITEMS.c.team == team_id)).scalar()) is not None
    ]
    return min(positions) - _CRITICAL_POSITION if positions else None


def open_results(transaction: DatabaseTransaction, limit: int) -> list[Item]:
    """Return at most `limit` of each team's open items that are critical or could be, the critical ones first."""
    query = sa.select(ITEMS.c.value).where(ITEMS.c.state == "open", ITEMS.c.position >= _UNCLEAR_POSITION)
    query = query.order_by(ITEMS.c.position.desc()).limit(limit)
    return [
        transaction.unpack(value, Item)
        for team_id in (None, *open_values(transaction, ITEMS.c.team))
        for value in transaction.execute(query.where(ITEMS.c.team == team_id)).scalars().all()
    ]


def count_old_result(transaction: DatabaseTransaction, day: int) -> int:
    """Count one more old result that has arrived alone, and return the number of those on a day."""
    value = _setting(transaction, "old results")
    counted_day, count = (day, 0) if value is None else transaction.unpack(value, tuple[int, int])
    count = count + 1 if counted_day == day else 1
    put_setting(transaction, "old results", (day, count))
    return count


def clinician_key(transaction: DatabaseTransaction, clinician: bytes) -> bytes:
    """Return the value that stands for a clinician in the table of items."""
    return transaction.database.lookup("inbox.clinician", clinician)


def queue_check(transaction: DatabaseTransaction, check: Check, due_ms: int = 0) -> None:
    """Make the gateway look at new records, in place of any check with the same name."""
    owner = transaction.database.patient_ref(check.patient)
    if transaction.admits(CHECKS, owner):
        row = {"key": _check_key(transaction, check), "patient": owner, "due_ms": due_ms}
        transaction.upsert(CHECKS, {**row, "value": transaction.pack(owner, check)})


def has_checks(transaction: DatabaseTransaction, patient: bytes) -> bool:
    """Return whether any check of an account waits or runs."""
    is_patient = CHECKS.c.patient == transaction.database.patient_ref(patient)
    return bool(transaction.execute(sa.select(sa.exists().where(is_patient))).scalar())


def finish_check(transaction: DatabaseTransaction, check: Check) -> None:
    """Delete a check. Call it in the transaction that stores the check's items."""
    transaction.execute(CHECKS.delete().where(CHECKS.c.key == _check_key(transaction, check)))


def teams(transaction: DatabaseTransaction) -> dict[str, Team]:
    """Return the named teams by id."""
    value = _setting(transaction, "teams")
    return {} if value is None else transaction.unpack(value, dict[str, Team])


def teams_of(transaction: DatabaseTransaction, person: bytes) -> list[str]:
    """Return the ids of a person's named teams."""
    return sorted(team_id for team_id, team in teams(transaction).items() if person in team.members)


def absences(transaction: DatabaseTransaction) -> dict[bytes, int]:
    """Return the end of each staff member's latest absence."""
    value = _setting(transaction, "absences")
    return {} if value is None else transaction.unpack(value, dict[bytes, int])


def restored_ms(transaction: DatabaseTransaction) -> int:
    """Return the time of the latest restore, or 0."""
    value = _setting(transaction, "restored_ms")
    return 0 if value is None else transaction.unpack(value, int)


def bookmark(
    transaction: DatabaseTransaction, name: Literal["bookmark", "access bookmark"] = "bookmark"
) -> str | None:
    """Return the position up to which a job has handled the ledger's events."""
    value = _setting(transaction, name)
    return None if value is None else transaction.unpack(value, str)


def put_setting(
    transaction: DatabaseTransaction,
    name: Literal["teams", "absences", "restored_ms", "bookmark", "access bookmark", "old results"],
    value: object,
) -> None:
    """Replace the value that the function with this name returns."""
    transaction.upsert(SETTINGS, {"name": name, "value": transaction.pack(None, value)})


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Remove the content of erased records from a patient's items.

    A move erases the misfiled record, and its readers must still learn of that. The gateway therefore decides whether
    such a part is deleted or shown as withdrawn. A part that names no record is always deleted.
    """
    for item in of_patient(transaction, patient):
        parts = tuple(
            Part(
                "",
                part.record,
                part.resource_type,
                is_critical=part.is_critical,
                is_unclear=part.is_unclear,
                is_sensitive=part.is_sensitive,
                change="withdrawn" if part.change == "withdrawn" and part.record else "erased",
            )
            if any(map(is_erased, filter(None, (part.record, part.title_record))))
            else replace(part, previous=None)
            if part.previous and is_erased(part.previous.record)
            else part
            for part in item.parts
        )
        if parts != item.parts:
            parts = parts if item.audience else tuple(part for part in parts if part.change != "erased")
            save(transaction, replace(item, parts=parts))


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's items for her export."""
    for row in transaction.rows_of(ITEMS, patient):
        yield "items", transaction.unpack(row.value, Item)


def _setting(transaction: DatabaseTransaction, name: str) -> bytes | None:
    return transaction.execute(_SETTING, {"of": name}).scalar()


def _check_key(transaction: DatabaseTransaction, check: Check) -> bytes:
    return transaction.database.lookup("inbox.check", check.patient, check.name)
