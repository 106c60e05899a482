"""The store of the patients whom the institution's clinicians follow, and of the patients who have stopped that.

For example, Dr. Lee registers as Ada's family doctor, and her next admission then appears in his inbox. Following
grants no access, and the ledger does not know it. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.database import care_plans
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column
from consilium.formats.fhir.answers import Answer, outcome_of

Reason = Literal["care-plan", "family-doctor", "order", "referral", "received-order"]

REGISTRATION: Final = "registered family doctor"
"""The name of the follower that a clinician's own registration creates."""

SCHEMA: Final = StoreSchema(
    "following", after=("consilium.database.care_plans", "consilium.database.exchange.schema")
)
FOLLOWERS: Final = SCHEMA.table(
    "followers",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
STOPS: Final = SCHEMA.table(
    "stops",
    patient_column(primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
_SOME_PATIENTS: Final = sa.bindparam("some", expanding=True, type_=sa.LargeBinary)
_OF_PATIENTS: Final = sa.select(FOLLOWERS.c.value).where(FOLLOWERS.c.patient.in_(_SOME_PATIENTS))
_PLANS: Final = care_plans.PATIENTS.select().where(care_plans.PATIENTS.c.patient.in_(_SOME_PATIENTS))


class Follower(msgspec.Struct, frozen=True):
    """A clinician or a team that gets notices about a patient.

    Attributes:
        name: Identifies the plan, registration or order among the patient's followers.
        reason: An `order` or a `referral` gets only its own results and replies. A `received-order` gets no notices,
            and only says that `orderer` is responsible for the results that the institution writes for it.
        until_ms: When the following ends, or None if it lasts until somebody ends it.
        clinician: The responsible clinician's ledger id, or empty if the team is responsible.
        team: A team's id, or empty for the clinician's own team, or else for all of the institution's clinicians.
        records: The versions of the record that is the reason. Their erasure ends the following.
        references: The references by which a result can name the order, such as `ServiceRequest/ID`.
        order_numbers: The system and value of each of the order's identifiers.
        performers: The ledger ids that the order names as its performers.
        is_sensitive: Whether the record is in a sensitive category, so that a representative must not learn of it.
        answers: The results and letters for the order that the inbox has read.
        outputs: The references to further answers, which only a Task connects with the order.
        due_ms: When an answered order would have come back. That time applies again if the answer does not last.
    """

    patient: bytes
    name: str
    reason: Reason
    since_ms: int
    until_ms: int | None = None
    clinician: bytes = b""
    team: str = ""
    records: tuple[bytes, ...] = ()
    references: tuple[str, ...] = ()
    order_numbers: tuple[tuple[str, str], ...] = ()
    is_sensitive: bool = False
    orderer: bytes = b""
    performers: tuple[bytes, ...] = ()
    answers: tuple[Answer, ...] = ()
    outputs: tuple[str, ...] = ()
    due_ms: int = 0

    @property
    def is_answered(self) -> bool:
        """Whether the order has its final answer, or its performer has cancelled it."""
        return outcome_of(self.answers) in ("replied", "declined")

    @property
    def follows_chart(self) -> bool:
        """Whether the follower gets every kind of notice."""
        return self.reason in ("care-plan", "family-doctor")


@SCHEMA.after_restore
def _warn_of_lost_choices(_: DatabaseTransaction, has_journal: bool) -> list[str]:
    warning = (
        "Clinicians who registered as a family doctor after the backup must register again, and patients who stopped "
        "the institution from following them after the backup must stop it again."
    )
    return [] if has_journal else [warning]


def due_name(name: str) -> str:
    """Return the name of the inbox item that opens if the order with this name stays unanswered."""
    return f"due {name}"


def start(transaction: DatabaseTransaction, follower: Follower) -> None:
    """Store a follower in place of any with the same name. It has no effect while the patient's stop lasts."""
    owner = transaction.database.patient_ref(follower.patient)
    if transaction.admits(FOLLOWERS, owner):
        row = {"key": _key(transaction, follower.patient, follower.name), "patient": owner}
        transaction.upsert(FOLLOWERS, {**row, "value": transaction.pack(owner, follower)})


def end(transaction: DatabaseTransaction, patient: bytes, name: str) -> None:
    """Delete a follower, if it exists."""
    transaction.execute(FOLLOWERS.delete().where(FOLLOWERS.c.key == _key(transaction, patient, name)))


def find(transaction: DatabaseTransaction, patient: bytes, name: str) -> Follower | None:
    """Return the follower with a name, even if it has expired or the patient has stopped it."""
    query = sa.select(FOLLOWERS.c.value).where(FOLLOWERS.c.key == _key(transaction, patient, name))
    value = transaction.execute(query).scalar()
    return None if value is None else transaction.unpack(value, Follower)


def stored(transaction: DatabaseTransaction, accounts: Collection[bytes], now_ms: int) -> list[Follower]:
    """Return the unexpired entries of a patient's accounts, oldest first, whether or not she has stopped them."""
    refs = [transaction.database.patient_ref(account) for account in accounts]
    values = transaction.execute(_OF_PATIENTS, {"some": refs}).scalars()
    followers = [transaction.unpack(value, Follower) for value in values.all()]
    if all(follower.reason != "care-plan" for follower in followers):
        # An earlier release noted its plans only in that store.
        for row in transaction.execute(_PLANS, {"some": refs}).all():
            if row.has_plan:
                plan = transaction.unpack(row.value, care_plans.FollowUp)
                # That store does not know the plan's category.
                followers.append(
                    Follower(plan.patient, "care plan", "care-plan", plan.changed_ms, is_sensitive=True)
                )
    return sorted(
        (follower for follower in followers if follower.until_ms is None or now_ms < follower.until_ms),
        key=lambda follower: (follower.since_ms, follower.name),
    )


def followers_of(
    transaction: DatabaseTransaction, accounts: Collection[bytes], now_ms: int
) -> list[Follower]:
    """Return those who get notices about a patient's accounts, oldest first. There are none after her stop."""
    followers = [entry for entry in stored(transaction, accounts, now_ms) if entry.reason != "received-order"]
    return [] if not followers or stopped_ms(transaction, accounts) is not None else followers


def stop(transaction: DatabaseTransaction, patient: bytes, now_ms: int) -> None:
    """Store that a patient forbids the institution to follow her. Only `resume` undoes it."""
    owner = transaction.database.patient_ref(patient)
    if transaction.admits(STOPS, owner):
        transaction.insert_new(STOPS, {"patient": owner, "value": transaction.pack(owner, now_ms)})


def resume(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> None:
    """Delete the stop of a patient's accounts, at her own request."""
    refs = [transaction.database.patient_ref(account) for account in accounts]
    transaction.execute(STOPS.delete().where(STOPS.c.patient.in_(refs)))


def stopped_ms(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> int | None:
    """Return when a patient stopped the following of any of her accounts, or None if she has not."""
    refs = [transaction.database.patient_ref(account) for account in accounts]
    values = transaction.execute(sa.select(STOPS.c.value).where(STOPS.c.patient.in_(refs))).scalars().all()
    return min((transaction.unpack(value, int) for value in values), default=None)


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Delete the followers whose plan or order the patient has erased. An erased answer keeps only its status."""
    for row in list(transaction.rows_of(FOLLOWERS, patient)):
        follower = transaction.unpack(row.value, Follower)
        answers = tuple(
            replace(answer, title="") if is_erased(answer.record) else answer for answer in follower.answers
        )
        if any(map(is_erased, follower.records[-1:])):
            transaction.execute(FOLLOWERS.delete().where(FOLLOWERS.c.key == row.key))
        elif answers != follower.answers:
            start(transaction, replace(follower, answers=answers))


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's followers and her stop for her export."""
    for row in transaction.rows_of(FOLLOWERS, patient):
        yield "followers", transaction.unpack(row.value, Follower)
    if (time_ms := stopped_ms(transaction, [patient])) is not None:
        yield "stop", {"stopped_ms": time_ms}


def _key(transaction: DatabaseTransaction, patient: bytes, name: str) -> bytes:
    return transaction.database.lookup("following.name", patient, name)
