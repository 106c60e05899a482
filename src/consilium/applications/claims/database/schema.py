"""The tables of the claims store.

Each `key` is a keyed hash of a ledger id, because the ids would show which claims on the chain belong to one patient.
Coverages, claims and imported histories are encrypted under the key of the patient whom the coverage names. A payment
settles several patients' claims, so its amounts are encrypted under the institution's key, and its references to each
claim under the key of that claim's patient.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.appkit import people
from consilium.applications.claims.contract import KEPT_MS
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

if TYPE_CHECKING:
    from alembic.operations import Operations

SCHEMA: Final = StoreSchema(
    "claims", legacy="consilium.applications.claims.database.legacy", after=(people.STORE,)
)


def _key(name: str = "key") -> sa.Column[bytes]:
    return sa.Column(name, sa.LargeBinary, primary_key=True)


def _bytes(name: str) -> sa.Column[bytes]:
    return sa.Column(name, sa.LargeBinary, nullable=False)


def _number(name: str) -> sa.Column[int]:
    return sa.Column(name, sa.BigInteger, nullable=False)


def _flag(name: str) -> sa.Column[bool]:
    return sa.Column(name, sa.Boolean, nullable=False)


def _may_be_due() -> sa.Column[bool]:
    """Return the column that is false if a claim needed no payment or recoupment at the last synchronisation."""
    return sa.Column("may_be_due", sa.Boolean, nullable=False, server_default=sa.false())


SETTINGS: Final = SCHEMA.table(
    "settings",
    sa.Column("name", sa.Text, primary_key=True),
    _bytes("value"),
    unowned=Unowned("A row describes the institution.", until="the database is deleted"),
)
"""The institution that owns the store, and the cursor of the synchronisation."""

SPENDING_SETTING: Final = "unattended spending"
"""The name of the setting with the total that unattended mode has approved today."""

COVERAGES: Final = SCHEMA.table("coverages", _key(), patient_column(), _bytes("coverage"))
COVERAGE_NAMES: Final = SCHEMA.table(
    "coverage_names",
    _key("name"),
    _key(),
    patient_column(),
    sa.Index("ix_claims_coverage_names_key", "key"),
)
CLAIMS: Final = SCHEMA.table(
    "claims",
    _key(),
    patient_column(),
    _number("sequence"),
    _bytes("coverage"),
    _bytes("provider"),
    _bytes("payer"),
    _number("number"),
    _flag("is_committed"),
    _flag("is_open"),
    _bytes("id"),
    _bytes("claim"),
    sa.Column("reply", sa.LargeBinary),
    _may_be_due(),
    sa.Index("ix_claims_claims_due", "may_be_due", "payer"),
    sa.Index("ix_claims_claims_coverage", "coverage", "provider", "number"),
    # If `provider` came first, SQLite would prefer its index to a search by name, and read all of a provider's claims.
    sa.Index("ix_claims_claims_payer", "is_open", "payer", "sequence"),
    sa.Index("ix_claims_claims_provider", "is_open", "provider", "sequence"),
)
NAMES: Final = SCHEMA.table(
    "names",
    _key("name"),
    _key(),
    patient_column(nullable=True),
    sa.Index("ix_claims_names_key", "key"),
    unowned=Unowned("A payment settles several patients' claims.", until="the database is deleted"),
)
"""The index that maps the identifiers and references of claims and payments to their rows."""
STAGES: Final = SCHEMA.table(
    "stages",
    _key(),
    patient_column(nullable=True),
    _flag("is_open"),
    sa.Column("reply", sa.LargeBinary),
    unowned=Unowned(
        "The patient of a claim that could not be read is unknown.", until="the database is deleted"
    ),
)
"""The ledger status of each claim at the last synchronisation, including claims that could not be read."""
UNREAD: Final = SCHEMA.table(
    "unread",
    _key(),
    patient_column(nullable=True),
    _number("sequence"),
    _bytes("error"),
    unowned=Unowned("The patient of a claim that could not be read is unknown.", until="the claim is read"),
)
PAYMENTS: Final = SCHEMA.table(
    "payments",
    _key(),
    _number("sequence"),
    _flag("is_committed"),
    _bytes("payment"),
    sa.Index("ix_claims_payments_sequence", "sequence"),
    unowned=Unowned(
        "A payment settles several patients' claims, and holds only their amounts.",
        until="the database is deleted",
    ),
)
PAYMENT_PARTIES: Final = SCHEMA.table(
    "payment_parties",
    _key("payment"),
    _key("party"),  # a keyed hash of the side and the institution
    _number("sequence"),
    sa.Index("ix_claims_payment_parties_party", "party", "sequence"),
    unowned=Unowned("A row names only a payment's payer or provider.", until="the database is deleted"),
)
PARTS: Final = SCHEMA.table(
    "payment_parts",
    _key("payment"),
    sa.Column("place", sa.Integer, primary_key=True),
    _key("claim"),
    _bytes("part"),
    sa.Index("ix_claims_payment_parts_claim", "claim"),
    unowned=Unowned(
        "A line of a payment holds only an amount and a claim's id, and the totals need it.",
        until="the database is deleted",
    ),
)
PART_NAMES: Final = SCHEMA.table(
    "payment_part_names",
    _key("payment"),
    sa.Column("place", sa.Integer, primary_key=True),
    patient_column(nullable=True),
    _bytes("claim"),
    _bytes("names"),
    sa.Index("ix_claims_payment_part_names_claim", "claim"),
    unowned=Unowned(
        "A line of a payment can refer to a claim that this institution does not have.",
        until="the database is deleted",
    ),
)
OUTBOX: Final = SCHEMA.table(
    "outbox",
    _key(),
    patient_column(nullable=True),
    _number("sequence"),
    _bytes("entry"),
    unowned=Unowned(
        "A pending payment settles several patients' claims.", until="its transaction commits or fails"
    ),
)
HISTORIES: Final = SCHEMA.table(
    "histories", _key("coverage"), _key("payer"), patient_column(), _bytes("history")
)
QUEUE: Final = SCHEMA.table(
    "queue",
    _key(),
    patient_column(),
    _number("sequence"),
    _bytes("coverage"),
    _flag("is_rejected"),
    _bytes("entry"),
    sa.Index("ix_claims_queue_order", "is_rejected", "sequence"),
    sa.Index("ix_claims_queue_coverage", "coverage"),
)
"""The accepted claims that await submission to the ledger, and those that were rejected afterwards."""
INTERCHANGES: Final = SCHEMA.table(
    "interchanges",
    _key(),
    _number("control_number"),
    _number("time_ms"),
    sa.Index("ix_claims_interchanges_time", "time_ms"),
    unowned=Unowned("A row holds only a control number.", days=KEPT_MS // DAY_MS, column="time_ms"),
)
"""The control number and time of each X12 interchange that was written, so that a repeated one is identical."""
DRAFTS: Final = SCHEMA.table(
    "drafts",
    _key(),
    patient_column(),
    _number("sequence"),
    _flag("is_open"),
    _bytes("draft"),
    sa.Index("ix_claims_drafts_order", "is_open", "sequence"),
    retainable=False,
)
"""The draft claim of each finished visit. A retention rule keeps only the claims that were submitted."""
SHARED_CARDS: Final = SCHEMA.table(
    "shared_cards",
    _key(),
    patient_column(),
    _flag("is_pending"),
    _bytes("card"),
    sa.Index("ix_claims_shared_cards_pending", "is_pending"),
    retainable=False,
)
"""The member cards that patients have shared with this provider or withdrawn."""
PATIENT_PAYMENTS: Final = SCHEMA.table(
    "patient_payments",
    _key(),
    patient_column(),
    _bytes("coverage"),
    _bytes("payment"),
    sa.Index("ix_claims_patient_payments_coverage", "coverage"),
)
"""The payments that patients have made to this provider. A retention rule keeps them with their claims."""


@SCHEMA.migration
def _add_queue_and_member_index(operations: object, transaction: DatabaseTransaction) -> None:
    QUEUE.create(transaction.connection)
    INTERCHANGES.create(transaction.connection)
    import_module(f"{__package__}.tables").ClaimsTables(transaction).index_members()


@SCHEMA.migration
def _give_rows_to_the_patients_of_their_claims(operations: object, transaction: DatabaseTransaction) -> None:
    import_module(f"{__package__}.tables").ClaimsTables(transaction).adopt_earlier_rows()


@SCHEMA.migration
def _add_drafts(operations: object, transaction: DatabaseTransaction) -> None:
    DRAFTS.create(transaction.connection, checkfirst=True)
    SHARED_CARDS.create(transaction.connection, checkfirst=True)


@SCHEMA.migration
def _add_patient_payments(operations: object, transaction: DatabaseTransaction) -> None:
    PATIENT_PAYMENTS.create(transaction.connection, checkfirst=True)


@SCHEMA.migration
def _index_claims_and_payments_in_order(operations: object, transaction: DatabaseTransaction) -> None:
    for table in (CLAIMS, PAYMENTS):
        transaction.rebuild_indexes(table, "sequence")


@SCHEMA.migration
def _index_payments_by_party_and_due_claims(operations: Operations, transaction: DatabaseTransaction) -> None:
    schema_name = transaction.connection.schema_for_object(CLAIMS)
    columns = sa.inspect(transaction.connection).get_columns(CLAIMS.name, schema_name)
    if all(column["name"] != "may_be_due" for column in columns):
        operations.add_column(CLAIMS.name, _may_be_due())
    # Only the ledger knows which of the open claims with a response are due.
    transaction.execute(
        CLAIMS.update().where(CLAIMS.c.is_open, CLAIMS.c.reply.is_not(None)).values(may_be_due=True)
    )
    transaction.rebuild_indexes(CLAIMS, "may_be_due")
    PAYMENT_PARTIES.create(transaction.connection, checkfirst=True)
    import_module(f"{__package__}.tables").ClaimsTables(transaction).index_payment_parties()


@SCHEMA.before_erasure
def _refuse_late_rows(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Refuse later rows of the patient's coverages and claims, which name the patient only through those."""
    patient_ref = transaction.database.patient_ref(patient)
    for column in (COVERAGES.c.key, COVERAGE_NAMES.c.name, CLAIMS.c.key):
        keys_query = sa.select(column).where(column.table.c.patient == patient_ref)
        transaction.refuse_children(transaction.execute(keys_query).scalars().all())


SKIPPED_CONTROL_NUMBERS: Final = 1_000_000
"""A partner rejects an X12 interchange as a duplicate if it has the control number of one that a restore has lost."""


@SCHEMA.after_restore
def _skip_control_numbers(transaction: DatabaseTransaction, _: bool) -> list[str]:
    transaction.next_number("claims.x12", SKIPPED_CONTROL_NUMBERS)
    return []


@SCHEMA.after_restore
def _recount_spending(transaction: DatabaseTransaction, _: bool) -> list[str]:
    """Delete today's total, which may lack the last approvals. Unattended mode then sums the responses again."""
    transaction.execute(SETTINGS.delete().where(SETTINGS.c.name == SPENDING_SETTING))
    return []
