"""The auditors' reviews of flags. A review is never changed, so a flag's history shows who concluded what, and when."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

import msgspec
import sqlalchemy as sa

from consilium.database import Database, StoreSchema, Unowned
from consilium.gateway.workflows.oversight.flags import Flag

KEPT_DAYS: Final = 2_192
"""Six years, which is also the default period of the audit log."""
FLAGS_PER_QUERY: Final = 500

Status = Literal["open", "investigating", "explained", "misuse"]
CLOSED_STATUSES: Final = ("explained", "misuse")

SCHEMA: Final = StoreSchema("audit_flags")
REVIEWS: Final = SCHEMA.table(
    "reviews",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("flag", sa.LargeBinary, nullable=False, index=True),  # a keyed hash
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("time_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("review", sa.LargeBinary, nullable=False),
    unowned=Unowned("A review concerns a member of staff.", days=KEPT_DAYS, column="time_ms"),
)


class FlagReview(msgspec.Struct, frozen=True, kw_only=True):
    """An auditor's conclusion. `count` is the flag's count that the auditor saw."""

    status: Status
    comment: str
    reviewer: str
    reviewer_name: str
    time_ms: int
    count: int


def status_of(flag: Flag, reviews: Sequence[FlagReview]) -> Status:
    """Return a flag's status. A closed flag opens again if the person has added to it since the review."""
    if not reviews or (reviews[-1].status in CLOSED_STATUSES and flag.count > reviews[-1].count):
        return "open"
    return reviews[-1].status


def add_review(database: Database, flag: Flag, review_id: bytes, review: FlagReview) -> None:
    """Durably store a review, unless one with this id is stored already. This blocks."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        row = {
            "id": database.lookup("audit_flags.review", review_id),
            "flag": _flag_hash(database, flag),
            "position": transaction.next_number("audit_flags.reviews"),
            "time_ms": review.time_ms,
            "review": transaction.pack(None, review),
        }
        transaction.insert_new(REVIEWS, row)


def reviews_of(database: Database, flags: Sequence[Flag]) -> list[list[FlagReview]]:
    """Return each flag's reviews, oldest first. This blocks."""
    database.prepare(SCHEMA)
    flag_hashes = [_flag_hash(database, flag) for flag in flags]
    reviews_by_hash: dict[bytes, list[FlagReview]] = {flag_hash: [] for flag_hash in flag_hashes}
    with database.read() as transaction:
        for start in range(0, len(flag_hashes), FLAGS_PER_QUERY):
            query = REVIEWS.select().where(REVIEWS.c.flag.in_(flag_hashes[start : start + FLAGS_PER_QUERY]))
            for row in transaction.execute(query.order_by(REVIEWS.c.position)).all():
                reviews_by_hash[row.flag].append(transaction.unpack(row.review, FlagReview))
    return [reviews_by_hash[flag_hash] for flag_hash in flag_hashes]


def _flag_hash(database: Database, flag: Flag) -> bytes:
    return database.lookup("audit_flags.flag", flag.rule, flag.reader, flag.day_ms)
