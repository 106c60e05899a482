"""The items of the review queue, and the decisions about them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

import msgspec

# An item's kind is a string, so that applications can add their own.
IDENTITY_CONFLICT: Final = "identity-conflict"
"""The patient cannot be matched to an account with certainty. Nothing was recorded."""
MERGE: Final = "merge"
"""A sender reports that patients were merged, linked or unlinked, or that records moved."""
UNKNOWN_CONTENT: Final = "unknown-content"
"""No converter understands the content. Nothing was recorded."""
PARTLY_CONVERTED: Final = "partly-converted"
"""The content was recorded, except for the parts that the item lists."""
NOT_RECORDED: Final = "not-recorded"
"""The content is invalid, or the ledger rejected it."""
CORRECTION_REQUEST: Final = "correction-request"
"""A patient or a guardian asks the institution to correct one of its records."""
DEATH_CONFLICT: Final = "death-conflict"
"""Staff have checked in a patient who is recorded as dead."""
MERGE_UNDONE: Final = "merge-undone"
"""Staff have undone a merge, so the records that arrived during it may be in the wrong chart."""
LINK_UNDONE: Final = "link-undone"
"""A link to another provider's patient was wrong, so staff may have relied on a stranger's records."""
READ_AFTER_RESTRICTION: Final = "read-after-restriction"
"""Staff read records during an outage, after the patient had blocked or erased them at another institution."""
READ_BEFORE_SENSITIVE: Final = "read-before-sensitive"
"""Another institution was allowed to read records before they became sensitive."""
UNDELIVERED_RESULT: Final = "undelivered-result"
"""No clinician can see a result that is critical or could be. An open item of this kind alarms the operator."""
OLD_RESULTS: Final = "old-results"
"""The one summary of the critical results that were recorded as history."""
KINDS: Final = (
    IDENTITY_CONFLICT,
    MERGE,
    UNKNOWN_CONTENT,
    PARTLY_CONVERTED,
    NOT_RECORDED,
    CORRECTION_REQUEST,
    DEATH_CONFLICT,
    MERGE_UNDONE,
    LINK_UNDONE,
    READ_AFTER_RESTRICTION,
    READ_BEFORE_SENSITIVE,
    UNDELIVERED_RESULT,
    OLD_RESULTS,
)

# An original's format selects the code that replays it.
HL7V2: Final = "hl7v2"
"""One HL7 v2 message, as the MLLP listener received it."""
CHANGES: Final = "fhir-changes"
"""A FHIR Bundle from `ingest.review.bundles`. The item's source is the source of the batch."""
FILE: Final = "file"
"""A file in any format that `consilium records import` reads."""
DICOM: Final = "dicom"
"""A study's UID and patient details as JSON. The item has the study's files attached."""
NO_ORIGINAL: Final = "none"
"""The item is only a notice, and cannot be replayed."""

FINAL_RECORD: Final = "final_record"
"""The context key of the record whose erasure also erases a notice about its preliminary version."""

_IDENTITY_CODES: Final = frozenset(
    {"bundle.person_differs", "bundle.person_unclear", "bundle.another_patient", "dicom.unmatched_patient"}
)


def kind_of(code: str) -> str:
    """Return the kind of the item for content that was rejected with an error code."""
    return IDENTITY_CONFLICT if code in _IDENTITY_CODES else NOT_RECORDED


class Detail(msgspec.Struct, frozen=True):
    """One problem: its place in the original, its cause, and the value that is affected."""

    location: str
    reason: str
    value: str = ""


@dataclass(frozen=True, slots=True)
class Finding:
    """Content that needs a person's decision.

    Attributes:
        key: Identifies the content. Holding the same key again changes nothing, even after a decision.
        kind: One of `KINDS`, or an application's own kind.
        source: The sender, in the form of `IngestionBatch.source`.
        label: The name by which the sender knows the content: a control ID, a reference or a file name.
        format: The format of `original`.
        code: The error code, if there is one.
        message: A sentence that says what is wrong.
        accounts: The ledger ids of the patients, as far as they are known.
        identifiers: The FHIR identifiers of each patient in the content. An erasure finds the item by them.
        context: Further values that a replay or a resolution needs.
        results: The results that need a person, if the finding has no original in which to find them.
    """

    key: bytes
    kind: str
    source: str
    label: str = field(repr=False)
    format: str
    original: bytes = field(repr=False)
    code: str = ""
    message: str = field(default="", repr=False)
    details: Sequence[Detail] = field(default=(), repr=False)
    accounts: Sequence[bytes] = ()
    identifiers: Sequence[Sequence[Mapping[str, Any]]] = field(default=(), repr=False)
    context: Mapping[str, str] = field(default_factory=dict, repr=False)
    results: tuple[HeldResult, ...] = field(default=(), repr=False)


class State(StrEnum):
    """The state of an item. Only a decision closes it."""

    OPEN = "open"
    RESOLVED = "resolved"
    DISCARDED = "discarded"


class HeldResult(msgspec.Struct, frozen=True):
    """A result in an item's original that is critical or could be. `patient` is whom the original names."""

    title: str
    value: str = ""
    flag: str = ""
    patient: str = ""
    time_ms: int = 0
    is_critical: bool = False


class Description(msgspec.Struct, frozen=True):
    """The encrypted part of an item, without its original. See `Finding`.

    `assigned` is the account that a person chose, and `revision` counts the edits of the original. `results` are those
    that need a person and are in no chart.
    """

    source: str
    label: str
    format: str
    code: str = ""
    message: str = ""
    details: tuple[Detail, ...] = ()
    accounts: tuple[bytes, ...] = ()
    identifiers: tuple[tuple[dict[str, Any], ...], ...] = ()
    context: dict[str, str] = {}
    assigned: bytes | None = None
    revision: int = 0
    results: tuple[HeldResult, ...] = ()


class Decision(msgspec.Struct, frozen=True):
    """Who did what with an item, when and why. `action` is a string, so that applications can add their own."""

    action: str
    by: str
    reason: str
    at_ms: int
    outcome: str = ""


@dataclass(frozen=True, slots=True)
class Item:
    """A stored item. `size` is that of its original in bytes."""

    number: int
    kind: str
    state: State
    held_ms: int
    size: int
    description: Description = field(repr=False)
    decisions: tuple[Decision, ...] = field(default=(), repr=False)
