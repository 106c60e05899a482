"""The store of the merges with which staff declare that two of the institution's accounts belong to one person.

For example, reception has registered Ada twice, and merges the second account into the first. The merge moves no
record, and the ledger does not know it. Each account has at most one merge in effect that retires it, so a person's
accounts form a tree whose root is the surviving account. The functions here block, and raise Refused `database.*`.

    database.prepare(staff_merges.SCHEMA)
    with database.read() as transaction:
        staff_merges.are_merged(transaction, first_account, second_account)
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.linking.person import ACCOUNTS_MAX
from consilium.client.rpc.disclosure_log import MergedAccount
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column
from consilium.ledger.errors import Refused

PATIENTS_PER_QUERY: Final = 500
REASON_CHARS_MAX: Final = 1_000

SCHEMA: Final = StoreSchema("staff_merges")
MERGES: Final = SCHEMA.table(
    "merges",
    patient_column(primary_key=True),
    sa.Column("number", sa.BigInteger, primary_key=True, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
"""One row for each account of a merge. Both accounts' keys encrypt the value, so either erasure makes it unreadable."""
_MERGED_AMONG: Final = sa.select(MERGES.c.patient).where(
    MERGES.c.patient.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)


class Decision(msgspec.Struct, frozen=True):
    """Who made or undid a merge, when and why. `staff` names the person as the review queue does."""

    staff: str
    time_ms: int
    reason: str


class Merge(msgspec.Struct, frozen=True):
    """A merge of the account `retired` into the account `survivor`.

    If a sender merges two record numbers of which only one has an account, `retired` is None. `identifiers` then has
    the FHIR identifiers, as JSON, that lead to the account, and `added_keys` has the lookup keys that an undo removes.
    """

    number: int
    survivor: bytes
    retired: bytes | None
    made: Decision
    undone: Decision | None = None
    identifiers: tuple[bytes, ...] = ()
    added_keys: tuple[str, ...] = ()

    @property
    def accounts(self) -> tuple[bytes, ...]:
        """The surviving account, and the retired one if there is one."""
        return (self.survivor,) if self.retired is None else (self.survivor, self.retired)


class MergedPatient(msgspec.Struct, frozen=True):
    """The accounts of one patient, with the surviving one first, and the merges in effect between them."""

    accounts: tuple[bytes, ...]
    merges: tuple[Merge, ...] = ()

    @property
    def survivor(self) -> bytes:
        """The account that no merge has retired."""
        return self.accounts[0]


def are_merged(transaction: DatabaseTransaction, first: bytes, second: bytes) -> bool:
    """Return whether two accounts are one patient, also through a chain of merges."""
    return second in patient_of(transaction, first).accounts


def patient_of(transaction: DatabaseTransaction, account: bytes) -> MergedPatient:
    """Return the patient to whom an account belongs. An account without merges is a patient of its own."""
    accounts, merges_by_number = [account], {}
    for member in accounts:
        for merge in history_of(transaction, member):
            if merge.undone is None:
                merges_by_number[merge.number] = merge
                accounts += [other for other in merge.accounts if other not in accounts]
    merges = tuple(merges_by_number[number] for number in sorted(merges_by_number))
    retired_accounts = [merge.retired for merge in merges if merge.retired is not None]
    survivors = [member for member in accounts if member not in retired_accounts]
    return MergedPatient(tuple(dict.fromkeys([*survivors, *retired_accounts])), merges)


def one_per_patient(accounts: Collection[bytes], patients: Mapping[bytes, MergedPatient]) -> set[bytes]:
    """Keep one of these accounts for each patient, and prefer the surviving one. `patients_among` gives `patients`."""
    return {
        next(member for member in patients[account].accounts if member in accounts)
        if account in patients
        else account
        for account in accounts
    }


def patients_among(
    transaction: DatabaseTransaction, accounts: Collection[bytes]
) -> dict[bytes, MergedPatient]:
    """Return the patient of each of these accounts that has a merge in effect."""
    accounts_by_ref = {transaction.database.patient_ref(account): account for account in accounts}
    refs = list(accounts_by_ref)
    patients: dict[bytes, MergedPatient] = {}
    for start in range(0, len(refs), PATIENTS_PER_QUERY):
        parameters = {"some": refs[start : start + PATIENTS_PER_QUERY]}
        for owner in set(transaction.execute(_MERGED_AMONG, parameters).scalars()):
            if (patient := patient_of(transaction, accounts_by_ref[owner])).merges:
                patients[accounts_by_ref[owner]] = patient
    return patients


def history_of(transaction: DatabaseTransaction, account: bytes) -> list[Merge]:
    """Return the merges that name an account, including the undone ones, oldest first."""
    return list(
        filter(None, (_decode(transaction, row.value) for row in transaction.rows_of(MERGES, account)))
    )


def find(transaction: DatabaseTransaction, number: int) -> Merge | None:
    """Return the merge with a number, or None if there is none or one of its accounts has been erased."""
    value = transaction.execute(sa.select(MERGES.c.value).where(MERGES.c.number == number).limit(1)).scalar()
    return None if value is None else _decode(transaction, value)


