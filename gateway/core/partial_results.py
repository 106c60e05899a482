"""Silence is not "none": what every list says of what may be missing.

The text is the same for every patient. So it tells nothing of the one who is asked about, and people learn to read it.

    bundle["entry"].append(silence.entry())              # of a search, of `$everything`
    section["emptyReason"] = silence.NO_INFORMATION      # of a section without an entry

Source: FHIR R4 search.html#3.1.1.4.5 (outcome entries), valueset-list-empty-reason.html.
"""

from __future__ import annotations

from typing import Any, Final

TEXT: Final = (
    "This may not be everything. Other institutions may have records that the patient has not opened to you, or that "
    "nobody has brought here. That something is not listed does not mean that there is none."
)
REMEDY: Final = (
    "Ask the patient. The patient can permit more, and a treatment can be attested. Where a life is at risk, break the "
    "glass (`Patient/[id]/$break-the-glass`), and ask with the header `Purpose-Of-Use: BTG`."
)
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
"""The `emptyReason` of a list or a section in which nothing stands, unless an author wrote that there is none."""


def outcome() -> dict[str, Any]:
    """The note as an OperationOutcome."""
    issue = {
        "severity": "information",
        "code": "informational",
        "details": {"text": TEXT},
        "diagnostics": REMEDY,
    }
    return {"resourceType": "OperationOutcome", "id": "silence", "issue": [issue]}


def entry() -> dict[str, Any]:
    """The note as an entry of a Bundle. It counts for no `total`, and is no match."""
    return {"resource": outcome(), "search": {"mode": "outcome"}}
