"""Turn create and update requests into batches for the ingestion queue.

An update is a new version, and only the authoring institution may make one. Writes are idempotent: an identical
request from the same person maps to the same batch, so a client can safely retry.

Source: FHIR R4 http.html#create, #ccreate, #update, #concurrency, #patch.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import parse_qsl
from weakref import WeakValueDictionary

from consilium.client.session import new_id
from consilium.gateway.charts.chart import Charts, Entry
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.outcomes import HttpError
from consilium.gateway.rest.responses import decode
from consilium.gateway.search.pages import search
from consilium.gateway.search.query import parse
from consilium.gateway.writes.errors import KINDS, STALE, as_http_error
from consilium.gateway.writes.pending_writes import CurrentVersion, PendingWrites
from consilium.ingest.queue.api import Change, IngestionBatch, IngestionQueue
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.validation.conditions import Condition, condition_of
from consilium.ledger.errors import Refused

_OWN: Final = ("id", "meta")


@dataclass(frozen=True, slots=True)
class IncomingResource:
    """A resource in a write request.

    `address` is the endpoint's base URL, and `unless` is the `If-None-Exist` query.
    """

    kind: str
    raw: bytes
    value: Mapping[str, Any]
    address: str
    unless: str = ""


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of a write: an HTTP status and the resource."""

    status: int
    newest: CurrentVersion

    @property
    def entry(self) -> Entry:
        """The resource's current version."""
        return self.newest.entry


class ResourceWriter:
    """Performs creates and updates. Errors are raised as Refused with an HTTP status."""

    def __init__(self, road: IngestionQueue, charts: Charts, fresh: PendingWrites) -> None:
        self._road = road
        self._charts = charts
        self._fresh = fresh
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    async def create(self, asker: FhirRequester, brought: IncomingResource) -> WriteResult:
        """Create a resource, or return the existing one that matches `If-None-Exist`."""
        kind = brought.kind
        require_type(brought.value, kind)
        require_own(asker, brought)
        condition = None
        if brought.unless:
            condition = parse_condition({"method": "POST", "url": kind, "ifNoneExist": brought.unless})
        if (found := await self.existing(asker, brought)) is not None:
            return WriteResult(200, found)
        record = new_id()
        change = Change(
            f"{brought.address}/{kind}/{record.hex()}", brought.raw, record=record, condition=condition
        )
        key = idempotency_key(asker, "POST", kind, brought.unless, brought.raw)
        return WriteResult(201, await self.bring(asker, key, change, brought))

    async def update(
        self, asker: FhirRequester, brought: IncomingResource, identifier: str, version: str | None
    ) -> WriteResult:
        """Record a new version, provided that the current one is `version`."""
        require_type(brought.value, brought.kind)
        if brought.value.get("id") != identifier:
            raise Refused(
                "gateway.bad_request", f"the resource id must match the id in the URL, {identifier}"
            )
        require_own(asker, brought)
        async with self.alone(brought.kind, identifier):
            before = await self.current(asker, brought.kind, identifier, version)
            return await self.replace(asker, brought, before)

    @asynccontextmanager
    async def alone(self, kind: str, identifier: str) -> AsyncIterator[None]:
        """Hold the lock that serialises updates of one resource, among all gateways."""
        shared = self._fresh.shared
        async with (
            self._locks.setdefault((kind, identifier), asyncio.Lock()),
            nullcontext() if shared is None else shared.exclusive(kind, identifier),
        ):
            yield

    async def current(
        self, asker: FhirRequester, kind: str, identifier: str, version: str | None
    ) -> CurrentVersion:
        """Return a resource's current version, checking that it is `version` and that this institution wrote it.

        Raises:
            Refused: `gateway.not_found`, `gateway.stale` or `corrections.not_yours`.
        """
        before = await self._fresh.newest(asker, kind, identifier)
        if before is None:
            raise Refused("gateway.not_found", f"{kind}/{identifier} is not in any chart that you have open")
        if version is not None and version != before.entry.version:
            raise HttpError("gateway.stale", f"version {before.entry.version} is the newest", STALE)
        if before.entry.record and before.entry.author != self._fresh.institution:
            raise HttpError("corrections.not_yours", "", KINDS["corrections.not_yours"])
        return before

    async def replace(
        self, asker: FhirRequester, brought: IncomingResource, before: CurrentVersion
    ) -> WriteResult:
        """Record a resource as the successor of `before`, unless its content is unchanged."""
        entry = before.entry
        if entry.record and _content(brought.value) == _content(decode(entry.original)):
            return WriteResult(200, before)
        condition = Condition(is_update=True, record=entry.record)
        address = f"{brought.address}/{brought.kind}/{entry.id}"
        change = Change(address, brought.raw, record=new_id(), condition=condition)
        key = idempotency_key(asker, "PUT", address, entry.record.hex(), brought.raw)
        return WriteResult(200, await self.bring(asker, key, change, brought, entry))

    async def bring(
        self,
        asker: FhirRequester,
        key: bytes,
        change: Change,
        brought: IncomingResource,
        before: Entry | None = None,
    ) -> CurrentVersion:
        """Queue one change durably, and return the new version."""
        taken = await self.take(asker, key, change)
        (record,) = taken
        kept = None if record is None else await self._road.find(record)
        if record is None or kept is None:
            told_ = f"{brought.kind}: it names no patient, and records are kept in patients' charts"
            raise as_http_error(Refused("bundle.no_patient", told_))
        return await self._fresh.note(asker, kept.patient, record, brought.kind, brought.raw, key, before)

    async def take(self, asker: FhirRequester, key: bytes, *changes: Change) -> tuple[bytes | None, ...]:
        """Queue changes as one batch, and return their record ids."""
        source = f"FHIR {(asker.application or asker.session.identity).hex()}"
        try:
            accepted = await self._road.take(IngestionBatch(key, source, changes, asker.session))
        except Refused as refusal:
            raise as_http_error(refusal) from None
        request_facts.report(patients=accepted.patients, records=filter(None, accepted.records))
        return accepted.records

    async def identifier(self, kind: str, record: bytes) -> str:
        """Return an accepted resource's FHIR id: its record id, or the account id for a Patient."""
        kept = await self._road.find(record) if kind == "Patient" else None
        return record.hex() if kept is None else kept.patient.hex()

    async def existing(self, asker: FhirRequester, brought: IncomingResource) -> CurrentVersion | None:
        """Return the resource in the patient's chart that matches `If-None-Exist`, or None."""
        if not brought.unless:
            return None
        query = parse(brought.kind, parse_qsl(brought.unless.partition("?")[2] or brought.unless))
        for patient in _about(brought):
            chart = await self._charts.open(asker, patient)
            page = await asyncio.to_thread(search, [chart], query)
            if page.total > 1:
                raise HttpError("gateway.stale", f"If-None-Exist finds {page.total} resources", STALE)
            if page.matches:
                return CurrentVersion(patient, page.matches[0])
        return None


