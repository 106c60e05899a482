"""What authors wrote, as resources of one chart: with ids of the endpoint's own, and references that lead somewhere.

Two hospitals both have a `Patient/1`. So a resource has here the id of its record, in hexadecimal, and keeps it when it
is corrected; the patient's has the patient's id on the ledger. What refers to a resource of the chart by its author's
name for it, `Type/id`, its fullUrl or an identifier, refers to the new id; what leads elsewhere stays as it is.

All else is the author's, digit by digit: members are cut out of the original bytes and put together again, not written
anew.

Sources: FHIR R4 references.html, resource.html#Meta, bundle.html#references.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM, did_of_identity
from consilium.gateway.charts.chart import Entry
from consilium.ingest.validation.references import ABOUT

ORIGIN: Final = "urn:consilium:origin"
"""The extension of `meta` that says who wrote a resource, and which decision opened it."""
UNCONFIRMED: Final = {
    "system": "urn:consilium:written",
    "code": "unconfirmed",
    "display": "Written without a known reason",
}
"""The tag of what nobody knows the reason of: no list of allergies or medicines is built from it alone."""
IDENTIFIED: Final = frozenset(
    {"Device", "HealthcareService", "Location", "Organization", "Practitioner", "PractitionerRole"}
)
"""Types that references name by an identifier, as in `Practitioner?identifier=system|value`."""

_NAMED: Final = re.compile(rb'("(?:reference|url)"\s*:\s*)("(?:[^"\\]|\\.)*")')
"""A member that may name a resource. No string can look like this from within: its quotes would be escaped."""
_RELATIVE: Final = re.compile(
    r"(?:.*/)?([A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_values: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


@dataclass(frozen=True, slots=True)
class Written:
    """A record as it was read. `first` is the oldest version of what it corrects, itself where it corrects nothing;
    `number` counts the versions from 1."""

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
    """Whether it is the newest version that stands."""
    notice: str | None = None
    """What the law wants to go with it, wherever it goes."""


@dataclass(slots=True)
class Arranged:
    """The entries of a chart, as `OpenChart` takes them."""

    entries: list[Entry] = field(default_factory=list)
    older: dict[tuple[str, str], list[Entry]] = field(default_factory=dict)


@dataclass(slots=True)
class _Part:
    """A record, its members as they were written, and its id here."""

    written: Written
    members: dict[str, msgspec.Raw]
    type: str
    id: str = ""


def arrange(chain_id: bytes, patient: bytes, own: bytes, found: Sequence[Written]) -> Arranged:
    """The entries of a patient's chart, from its records in the order of recording; `own` is the institution that
    reads. What is no JSON object becomes a Binary. Heavy for a large chart: not on the event loop."""
    parts = [_part(one) for one in found]
    _give_ids(parts, patient, own)
    names = _Names(parts, patient)
    arranged = Arranged()
    standing: set[tuple[str, str]] = set()
    for part in parts:
        entry = _entry(part, chain_id, names)
        if part.written.standing:
            standing.add((entry.type, entry.id))
            arranged.entries.append(entry)
        else:
            arranged.older.setdefault((entry.type, entry.id), []).append(entry)
    for versions in arranged.older.values():
        versions.sort(key=lambda one: int(one.version), reverse=True)
    if ("Patient", patient.hex()) not in standing:
        arranged.entries.insert(0, nameless(patient))
    return arranged


def nameless(patient: bytes) -> Entry:
    """The Patient of a chart in which nobody wrote one, or none may be read: their id on the ledger, and no more."""
    identifier = patient.hex()
    resource = {
        "resourceType": "Patient",
        "id": identifier,
        "meta": {"versionId": "1"},
        "identifier": [{"system": IDENTITY_SYSTEM, "value": identifier}],
    }
    body = _encoder.encode(resource)
    return Entry("Patient", identifier, "1", resource, body, b"", b"", 0, body=body)


def _part(one: Written) -> _Part:
    try:
        members = _members.decode(one.payload)
        kind = msgspec.json.decode(members["resourceType"])
    except (msgspec.DecodeError, UnicodeDecodeError, KeyError, RecursionError):
        return _Part(one, _binary(one), "Binary")
    return _Part(one, members, kind if isinstance(kind, str) else one.type)


def _binary(one: Written) -> dict[str, msgspec.Raw]:
    """What is no FHIR, such as a PDF, as it came."""
    return {
        "resourceType": msgspec.Raw(b'"Binary"'),
        "contentType": msgspec.Raw(_encoder.encode(one.media_type)),
        "data": msgspec.Raw(_encoder.encode(one.payload)),  # bytes are base64 in JSON
    }


def _give_ids(parts: Sequence[_Part], patient: bytes, own: bytes) -> None:
    """The id of the oldest version. Where two versions stand beside each other, because the newer one is not confirmed,
    that one has an id of its own."""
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
        # the institution's own before others', then the newest
        best = max(
            persons,
            key=lambda one: (one.written.confirmed, one.written.author == own, one.written.recorded_ms),
        )
        known = best.id
        for part in parts:
            if part.type == "Patient" and part.id == known:
                part.id = patient.hex()


class _Names:
    """What authors call the resources of a chart, and where that leads."""

    def __init__(self, parts: Sequence[_Part], patient: bytes) -> None:
        self._patient = f"Patient/{patient.hex()}"
        self._known: dict[tuple[bytes, str], str] = {}
        # what is older, or not confirmed, never takes a name from what stands
        for part in sorted(parts, key=lambda one: (one.written.standing, one.written.confirmed)):
            place = self._patient if part.type == "Patient" else f"{part.type}/{part.id}"
            for name in _names_of(part):
                self._known[part.written.author, name] = place

    def place(self, author: bytes, reference: str) -> str | None:
        """Where an author's reference leads in this chart, None where it leads elsewhere."""
        found = self._known.get((author, reference))
        if found is None and (match := _RELATIVE.fullmatch(reference)) is not None:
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
        """Whom a record is about is this patient, whether or not the chart has what the author wrote of them."""
        is_person = reference.startswith(("urn:", "Patient?")) or "Patient/" in reference
        return self._patient if is_person else None


