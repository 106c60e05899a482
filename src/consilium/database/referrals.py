"""The store of the referrals and laboratory orders that the institution has sent or received.

The records in the chart are the truth. A row only remembers which of them belong to a referral and what they say, so
that a worklist opens no chart. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any, Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.rpc.patient_requests import NOTICE_RECORDS_MAX
from consilium.database.connection import DatabaseTransaction
from consilium.database.member_notices import Notice
from consilium.database.schema import StoreSchema, Unowned, patient_column
from consilium.formats.fhir.referrals import OPEN_STATES, Progress, Version, progress_of

Role = Literal["sender", "recipient"]

ID_BYTES: Final = 16
NOTICE_KINDS: Final[dict[Role, str]] = {"sender": "referral", "recipient": "referral-answer"}
"""The kind of notice that each party sends to the other."""
ENDING_KINDS: Final[dict[Role, str]] = {"sender": "referral-cancelled", "recipient": "referral-declined"}
"""The kind of notice with which each party says that it has ended a referral, if the other may not read that record."""

SCHEMA: Final = StoreSchema("referrals")
REFERRALS: Final = SCHEMA.table(
    "referrals",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("worklist", sa.Text),  # null until the request has been read
    sa.Column("changed_ms", sa.BigInteger, nullable=False),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_referrals_worklist", "worklist", "changed_ms", "id"),
    retainable=False,
)
POSITION: Final = SCHEMA.table(
    "position",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("bookmark", sa.Text, nullable=False),
    unowned=Unowned("The row holds a position on the ledger.", until="the database is deleted"),
)
_OF_PATIENT: Final = REFERRALS.select().where(REFERRALS.c.patient == sa.bindparam("of"))


class Need(msgspec.Struct, frozen=True):
    """The compartments that the patient has yet to let an institution read for treatment."""

    institution: bytes
    compartments: tuple[bytes, ...]
    is_sensitive: bool


class Referral(msgspec.Struct, frozen=True):
    """One party's knowledge of a referral. An institution that refers to itself has a row for each role.

    Attributes:
        request: The ledger id of the ServiceRequest's first version.
        peer: The other party.
        records: The records that belong to it, or that the peer has named.
        versions: What the records that were read say.
        withheld: The other party's records that were requested in vain. They are requested again if access changes.
        is_waiting: Whether the patient has yet to let the recipient read the request.
        shared: The own records that the last notice to the peer named.
        notified_ms: When that notice was due.
        is_peer_behind: Whether the peer's last notice lacked one of those records, as it does after a restore.
        wakeups: Counts the events that require a new look, so that one during a look is not missed.
        other_accounts: The patient's linked and merged accounts at the last look. A laboratory answers in its own.
    """

    patient: bytes
    request: bytes
    role: Role
    peer: bytes
    changed_ms: int = 0
    records: tuple[bytes, ...] = ()
    versions: tuple[Version, ...] = ()
    withheld: tuple[bytes, ...] = ()
    needs: tuple[Need, ...] = ()
    is_waiting: bool = False
    shared: tuple[bytes, ...] = ()
    notified_ms: int = 0
    is_peer_behind: bool = False
    wakeups: int = 0
    patient_name: str = ""
    other_accounts: tuple[bytes, ...] = ()

    @property
    def progress(self) -> Progress | None:
        """The steps and the state, or None if the request has not been read."""
        return progress_of(self.versions, is_waiting=self.is_waiting)

    @property
    def has_unread_records(self) -> bool:
        """Whether any of its records has been neither read nor withheld."""
        return bool(
            set(self.records).difference(self.withheld, (version.record for version in self.versions))
        )

    @property
    def notice(self) -> Notice:
        """A notice to the peer, without records."""
        return Notice(self.peer, NOTICE_KINDS[self.role], self.patient, self.request)

    @property
    def references(self) -> tuple[str, ...]:
        """The references by which a record can name the request."""
        names = (name for version in self.versions if version.kind == "request" for name in version.addresses)
        return tuple(dict.fromkeys((f"ServiceRequest/{self.request.hex()}", *names)))


def id_of(transaction: DatabaseTransaction, referral: Referral) -> bytes:
    """Return a row's id. It is the same at every gateway, and after a restore."""
    names = (referral.patient, referral.request, referral.role, referral.peer)
    return transaction.database.lookup("referrals.id", *names)[:ID_BYTES]


def by_id(transaction: DatabaseTransaction, referral_id: bytes) -> Referral | None:
    """Return the referral with an id."""
    return next(iter(_load(transaction, REFERRALS.select().where(REFERRALS.c.id == referral_id))), None)


def current(transaction: DatabaseTransaction, referral: Referral) -> Referral | None:
    """Return what is now stored about a referral."""
    return by_id(transaction, id_of(transaction, referral))


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[Referral]:
    """Return the referrals of one account."""
    owner = transaction.database.patient_ref(patient)
    return _load(transaction, _OF_PATIENT, of=owner)


