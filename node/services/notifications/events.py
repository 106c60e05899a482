"""Decide whom a ledger event notifies, and whether it is urgent."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Final

from consilium.appkit import plugins
from consilium.contracts.erasure.erasure_types import ERASURES, REQUESTED, ErasureAsked
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import representation
from consilium.contracts.records.records import ANCHORED, COMPARTMENTS, COMPLETED, RECORDS, Anchored
from consilium.contracts.registry import default_registry
from consilium.contracts.writing.corrections import CORRECTED, Corrected
from consilium.ledger import codec
from consilium.ledger.execution import Event
from consilium.ledger.state import StateReader

NON_URGENT: Final = (
    "access.notice",
    "mandate.issued",
    "sharing.chosen",
    ANCHORED.name,
    COMPLETED.name,
    CORRECTED.name,
)
URGENT: Final = (
    "disclosure.opened",
    "emergency.declared",
    REQUESTED.name,
    "identity.key_added",
    "representation.appointed",
)
URGENT_PREFIX: Final = "death."
AGE_MS_MAX: Final = 30 * DAY_MS
"""Events older than this trigger no notification. A node encounters such events if it fetches the chain again."""


@cache
def urgency_by_kind() -> dict[str, bool]:
    """Return the kinds of event that notify a patient, and whether each is urgent."""
    death_kinds = [kind for kind in default_registry().events if kind.startswith(URGENT_PREFIX)]
    declared_kinds = [
        kind for plugin in plugins.installed().values() for kind in plugin.manifest.urgent_events
    ]
    return dict.fromkeys(NON_URGENT, False) | dict.fromkeys((*URGENT, *death_kinds, *declared_kinds), True)


def recipients(events: Iterable[Event], state: StateReader, now_ms: int) -> dict[bytes, bool]:
    """Return the people to notify (each event's first subject and their current representatives), mapped to whether
    their notification is urgent.
    """

    @cache
    def representatives_of(patient: bytes) -> list[bytes]:
        return [representative.identity for representative in representation.acting(state, patient, now_ms)]

    urgency_by_person: dict[bytes, bool] = {}
    for event in events:
        patient = event.subjects[0]
        is_upload = event.kind in (ANCHORED.name, COMPLETED.name) and event.subjects[1] == patient
        is_final_erasure = (
            event.kind == REQUESTED.name
            and codec.decode_trusted(event.data, ErasureAsked).outcome != "pending"
        )
        is_own_choice = event.kind == "sharing.chosen" and len(event.subjects) == 1
        if is_upload or is_own_choice or is_final_erasure or now_ms - event.time_ms >= AGE_MS_MAX:
            continue
        people = [] if event.kind == ANCHORED.name else [patient]
        if representatives_of(patient) and _concerns_representatives(event, state):
            people += representatives_of(patient)
        for person in people:
            urgency_by_person[person] = urgency_by_person.get(person, False) or urgency_by_kind()[event.kind]
    return urgency_by_person


def _concerns_representatives(event: Event, state: StateReader) -> bool:
    """Return False for an event about a sensitive record, because notifying a representative would reveal that the
    record exists.

    `records.completed` names no record, so representatives are notified of a new record by `records.anchored`.
    """
    if event.kind == ANCHORED.name:
        return _is_general(state, codec.decode_trusted(event.data, Anchored).record)
    if event.kind == CORRECTED.name:
        return _is_general(state, codec.decode_trusted(event.data, Corrected).record)
    if event.kind == REQUESTED.name:
        # Only a guardian's erasure of a compartment is pending, and that compartment is the general one.
        erasure = ERASURES.get(state, codec.decode_trusted(event.data, ErasureAsked).erasure)
        return erasure is not None and all(
            _is_general(state, record_id) for record_id in erasure.records or ()
        )
    return event.kind != COMPLETED.name


def _is_general(state: StateReader, record_id: bytes) -> bool:
    record = RECORDS.get(state, record_id)
    compartment = None if record is None or record.also else COMPARTMENTS.get(state, record.compartment)
    return compartment is not None and compartment.general
