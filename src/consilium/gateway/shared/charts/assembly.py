"""Assemble records from several authors into one chart with unique ids and resolved references.

Authors' ids collide (two hospitals both have a `Patient/1`), so each resource gets its record id in hexadecimal,
which it keeps across corrections. The Patient gets the patient's ledger id. References by `Type/id`, fullUrl or
identifier are rewritten if their target is in the chart. All other elements are copied from the original bytes,
which preserves decimal digits.

Sources: FHIR R4 references.html, resource.html#Meta, bundle.html#references.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from consilium.client.documents.listings import FileFacts, facts_of, parse_object
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM, did_of_identity
from consilium.formats.fhir.strict_json import check_shape, read_json
from consilium.formats.fhir.urn_targets import UrnTargets
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.file_entries import file_documents
from consilium.ingest.readers.reference_names import is_urn
from consilium.ingest.readers.resource_checks import RESOURCE_VALUES_MAX
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX
from consilium.ingest.validation.references import ABOUT
from consilium.ingest.validation.sender_addresses import DELETED, FIRST_VERSION, base_in
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused

ORIGIN: Final = "urn:consilium:origin"
"""The `meta` extension that identifies a resource's author and the access decision that allowed it."""
UNCONFIRMED: Final = {
    "system": "urn:consilium:written",
    "code": "unconfirmed",
    "display": "Written without a known reason",
}
"""The tag for an unconfirmed record, whose author had no known authorisation to write to this chart.

Do not build allergy or medication lists from such a record alone.
"""
PATIENT_SUPPLIED: Final = {
    "system": UNCONFIRMED["system"],
    "code": "patient-supplied",
    "display": "Patient-supplied",
}
"""Tags a record whose author on the ledger is the patient."""
PATIENT_SUPPLIED_TYPES: Final = (
    "AllergyIntolerance",
    "DocumentReference",
    "Immunization",
    "MedicationStatement",
    "Observation",
)
"""The types that a patient may supply. Other content from a patient is served as a Binary, so that it cannot be
mistaken for an order or a diagnosis.
"""
IDENTIFIED: Final = frozenset(
    {"Device", "HealthcareService", "Location", "Organization", "Practitioner", "PractitionerRole"}
)
"""Types that can be referenced by identifier, as in `Practitioner?identifier=system|value`."""
RECORD_DEPTH_MAX: Final = 500
"""A record that nests deeper is served as a Binary. Its author can write anything, and readers recurse over it."""

