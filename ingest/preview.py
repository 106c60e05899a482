"""Show what an import would record, as one FHIR Bundle. Nothing is stored, and no node is needed."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from consilium.ingest.readers.input_files import InputFiles, Outcome

_SYSTEM: Final = "urn:consilium:error"
_NAMESPACE: Final = uuid.UUID("6f2c1c0e-5b0d-4a53-9d0b-3c8f6f4f7a11")


def bundle_json(read: InputFiles) -> Iterator[bytes]:
    """Yield a collection Bundle in pieces: each resource as it would be stored, then an OperationOutcome."""
    yield b'{"resourceType":"Bundle","type":"collection","entry":[\n'
    shown: set[int] = set()
    for part in read.parts:
        # A shared resource, such as a practitioner, is in the chart of each patient who references it.
        for place in (one for one in part.places if one not in shown):
            shown.add(place)
            kept = part.spool.get(place)
            yield _entry(kept.full_url or _url(place), kept.raw) + b",\n"
    several = len(read.outcomes) > 1
    issues = [
        issue for one in read.outcomes for issue in _issues(one, f"{one.path.name}: " if several else "")
    ]
    complete = {
        "severity": "information",
        "code": "informational",
        "details": {"text": "Everything was converted."},
    }
    outcome = {"resourceType": "OperationOutcome", "issue": issues or [complete]}
    yield _entry(_url("outcome"), msgspec.json.encode(outcome)) + b"\n]}\n"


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
