"""The subscription topics and the ledger events that trigger them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from consilium.contracts.access import accounting
from consilium.contracts.erasure import erasure_types
from consilium.contracts.records import records
from consilium.contracts.writing import corrections, writing
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

PREFIX: Final = "urn:consilium:topic:"
RECHECK: Final = b""
"""The `ledger_id` of a queued event that adds no record, but may have changed records that a subscriber has received.
"""


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic's canonical URL and resource types (empty for any).

    `needs_patient` means that subscribers must specify a patient.
    """

    url: str
    types: frozenset[str] = frozenset()
    needs_patient: bool = False


RECORD: Final = Topic(f"{PREFIX}record")
"""A new record in a chart that the subscriber may read."""
RESULT: Final = Topic(f"{PREFIX}result", frozenset({"DiagnosticReport", "Observation"}))
"""A result for an order from the subscriber's institution."""
ENCOUNTER: Final = Topic(f"{PREFIX}encounter", frozenset({"Encounter"}))
"""An admission, a transfer, a discharge or an emergency visit."""
APPOINTMENT: Final = Topic(f"{PREFIX}appointment", frozenset({"Appointment"}))
"""An appointment is booked or moved, or its status changes."""
ACCESS: Final = Topic(f"{PREFIX}access", frozenset({"AuditEvent"}), needs_patient=True)
"""A request for a patient's records."""
CONSENT: Final = Topic(f"{PREFIX}consent", frozenset({"Consent"}), needs_patient=True)
"""A consent was proposed, and waits for the patient's signature."""
TASK: Final = Topic(f"{PREFIX}task", frozenset({"Task"}))
"""An application has a new task for the institution's staff, such as a home device's alert."""

TOPICS: Final[Mapping[str, Topic]] = {
    topic.url: topic for topic in (RECORD, RESULT, ACCESS, CONSENT, TASK, ENCOUNTER, APPOINTMENT)
}
CHART_TOPICS: Final = frozenset({RECORD.url, RESULT.url, ENCOUNTER.url, APPOINTMENT.url})
"""The topics whose notifications read a chart. Only their filters can name a patient list."""
_RECORD_CHANGE_EVENTS: Final = (
    corrections.CORRECTED.name,
    erasure_types.CARRIED.name,
    writing.HIDDEN_BY.name,
    writing.CONFIRMED_BY.name,
)
"""The events that can supersede or remove records of the patient who is their first subject."""
RECORD_KINDS: Final = (records.COMPLETED.name, *_RECORD_CHANGE_EVENTS)
"""The events that add, supersede or remove records."""
KINDS: Final = (
    *RECORD_KINDS,
    accounting.DECIDED.name,
    accounting.OPENED.name,
)
"""The ledger events that can trigger a topic. Proposed consents and tasks are local and have no event."""


def patient_of(event: Event) -> bytes | None:
    """Return the patient whom an event concerns."""
    return None if (concern := concerns(event)) is None else concern[1]


def concerns(event: Event) -> tuple[frozenset[str], bytes, bytes] | None:
    """Return an event's topics, patient, and bundle or transaction id, or None if it concerns no patient."""
    if event.kind == records.COMPLETED.name:
        completed_event = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
        return CHART_TOPICS, event.subjects[0], completed_event.bundle
    if event.kind in _RECORD_CHANGE_EVENTS:
        return CHART_TOPICS, event.subjects[0], RECHECK
    if event.kind == accounting.DECIDED.name:
        patient = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX).patient
    else:
        patient = codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX).patient
    return None if patient is None else (frozenset({ACCESS.url}), patient, event.transaction)
