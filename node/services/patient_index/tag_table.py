"""The links from national identifiers to enrolment tags, and the log of their lookups.

A link is the only connection between an identifier and the random tag on the ledger, so deleting it makes the tag
anonymous. If the person is in this institution's patient directory, the rows carry their patient column, and their
erasure deletes them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, StoreSchema, patient_column
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry

SCHEMA: Final = StoreSchema("enrolment_tags", after=(directory.__name__,))
LINKS: Final = SCHEMA.table(
    "links",
    sa.Column("locator", sa.LargeBinary, primary_key=True),
    sa.Column("scope", sa.LargeBinary, nullable=False, index=True),
    patient_column(nullable=True),
    sa.Column("link", sa.LargeBinary, nullable=False),
    journaled=True,  # A restore must neither lose a link nor bring back a destroyed one.
)
LOOKUPS: Final = SCHEMA.table(
    "lookups",
    sa.Column("locator", sa.LargeBinary, primary_key=True),
    sa.Column("request", sa.LargeBinary, primary_key=True),
    patient_column(nullable=True),
    sa.Column("lookup", sa.LargeBinary, nullable=False),
    journaled=True,
)


class Link(NamedTuple):
    """A stored tag. `patient` is the person's account here, if the patient directory has their identifier."""

    application: str
    scope: bytes
    tag: bytes
    patient: bytes | None
    since_ms: int


class TagTable:
    """The stored links. Methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def row_key(self, application: str, scope: bytes, locator: bytes) -> bytes:
        """Return a link's key. It includes the scope, so that the right to one scope opens no other."""
        return self._database.lookup("enrolment_tags.locator", application, scope, locator)

    def store(
        self, key: bytes, link: Link, directory_locator: bytes | None, is_used: Callable[[Link], bool]
    ) -> None:
        """Store a link, unless the key already has one whose tag is in use."""
        with self._database.write() as transaction:
            if (known := _get(transaction, key)) is not None and is_used(known):
                return
            entry = None if directory_locator is None else directory.find(transaction, directory_locator)
            ref = None if entry is None else self._database.patient_ref(entry.patient)
            value = transaction.pack(ref, link._replace(patient=None if entry is None else entry.patient))
            scope = self._scope_key(link.application, link.scope)
            transaction.upsert(LINKS, {"locator": key, "scope": scope, "patient": ref, "link": value})

    def find(self, key: bytes, request: bytes, lookup: LookupLogEntry) -> bytes | None:
        """Return the tag under a key, after durably logging the lookup for the person."""
        with self._database.write() as transaction:
            if (link := _get(transaction, key)) is None:
                return None
            ref = None if link.patient is None else self._database.patient_ref(link.patient)
            row = {"locator": key, "request": request, "patient": ref}
            transaction.insert_new(LOOKUPS, {**row, "lookup": transaction.pack(ref, lookup)})
            if link.patient is not None:
                directory.add_match(transaction, link.patient, request, lookup)
        return link.tag

    def keys_where(self, test: Callable[[Link], bool], scope: tuple[str, bytes] | None = None) -> list[bytes]:
        """Return the keys of the links that pass a test, optionally in one application's scope."""
        wanted = sa.true() if scope is None else LINKS.c.scope == self._scope_key(*scope)
        with self._database.read() as transaction:
            rows = (row for page in transaction.pages(LINKS, wanted) for row in page)
            return [row.locator for row in rows if test(transaction.unpack(row.link, Link))]

    def lookups(self, keys: Sequence[bytes]) -> list[LookupLogEntry]:
        """Return the lookups that matched these links, newest first."""
        with self._database.read() as transaction:
            rows = (row for page in transaction.pages(LOOKUPS, LOOKUPS.c.locator.in_(keys)) for row in page)
            found = [transaction.unpack(row.lookup, LookupLogEntry) for row in rows]
        return sorted(found, reverse=True)[: directory.LINES_MAX]

    def delete(self, keys: Sequence[bytes]) -> None:
        """Delete links with their lookups."""
        with self._database.write() as transaction:
            for key in keys:
                for table in (LINKS, LOOKUPS):
                    transaction.execute(table.delete().where(table.c.locator == key))

    def erase(self, patient: bytes) -> None:
        """Delete an erased patient's links, even if a hold keeps their other data."""
        with self._database.write() as transaction:
            self.delete([row.locator for row in transaction.rows_of(LINKS, patient)])

    def _scope_key(self, application: str, scope: bytes) -> bytes:
        return self._database.lookup("enrolment_tags.scope", application, scope)


def _get(transaction: DatabaseTransaction, key: bytes) -> Link | None:
    row = transaction.execute(LINKS.select().where(LINKS.c.locator == key)).first()
    return None if row is None else transaction.unpack(row.link, Link)