def newest(transaction: DatabaseTransaction, before: int | None, limit: int) -> list[Merge]:
    """Return the newest merges whose number is less than `before`."""
    query = sa.select(MERGES.c.number).distinct().order_by(MERGES.c.number.desc()).limit(limit)
    if before is not None:
        query = query.where(MERGES.c.number < before)
    numbers = transaction.execute(query).scalars().all()
    return list(filter(None, (find(transaction, number) for number in numbers)))


def merge_accounts(
    transaction: DatabaseTransaction, survivor: bytes, retired: bytes, decision: Decision
) -> Merge:
    """Retire an account in favour of another, and return the merge. A repetition returns the first merge.

    Write transactions run one at a time, so two members of staff cannot create a cycle.

    Raises:
        Refused: `merge.conflict`, `merge.no_reason`, or `database.erased`.
    """
    kept_patient, retired_patient = patient_of(transaction, survivor), patient_of(transaction, retired)
    for merge in kept_patient.merges:
        if merge.accounts == (survivor, retired):
            return merge
    if retired in kept_patient.accounts:
        raise Refused("merge.conflict", "the two accounts are already one patient")
    for account, patient in ((survivor, kept_patient), (retired, retired_patient)):
        if patient.survivor != account:
            raise Refused("merge.conflict", f"account {account.hex()} has been merged into another")
    if len(kept_patient.accounts) + len(retired_patient.accounts) > ACCOUNTS_MAX:
        raise Refused("merge.conflict", f"a patient can have at most {ACCOUNTS_MAX} accounts")
    return _save(
        transaction, Merge(transaction.next_number(MERGES.name), survivor, retired, _valid(decision))
    )


def merge_identifiers(
    transaction: DatabaseTransaction,
    account: bytes,
    identifiers: Collection[bytes],
    added_keys: Collection[str],
    decision: Decision,
) -> Merge:
    """Record that further record numbers lead to an account, and return the merge. Raises as `merge_accounts`."""
    for merge in patient_of(transaction, account).merges:
        if merge.survivor == account and merge.identifiers == tuple(identifiers):
            return merge
    number = transaction.next_number(MERGES.name)
    return _save(
        transaction,
        Merge(number, account, None, _valid(decision), None, tuple(identifiers), tuple(added_keys)),
    )


def undo(transaction: DatabaseTransaction, merge: Merge, decision: Decision) -> Merge:
    """End a merge that is in effect, and return it. Raises Refused `merge.no_reason`."""
    return _save(transaction, replace(merge, undone=_valid(decision)))


def other_accounts(transaction: DatabaseTransaction, account: bytes) -> list[MergedAccount]:
    """Return what a patient learns about their merges. A reason could describe another person, so it is left out."""
    patient = patient_of(transaction, account)
    return [
        MergedAccount(
            other.hex(), max(merge.made.time_ms for merge in patient.merges if other in merge.accounts)
        )
        for other in patient.accounts
        if other != account
    ]


@SCHEMA.before_erasure
def _detach(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete an erased account's merges, and keep the person's remaining accounts merged with each other."""
    merges = [merge for merge in history_of(transaction, patient) if merge.undone is None and merge.retired]
    numbers = [row.number for row in transaction.rows_of(MERGES, patient)]
    for number in numbers:
        transaction.execute(MERGES.delete().where(MERGES.c.number == number))
    successor = next((merge.survivor for merge in merges if merge.retired == patient), None)
    for merge in merges:
        if merge.survivor == patient and successor is None:
            successor = merge.retired
        elif merge.survivor == patient and successor is not None:
            _save(transaction, replace(merge, survivor=successor))


@SCHEMA.after_restore
def _warn_of_lost_decisions(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    if has_journal or transaction.execute(MERGES.select().limit(1)).first() is None:
        return []
    return [
        "Merges of patients that staff undid after the backup are in effect again, and later merges are lost. "
        "Check them with `consilium merges list`."
    ]


def _valid(decision: Decision) -> Decision:
    if not decision.reason.strip() or len(decision.reason) > REASON_CHARS_MAX:
        raise Refused("merge.no_reason", f"give a reason of at most {REASON_CHARS_MAX} characters")
    return replace(decision, reason=decision.reason.strip())


def _save(transaction: DatabaseTransaction, merge: Merge) -> Merge:
    owners = [transaction.database.patient_ref(account) for account in merge.accounts]
    rows = []
    for owner, other_owner in zip(owners, reversed(owners), strict=True):
        value = transaction.encrypt(owner, transaction.pack(other_owner, merge))
        rows.append({"patient": owner, "number": merge.number, "value": value})
    transaction.upsert(MERGES, rows)
    return merge


def _decode(transaction: DatabaseTransaction, value: bytes) -> Merge | None:
    """Decrypt a row, or return None if an erasure has destroyed either key, as before a restore has repeated it."""
    try:
        return transaction.unpack(transaction.decrypt(value), Merge)
    except Refused as refusal:
        if refusal.code != "database.erased":
            raise
        return None