_REFERENCE_MEMBER: Final = re.compile(rb'("(?:reference|url)"\s*:\s*)("(?:[^"\\]|\\.)*")')
"""Matches a `reference` or `url` member. It cannot match inside a string, in which the quotes would be escaped."""
RELATIVE_REFERENCE: Final = re.compile(
    r"(?:.*/)?([A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_instant: Final = lru_cache(maxsize=1)(instant)
"""Formats a time once for the records of one block, which follow each other."""
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_values: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


@dataclass(frozen=True, slots=True)
class ChartRecord:
    """A decrypted record. `first_record` is the id of its oldest version, and `version_number` counts from 1."""

    record: bytes
    author: bytes
    recorded_ms: int
    payload: bytes
    type: str
    media_type: str = "application/fhir+json"
    full_url: str = ""
    decision: tuple[bytes, int] | None = None
    confirmed: bool = True
    first_record: bytes = b""
    version_number: int = 1
    is_current: bool = True
    """Whether this is the current version."""
    notice: str | None = None
    """A legal notice that must accompany the record, such as a prohibition on redisclosure."""
    is_patient_supplied: bool = False
    bundles: tuple[bytes, ...] = ()
    """The ids of the bundles (batches of records anchored together) that hold this version and the earlier ones, newest
    first. URN references are resolved within these bundles.
    """
    categories: frozenset[int] | None = None
    is_repair: bool = False
    is_listed: bool = False
    file_name: str = ""
    """The name of a file that was sent on its own."""


@dataclass(slots=True)
class AssembledChart:
    """A chart's current entries and older versions, as `OpenChart` takes them."""

    entries: list[Entry] = field(default_factory=list)
    older: dict[tuple[str, str], list[Entry]] = field(default_factory=dict)


@dataclass(slots=True)
class _Part:
    """A record with its raw JSON members and its id in the chart."""

    source: ChartRecord
    members: dict[str, msgspec.Raw]
    type: str
    id: str = ""
    version_number: int = 1


def assemble_chart(
    chain_id: bytes, patient: bytes, own_institution: bytes, records: Sequence[ChartRecord]
) -> AssembledChart:
    """Assemble a chart from records in recording order. `own_institution` is the reading institution.

    Records that are not FHIR resources become Binary resources. This is CPU-heavy, so run it off the event loop.
    """
    parts = [_with_file_name(_parse_record(record)) for record in records]
    _assign_ids(parts, patient, own_institution)
    _assign_version_numbers(parts)
    reference_map = _ReferenceMap(parts, patient)
    chart = AssembledChart()
    current_keys: set[tuple[str, str]] = set()
    for part in parts:
        entry = _entry(part, chain_id, patient, reference_map)
        if part.source.is_current and not entry.deleted:
            current_keys.add((entry.type, entry.id))
            chart.entries.append(entry)
        else:
            chart.older.setdefault((entry.type, entry.id), []).append(entry)
    older_versions = (version for versions in chart.older.values() for version in versions)
    chart.entries += list(file_documents(chart.entries, older_versions))
    for versions in chart.older.values():
        versions.sort(key=lambda version: int(version.version), reverse=True)
    if ("Patient", patient.hex()) not in current_keys:
        chart.entries.insert(0, placeholder_patient(patient))
    return chart


def placeholder_patient(patient: bytes) -> Entry:
    """Return a minimal Patient with only the ledger id, for a chart without a readable Patient resource."""
    identifier = patient.hex()
    resource = {
        "resourceType": "Patient",
        "id": identifier,
        "meta": {"versionId": "1"},
        "identifier": [{"system": IDENTITY_SYSTEM, "value": identifier}],
    }
    body = _encoder.encode(resource)
    return Entry("Patient", identifier, "1", resource, body, b"", b"", 0, body=body, patient=patient)


def _parse_record(record: ChartRecord) -> _Part:
    try:
        members = _members.decode(record.payload)
        resource_type = msgspec.json.decode(members["resourceType"])
        if record.payload.count(b"{") + record.payload.count(b"[") > RECORD_DEPTH_MAX:  # Counting is faster.
            check_shape(record.payload, RECORD_DEPTH_MAX, len(record.payload))
    except msgspec.DecodeError, UnicodeDecodeError, KeyError, RecursionError, Refused:
        return _Part(record, _binary(record), "Binary")
    if record.is_patient_supplied and not (
        (resource_type in PATIENT_SUPPLIED_TYPES or (record.is_listed and resource_type == "Binary"))
        and _is_valid(record.payload)
    ):
        return _Part(record, _binary(record), "Binary")
    return _Part(record, members, resource_type if isinstance(resource_type, str) else record.type)


def _with_file_name(part: _Part) -> _Part:
    """Give a file's Binary the name from its header."""
    record = part.source
    if record.file_name and part.type == "Binary":
        facts = (
            facts_of(parse_object(record.payload)) if record.is_listed else FileFacts("", len(record.payload))
        )
        part.members["_data"] = msgspec.Raw(
            _encoder.encode(facts._replace(title=record.file_name).as_element())
        )
    return part


def _is_valid(payload: bytes) -> bool:
    """Validate a patient-supplied resource. No institution has done so, and an invalid one could break the chart."""
    try:
        return not check_resource(read_json(payload, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX)).faults
    except Refused:
        return False


def _binary(record: ChartRecord) -> dict[str, msgspec.Raw]:
    """Wrap a non-FHIR record, such as a PDF, in a Binary resource."""
    return {
        "resourceType": msgspec.Raw(b'"Binary"'),
        "contentType": msgspec.Raw(_encoder.encode(record.media_type)),
        "data": msgspec.Raw(_encoder.encode(record.payload)),  # msgspec encodes bytes as base64.
    }


def _assign_ids(parts: Sequence[_Part], patient: bytes, own_institution: bytes) -> None:
    """Give each resource the id of its oldest version. An unconfirmed correction coexists under its own id."""
    used_ids: set[bytes] = set()
    for part in sorted(parts, key=lambda part: not part.source.confirmed):
        record = part.source
        resource_id = record.first_record or record.record
        if record.is_current:
            resource_id = record.record if resource_id in used_ids else resource_id
            used_ids.add(resource_id)
        part.id = resource_id.hex()
    patient_parts = [part for part in parts if part.type == "Patient" and part.source.is_current]
    if patient_parts:
        # Prefer a confirmed Patient, then the institution's own, then one with a name, then the newest.
        preferred_patient = max(
            patient_parts,
            key=lambda patient_part: (
                patient_part.source.confirmed,
                patient_part.source.author == own_institution,
                "name" in patient_part.members,
                patient_part.source.recorded_ms,
            ),
        )
        preferred_id = preferred_patient.id
        for part in parts:
            if part.type == "Patient" and part.id == preferred_id:
                part.id = patient.hex()


def _assign_version_numbers(parts: Sequence[_Part]) -> None:
    """Number the versions. A resource that was moved from another chart continues the numbers that it had there."""
    offsets: dict[str, int] = {}
    for part in parts:
        meta = part.members.get("meta")
        if part.source.version_number == 1 and meta is not None and FIRST_VERSION.encode() in bytes(meta):
            first_version_extensions = _reserved_items(
                _values.decode(meta), "extension", "url", FIRST_VERSION
            )
            first_version = (
                first_version_extensions[0].get("valuePositiveInt") if first_version_extensions else None
            )
            offsets[part.id] = max(first_version - 1, 0) if isinstance(first_version, int) else 0
    for part in parts:
        part.version_number = part.source.version_number + offsets.get(part.id, 0)


class _ReferenceMap:
    """Maps each author's references to ids in the chart."""

    def __init__(self, parts: Sequence[_Part], patient: bytes) -> None:
        self._patient = f"Patient/{patient.hex()}"
        self._targets_by_name: dict[tuple[bytes, str], str] = {}
        self._resolved: dict[tuple[bytes, str | None, str], str | None] = {}
        self._urns: defaultdict[bytes, UrnTargets] = defaultdict(UrnTargets)
        # Current and confirmed versions come last, so that they win any conflict.
        for part in sorted(parts, key=lambda part: (part.source.is_current, part.source.confirmed)):
            chart_reference = self._patient if part.type == "Patient" else f"{part.type}/{part.id}"
            for name in _names_of(part):
                self._targets_by_name[part.source.author, name] = chart_reference
            if is_urn(part.source.full_url):
                self._add_urn(part, chart_reference)

    def _add_urn(self, part: _Part, chart_reference: str) -> None:
        record, identifier = part.source, _text(part.members.get("id"))
        if part.type == "Patient":
            resource_key = chart_reference
        elif (
            record.full_url == f"urn:uuid:{identifier}"
        ):  # Earlier releases recorded its versions separately.
            resource_key = f"{part.type}/{identifier}"
        else:
            resource_key = (record.first_record or record.record).hex()
        bundle_id = next(iter(record.bundles), b"")
        self._urns[record.author].add(
            bundle_id, record.full_url, chart_reference, resource_key, record.recorded_ms
        )

    def resolve(self, record: ChartRecord, reference: str) -> str | None:
        """Resolve a record's reference, or return None if its target is not in the chart.

        The ids of the sender that wrote the record take precedence.
        """
        if is_urn(reference):
            return self._urns[record.author].resolve(reference, record.bundles, record.recorded_ms)
        key = (record.author, base_in(record.full_url), reference)
        if key not in self._resolved:
            self._resolved[key] = self._resolve_name(*key)
        return self._resolved[key]

    def _resolve_name(self, author: bytes, base: str | None, reference: str) -> str | None:
        match = RELATIVE_REFERENCE.fullmatch(reference)
        chart_reference = (
            self._targets_by_name.get((author, f"{base}/{match[1]}")) if base and match else None
        )
        chart_reference = chart_reference or self._targets_by_name.get((author, reference))
        if chart_reference is None and match is not None and base_in(reference) is None:
            chart_reference = self._targets_by_name.get((author, match[1]))
        if chart_reference is None and "?" in reference:
            chart_reference = self._resolve_by_identifier(author, reference)
        return chart_reference

    def _resolve_by_identifier(self, author: bytes, reference: str) -> str | None:
        resource_type, _, query = reference.partition("?")
        parameters = dict(parse_qsl(query))
        if set(parameters) != {"identifier"}:
            return None
        return self._targets_by_name.get((author, f"{resource_type}?{parameters['identifier']}"))

    def resolve_subject(self, reference: str) -> str | None:
        """Resolve a subject reference to this chart's patient, even if the author's Patient resource is absent."""
        is_person = reference.startswith(("urn:", "Patient?")) or "Patient/" in reference
        return self._patient if is_person else None


def _names_of(part: _Part) -> Iterable[str]:
    if part.source.full_url and not is_urn(part.source.full_url):
        yield part.source.full_url
    identifier = _text(part.members.get("id"))
    if identifier and base_in(part.source.full_url) is None:  # Two senders may use the same id.
        yield f"{part.type}/{identifier}"
    if part.type in IDENTIFIED and "identifier" in part.members:
        for business_identifier in msgspec.json.decode(part.members["identifier"]) or []:
            if isinstance(business_identifier, dict) and isinstance(business_identifier.get("value"), str):
                yield f"{part.type}?{business_identifier.get('system', '')}|{business_identifier['value']}"


def _text(raw: msgspec.Raw | None) -> str:
    decoded_value = None if raw is None else msgspec.json.decode(raw)
    return decoded_value if isinstance(decoded_value, str) else ""


class _UnparsedEntry(Entry):
    """An entry that parses `body` when its `resource` is first needed. Most entries are only copied into responses."""

    __slots__ = ()

    def __getattr__(self, name: str) -> Any:
        if name != "resource":
            raise AttributeError(name)
        object.__setattr__(self, name, _values.decode(self.body))
        return self.resource


def _entry(part: _Part, chain_id: bytes, patient: bytes, reference_map: _ReferenceMap) -> Entry:
    record = part.source
    raw_meta = part.members.get("meta")
    author_meta = None if raw_meta is None else _values.decode(raw_meta)
    meta = _meta(record, part.version_number, author_meta, chain_id)
    leading_members = {"resourceType": part.type, "id": part.id, "meta": meta}
    members: dict[str, Any] = dict(leading_members)
    for name, raw in part.members.items():
        if name in leading_members:
            continue
        text = bytes(raw)
        if b'"reference"' in text or b'"url"' in text:
            members[name] = msgspec.Raw(
                _rewrite_references(text, record, reference_map, is_subject=name in ABOUT)
            )
        else:
            members[name] = raw
    body = _encoder.encode(members)
    entry = _UnparsedEntry(
        type=part.type,
        id=part.id,
        version=str(part.version_number),
        resource={},
        original=record.payload,
        record=record.record,
        author=record.author,
        recorded_ms=record.recorded_ms,
        decision=record.decision,
        body=body,
        confirmed=record.confirmed,
        is_patient_supplied=record.is_patient_supplied,
        deleted=DELETED in _reserved_items(author_meta, "tag", "system", DELETED["system"]),
        patient=patient,
        categories=record.categories,
        is_repair=record.is_repair,
        is_listed=record.is_listed,
    )
    object.__delattr__(entry, "resource")
    return entry


def _rewrite_references(
    raw: bytes, record: ChartRecord, reference_map: _ReferenceMap, *, is_subject: bool
) -> bytes:
    """Rewrite the references in a raw JSON member to the chart's ids."""

    def rewrite_match(match: re.Match[bytes]) -> bytes:
        reference = msgspec.json.decode(match[2])
        chart_reference = reference_map.resolve(record, reference)
        if match[1].startswith(b'"url"'):
            # Only an attachment's URL to a Binary is a reference.
            chart_reference = (
                chart_reference
                if chart_reference is not None and chart_reference.startswith("Binary/")
                else None
            )
        elif chart_reference is None and is_subject:
            chart_reference = reference_map.resolve_subject(reference)
        return match[0] if chart_reference is None else match[1] + _encoder.encode(chart_reference)

    return _REFERENCE_MEMBER.sub(rewrite_match, raw)


def references_in(payload: bytes) -> Iterator[str]:
    """Yield the references and URLs that `assemble_chart` would try to resolve in a record."""
    for _, quoted_reference in _REFERENCE_MEMBER.findall(payload):
        with suppress(msgspec.DecodeError, UnicodeDecodeError):  # The record may not be JSON.
            yield msgspec.json.decode(quoted_reference)


def _meta(record: ChartRecord, version_number: int, author_meta: Any, chain_id: bytes) -> dict[str, Any]:
    """Return the author's `meta` with the endpoint's version, timestamp and origin."""
    meta: dict[str, Any] = dict(author_meta) if isinstance(author_meta, dict) else {}
    origin: list[dict[str, Any]] = [
        {"url": "author", "valueIdentifier": {"system": IDENTITY_SYSTEM, "value": record.author.hex()}},
        {"url": "record", "valueString": record.record.hex()},
        {"url": "original", "valueUrl": f"Binary/{record.record.hex()}"},
    ]
    if record.decision is not None:
        transaction_id, operation_index = record.decision
        origin.append({"url": "decision", "valueString": f"{transaction_id.hex()}/{operation_index}"})
    if record.notice is not None:
        origin.append({"url": "notice", "valueString": record.notice})
    # A client that reads and then updates a resource sends back the old origin extension, so replace it.
    meta["extension"] = _author_items(meta, "extension", "url", FIRST_VERSION)
    meta["extension"] = [
        *_author_items(meta, "extension", "url", ORIGIN),
        {"url": ORIGIN, "extension": origin},
    ]
    meta["versionId"] = str(version_number)
    meta["lastUpdated"] = _instant(record.recorded_ms)
    meta["source"] = did_of_identity(chain_id, record.author)
    tags = _author_items(meta, "tag", "system", UNCONFIRMED["system"]) + (
        [] if record.confirmed else [UNCONFIRMED]
    )
    if record.is_patient_supplied:
        tags.append(PATIENT_SUPPLIED)
    meta.pop("tag", None)
    return {**meta, "tag": tags} if tags else meta


def _reserved_items(meta: Any, field_name: str, key: str, reserved_value: str) -> list[dict[str, Any]]:
    """Return the items in a `meta` list that are reserved for the endpoint."""
    meta_field = meta.get(field_name) if isinstance(meta, dict) else None
    meta_items = meta_field if isinstance(meta_field, list) else []
    return [
        meta_item
        for meta_item in meta_items
        if isinstance(meta_item, dict) and meta_item.get(key) == reserved_value
    ]


def _author_items(meta: Mapping[str, Any], field_name: str, key: str, reserved_value: str) -> list[Any]:
    """Return the author's items in a `meta` list, without those reserved for the endpoint."""
    meta_field = meta.get(field_name)
    meta_items = meta_field if isinstance(meta_field, list) else []
    return [
        meta_item
        for meta_item in meta_items
        if not (isinstance(meta_item, dict) and meta_item.get(key) == reserved_value)
    ]