def after_id(transaction: DatabaseTransaction, referral_id: bytes, limit: int) -> list[Referral]:
    """Return some of all referrals, in the order of their ids."""
    query = REFERRALS.select().where(REFERRALS.c.id > referral_id).order_by(REFERRALS.c.id)
    return _load(transaction, query.limit(limit))


def page(
    transaction: DatabaseTransaction,
    role: Role,
    after: tuple[int, bytes] | None,
    limit: int,
    *,
    is_open: bool,
) -> list[Referral]:
    """Return the referrals of a worklist that follow a time of change and an id, the latest first."""
    query = REFERRALS.select().where(REFERRALS.c.worklist == _worklist(role, is_open))
    if after is not None:
        last_key = sa.tuple_(sa.literal(after[0], sa.BigInteger), sa.literal(after[1], sa.LargeBinary))
        query = query.where(sa.tuple_(REFERRALS.c.changed_ms, REFERRALS.c.id) < last_key)
    return _load(
        transaction, query.order_by(REFERRALS.c.changed_ms.desc(), REFERRALS.c.id.desc()).limit(limit)
    )


def with_records(referral: Referral, record_ids: Iterable[bytes]) -> Referral:
    """Add records to a referral. Beyond the limit, the oldest ones except the request are forgotten."""
    others = [record_id for record_id in (*referral.records, *record_ids) if record_id != referral.request]
    return replace(
        referral, records=(referral.request, *tuple(dict.fromkeys(others))[1 - NOTICE_RECORDS_MAX :])
    )


def wake(transaction: DatabaseTransaction, referral: Referral, record_ids: Collection[bytes] = ()) -> None:
    """Store a referral with further records, and make the gateway look at it now."""
    save(transaction, replace(with_records(referral, record_ids), wakeups=referral.wakeups + 1), due_ms=0)


def wake_all(transaction: DatabaseTransaction, accounts: Iterable[bytes]) -> None:
    """Make the gateway look at the referrals of accounts that have been joined or separated."""
    for account in accounts:
        for referral in of_patient(transaction, account):
            wake(transaction, replace(referral, withheld=()))


def save(transaction: DatabaseTransaction, referral: Referral, due_ms: int) -> None:
    """Store a referral, with the time at which the gateway must look at it again."""
    owner, progress = transaction.database.patient_ref(referral.patient), referral.progress
    if transaction.admits(REFERRALS, owner):
        row = {
            "id": id_of(transaction, referral),
            "patient": owner,
            "worklist": None if progress is None else _worklist(referral.role, progress.state in OPEN_STATES),
            "changed_ms": referral.changed_ms,
            "due_ms": due_ms,
        }
        transaction.upsert(REFERRALS, {**row, "value": transaction.pack(owner, referral)})


def delete(transaction: DatabaseTransaction, referral: Referral) -> None:
    """Delete a referral's row."""
    transaction.execute(REFERRALS.delete().where(REFERRALS.c.id == id_of(transaction, referral)))


def bookmark(transaction: DatabaseTransaction) -> str | None:
    """Return the position up to which the ledger's events have been handled."""
    return transaction.execute(sa.select(POSITION.c.bookmark).where(POSITION.c.name == "events")).scalar()


def put_bookmark(transaction: DatabaseTransaction, position: str) -> None:
    """Replace the value that `bookmark` returns."""
    transaction.upsert(POSITION, {"name": "events", "bookmark": position})


def describe(referral: Referral, progress: Progress, institution: bytes) -> dict[str, Any]:
    """Return a referral as JSON for its parties and its patient. `institution` holds the row."""
    request, is_sender = progress.request, referral.role == "sender"

    def reference(version: Version) -> str:
        return f"{version.resource_type}/{version.resource.hex()}"

    steps = [
        {"name": name, "time_ms": version.time_ms, "reference": reference(version), "start": version.start}
        | {"reason": "" if version.kind == "request" else version.reason}
        for name, version in progress.steps
    ]
    return {
        "request": referral.request.hex(),
        "role": referral.role,
        "sender": (institution if is_sender else referral.peer).hex(),
        "recipient": (referral.peer if is_sender else institution).hex(),
        "kind": "referral" if request.is_referral else "order",
        **{name: getattr(request, name) for name in ("title", "reason", "priority", "service", "requester")},
        "is_sensitive": request.is_sensitive,
        "state": progress.state,
        "steps": steps,
        "appointment": progress.booking.start if progress.booking else "",
        "letters": list(map(reference, progress.letters)),
    }


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Remove what erased records said. The gateway then deletes a referral whose request is gone."""
    for referral in of_patient(transaction, patient):
        versions = tuple(version for version in referral.versions if not is_erased(version.record))
        if versions != referral.versions:
            wake(transaction, replace(referral, versions=versions))


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's referrals for her export."""
    for row in transaction.rows_of(REFERRALS, patient):
        yield "referrals", transaction.unpack(row.value, Referral)


def _worklist(role: Role, is_open: bool) -> str:
    return f"{role} {'open' if is_open else 'closed'}"


def _load(transaction: DatabaseTransaction, query: sa.Select[Any], **parameters: object) -> list[Referral]:
    return [transaction.unpack(row.value, Referral) for row in transaction.execute(query, parameters).all()]
