"""An open chart: the records that an access decision allowed, as linked FHIR resources.

Authors' ids can collide between hospitals, so each resource uses its record id and references are rewritten to
match. The original bytes remain available through a separate request.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, runtime_checkable

from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One version of one resource in a chart.

    Attributes:
        resource: The resource as served, with the endpoint's `id`, `meta` and references.
        original: The bytes that the author wrote.
        record: The record's ledger id.
        author: The author's ledger id.
        recorded_ms: The block time of recording.
        decision: The transaction and operation that allowed access, or None for the institution's own records.
        body: `resource` as JSON with the author's decimal digits, or empty if it was not encoded.
        confirmed: False if the author had no known basis for writing. Do not build allergy or medication lists
            from unconfirmed entries.
        deleted: Whether this version records the resource's deletion. It is only found among the older versions.
        patient: The ledger id of the chart's patient.
        is_patient_supplied: Whether the patient or a representative added the record.
        categories: The record's sensitivity categories, or None if they are unknown. They are known only for
            a reader whom roles limit, and for an entry that `is_queued`.
        is_repair: Whether `records repair` wrote this version, and not the source system.
        is_listed: Whether the record is large, so that `resource` and `original` lack the content of its files.
        is_generated: Whether the gateway made this DocumentReference for the Binary that has the same record.
        is_queued: Whether the entry comes from the ingestion queue, because the ledger does not have it yet.
        state_changed_ms: When the last record was written that decides this medication's state, or 0 if none does.
    """

    type: str
    id: str
    version: str
    resource: Mapping[str, Any]
    original: bytes
    record: bytes
    author: bytes
    recorded_ms: int
    decision: tuple[bytes, int] | None = None
    body: bytes = b""
    confirmed: bool = True
    deleted: bool = False
    patient: bytes = b""
    is_patient_supplied: bool = False
    categories: frozenset[int] | None = None
    is_repair: bool = False
    is_listed: bool = False
    is_generated: bool = False
    is_queued: bool = False
    state_changed_ms: int = 0


@dataclass(slots=True, eq=False)
class OpenChart:
    """The current resources that a requester may read for one patient, in recording order.

    The chart expires at block time `until_ms`. `older` holds earlier versions by type and id, newest first. `index`
    caches search indexes for the chart's lifetime. `is_incomplete` is true if a record that the requester may read
    could not be retrieved, and `has_lost_records` if the reason is that its custodians lack it. `lost_resource_ids`
    has the ids under which the chart would serve such records. `is_loading` is true while records are still arriving.

    A chart that was opened for a search may be complete only for `only_types` (`deferral`). `deferred` then has the
    type of each own record that it lacks, by the id under which the chart might serve the record.
    """

    patient: bytes
    entries: Sequence[Entry]
    until_ms: int
    older: Mapping[tuple[str, str], Sequence[Entry]] = field(default_factory=dict)
    index: dict[Any, Any] = field(default_factory=dict)
    is_incomplete: bool = False
    is_loading: bool = False
    has_lost_records: bool = False
    lost_resource_ids: frozenset[str] = frozenset()
    only_types: frozenset[str] = frozenset()
    deferred: Mapping[str, str] = field(default_factory=dict)
    _places: dict[tuple[str, str], Entry] = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self._places = {(entry.type, entry.id): entry for entry in self.entries}

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)

    def incompleteness_error(self) -> Refused:
        """Return the error for a request that needs the whole chart. Only an outage asks the client to retry."""
        if self.has_lost_records:
            return Refused("gateway.records_missing")
        return Refused("gateway.unreachable", "some of the chart's records cannot be retrieved at present")

    def find(self, resource_type: str, identifier: str) -> Entry | None:
        """Return the current version of a resource, or None."""
        return self._places.get((resource_type, identifier))

    def versions(self, resource_type: str, identifier: str) -> list[Entry]:
        """Return the readable versions of a resource, newest first. The first is `deleted` if the resource is."""
        current_version = self.find(resource_type, identifier)
        return [
            *([] if current_version is None else [current_version]),
            *self.older.get((resource_type, identifier), ()),
        ]

    def holds(self, resource_type: str, identifier: str) -> bool:
        """Return whether the chart has a version of a resource, or has deferred a record with this type and id."""
        return (
            bool(self.versions(resource_type, identifier)) or self.deferred.get(identifier) == resource_type
        )

    def of_types(self, types: Iterable[str]) -> list[Entry]:
        """Return the resources of the given types, in recording order."""
        type_set = set(types)
        return [entry for entry in self.entries if entry.type in type_set]


class Charts(Protocol):
    """Access to open charts, implemented by `cache.OpenCharts`."""

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return a chart from the cache, or request a new access decision.

        Raises:
            Refused: `gateway.denied`, which does not reveal whether records exist, or `gateway.unreachable`.
        """
        ...

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Open several charts, each decided and logged separately. Denied patients are omitted."""
        ...

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return the requester's cached charts, most recently used first, without contacting the network."""
        ...


@runtime_checkable
class _KeepsCharts(Protocol):
    async def keep(self, requester: FhirRequester, patient: bytes) -> OpenChart | None: ...


async def keep_open(charts: Charts, requester: FhirRequester, patient: bytes) -> OpenChart | None:
    """Make a chart that was opened `for_locating` one of the requester's open charts, and return it if it is cached."""
    return await charts.keep(requester, patient) if isinstance(charts, _KeepsCharts) else None
