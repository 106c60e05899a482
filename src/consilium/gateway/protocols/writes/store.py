"""The store of sender-assigned resource ids and identifiers and of recently accepted resource versions. All of an
institution's gateways share it.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, chart_entries
from consilium.database.chart_entries import WAITING, WaitingEntry
from consilium.gateway.protocols.writes.schema import NAMES, SCHEMA, VERSIONS
from consilium.gateway.shared.core.requester import sender_of
from consilium.gateway.shared.state import rows
from consilium.ingest.validation.sender_addresses import sender_base
from consilium.runtime.cache import ExpiringCache

RETENTION_MS: Final = 5 * 60 * 1_000
"""How long an accepted version is kept. The time starts again if the version is still not on the ledger."""
PENDING_RETENTION_MS_MAX: Final = 6 * 3_600_000
SWEPT_AT_ONCE: Final = 500
CACHED_BYTES_MAX: Final = 64 * 1024 * 1024
OWN_ID, IDENTIFIER, FULL_URL = "id", "identifier", "url"
SKIPPED_VERSIONS_MIN: Final = 256
"""Fewer recent versions are cheaper to decrypt than to compare with a chart's deferred records."""

_OF: Final = sa.bindparam("of", type_=sa.LargeBinary)
_KEYS: Final = sa.bindparam("some", expanding=True, type_=sa.LargeBinary)
_FILED_TYPES: Final = frozenset({*chart_entries.TOPICS, "Immunization"})
"""The types of the resources whose later states applications file."""
_IS_SENDERS: Final = NAMES.c.sender == _OF
_ANY_NAME: Final = sa.select(NAMES.c.form).where(_IS_SENDERS).limit(1)
_ANY_NAME_OF_FORM: Final = _ANY_NAME.where(NAMES.c.form == sa.bindparam("form"))
_BY_NAME: Final = NAMES.select().where(NAMES.c.name.in_(_KEYS))
# With a condition on the sender, SQLite would choose that column's index, and read all of the sender's names.
_BY_RESOURCE: Final = NAMES.select().where(NAMES.c.resource.in_(_KEYS))
_VERSIONS_OF: Final = sa.union_all(
    *(sa.select(table.c.version).where(table.c.resource == _OF) for table in (VERSIONS, WAITING))
)
_VERSIONS_IN: Final = sa.union_all(
    *(sa.select(table.c.version).where(table.c.patient == _OF) for table in (VERSIONS, WAITING))
)
_RESOURCES_IN: Final = sa.select(VERSIONS.c.version, VERSIONS.c.resource).where(VERSIONS.c.patient == _OF)
_EXPIRED: Final = (
    sa.select(VERSIONS.c.version).where(VERSIONS.c.until_ms <= sa.bindparam("of")).limit(SWEPT_AT_ONCE)
)
_VERSIONS: Final = VERSIONS.select().where(VERSIONS.c.version.in_(_KEYS))


class Name(NamedTuple):
    """An id, identifier or full URL by which a sending system refers to a resource of type `kind`.

    `form` is OWN_ID, IDENTIFIER (a search token) or FULL_URL.
    """

    kind: str
    form: str
    text: str


class NamedResource(msgspec.Struct, frozen=True):
    """A sender-assigned id, identifier or full URL, and the resource that it refers to.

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
        writer: The practitioner who wrote it, or empty if an application filed it for the institution.
        batch: The key of its batch in the queue.
        categories: Its sensitivity categories, if they have been determined for a reader.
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
    categories: tuple[int, ...] = ()

    @property
    def is_filed(self) -> bool:
        """Whether an application filed it. The institution's staff then see it before the ledger has it."""
        return not self.writer


def application_client(application: str) -> str:
    """Return the client under whose ids an application writes. The space keeps it apart from any SMART client's id."""
    return f"application {application}"


def filed_version(entry: WaitingEntry, accepted_ms: int | None = None) -> AcceptedVersion:
    """Return an entry that an application has filed as an accepted version."""
    name, sender = entry.name, sender_of(application_client(entry.name.application))
    return AcceptedVersion(
        patient=name.patient,
        kind=name.resource_type,
        id=entry.first_record.hex(),
        number=entry.number,
        record=entry.record,
        original=entry.content,
        served=b"",
        address=f"{sender_base(sender)}/{name.resource_type}/{name.id}",
        writer=b"",
        sender=sender,
        batch=hashlib.sha256(b"filed" + entry.record).digest(),
        accepted_ms=entry.filed_ms if accepted_ms is None else accepted_ms,
    )


