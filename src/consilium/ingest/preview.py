"""Show what an import would record, as one FHIR Bundle. Nothing is stored, and no node is needed."""

from __future__ import annotations

import itertools
import json
import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.order_status import with_status
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.payloads import FHIR_JSON
from consilium.ingest.readers.input_files import InputFiles, Outcome, Part
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ingest.validation.periods import data_period

_SYSTEM: Final = "urn:consilium:error"
_NAMESPACE: Final = uuid.UUID("6f2c1c0e-5b0d-4a53-9d0b-3c8f6f4f7a11")


@dataclass(slots=True)
class _Chart:
    """A chart that starts empty, and receives one patient's parts as in an import.

    Attributes:
        places: The position in the spool of each record's resource.
        changed: The content of the records that the import would change.
        issues: What a reader of the preview must know about the changes.
    """

    index: RecordIndex = field(default_factory=RecordIndex)
    places: dict[bytes, int] = field(default_factory=dict)
    changed: dict[bytes, bytes] = field(default_factory=dict)
    issues: list[dict[str, Any]] = field(default_factory=list)

    def add(self, part: Part) -> None:
        """Order a part's resources against those that the chart has."""
        entries = [replace(one, condition=_without_chart(one.condition)) for one in part.bundle.entries]
        payloads = [_payload(one, place) for one, place in zip(entries, part.places, strict=True)]
        found = RecordDeduplicator(Fingerprinter(bytes(32), bytes(32)), self.index).sort(payloads, entries)
        sent = {one.record: (place, one.raw) for one, place in zip(payloads, part.places, strict=True)}
        for payload, new in zip(found.payloads, found.noted, strict=True):
            self.places[new.record], raw = sent[new.record]
            if payload.raw != raw:
                self.changed[new.record] = payload.raw
        for new, origin, status in found.copies:
            self.places[new.record] = self.places[origin]
            raw = self.changed.get(origin) or part.spool.get(self.places[origin]).raw
            self.changed[new.record] = with_status(raw, new.kind, status) if status else raw
        self.issues += (_issue("warning", "business-rule", one.reason, one.label) for one in found.unresolved)
        part.release()

    def current(self) -> dict[int, bytes | None]:
        """Return the position of each current resource, with its content if the import would change it."""
        records = (one[-1].record for one in self.index.resources if one and not one[-1].withdrawal)
        return {self.places[one]: self.changed.get(one) for one in records}


def bundle_json(read: InputFiles) -> Iterator[bytes]:
    """Yield a collection Bundle in pieces: each current resource as it would be stored, then an OperationOutcome."""
    yield b'{"resourceType":"Bundle","type":"collection","entry":[\n'
    shown: set[int] = set()
    issues = []
    for parts in _by_patient(read.parts):
        chart = _Chart()
        for part in parts:
            chart.add(part)
        current = chart.current()
        issues += chart.issues
        # A shared resource, such as a practitioner, is in the chart of each patient who references it.
        for place in (one for part in parts for one in part.places if one not in shown):
            shown.add(place)
            kept = parts[0].spool.get(place)
            if place in current:
                yield _entry(kept.full_url or _url(place), current[place] or kept.raw) + b",\n"
            else:
                reason = f"this {kept.kind} is repeated, replaced or withdrawn elsewhere in the input"
                issues.append(_issue("information", "duplicate", reason, kept.place))
    several = len(read.outcomes) > 1
    remaining = itertools.chain(
        issues, *(_issues(one, f"{one.path.name}: " if several else "") for one in read.outcomes)
    )
    complete = {
        "severity": "information",
        "code": "informational",
        "details": {"text": "Everything was converted."},
    }
    yield (
        b'{"fullUrl":"%b","resource":{"resourceType":"OperationOutcome","issue":[' % _url("outcome").encode()
    )
    yield msgspec.json.encode(next(remaining, complete))
    yield from (b"," + msgspec.json.encode(one) for one in remaining)
    yield b"]}}\n]}\n"


def _by_patient(parts: Sequence[Part]) -> list[list[Part]]:
    """Group the parts that belong to one chart or have the same first record number."""
    groups: dict[object, list[Part]] = {}
    for part in parts:
        person = part.chart.person
        patient = json.loads(part.spool.get(person.places[0]).raw) if person and person.places else {}
        groups.setdefault(next(iter(says_who(patient).keys), id(part.chart)), []).append(part)
    return list(groups.values())


def _without_chart(condition: Condition | None) -> Condition | None:
    """Remove the conditions that only the patient's real chart can meet."""
    return condition and condition._replace(instead="", version="", record=b"")


def _payload(entry: Entry, place: int) -> Payload:
    """Return an entry as a payload with the header fields that decide its order. It is not classified."""
    period = data_period(json.loads(entry.raw))
    header = HeaderFields(
        entry.resource_type,
        entry.resource_id or "",
        FHIR_JSON,
        entry.full_url or "",
        period_start_ms=None if period is None else period.start_ms,
        period_end_ms=None if period is None else period.end_ms,
    )
    return Payload(entry.raw, header, record=place.to_bytes(16, "big"))


def _url(name: object) -> str:
    return uuid.uuid5(_NAMESPACE, str(name)).urn


def _entry(full_url: str, raw: bytes) -> bytes:
    return msgspec.json.encode({"fullUrl": full_url, "resource": msgspec.Raw(raw)})


def _issues(outcome: Outcome, file: str) -> Iterator[dict[str, Any]]:
    if outcome.refusal is not None:
        yield _issue(
            "fatal", "invalid", outcome.refusal.words, file.removesuffix(": "), error=outcome.refusal.code
        )
    for severity, problems in (("error", outcome.left_out), ("warning", outcome.remarks)):
        for one in problems.listed:
            location = file + " ".join(filter(None, (one.place, one.path)))
            yield _issue(
                severity,
                "invalid" if severity == "error" else "processing",
                one.reason,
                location,
                error=one.code,
            )
        if more := problems.count - len(problems.listed):
            yield _issue(severity, "too-costly", f"{more} more of this severity are not listed", file)
    for kind, count in sorted(outcome.nobodys.items()):
        yield _issue("information", "not-supported", f"{count} of type {kind} belong to no patient", file)
    for claim in outcome.claims:
        reason = "it links, separates or moves patients' records, which a person must confirm"
        sides = {"says": claim.says, "patient": claim.patient, "other": claim.other}
        yield _issue(
            "warning", "business-rule", reason, file + claim.place, msgspec.json.encode(sides).decode()
        )
    for item in outcome.unconverted:
        severity = "warning" if item.is_clinical else "information"
        yield _issue(severity, "not-supported", item.reason, file + item.location, item.value)


def _issue(
    severity: str, code: str, reason: str, location: str, value: str = "", error: str = ""
) -> dict[str, Any]:
    details = {**({"coding": [{"system": _SYSTEM, "code": error}]} if error else {}), "text": reason}
    issue = {"severity": severity, "code": code, "details": details}
    return issue | ({"diagnostics": value} if value else {}) | ({"location": [location]} if location else {})
