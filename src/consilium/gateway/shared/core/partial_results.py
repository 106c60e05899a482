"""The standard warning that a search result or list may be incomplete.

The text is identical for every patient, so it does not reveal whether any records were withheld. A second warning
appears only if a record that the requester may read could not be retrieved.

    bundle["entry"].append(partial_results.entry())          # searches and `$everything`
    section["emptyReason"] = partial_results.NO_INFORMATION  # empty sections

Source: FHIR R4 search.html#3.1.1.4.5 (outcome entries), valueset-list-empty-reason.html.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final

from consilium.client.rpc.quorum import outage_since_ms
from consilium.formats import strict

TEXT: Final = (
    "This may not be everything. Other institutions may hold records that the patient has not shared with "
    "you, or that have not been imported. An item that is not listed may still exist."
)
REMEDY: Final = (
    "Ask the patient, who can extend their consent, or have the treatment relationship attested. If life is "
    "at risk, break the glass (`Patient/[id]/$break-the-glass`) and send the header `Purpose-Of-Use: BTG`."
)
MISSING: Final = (
    "Records that you may read could not be retrieved, so this result is incomplete. Do not conclude that an "
    "allergy, medication or condition is absent."
)
MISSING_REMEDY: Final = (
    "The institutions that should hold these records have not supplied them. Ask the patient or the records' author, "
    "and tell your node operator. Another institution's record of more than 4 MiB is available only in the portal or "
    "with `consilium records read`."
)
TAG: Final = {"system": "urn:consilium:search-outcome", "code": "may-be-incomplete", "display": TEXT}
"""The warning for clients that would mistake an outcome entry for a match."""
NO_INFORMATION: Final[dict[str, Any]] = {
    "coding": [
        {
            "system": "http://terminology.hl7.org/CodeSystem/list-empty-reason",
            "code": "unavailable",
            "display": "Unavailable",
        }
    ],
    "text": "No information. This does not mean that there is none.",
}
"""The `emptyReason` of an empty list or section, unless an author explicitly recorded that there are no entries."""


def outcome() -> dict[str, Any]:
    """Return the warning as an OperationOutcome."""
    issue = {
        "severity": "information",
        "code": "informational",
        "details": {"text": TEXT},
        "diagnostics": REMEDY,
    }
    return {"resourceType": "OperationOutcome", "id": "silence", "issue": [issue]}


def entry() -> dict[str, Any]:
    """Return the warning as a Bundle entry. It is not a match and does not count towards `total`."""
    return {"resource": outcome(), "search": {"mode": "outcome"}}


def as_tag(bundle: dict[str, Any]) -> dict[str, Any]:
    """Return a Bundle with the warning as a tag instead of an entry. Other warnings remain entries."""
    entries, warning = bundle.get("entry", []), outcome()
    other_entries = [bundle_entry for bundle_entry in entries if bundle_entry.get("resource") != warning]
    if len(other_entries) == len(entries):
        return bundle
    meta = bundle.get("meta", {})
    other_fields = {name: value for name, value in bundle.items() if name != "entry"}
    return {
        **other_fields,
        "meta": {**meta, "tag": [*meta.get("tag", ()), TAG]},
        **({"entry": other_entries} if other_entries else {}),
    }


def missing_outcome() -> dict[str, Any]:
    """Return the warning that allowed records are missing, as an OperationOutcome."""
    issue = {
        "severity": "warning",
        "code": "incomplete",
        "details": {"text": MISSING},
        "diagnostics": MISSING_REMEDY,
    }
    return {"resourceType": "OperationOutcome", "id": "incomplete", "issue": [issue]}


def missing_entry() -> dict[str, Any]:
    """Return the warning that allowed records are missing, as a Bundle entry."""
    return {"resource": missing_outcome(), "search": {"mode": "outcome"}}


def outage_notice() -> str:
    """Return the warning that the institution is cut off, or an empty text. It is the same for every patient."""
    if (since_ms := outage_since_ms()) is None:
        return ""
    since = datetime.fromtimestamp(since_ms / 1_000, strict.date_zone())
    return (
        f"Since {since:%Y-%m-%d %H:%M %Z}, other institutions' records are unavailable, and they cannot see your new "
        "entries. Ask the patient about allergies and medicines."
    )


def outage_entries() -> list[dict[str, Any]]:
    """Return `outage_notice` as a Bundle entry, or an empty list."""
    if not (notice := outage_notice()):
        return []
    issue = {"severity": "warning", "code": "incomplete", "details": {"text": notice}}
    outcome = {"resourceType": "OperationOutcome", "id": "outage", "issue": [issue]}
    return [{"resource": outcome, "search": {"mode": "outcome"}}]
