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
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM, did_of_identity
from consilium.formats.fhir.strict_json import read_json
from consilium.formats.fhir.urn_targets import UrnTargets
from consilium.gateway.charts.chart import Entry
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
"""Tags a record whose author had no known basis for writing it.

Do not build allergy or medication lists from it alone.
"""
PATIENT_SUPPLIED: Final = {
    "system": UNCONFIRMED["system"],
    "code": "patient-supplied",
    "display": "Patient-supplied",
}
"""Tags a record whose author on the ledger is the patient."""
PATIENT_SUPPLIED_TYPES: Final = ("DocumentReference", "Immunization", "Observation")
"""Any other patient-supplied content is served as a Binary, so that it never passes for an order or a diagnosis."""
IDENTIFIED: Final = frozenset(
    {"Device", "HealthcareService", "Location", "Organization", "Practitioner", "PractitionerRole"}
)
"""Types that can be referenced by identifier, as in `Practitioner?identifier=system|value`."""

_NAMED: Final = re.compile(rb'("(?:reference|url)"\s*:\s*)("(?:[^"\\]|\\.)*")')
"""Matches a `reference` or `url` member. It cannot match inside a string, in which the quotes would be escaped."""
_RELATIVE: Final = re.compile(
    r"(?:.*/)?([A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_values: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


@dataclass(frozen=True, slots=True)
class ChartRecord:
    """A decrypted record. `first` is the id of its oldest version, and `number` counts its versions from 1."""

    record: bytes
    author: bytes
    recorded_ms: int
    payload: bytes
    type: str
    media_type: str = "application/fhir+json"
    full_url: str = ""
    decision: tuple[bytes, int] | None = None
    confirmed: bool = True
    first: bytes = b""
    number: int = 1
    standing: bool = True
    """Whether this is the current version."""
    notice: str | None = None
    """A legal notice that must accompany the record, such as a prohibition on redisclosure."""
    is_patient_supplied: bool = False
    bundles: tuple[bytes, ...] = ()
    """The ledger bundles of this version and of the earlier ones, newest first. URNs resolve within them."""


@dataclass(slots=True)
class AssembledChart:
    """A chart's current entries and older versions, as `OpenChart` takes them."""

    entries: list[Entry] = field(default_factory=list)
    older: dict[tuple[str, str], list[Entry]] = field(default_factory=dict)


@dataclass(slots=True)
class _Part:
    """A record with its raw JSON members and its id in the chart."""

    written: ChartRecord
    members: dict[str, msgspec.Raw]
    type: str
    id: str = ""
    number: int = 1


def assemble_chart(
    chain_id: bytes, patient: bytes, own: bytes, found: Sequence[ChartRecord]
) -> AssembledChart:
    """Assemble a chart from records in recording order. `own` is the reading institution.

    Records that are not FHIR resources become Binary resources. This is CPU-heavy, so run it off the event loop.
    """
    parts = [_part(one) for one in found]
    _give_ids(parts, patient, own)
    _give_numbers(parts)
    names = _ReferenceMap(parts, patient)
    arranged = AssembledChart()
    standing: set[tuple[str, str]] = set()
    for part in parts:
        entry = _entry(part, chain_id, patient, names)
        if part.written.standing and not entry.deleted:
            standing.add((entry.type, entry.id))
            arranged.entries.append(entry)
        else:
            arranged.older.setdefault((entry.type, entry.id), []).append(entry)
    for versions in arranged.older.values():
        versions.sort(key=lambda one: int(one.version), reverse=True)
    if ("Patient", patient.hex()) not in standing:
        arranged.entries.insert(0, placeholder_patient(patient))
    return arranged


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


def _part(one: ChartRecord) -> _Part:
    try:
        members = _members.decode(one.payload)
        kind = msgspec.json.decode(members["resourceType"])
    except (msgspec.DecodeError, UnicodeDecodeError, KeyError, RecursionError):
        return _Part(one, _binary(one), "Binary")
    if one.is_patient_supplied and not (kind in PATIENT_SUPPLIED_TYPES and _is_valid(one.payload)):
        return _Part(one, _binary(one), "Binary")
    return _Part(one, members, kind if isinstance(kind, str) else one.type)


def _is_valid(payload: bytes) -> bool:
    """Validate a patient-supplied resource. No institution has done so, and an invalid one could break the chart."""
    try:
        return not check_resource(read_json(payload, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX)).faults
    except Refused:
        return False


def _binary(one: ChartRecord) -> dict[str, msgspec.Raw]:
    """Wrap a non-FHIR record, such as a PDF, in a Binary resource."""
    return {
        "resourceType": msgspec.Raw(b'"Binary"'),
        "contentType": msgspec.Raw(_encoder.encode(one.media_type)),
        "data": msgspec.Raw(_encoder.encode(one.payload)),  # msgspec encodes bytes as base64.
    }


def _give_ids(parts: Sequence[_Part], patient: bytes, own: bytes) -> None:
    """Give each resource the id of its oldest version. An unconfirmed correction coexists under its own id."""
    taken: set[bytes] = set()
    for part in sorted(parts, key=lambda one: not one.written.confirmed):
        one = part.written
        first = one.first or one.record
        if one.standing:
            first = one.record if first in taken else first
            taken.add(first)
        part.id = first.hex()
    persons = [one for one in parts if one.type == "Patient" and one.written.standing]
    if persons:
        # Prefer a confirmed Patient, then the institution's own, then the newest.
        best = max(
            persons,
            key=lambda one: (one.written.confirmed, one.written.author == own, one.written.recorded_ms),
        )
        known = best.id
        for part in parts:
            if part.type == "Patient" and part.id == known:
                part.id = patient.hex()


def _give_numbers(parts: Sequence[_Part]) -> None:
    """Number the versions. A resource that was moved from another chart continues the numbers that it had there."""
    offsets: dict[str, int] = {}
    for part in parts:
        meta = part.members.get("meta")
        if part.written.number == 1 and meta is not None and FIRST_VERSION.encode() in bytes(meta):
            first = _marks(_values.decode(meta), "extension", "url", FIRST_VERSION)
            number = first[0].get("valuePositiveInt") if first else None
            offsets[part.id] = max(number - 1, 0) if isinstance(number, int) else 0
    for part in parts:
        part.number = part.written.number + offsets.get(part.id, 0)


class _ReferenceMap:
    """Maps each author's references to ids in the chart."""

    def __init__(self, parts: Sequence[_Part], patient: bytes) -> None:
        self._patient = f"Patient/{patient.hex()}"
        self._known: dict[tuple[bytes, str], str] = {}
        self._urns: defaultdict[bytes, UrnTargets] = defaultdict(UrnTargets)
        # Current and confirmed versions come last, so that they win any conflict.
        for part in sorted(parts, key=lambda one: (one.written.standing, one.written.confirmed)):
            place = self._patient if part.type == "Patient" else f"{part.type}/{part.id}"
            for name in _names_of(part):
                self._known[part.written.author, name] = place
            if is_urn(part.written.full_url):
                self._add_urn(part, place)

    def _add_urn(self, part: _Part, place: str) -> None:
        record, identifier = part.written, _text(part.members.get("id"))
        if part.type == "Patient":
            resource = place
        elif (
            record.full_url == f"urn:uuid:{identifier}"
        ):  # Earlier releases recorded its versions separately.
            resource = f"{part.type}/{identifier}"
        else:
            resource = (record.first or record.record).hex()
        bundle = next(iter(record.bundles), b"")
        self._urns[record.author].add(bundle, record.full_url, place, resource, record.recorded_ms)

    def place(self, record: ChartRecord, reference: str) -> str | None:
        """Resolve a record's reference, or return None if its target is not in the chart.

        The ids of the sender that wrote the record take precedence.
        """
        author, base = record.author, base_in(record.full_url)
        if is_urn(reference):
            return self._urns[author].resolve(reference, record.bundles, record.recorded_ms)
        match = _RELATIVE.fullmatch(reference)
        found = self._known.get((author, f"{base}/{match[1]}")) if base and match else None
        found = found or self._known.get((author, reference))
        if found is None and match is not None and base_in(reference) is None:
            found = self._known.get((author, match[1]))
        if found is None and "?" in reference:
            found = self._identified(author, reference)
        return found

    def _identified(self, author: bytes, reference: str) -> str | None:
        kind, _, query = reference.partition("?")
        given = dict(parse_qsl(query))
        if set(given) != {"identifier"}:
            return None
        return self._known.get((author, f"{kind}?{given['identifier']}"))

    def of_person(self, reference: str) -> str | None:
        """Resolve a subject reference to this chart's patient, even if the author's Patient resource is absent."""
        is_person = reference.startswith(("urn:", "Patient?")) or "Patient/" in reference
        return self._patient if is_person else None


def _names_of(part: _Part) -> Iterable[str]:
    if part.written.full_url and not is_urn(part.written.full_url):
        yield part.written.full_url
    identifier = _text(part.members.get("id"))
    if identifier and base_in(part.written.full_url) is None:  # Two senders may use the same id.
        yield f"{part.type}/{identifier}"
    if part.type in IDENTIFIED and "identifier" in part.members:
        for one in msgspec.json.decode(part.members["identifier"]) or []:
            if isinstance(one, dict) and isinstance(one.get("value"), str):
                yield f"{part.type}?{one.get('system', '')}|{one['value']}"


def _text(raw: msgspec.Raw | None) -> str:
    found = None if raw is None else msgspec.json.decode(raw)
    return found if isinstance(found, str) else ""


def _entry(part: _Part, chain_id: bytes, patient: bytes, names: _ReferenceMap) -> Entry:
    one = part.written
    given = part.members.get("meta")
    written = None if given is None else _values.decode(given)
    meta = _meta(one, part.number, written, chain_id)
    head = {"resourceType": part.type, "id": part.id, "meta": meta}
    pieces = [_encoder.encode(head)[:-1]]
    for name, raw in part.members.items():
        if name not in head:
            mapped = _mapped(bytes(raw), one, names, about=name in ABOUT)
            pieces.append(b"," + _encoder.encode(name) + b":" + mapped)
    body = b"".join(pieces) + b"}"
    return Entry(
        type=part.type,
        id=part.id,
        version=str(part.number),
        resource=_values.decode(body),
        original=one.payload,
        record=one.record,
        author=one.author,
        recorded_ms=one.recorded_ms,
        decision=one.decision,
        body=body,
        confirmed=one.confirmed,
        is_patient_supplied=one.is_patient_supplied,
        deleted=DELETED in _marks(written, "tag", "system", DELETED["system"]),
        patient=patient,
    )


def _mapped(raw: bytes, record: ChartRecord, names: _ReferenceMap, *, about: bool) -> bytes:
    """Rewrite the references in a raw JSON member to the chart's ids."""

    def lead(match: re.Match[bytes]) -> bytes:
        name = msgspec.json.decode(match[2])
        place = names.place(record, name)
        if match[1].startswith(b'"url"'):
            # Only an attachment's URL to a Binary is a reference.
            place = place if place is not None and place.startswith("Binary/") else None
        elif place is None and about:
            place = names.of_person(name)
        return match[0] if place is None else match[1] + _encoder.encode(place)

    return _NAMED.sub(lead, raw)


def _meta(one: ChartRecord, number: int, given: Any, chain_id: bytes) -> dict[str, Any]:
    """Return the author's `meta` with the endpoint's version, timestamp and origin."""
    meta: dict[str, Any] = dict(given) if isinstance(given, dict) else {}
    origin: list[dict[str, Any]] = [
        {"url": "author", "valueIdentifier": {"system": IDENTITY_SYSTEM, "value": one.author.hex()}},
        {"url": "record", "valueString": one.record.hex()},
        {"url": "original", "valueUrl": f"Binary/{one.record.hex()}"},
    ]
    if one.decision is not None:
        transaction, operation = one.decision
        origin.append({"url": "decision", "valueString": f"{transaction.hex()}/{operation}"})
    if one.notice is not None:
        origin.append({"url": "notice", "valueString": one.notice})
    # A client that reads and then updates a resource sends back the old origin extension, so replace it.
    meta["extension"] = _others(meta, "extension", "url", FIRST_VERSION)
    meta["extension"] = [*_others(meta, "extension", "url", ORIGIN), {"url": ORIGIN, "extension": origin}]
    meta["versionId"] = str(number)
    meta["lastUpdated"] = instant(one.recorded_ms)
    meta["source"] = did_of_identity(chain_id, one.author)
    tags = _others(meta, "tag", "system", UNCONFIRMED["system"]) + ([] if one.confirmed else [UNCONFIRMED])
    if one.is_patient_supplied:
        tags.append(PATIENT_SUPPLIED)
    meta.pop("tag", None)
    return {**meta, "tag": tags} if tags else meta


def _marks(meta: Any, name: str, key: str, own: str) -> list[dict[str, Any]]:
    """Return the items in a `meta` list that are reserved for the endpoint."""
    given = meta.get(name) if isinstance(meta, dict) else None
    items = given if isinstance(given, list) else []
    return [one for one in items if isinstance(one, dict) and one.get(key) == own]


def _others(meta: Mapping[str, Any], name: str, key: str, own: str) -> list[Any]:
    """Return the author's items in a `meta` list, without those reserved for the endpoint."""
    given = meta.get(name)
    items = given if isinstance(given, list) else []
    return [one for one in items if not (isinstance(one, dict) and one.get(key) == own)]
