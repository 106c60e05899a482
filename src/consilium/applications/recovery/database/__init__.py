"""The table of open invitations. It has only a keyed hash of each token, and everything else is encrypted."""

from __future__ import annotations

from datetime import date
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, patient_column

WRONG_DATES_MAX: Final = 5

SCHEMA: Final = StoreSchema("recovery")
INVITATIONS: Final = SCHEMA.table(
    "invitations",
    sa.Column("token", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("is_login", sa.Boolean, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("invitation", sa.LargeBinary, nullable=False),
    short_lived="A restore must not revive an invitation that was used or withdrawn.",
    retainable=False,
)


class Invitation(msgspec.Struct, frozen=True):
    """The permission to propose one device's key for a patient's account.

    Attributes:
        is_login: Whether the patient's own login created it. Otherwise staff or a service did.
        last_proposal_ms: The time of the account's latest key proposal when it was created. A later one ends it.
        wrong_dates: How often its holder has given a wrong date of birth.
    """

    patient: bytes
    name: str
    born: date
    until_ms: int
    is_login: bool
    last_proposal_ms: int
    wrong_dates: int = 0


def put(transaction: DatabaseTransaction, token: str, invitation: Invitation) -> None:
    """Store an invitation, and delete the patient's earlier one of the same kind."""
    patient_ref = transaction.database.patient_ref(invitation.patient)
    is_earlier = (INVITATIONS.c.patient == patient_ref) & (INVITATIONS.c.is_login == invitation.is_login)
    transaction.execute(INVITATIONS.delete().where(is_earlier))
    row = {
        "token": _key(transaction, token),
        "patient": patient_ref,
        "is_login": invitation.is_login,
        "until_ms": invitation.until_ms,
        "invitation": transaction.pack(patient_ref, invitation),
    }
    transaction.insert(INVITATIONS, row)


def get(transaction: DatabaseTransaction, token: str, now_ms: int) -> Invitation | None:
    """Return a token's invitation, unless it has expired."""
    condition = (INVITATIONS.c.token == _key(transaction, token)) & (INVITATIONS.c.until_ms > now_ms)
    encrypted = transaction.execute(sa.select(INVITATIONS.c.invitation).where(condition)).scalar()
    return None if encrypted is None else transaction.unpack(encrypted, Invitation)


def check_date(transaction: DatabaseTransaction, token: str, born: date, now_ms: int) -> Invitation | None:
    """Return a token's invitation, and count a wrong date of birth. The last permitted mistake deletes it."""
    invitation = get(transaction, token, now_ms)
    if invitation is None or invitation.born == born:
        return invitation
    if invitation.wrong_dates + 1 >= WRONG_DATES_MAX:
        transaction.execute(INVITATIONS.delete().where(INVITATIONS.c.token == _key(transaction, token)))
        return None
    put(transaction, token, msgspec.structs.replace(invitation, wrong_dates=invitation.wrong_dates + 1))
    return invitation


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[Invitation]:
    """Return a patient's stored invitations, which may have expired."""
    return [
        transaction.unpack(row.invitation, Invitation) for row in transaction.rows_of(INVITATIONS, patient)
    ]


def delete(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete a patient's invitations."""
    patient_ref = transaction.database.patient_ref(patient)
    transaction.execute(INVITATIONS.delete().where(INVITATIONS.c.patient == patient_ref))


def expire(transaction: DatabaseTransaction, now_ms: int) -> None:
    """Delete the invitations that have expired."""
    transaction.execute(INVITATIONS.delete().where(INVITATIONS.c.until_ms <= now_ms))


def _key(transaction: DatabaseTransaction, token: str) -> bytes:
    return transaction.database.lookup("recovery.invitation", token)
