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
        spool_positions: The position in the spool of each record's resource.
        changed_contents: The content of the records that the import would change.
        issues: What a reader of the preview must know about the changes.
    """

    index: RecordIndex = field(default_factory=RecordIndex)
    spool_positions: dict[bytes, int] = field(default_factory=dict)
    changed_contents: dict[bytes, bytes] = field(default_factory=dict)
    issues: list[dict[str, Any]] = field(default_factory=list)

    def add(self, part: Part) -> None:
        """Add a part's resources to the previewed chart, and decide which version of each resource is current."""
        entries = [replace(entry, condition=_without_chart(entry.condition)) for entry in part.bundle.entries]
        payloads = [_payload(entry, position) for entry, position in zip(entries, part.places, strict=True)]
        sort_result = RecordDeduplicator(Fingerprinter(bytes(32), bytes(32)), self.index).sort(
            payloads, entries
        )
        sent_by_record = {
            payload.record: (position, payload.raw)
            for payload, position in zip(payloads, part.places, strict=True)
        }
        for payload, fingerprint in zip(sort_result.payloads, sort_result.fingerprints, strict=True):
            self.spool_positions[fingerprint.record], raw = sent_by_record[fingerprint.record]
            if payload.raw != raw:
                self.changed_contents[fingerprint.record] = payload.raw
        for fingerprint, origin, status in sort_result.copies:
            self.spool_positions[fingerprint.record] = self.spool_positions[origin]
            raw = self.changed_contents.get(origin) or part.spool.get(self.spool_positions[origin]).raw
            self.changed_contents[fingerprint.record] = (
                with_status(raw, fingerprint.kind, status) if status else raw
            )
        self.issues += (
            _issue("warning", "business-rule", problem.reason, problem.label)
            for problem in sort_result.unresolved
        )
        part.release()

    def current_resources(self) -> dict[int, bytes | None]:
        """Return the position of each current resource, with its content if the import would change it."""
        record_ids = (
            versions[-1].record
            for versions in self.index.resources
            if versions and not versions[-1].withdrawal
        )
        return {
            self.spool_positions[record_id]: self.changed_contents.get(record_id) for record_id in record_ids
        }


def bundle_json(input_files: InputFiles) -> Iterator[bytes]:
    """Yield a collection Bundle in pieces: each current resource as it would be stored, then an OperationOutcome."""
    yield b'{"resourceType":"Bundle","type":"collection","entry":[\n'
    shown_positions: set[int] = set()
    issues = []
    for parts in _by_patient(input_files.parts):
        chart = _Chart()
        for part in parts:
            chart.add(part)
        current_resources = chart.current_resources()
        issues += chart.issues
        # A shared resource, such as a practitioner, is in the chart of each patient who references it.
        for position in (
            part_position
            for part in parts
            for part_position in part.places
            if part_position not in shown_positions
        ):
            shown_positions.add(position)
            resource = parts[0].spool.get(position)
            if position in current_resources:
                yield (
                    _entry(resource.full_url or _url(position), current_resources[position] or resource.raw)
                    + b",\n"
                )
            else:
                reason = f"this {resource.kind} is repeated, replaced or withdrawn elsewhere in the input"
                issues.append(_issue("information", "duplicate", reason, resource.place))
    has_several_files = len(input_files.outcomes) > 1
    remaining_issues = itertools.chain(
        issues,
        *(
            _issues(outcome, f"{outcome.path.name}: " if has_several_files else "")
            for outcome in input_files.outcomes
        ),
    )
    success_issue = {
        "severity": "information",
        "code": "informational",
        "details": {"text": "Everything was converted."},
    }
    yield (
        b'{"fullUrl":"%b","resource":{"resourceType":"OperationOutcome","issue":[' % _url("outcome").encode()
    )
    yield msgspec.json.encode(next(remaining_issues, success_issue))
    yield from (b"," + msgspec.json.encode(issue) for issue in remaining_issues)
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
    """Remove the parts of a condition that need the patient's stored chart, which a preview does not have."""
    return condition and condition._replace(instead="", version="", record=b"")


def _payload(entry: Entry, position: int) -> Payload:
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
    return Payload(entry.raw, header, record=position.to_bytes(16, "big"))


def _url(name: object) -> str:
    return uuid.uuid5(_NAMESPACE, str(name)).urn


def _entry(full_url: str, raw: bytes) -> bytes:
    return msgspec.json.encode({"fullUrl": full_url, "resource": msgspec.Raw(raw)})


def _issues(outcome: Outcome, file_prefix: str) -> Iterator[dict[str, Any]]:
    if outcome.refusal is not None:
        yield _issue(
            "fatal",
            "invalid",
            outcome.refusal.words,
            file_prefix.removesuffix(": "),
            error_code=outcome.refusal.code,
        )
    for severity, problems in (("error", outcome.left_out), ("warning", outcome.remarks)):
        for problem in problems.listed:
            location = file_prefix + " ".join(filter(None, (problem.place, problem.path)))
            yield _issue(
                severity,
                "invalid" if severity == "error" else "processing",
                problem.reason,
                location,
                error_code=problem.code,
            )
        if unlisted_count := problems.count - len(problems.listed):
            yield _issue(
                severity, "too-costly", f"{unlisted_count} more of this severity are not listed", file_prefix
            )
    for resource_type, count in sorted(outcome.nobodys.items()):
        yield _issue(
            "information",
            "not-supported",
            f"{count} of type {resource_type} belong to no patient",
            file_prefix,
        )
    for assertion in outcome.claims:
        reason = "it links, separates or moves patients' records, which a person must confirm"
        sides = {"says": assertion.says, "patient": assertion.patient, "other": assertion.other}
        yield _issue(
            "warning",
            "business-rule",
            reason,
            file_prefix + assertion.place,
            msgspec.json.encode(sides).decode(),
        )
    for unconverted in outcome.unconverted:
        severity = "warning" if unconverted.is_clinical else "information"
        yield _issue(
            severity,
            "not-supported",
            unconverted.reason,
            file_prefix + unconverted.location,
            unconverted.value,
        )


def _issue(
    severity: str, code: str, reason: str, location: str, diagnostics: str = "", error_code: str = ""
) -> dict[str, Any]:
    details = {
        **({"coding": [{"system": _SYSTEM, "code": error_code}]} if error_code else {}),
        "text": reason,
    }
    issue = {"severity": severity, "code": code, "details": details}
    return (
        issue
        | ({"diagnostics": diagnostics} if diagnostics else {})
        | ({"location": [location]} if location else {})
    )