def _names_of(part: _Part) -> Iterable[str]:
    if part.written.full_url:
        yield part.written.full_url
    identifier = _text(part.members.get("id"))
    if identifier:
        yield f"{part.type}/{identifier}"
    if part.type in IDENTIFIED and "identifier" in part.members:
        for one in msgspec.json.decode(part.members["identifier"]) or []:
            if isinstance(one, dict) and isinstance(one.get("value"), str):
                yield f"{part.type}?{one.get('system', '')}|{one['value']}"


def _text(raw: msgspec.Raw | None) -> str:
    found = None if raw is None else msgspec.json.decode(raw)
    return found if isinstance(found, str) else ""


def _entry(part: _Part, chain_id: bytes, names: _Names) -> Entry:
    one = part.written
    given = part.members.get("meta")
    meta = _meta(one, None if given is None else _values.decode(given), chain_id)
    head = {"resourceType": part.type, "id": part.id, "meta": meta}
    pieces = [_encoder.encode(head)[:-1]]
    for name, raw in part.members.items():
        if name not in head:
            mapped = _mapped(bytes(raw), one.author, names, about=name in ABOUT)
            pieces.append(b"," + _encoder.encode(name) + b":" + mapped)
    body = b"".join(pieces) + b"}"
    return Entry(
        type=part.type,
        id=part.id,
        version=str(one.number),
        resource=_values.decode(body),
        original=one.payload,
        record=one.record,
        author=one.author,
        recorded_ms=one.recorded_ms,
        decision=one.decision,
        body=body,
        confirmed=one.confirmed,
    )


def _mapped(raw: bytes, author: bytes, names: _Names, *, about: bool) -> bytes:
    """A member whose references lead to the chart's own ids."""

    def lead(match: re.Match[bytes]) -> bytes:
        name = msgspec.json.decode(match[2])
        place = names.place(author, name)
        if match[1].startswith(b'"url"'):
            # of an attachment; any other URL is no reference
            place = place if place is not None and place.startswith("Binary/") else None
        elif place is None and about:
            place = names.of_person(name)
        return match[0] if place is None else match[1] + _encoder.encode(place)

    return _NAMED.sub(lead, raw)


def _meta(one: Written, given: Any, chain_id: bytes) -> dict[str, Any]:
    """The author's own, with version, time and origin of the endpoint's."""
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
    # Who reads a resource and writes it back sends what was said of the version before: that is ours to say.
    meta["extension"] = [*_others(meta, "extension", "url", ORIGIN), {"url": ORIGIN, "extension": origin}]
    meta["versionId"] = str(one.number)
    meta["lastUpdated"] = instant(one.recorded_ms)
    meta["source"] = did_of_identity(chain_id, one.author)
    tags = _others(meta, "tag", "system", UNCONFIRMED["system"]) + ([] if one.confirmed else [UNCONFIRMED])
    meta.pop("tag", None)
    return {**meta, "tag": tags} if tags else meta


def _others(meta: Mapping[str, Any], name: str, key: str, own: str) -> list[Any]:
    """What an author said in a list of `meta`, without what only the endpoint says."""
    given = meta.get(name) or []
    return [one for one in given if not (isinstance(one, dict) and one.get(key) == own)]
