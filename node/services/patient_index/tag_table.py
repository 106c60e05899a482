"""The links from national identifiers to enrolment tags, and the log of their lookups.

A link is the only connection between an identifier and the random tag on the ledger, so deleting the link makes the tag
anonymous. A link's rows are assigned to a patient if the enrolling institution names the person's account, or if its
patient directory has the person's identifier now or later. Erasing that patient then deletes the rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry

SCHEMA: Final = StoreSchema("enrolment_tags", after=(directory.__name__,))
LINKS: Final = SCHEMA.table(
    "links",
    sa.Column("locator", sa.LargeBinary, primary_key=True),
    sa.Column("scope", sa.LargeBinary, nullable=False, index=True),
    # This value finds the link if its identifier is registered later. It is a keyed hash of the directory's locator.
    sa.Column("identifier", sa.LargeBinary, nullable=True, index=True),
    patient_column(nullable=True),
    sa.Column("link", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A person needs no account to be enrolled under a national identifier.",
        until="the link is destroyed, or the ledger no longer uses its tag",
    ),
)
LOOKUPS: Final = SCHEMA.table(
    "lookups",
    sa.Column("locator", sa.LargeBinary, primary_key=True),
    sa.Column("request", sa.LargeBinary, primary_key=True),
    patient_column(nullable=True),
    sa.Column("lookup", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A person needs no account to be enrolled under a national identifier.",
        until="the link is destroyed, or the ledger no longer uses its tag",
    ),
)


class Link(NamedTuple):
    """A stored tag. `patient` is the person's account, if this institution knows it."""

    application: str
    scope: bytes
    tag: bytes
    patient: bytes | None
    since_ms: int


class TagTable:
    """The table of links from national identifiers to enrolment tags. Methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def row_key(self, application: str, scope: bytes, locator: bytes) -> bytes:
        """Return the row key of an enrolment tag link. The key includes the scope (a trial or programme), so that
        access to one scope gives no access to another.
        """
        return self._database.lookup("enrolment_tags.locator", application, scope, locator)

    def store(
        self, key: bytes, link: Link, directory_locator: bytes | None, is_used: Callable[[Link], bool]
    ) -> None:
        """Store the link from an identifier to an enrolment tag. A link whose tag is in use is never replaced."""
        with self._database.write() as transaction:
            registration = (
                None if directory_locator is None else directory.find(transaction, directory_locator)
            )
            if link.patient is None and registration is not None:
                link = link._replace(patient=registration.patient)
            if (existing_link := _get(transaction, key)) is not None and is_used(existing_link):
                return
            if link.patient is None and existing_link is not None:
                link = link._replace(patient=existing_link.patient)
            patient_ref = None if link.patient is None else self._database.patient_ref(link.patient)
            row = {
                "locator": key,
                "scope": self._scope_key(link.application, link.scope),
                "identifier": None if directory_locator is None else self._identifier_key(directory_locator),
            }
            transaction.upsert(
                LINKS, {**row, "patient": patient_ref, "link": transaction.pack(patient_ref, link)}
            )

    def assign(self, directory_locator: bytes, patient: bytes) -> None:
        """Assign the enrolment tag links of a newly registered national identifier to the patient's account."""
        is_unassigned = (LINKS.c.identifier == self._identifier_key(directory_locator)) & LINKS.c.patient.is_(
            None
        )
        with self._database.write() as transaction:
            for row in transaction.execute(LINKS.select().where(is_unassigned)).all():
                _assign(transaction, row.locator, transaction.unpack(row.link, Link), patient)

    def find(self, key: bytes, request_digest: bytes, lookup: LookupLogEntry) -> bytes | None:
        """Return the enrolment tag that is stored under a row key, or None. A match is first logged durably, so that
        the person can see who looked them up.
        """
        with self._database.write() as transaction:
            if (link := _get(transaction, key)) is None:
                return None
            patient_ref = None if link.patient is None else self._database.patient_ref(link.patient)
            row = {"locator": key, "request": request_digest, "patient": patient_ref}
            transaction.insert_new(LOOKUPS, {**row, "lookup": transaction.pack(patient_ref, lookup)})
            if link.patient is not None:
                directory.add_match(transaction, link.patient, request_digest, lookup)
        return link.tag

    def keys_where(
        self, predicate: Callable[[Link], bool], scope: tuple[str, bytes] | None = None
    ) -> list[bytes]:
        """Return the row keys of the enrolment tag links that satisfy `predicate`, optionally only in one application's
        trial or programme (`scope`).
        """
        condition = sa.true() if scope is None else LINKS.c.scope == self._scope_key(*scope)
        with self._database.read() as transaction:
            rows = (row for page in transaction.pages(LINKS, condition) for row in page)
            return [row.locator for row in rows if predicate(transaction.unpack(row.link, Link))]

    def lookups(self, keys: Sequence[bytes]) -> list[LookupLogEntry]:
        """Return the lookups that matched these links, newest first."""
        with self._database.read() as transaction:
            rows = (row for page in transaction.pages(LOOKUPS, LOOKUPS.c.locator.in_(keys)) for row in page)
            lookups = [transaction.unpack(row.lookup, LookupLogEntry) for row in rows]
        return sorted(lookups, reverse=True)[: directory.LINES_MAX]

    def delete(self, keys: Sequence[bytes]) -> None:
        """Delete links with their lookups."""
        with self._database.write() as transaction:
            for key in keys:
                for table in (LINKS, LOOKUPS):
                    transaction.execute(table.delete().where(table.c.locator == key))

    def erase(self, patient: bytes) -> None:
        """Delete an erased patient's enrolment tag links, even if a legal hold keeps their other data."""
        with self._database.write() as transaction:
            self.delete([row.locator for row in transaction.rows_of(LINKS, patient)])

    def _scope_key(self, application: str, scope: bytes) -> bytes:
        return self._database.lookup("enrolment_tags.scope", application, scope)

    def _identifier_key(self, directory_locator: bytes) -> bytes:
        return self._database.lookup("enrolment_tags.identifier", directory_locator)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the trials and programmes that the patient's identifier is linked to, for their export."""
    for row in transaction.rows_of(LINKS, patient):
        link = transaction.unpack(row.link, Link)
        yield (
            "enrolment_links",
            {"application": link.application, "scope": link.scope, "since_ms": link.since_ms},
        )


def _assign(transaction: DatabaseTransaction, key: bytes, link: Link, patient: bytes) -> None:
    """Re-encrypt an enrolment tag link and its logged lookups under a patient's key, and show those lookups to the
    patient.
    """
    patient_ref = transaction.database.patient_ref(patient)
    packed_link = transaction.pack(patient_ref, link._replace(patient=patient))
    transaction.execute(
        LINKS.update().where(LINKS.c.locator == key).values(patient=patient_ref, link=packed_link)
    )
    for row in transaction.execute(LOOKUPS.select().where(LOOKUPS.c.locator == key)).all():
        lookup = transaction.unpack(row.lookup, LookupLogEntry)
        transaction.upsert(
            LOOKUPS,
            {**row._asdict(), "patient": patient_ref, "lookup": transaction.pack(patient_ref, lookup)},
        )
        directory.add_match(transaction, patient, row.request, lookup)


def _get(transaction: DatabaseTransaction, key: bytes) -> Link | None:
    row = transaction.execute(LINKS.select().where(LINKS.c.locator == key)).first()
    return None if row is None else transaction.unpack(row.link, Link)