def _is_retraction(version: AcceptedVersion) -> bool:
    return version.deleted or msgspec.json.decode(version.original).get("status") == "entered-in-error"


class Move(NamedTuple):
    """Records that the resource with the id `former` now has the patient, id and address of `to`."""

    former: str
    to: NamedResource


class WriteEffects(NamedTuple):
    """The changes that one FHIR write request makes to the write store.

    Saving them also removes the stored identifiers of the resources in `versions` that `names` no longer lists.
    """

    versions: Sequence[AcceptedVersion] = ()
    names: Sequence[NamedResource] = ()
    moves: Sequence[Move] = ()


class WriteStore:
    """Stores the ids, identifiers and full URLs (names) by which senders refer to resources, and the recently accepted
    resource versions.

    The constructor and all methods do blocking I/O, and raise Refused `database.*`.
    """

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        database.prepare(chart_entries.SCHEMA)
        self.database: Final = database
        self._cache = ExpiringCache[bytes, AcceptedVersion](
            CACHED_BYTES_MAX, RETENTION_MS / 1_000, size_of=_size
        )
        """Decrypted versions. A row's key depends on its batch, so its value never changes."""
        self._cache_lock = threading.Lock()

    def save(self, effects: Sequence[WriteEffects]) -> None:
        """Store the effects of several requests in one transaction."""
        versions = [version for request_effects in effects for version in request_effects.versions]
        with self.database.write() as transaction:
            for patient_refs in rows.batches(
                list({self.database.patient_ref(accepted_version.patient) for accepted_version in versions})
            ):
                transaction.load_keys(patient_refs)
            for request_effects in effects:
                for move in request_effects.moves:
                    self._move(transaction, move)
                name_rows = {
                    row["name"] + row["resource"]: row
                    for row in self._name_rows(transaction, request_effects.names)
                }
                retained_names = {row["name"] for row in name_rows.values()}
                for version in request_effects.versions:
                    if version.number > 1 and not version.deleted:
                        self._remove_identifiers(transaction, version, retained_names)
                    if version.number > 1 and version.kind in _FILED_TYPES and not version.is_filed:
                        chart_entries.note_correction(
                            transaction, version.patient, version.id, is_retracted=_is_retraction(version)
                        )
                transaction.upsert(NAMES, list(name_rows.values()))
            transaction.upsert(
                VERSIONS, [self._version_row(transaction, accepted_version) for accepted_version in versions]
            )

    # --- names --------------------------------------------------------------------------------------------------------

    def has_names(self, sender: bytes, form: str | None = None) -> bool:
        """Return whether any id, identifier or full URL is stored for a sender. `form` restricts the check to one of
        these kinds.
        """
        with self.database.read() as transaction:
            query = _ANY_NAME_OF_FORM if form else _ANY_NAME
            return transaction.execute(query, {"of": self._sender(sender), "form": form}).first() is not None

    def resources_by_name(
        self, names: Collection[Name], sender: bytes | None
    ) -> dict[Name, list[NamedResource]]:
        """Map each known id, identifier or full URL to its resources, newest first. If `sender` is None, search those
        of every sender.
        """
        keys = [self._name(name) for name in names]
        grouped_resources: dict[Name, list[NamedResource]] = {}
        for resource in self._select_names(_BY_NAME, keys, sender):
            grouped_resources.setdefault(resource.name, []).append(resource)
        return grouped_resources

    def names_of(
        self, sender: bytes, resources: Collection[tuple[str, str]], form: str | None = None
    ) -> list[NamedResource]:
        """Return the ids, identifiers and full URLs that a sender uses for the resources with these types and ids,
        newest first. `form` restricts the result to one of these kinds.
        """
        keys = [self._resource(*type_and_id) for type_and_id in resources]
        return self._select_names(_BY_RESOURCE, keys, sender, form)

    def _select_names(
        self, query: sa.Executable, keys: Sequence[bytes], sender: bytes | None, form: str | None = None
    ) -> list[NamedResource]:
        resources: list[NamedResource] = []
        with self.database.read() as transaction:
            for key_batch in rows.batches(keys):
                name_rows = transaction.execute(query, {"some": key_batch}).all()
                sender_hash = self._sender(sender) if sender is not None and name_rows else None
                name_rows = [
                    row for row in name_rows if sender_hash in (None, row.sender) and form in (None, row.form)
                ]
                if len(patients := {row.patient for row in name_rows}) > 1:
                    transaction.load_keys(list(patients))
                resources += [transaction.unpack(row.value, NamedResource) for row in name_rows]
        return sorted(resources, key=lambda resource: -resource.at_ms)

    def _move(self, transaction: DatabaseTransaction, move: Move) -> None:
        """Redirect every sender's ids and identifiers for a moved resource to its new patient, id and address.

        If `move.to.sender` has assigned no id to the resource, that sender can keep using the former id.
        """
        target, is_former = move.to, NAMES.c.resource == self._resource(move.to.name.kind, move.former)
        packed_names = transaction.execute(sa.select(NAMES.c.value).where(is_former)).scalars().all()
        names = [
            msgspec.structs.replace(
                transaction.unpack(packed_name, NamedResource),
                patient=target.patient,
                id=target.id,
                address=target.address,
            )
            for packed_name in packed_names
        ]
        existing_names = self.names_of(target.sender, [(target.name.kind, target.id)])
        if not any(
            resource.sender == target.sender and resource.name.form == OWN_ID
            for resource in (*names, *existing_names)
        ):
            names.append(target)
        transaction.execute(NAMES.delete().where(is_former))
        transaction.upsert(NAMES, self._name_rows(transaction, names))

    def _remove_identifiers(
        self, transaction: DatabaseTransaction, version: AcceptedVersion, retained_names: Collection[bytes]
    ) -> None:
        is_own = (NAMES.c.resource == self._resource(version.kind, version.id)) & (NAMES.c.form == IDENTIFIER)
        stored_names = transaction.execute(sa.select(NAMES.c.name).where(is_own)).scalars().all()
        for name_batch in rows.batches(
            [name_hash for name_hash in stored_names if name_hash not in retained_names]
        ):
            transaction.execute(NAMES.delete().where(is_own, NAMES.c.name.in_(name_batch)))

    def _name_rows(
        self, transaction: DatabaseTransaction, names: Iterable[NamedResource]
    ) -> list[dict[str, Any]]:
        return [
            {
                "name": self._name(resource.name),
                "sender": self._sender(resource.sender),
                "resource": self._resource(resource.name.kind, resource.id),
                "form": resource.name.form,
                "patient": (patient_ref := self.database.patient_ref(resource.patient)),
                "value": transaction.pack(patient_ref, resource),
            }
            for resource in names
        ]

    # --- versions -----------------------------------------------------------------------------------------------------

    def versions_of(self, resource_type: str, resource_id: str) -> list[AcceptedVersion]:
        """Return a resource's recently accepted versions, newest first."""
        return self._versions(_VERSIONS_OF, self._resource(resource_type, resource_id))

    def versions_in(self, patient: bytes) -> list[AcceptedVersion]:
        """Return the recently accepted versions in a patient's chart, newest first."""
        return self._versions(_VERSIONS_IN, self.database.patient_ref(patient))

    def version_keys_in(self, patient: bytes) -> frozenset[bytes]:
        """Return a key for each of `versions_in`, without decrypting any. A later version has a new key."""
        with self.database.read() as transaction:
            return frozenset(
                transaction.execute(_VERSIONS_IN, {"of": self.database.patient_ref(patient)}).scalars()
            )

    def keys_and_versions_in(
        self, patient: bytes, deferred: Mapping[str, str]
    ) -> tuple[frozenset[bytes], list[AcceptedVersion]]:
        """Return the results of `version_keys_in` and `versions_in` from one snapshot.

        After many writes, the results omit the resources that a chart has `deferred`, so none of those is decrypted.
        """
        patient_ref = self.database.patient_ref(patient)
        skipped_keys = self._keys_of_deferred(patient_ref, deferred) if deferred else frozenset()
        versions_by_key = self._versions_by_key(_VERSIONS_IN, patient_ref, skipped_keys)
        return frozenset(versions_by_key), _newest_first(versions_by_key.values())

    def _keys_of_deferred(self, patient_ref: bytes, deferred: Mapping[str, str]) -> frozenset[bytes]:
        with self.database.read() as transaction:
            version_rows = transaction.execute(_RESOURCES_IN, {"of": patient_ref}).all()
        if len(version_rows) < SKIPPED_VERSIONS_MIN:
            return frozenset()
        # A filed entry can change the category of an entry of another type, so it is never skipped.
        resources = {
            self._resource(resource_type, resource_id)
            for resource_id, resource_type in deferred.items()
            if resource_type not in _FILED_TYPES
        }
        return frozenset(row.version for row in version_rows if row.resource in resources)

    def expired(self, now_ms: int) -> list[AcceptedVersion]:
        """Return a batch of the versions whose retention time has passed."""
        return self._versions(_EXPIRED, now_ms)

    def sweep(
        self,
        settled_versions: Sequence[AcceptedVersion],
        pending_versions: Sequence[AcceptedVersion],
        now_ms: int,
    ) -> None:
        """Delete the `settled_versions` versions, and extend the expiry of the `pending_versions` ones."""
        with self.database.write() as transaction:
            is_pending = VERSIONS.c.version.in_([self._version(version) for version in pending_versions])
            # In a long outage, looking at every pending version again would soon take most of the gateway's time.
            age_ms = min((now_ms - version.accepted_ms for version in pending_versions), default=0)
            until_ms = now_ms + min(max(RETENTION_MS, age_ms), PENDING_RETENTION_MS_MAX)
            transaction.execute(VERSIONS.update().where(is_pending).values(until_ms=until_ms))
            transaction.execute(
                VERSIONS.delete().where(VERSIONS.c.version.in_(map(self._version, settled_versions)))
            )
        with self._cache_lock:
            for version in settled_versions:
                self._cache.pop(self._version(version), None)

    def erase_versions(self, patient: bytes, is_erased: Callable[[bytes], bool]) -> None:
        """Delete the copies of a patient's erased records. `is_erased` takes a record's id."""
        with self.database.write() as transaction:
            chart_entries.erase_copies(transaction, patient, is_erased)
        erased_versions = [version for version in self.versions_in(patient) if is_erased(version.record)]
        for start in range(0, len(erased_versions), SWEPT_AT_ONCE):
            self.sweep(erased_versions[start : start + SWEPT_AT_ONCE], (), 0)

    def _versions(self, query: sa.Executable, query_parameter: bytes | int) -> list[AcceptedVersion]:
        return _newest_first(self._versions_by_key(query, query_parameter).values())

    def _versions_by_key(
        self, query: sa.Executable, query_parameter: bytes | int, skipped_keys: frozenset[bytes] = frozenset()
    ) -> dict[bytes, AcceptedVersion | None]:
        with self.database.read() as transaction:
            keys = transaction.execute(query, {"of": query_parameter}).scalars().all()
            with self._cache_lock:
                versions_by_key = {key: self._cache.get(key) for key in keys if key not in skipped_keys}
            for key_batch in rows.batches(
                [key for key, cached_version in versions_by_key.items() if cached_version is None]
            ):
                for row in transaction.execute(_VERSIONS, {"some": key_batch}).all():
                    versions_by_key[row.version] = self._add_to_cache(
                        row.version, transaction.unpack(row.value, AcceptedVersion)
                    )
                if waiting_keys := [key for key in key_batch if versions_by_key[key] is None]:
                    for row in transaction.execute(
                        WAITING.select().where(WAITING.c.version.in_(waiting_keys))
                    ).all():
                        entry = transaction.unpack(row.value, WaitingEntry)
                        versions_by_key[row.version] = None if entry.problem else filed_version(entry)
        return versions_by_key

    def _add_to_cache(self, key: bytes, version: AcceptedVersion) -> AcceptedVersion:
        with self._cache_lock:
            self._cache[key] = version
        return version

    def _version_row(self, transaction: DatabaseTransaction, version: AcceptedVersion) -> dict[str, Any]:
        patient_ref = self.database.patient_ref(version.patient)
        return {
            "version": self._version(version),
            "resource": self._resource(version.kind, version.id),
            "patient": patient_ref,
            "value": transaction.pack(patient_ref, version),
            "until_ms": version.accepted_ms + RETENTION_MS,
        }

    # --- keyed hashes -------------------------------------------------------------------------------------------------

    def _name(self, name: Name) -> bytes:
        return self.database.lookup("writes.name", name.kind, name.form, rows.utf8(name.text))

    def _sender(self, sender: bytes) -> bytes:
        return self.database.lookup("writes.sender", sender)

    def _resource(self, resource_type: str, resource_id: str) -> bytes:
        return chart_entries.resource_key(self.database, resource_type, resource_id)

    def _version(self, version: AcceptedVersion) -> bytes:
        return self.database.lookup("writes.version", version.kind, version.id, version.number, version.batch)


def _newest_first(versions: Iterable[AcceptedVersion | None]) -> list[AcceptedVersion]:
    return sorted(filter(None, versions), key=lambda version: (-version.number, -version.accepted_ms))


def _size(version: AcceptedVersion) -> int:
    return 512 + len(version.original) + len(version.served)
