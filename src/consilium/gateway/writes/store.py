"""The store of senders' names and recently accepted versions, which all of an institution's gateways share."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.gateway.shared import rows
from consilium.gateway.writes.schema import NAMES, SCHEMA, VERSIONS

KEPT_MS: Final = 5 * 60 * 1_000
"""How long an accepted version is kept. The time starts again if the version is still not on the ledger."""
SWEPT_AT_ONCE: Final = 500
CACHED_BYTES_MAX: Final = 64 * 1024 * 1024
OWN_ID, IDENTIFIER, FULL_URL = "id", "identifier", "url"

_OF: Final = sa.bindparam("of", type_=sa.LargeBinary)
_SOME: Final = sa.bindparam("some", expanding=True, type_=sa.LargeBinary)
_IS_SENDERS: Final = NAMES.c.sender == _OF
_ANY_NAME: Final = sa.select(NAMES.c.form).where(_IS_SENDERS).limit(1)
_ANY_NAME_OF_FORM: Final = _ANY_NAME.where(NAMES.c.form == sa.bindparam("form"))
_BY_NAME: Final = NAMES.select().where(NAMES.c.name.in_(_SOME))
_SENDERS_BY_NAME: Final = _BY_NAME.where(_IS_SENDERS)
_SENDERS_BY_RESOURCE: Final = NAMES.select().where(NAMES.c.resource.in_(_SOME), _IS_SENDERS)
_VERSIONS_OF: Final = sa.select(VERSIONS.c.version).where(VERSIONS.c.resource == _OF)
_VERSIONS_IN: Final = sa.select(VERSIONS.c.version).where(VERSIONS.c.patient == _OF)
_EXPIRED: Final = (
    sa.select(VERSIONS.c.version).where(VERSIONS.c.until_ms <= sa.bindparam("of")).limit(SWEPT_AT_ONCE)
)
_VERSIONS: Final = VERSIONS.select().where(VERSIONS.c.version.in_(_SOME))


class Name(NamedTuple):
    """A name for a resource of type `kind`. `form` is OWN_ID, IDENTIFIER (a search token) or FULL_URL."""

    kind: str
    form: str
    text: str


class NamedResource(msgspec.Struct, frozen=True):
    """A sender's name and the resource that it stands for.

    `id` is the resource's id in the chart, and `address` is the full URL of its record, if that is known.
    """

    name: Name
    sender: bytes
    patient: bytes
    id: str
    address: str = ""
    at_ms: int = 0


class AcceptedVersion(msgspec.Struct, frozen=True):
    """A version of a resource that the ingestion queue has accepted.

    Attributes:
        record: Its ledger id. For a deletion, this is the id of the deleted version.
        original: The stored bytes.
        served: The same resource with the references that the chart will have, or empty if they do not differ.
        writer: The practitioner who wrote it.
        batch: The key of its batch in the queue.
    """

    patient: bytes
    kind: str
    id: str
    number: int
    record: bytes
    original: bytes
    served: bytes
    address: str
    writer: bytes
    sender: bytes
    batch: bytes
    accepted_ms: int
    deleted: bool = False


class Move(NamedTuple):
    """Says that the resource with the id `former` now has the patient, id and address of `to`."""

    former: str
    to: NamedResource


class WriteEffects(NamedTuple):
    """What one request adds to the store. Identifiers of the `versions` that are not in `names` are removed."""

    versions: Sequence[AcceptedVersion] = ()
    names: Sequence[NamedResource] = ()
    moves: Sequence[Move] = ()


class WriteStore:
    """The constructor and all methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self.database: Final = database
        self._cache: OrderedDict[bytes, AcceptedVersion] = OrderedDict()
        """Decrypted versions. A row's key depends on its batch, so its value never changes."""
        self._cached_bytes = 0
        self._caching = threading.Lock()

    def save(self, effects: Sequence[WriteEffects]) -> None:
        """Store the effects of several requests in one transaction."""
        versions = [version for one in effects for version in one.versions]
        with self.database.write() as transaction:
            for some in rows.batches(list({self.database.patient_ref(one.patient) for one in versions})):
                transaction.load_keys(some)
            for one in effects:
                for move in one.moves:
                    self._move(transaction, move)
                names = {
                    row["name"] + row["resource"]: row for row in self._name_rows(transaction, one.names)
                }
                kept = {row["name"] for row in names.values()}
                for version in one.versions:
                    if version.number > 1 and not version.deleted:
                        self._remove_identifiers(transaction, version, kept)
                transaction.upsert(NAMES, list(names.values()))
            transaction.upsert(VERSIONS, [self._version_row(transaction, one) for one in versions])

    # --- names --------------------------------------------------------------------------------------------------------

    def has_names(self, sender: bytes, form: str | None = None) -> bool:
        """Return whether a sender has any name, or any name of one form."""
        with self.database.read() as transaction:
            query = _ANY_NAME_OF_FORM if form else _ANY_NAME
            return transaction.execute(query, {"of": self._sender(sender), "form": form}).first() is not None

    def named(self, names: Collection[Name], sender: bytes | None) -> dict[Name, list[NamedResource]]:
        """Map each known name to its resources, newest first. If `sender` is None, every sender's names count."""
        keys = [self._name(one) for one in names]
        found: dict[Name, list[NamedResource]] = {}
        for one in self._select_names(_BY_NAME if sender is None else _SENDERS_BY_NAME, keys, sender):
            found.setdefault(one.name, []).append(one)
        return found

    def names_of(self, sender: bytes, resources: Collection[tuple[str, str]]) -> list[NamedResource]:
        """Return a sender's names for the resources with these types and ids, newest first."""
        keys = [self._resource(*one) for one in resources]
        return self._select_names(_SENDERS_BY_RESOURCE, keys, sender)

    def _select_names(
        self, query: sa.Executable, keys: Sequence[bytes], sender: bytes | None
    ) -> list[NamedResource]:
        found: list[NamedResource] = []
        with self.database.read() as transaction:
            for some in rows.batches(keys):
                matching = transaction.execute(
                    query, {"some": some, "of": sender and self._sender(sender)}
                ).all()
                if len(patients := {row.patient for row in matching}) > 1:
                    transaction.load_keys(list(patients))
                found += [transaction.unpack(row.value, NamedResource) for row in matching]
        return sorted(found, key=lambda one: -one.at_ms)

    def _move(self, transaction: DatabaseTransaction, move: Move) -> None:
        """Point every sender's names to the new resource. If `move.to.sender` has no own id, it keeps the former id."""
        to, is_former = move.to, NAMES.c.resource == self._resource(move.to.name.kind, move.former)
        stored = transaction.execute(sa.select(NAMES.c.value).where(is_former)).scalars().all()
        names = [
            msgspec.structs.replace(
                transaction.unpack(one, NamedResource), patient=to.patient, id=to.id, address=to.address
            )
            for one in stored
        ]
        present = self.names_of(to.sender, [(to.name.kind, to.id)])
        if not any(one.sender == to.sender and one.name.form == OWN_ID for one in (*names, *present)):
            names.append(to)
        transaction.execute(NAMES.delete().where(is_former))
        transaction.upsert(NAMES, self._name_rows(transaction, names))

    def _remove_identifiers(
        self, transaction: DatabaseTransaction, version: AcceptedVersion, kept: Collection[bytes]
    ) -> None:
        is_own = (NAMES.c.resource == self._resource(version.kind, version.id)) & (NAMES.c.form == IDENTIFIER)
        stored = transaction.execute(sa.select(NAMES.c.name).where(is_own)).scalars().all()
        for some in rows.batches([one for one in stored if one not in kept]):
            transaction.execute(NAMES.delete().where(is_own, NAMES.c.name.in_(some)))

    def _name_rows(
        self, transaction: DatabaseTransaction, names: Iterable[NamedResource]
    ) -> list[dict[str, Any]]:
        return [
            {
                "name": self._name(one.name),
                "sender": self._sender(one.sender),
                "resource": self._resource(one.name.kind, one.id),
                "form": one.name.form,
                "patient": (ref := self.database.patient_ref(one.patient)),
                "value": transaction.pack(ref, one),
            }
            for one in names
        ]

    # --- versions -----------------------------------------------------------------------------------------------------

    def versions_of(self, kind: str, identifier: str) -> list[AcceptedVersion]:
        """Return a resource's recently accepted versions, newest first."""
        return self._versions(_VERSIONS_OF, self._resource(kind, identifier))

    def versions_in(self, patient: bytes) -> list[AcceptedVersion]:
        """Return the recently accepted versions in a patient's chart, newest first."""
        return self._versions(_VERSIONS_IN, self.database.patient_ref(patient))

    def expired(self, now_ms: int) -> list[AcceptedVersion]:
        """Return some of the versions whose time has passed."""
        return self._versions(_EXPIRED, now_ms)

    def sweep(self, done: Sequence[AcceptedVersion], pending: Sequence[AcceptedVersion], now_ms: int) -> None:
        """Delete the `done` versions, and keep the `pending` ones for longer."""
        with self.database.write() as transaction:
            is_pending = VERSIONS.c.version.in_([self._version(one) for one in pending])
            transaction.execute(VERSIONS.update().where(is_pending).values(until_ms=now_ms + KEPT_MS))
            transaction.execute(VERSIONS.delete().where(VERSIONS.c.version.in_(map(self._version, done))))
        with self._caching:
            for one in done:
                self._uncache(self._version(one))

    def _versions(self, query: sa.Executable, value: bytes | int) -> list[AcceptedVersion]:
        with self.database.read() as transaction:
            keys = transaction.execute(query, {"of": value}).scalars()
            found = {key: self._cache.get(key) for key in keys.all()}
            for some in rows.batches([key for key, known in found.items() if known is None]):
                for row in transaction.execute(_VERSIONS, {"some": some}).all():
                    found[row.version] = self._keep(
                        row.version, transaction.unpack(row.value, AcceptedVersion)
                    )
        return sorted(filter(None, found.values()), key=lambda one: (-one.number, -one.accepted_ms))

    def _keep(self, key: bytes, version: AcceptedVersion) -> AcceptedVersion:
        with self._caching:
            self._uncache(key)
            self._cache[key] = version
            self._cached_bytes += _size(version)
            oldest_ms = version.accepted_ms - KEPT_MS  # Another gateway may have deleted such rows.
            while self._cached_bytes > CACHED_BYTES_MAX or (
                self._cache and next(iter(self._cache.values())).accepted_ms < oldest_ms
            ):
                self._uncache(next(iter(self._cache)))
        return version

    def _uncache(self, key: bytes) -> None:
        if (gone := self._cache.pop(key, None)) is not None:
            self._cached_bytes -= _size(gone)

    def _version_row(self, transaction: DatabaseTransaction, version: AcceptedVersion) -> dict[str, Any]:
        ref = self.database.patient_ref(version.patient)
        return {
            "version": self._version(version),
            "resource": self._resource(version.kind, version.id),
            "patient": ref,
            "value": transaction.pack(ref, version),
            "until_ms": version.accepted_ms + KEPT_MS,
        }

    # --- keyed hashes -------------------------------------------------------------------------------------------------

    def _name(self, name: Name) -> bytes:
        return self.database.lookup("writes.name", name.kind, name.form, rows.utf8(name.text))

    def _sender(self, sender: bytes) -> bytes:
        return self.database.lookup("writes.sender", sender)

    def _resource(self, kind: str, identifier: str) -> bytes:
        return self.database.lookup("writes.resource", kind, identifier)

    def _version(self, one: AcceptedVersion) -> bytes:
        return self.database.lookup("writes.version", one.kind, one.id, one.number, one.batch)


def _size(version: AcceptedVersion) -> int:
    return 512 + len(version.original) + len(version.served)