def parse_condition(request: Mapping[str, Any]) -> Condition | None:
    """Parse a request's condition. Raises Refused `gateway.bad_request`."""
    try:
        return condition_of(request)
    except ValueError as error:
        raise Refused("gateway.bad_request", str(error)) from None


def idempotency_key(asker: FhirRequester, *said: str | bytes) -> bytes:
    """Return the idempotency key for a request by this person and application."""
    digest = hashlib.sha256(asker.session.identity + (asker.application or bytes(16)))
    for one in said:
        part = one if isinstance(one, bytes) else one.encode("utf-8", "surrogatepass")
        digest.update(len(part).to_bytes(8, "big") + part)
    return digest.digest()


def require_type(value: Mapping[str, Any], kind: str) -> None:
    """Raise Refused `gateway.bad_request` if a resource's type differs from the type in the URL."""
    if value.get("resourceType") != kind:
        raise Refused("gateway.bad_request", f"the body must be a resource of type {kind}")


def require_own(asker: FhirRequester, brought: IncomingResource) -> None:
    """Raise Refused `gateway.denied` if a single-patient token is used to write about another patient."""
    if asker.patient is None:
        return
    named = [f"Patient/{brought.value.get('id')}"] if brought.kind == "Patient" else _named(brought)
    if any(name.rpartition("Patient/")[2] != asker.patient.hex() for name in named):
        raise Refused("gateway.denied")


def _named(brought: IncomingResource) -> tuple[str, ...]:
    """Return a resource's patient references."""
    return check(Resource(brought.raw, "", value=brought.value)).about


def _about(brought: IncomingResource) -> list[bytes]:
    """Return the ledger ids among a resource's patient references."""
    found = []
    for name in _named(brought):
        kind, _, identifier = name.rpartition("/")
        if kind.endswith("Patient") and len(identifier) == 32:
            try:
                found.append(bytes.fromhex(identifier))
            except ValueError:
                continue
    return found


def _content(value: Any) -> dict[str, Any]:
    """Return what makes a version differ from another. Security labels count, because they decide who may read it."""
    meta = value.get("meta")
    labels = meta.get("security") if isinstance(meta, Mapping) else None
    return {**{name: part for name, part in value.items() if name not in _OWN}, "meta": labels or None}
