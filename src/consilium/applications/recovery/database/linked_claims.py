"""The tables through which one enrolment gives a patient her linked accounts. The functions block.

For example, Ada has claimed her account at North, and South has checked her identity. South stores that check. East,
which holds a linked account, stores her claim of it. North stores the key that her device has made for that account.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
import sqlalchemy as sa

from consilium.appkit import deaths, identity_documents, people
from consilium.database import DatabaseTransaction, StoreSchema, patient_column

Stage = Literal["uploading", "received", "review", "notice", "waiting", "proposed", "expired", "stopped"]
"""A claim waits for staff in `review` and `notice`. A device repeats an `expired` claim, but no `stopped` one."""
STAFF_STAGES: Final = ("review", "notice", "waiting", "proposed")
"""The stages that reception's worklist shows, in its order."""
ROWS_PER_STAGE_MAX: Final = 100

SCHEMA: Final = StoreSchema("recovery_linked", after=(people.STORE, deaths.STORE, identity_documents.STORE))
CHECKS: Final = SCHEMA.table(
    "checks",
    patient_column(primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
DEVICE_KEYS: Final = SCHEMA.table(
    "device_keys",
    patient_column(primary_key=True),
    sa.Column("account", sa.LargeBinary, primary_key=True, index=True),  # the linked account's `PatientRef`
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
CLAIMS: Final = SCHEMA.table(
    "claims",
    patient_column(primary_key=True),
    sa.Column("stage", sa.Text, nullable=False, index=True),
    sa.Column("due_ms", sa.BigInteger, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    short_lived="A restore must not revive a claim that was stopped. The patient's device sends its claim again.",
    retainable=False,
)


class IdentityCheck(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An institution's signed statement that the holder of a patient's `key` has shown it this document."""

    patient: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    key: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    document: identity_documents.IdentityDocument
    institution: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    institution_key: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    signature: Annotated[str, msgspec.Meta(pattern=r"\A(?:[0-9a-f]{128})?\Z")] = ""


class DeviceKey(msgspec.Struct, frozen=True):
    """The `key` that the patient of the claimed account `source` wants for `account`.

    `source_keys` are the claimed account's keys at that time. If she replaces them, a thief may have made the request.
    """

    account: bytes
    key: bytes
    source: bytes
    source_keys: tuple[bytes, ...]


class LinkedClaim(msgspec.Struct, frozen=True):
    """A claim of one of the institution's managed accounts by the patient of a linked account.

    Attributes:
        sealed: The encrypted claim, or the part of it that has arrived.
        check: The second institution's check. From the stage `review` on, it is None unless it is valid.
        was_stopped: Whether an earlier claim of the account was stopped, so that a reviewer must decide.
        ready_ms: When the waiting period ends.
        reason: Why the claim was stopped.
        replaced_keys: The keys of the earlier claims, whose proposals may still be on the ledger.
    """

    device: DeviceKey
    stage: Stage
    requested_ms: int
    sealed: bytes = b""
    check: IdentityCheck | None = None
    was_stopped: bool = False
    ready_ms: int | None = None
    reason: str = ""
    replaced_keys: tuple[bytes, ...] = ()

    def ended(self, stage: Literal["expired", "stopped"], reason: str = "") -> LinkedClaim:
        """Return the claim without the document and the key shares, which nobody needs any more."""
        was_stopped = self.was_stopped or stage == "stopped"
        return LinkedClaim(
            self.device,
            stage,
            self.requested_ms,
            was_stopped=was_stopped,
            reason=reason,
            replaced_keys=self.replaced_keys,
        )


def put_check(transaction: DatabaseTransaction, check: IdentityCheck) -> None:
    """Replace a patient's check."""
    _put(transaction, CHECKS, bytes.fromhex(check.patient), check)


def check_of(transaction: DatabaseTransaction, patient: bytes) -> IdentityCheck | None:
    """Return the institution's latest check of a patient, or None."""
    rows = transaction.rows_of(CHECKS, patient)
    return next((transaction.unpack(row.value, IdentityCheck) for row in rows), None)


def put_device_key(transaction: DatabaseTransaction, device: DeviceKey) -> None:
    """Replace the key that one of the institution's patients wants for a linked account."""
    account_ref = transaction.database.patient_ref(device.account)
    _put(transaction, DEVICE_KEYS, device.source, device, account=account_ref)


def device_keys_for(transaction: DatabaseTransaction, account: bytes) -> list[DeviceKey]:
    """Return the keys that the institution's patients want for another institution's account."""
    is_wanted = DEVICE_KEYS.c.account == transaction.database.patient_ref(account)
    values = transaction.execute(sa.select(DEVICE_KEYS.c.value).where(is_wanted)).scalars().all()
    return [transaction.unpack(value, DeviceKey) for value in values]


def claim_of(transaction: DatabaseTransaction, account: bytes) -> LinkedClaim | None:
    """Return an account's claim, or None."""
    rows = transaction.rows_of(CLAIMS, account)
    return next((transaction.unpack(row.value, LinkedClaim) for row in rows), None)


def put_claim(transaction: DatabaseTransaction, claim: LinkedClaim, due_ms: int | None) -> None:
    """Replace an account's claim. The gateway looks at it again at `due_ms`, if that is not None."""
    _put(transaction, CLAIMS, claim.device.account, claim, stage=claim.stage, due_ms=due_ms)


def delete_claim(transaction: DatabaseTransaction, account: bytes) -> None:
    """Delete an account's claim."""
    transaction.execute(CLAIMS.delete().where(CLAIMS.c.patient == transaction.database.patient_ref(account)))


def due_claims(transaction: DatabaseTransaction, now_ms: int, limit: int) -> list[LinkedClaim]:
    """Return the claims that the gateway must look at, beginning with the one that has waited longest."""
    query = sa.select(CLAIMS.c.value).where(CLAIMS.c.due_ms <= now_ms).order_by(CLAIMS.c.due_ms).limit(limit)
    return [transaction.unpack(value, LinkedClaim) for value in transaction.execute(query).scalars().all()]


def claims_in(transaction: DatabaseTransaction, stage: str) -> list[LinkedClaim]:
    """Return at most `ROWS_PER_STAGE_MAX` of the claims in one stage."""
    query = sa.select(CLAIMS.c.value).where(CLAIMS.c.stage == stage).limit(ROWS_PER_STAGE_MAX)
    return [transaction.unpack(value, LinkedClaim) for value in transaction.execute(query).scalars().all()]


def _put(
    transaction: DatabaseTransaction, table: sa.Table, patient: bytes, value: object, **columns: object
) -> None:
    owner = transaction.database.patient_ref(patient)
    if transaction.admits(table, owner):
        transaction.upsert(table, {"patient": owner, **columns, "value": transaction.pack(owner, value)})


@SCHEMA.before_any_erasure
def _delete_keys_for(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the rows of other patients that name the erased account."""
    is_erased = DEVICE_KEYS.c.account == transaction.database.patient_ref(patient)
    transaction.execute(DEVICE_KEYS.delete().where(is_erased))
