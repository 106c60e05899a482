"""The store of the letters that the institution has addressed to a doctor or a practice at another member.

A row holds nothing of a letter's text. The chart and the patient's consents are the truth, and the gateway derives the
row from them again whenever they change. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, Unowned, patient_column

State = Literal[
    "new", "readable", "unshared", "withheld", "blocked", "released", "copied", "unknown-addressee", "ended"
]
"""`unshared` is a general letter that the patient does not share. No release would open a `blocked` letter."""

UNKNOWN_ADDRESSEE: Final = b""
"""Stands for all of a letter's addressees whom the gateway cannot find on the ledger."""
ID_BYTES: Final = 16
EARLIER_RELEASES_MAX: Final = 16

SCHEMA: Final = StoreSchema("addressed_letters")
LETTERS: Final = SCHEMA.table(
    "letters",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
POSITION: Final = SCHEMA.table(
    "position",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("bookmark", sa.Text, nullable=False),
    unowned=Unowned("The row holds a position on the ledger.", until="the database is deleted"),
)
_OF_PATIENT: Final = LETTERS.select().where(LETTERS.c.patient == sa.bindparam("of"))


class Offer(msgspec.Struct, frozen=True):
    """The consent that would release exactly one letter with its files.

    Attributes:
        names: The hashed names of those records, for the consent's encrypted condition.
        consent_ids: The ids to use, one after the other. They tell the institution which letter a consent releases.
    """

    compartments: tuple[bytes, ...]
    names: tuple[bytes, ...]
    consent_ids: tuple[bytes, ...]


class SignedForm(msgspec.Struct, frozen=True):
    """A release that staff have recorded at the desk. `reference` says where the signed form is filed."""

    record: bytes
    staff: bytes
    reference: str


class AddressedLetter(msgspec.Struct, frozen=True):
    """One letter to one addressee.

    Attributes:
        letter: The ledger id of the first version. `record` is that of the newest one.
        addressee: The ledger id of a practitioner or an institution. `member` is the institution in either case.
        is_referral: Whether the letter belongs to a referral, which has notices of its own.
        offer: The release that the patient can give, if there is any.
        releases: The consents with which the patient has released this or an earlier version.
        forms: The latest releases that were signed at the desk.
        copies: The first versions of the letter's shortened copies, oldest first.
        readable_ids: The records of the letter and of its copy that the addressee can read, the newest last.
        has_copy: Whether the letter has a copy of its present text, even if the addressee cannot read that.
        reads_general: Whether the addressee may read general records, and so could read a copy.
        reported: Identifies the version about which the sender and the patient have been told.
        is_declined: Whether a release of this version has ended, so that the patient is not asked again.
        is_uncertain: Whether the patient has a denial whose conditions the institution cannot read.
        notified: The record about which the addressee was last told.
        files_ms: When the newest of the files was written that the addressee could last read, or 0.
        wakeups: Counts the events that require a new look, so that one during a look is not missed.
    """

    patient: bytes
    letter: bytes
    addressee: bytes
    member: bytes
    sent_ms: int
    is_referral: bool = False
    state: State = "new"
    record: bytes = b""
    addressee_name: str = ""
    resource_type: str = "DocumentReference"
    offer: Offer | None = None
    releases: tuple[bytes, ...] = ()
    forms: tuple[SignedForm, ...] = ()
    copies: tuple[bytes, ...] = ()
    readable_ids: tuple[bytes, ...] = ()
    has_copy: bool = False
    reads_general: bool = False
    reported: bytes = b""
    is_declined: bool = False
    notified: bytes = b""
    wakeups: int = 0
    is_uncertain: bool = False
    files_ms: int = 0

    @property
    def consent_ids(self) -> tuple[bytes, ...]:
        """The ids under which the ledger may have a release of this letter."""
        return tuple(dict.fromkeys((*self.releases, *(self.offer.consent_ids if self.offer else ()))))

    @property
    def needs_remedy(self) -> bool:
        """Whether the letter is withheld, or has been released or copied because it was."""
        return self.state in ("withheld", "blocked", "released", "copied") or bool(self.releases)


def id_of(transaction: DatabaseTransaction, letter: AddressedLetter) -> bytes:
    """Return a row's id. It is the same at every gateway, and after a restore."""
    names = (letter.patient, letter.letter, letter.addressee)
    return transaction.database.lookup("addressed_letters.id", *names)[:ID_BYTES]


def by_id(transaction: DatabaseTransaction, row_id: bytes) -> AddressedLetter | None:
    """Return the letter with an id."""
    return next(iter(_load(transaction, LETTERS.select().where(LETTERS.c.id == row_id))), None)


def current(transaction: DatabaseTransaction, letter: AddressedLetter) -> AddressedLetter | None:
    """Return what is now stored about a letter."""
    return by_id(transaction, id_of(transaction, letter))


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[AddressedLetter]:
    """Return the letters of one account, the latest first."""
    letters = _load(transaction, _OF_PATIENT, of=transaction.database.patient_ref(patient))
    return sorted(letters, key=lambda letter: -letter.sent_ms)


def wake(transaction: DatabaseTransaction, letter: AddressedLetter, copy_ids: Iterable[bytes] = ()) -> None:
    """Store a letter unless it is known, add some copies, and make the gateway look at it now."""
    letter = current(transaction, letter) or letter
    copies = tuple(dict.fromkeys((*letter.copies, *copy_ids)))
    save(transaction, replace(letter, copies=copies, wakeups=letter.wakeups + 1), due_ms=0)


def add_form(transaction: DatabaseTransaction, letter: AddressedLetter, form: SignedForm) -> None:
    """Note a release at the desk, unless it is noted."""
    if (stored := current(transaction, letter)) is not None and form not in stored.forms:
        forms = (*stored.forms, form)[-EARLIER_RELEASES_MAX:]
        save(transaction, replace(stored, forms=forms, wakeups=stored.wakeups + 1), due_ms=0)


def save(transaction: DatabaseTransaction, letter: AddressedLetter, due_ms: int) -> None:
    """Store a letter, with the time at which the gateway must look at it again."""
    owner = transaction.database.patient_ref(letter.patient)
    if transaction.admits(LETTERS, owner):
        row = {"id": id_of(transaction, letter), "patient": owner, "due_ms": due_ms}
        transaction.upsert(LETTERS, {**row, "value": transaction.pack(owner, letter)})


def delete(transaction: DatabaseTransaction, letter: AddressedLetter) -> None:
    """Delete a letter's row."""
    transaction.execute(LETTERS.delete().where(LETTERS.c.id == id_of(transaction, letter)))


def bookmark(transaction: DatabaseTransaction) -> str | None:
    """Return the position up to which the ledger's events have been handled."""
    return transaction.execute(sa.select(POSITION.c.bookmark).where(POSITION.c.name == "events")).scalar()


def put_bookmark(transaction: DatabaseTransaction, position: str) -> None:
    """Replace the value that `bookmark` returns."""
    transaction.upsert(POSITION, {"name": "events", "bookmark": position})


def listed(letters: Iterable[AddressedLetter], *, has_died: bool) -> list[AddressedLetter]:
    """Return the rows that reception and the portal list. After a death, they are shown as ended but not updated."""
    if has_died:
        letters = (replace(letter, state="ended") for letter in letters)
    return [letter for letter in letters if letter.needs_remedy]


def describe(transaction: DatabaseTransaction, letter: AddressedLetter) -> dict[str, Any]:
    """Return a letter as JSON, without its title or anything else that could reveal its topic."""
    return {
        "id": id_of(transaction, letter).hex(),
        "record": letter.record.hex(),
        "addressee": letter.addressee.hex(),
        "addressee_name": letter.addressee_name,
        "member": letter.member.hex(),
        "sent_ms": letter.sent_ms,
        "state": letter.state,
        "is_declined": letter.is_declined,
        "is_uncertain": letter.is_uncertain,
    }


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's letters for her export."""
    for row in transaction.rows_of(LETTERS, patient):
        yield "letters", transaction.unpack(row.value, AddressedLetter)


def _load(
    transaction: DatabaseTransaction, query: sa.Select[Any], **parameters: object
) -> list[AddressedLetter]:
    rows = transaction.execute(query, parameters).all()
    return [transaction.unpack(row.value, AddressedLetter) for row in rows]
