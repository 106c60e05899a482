"""Decide whom a ledger event notifies, and whether it is urgent."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Final

from consilium.appkit import plugins
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import representation, vital_status
from consilium.contracts.registry import default_registry
from consilium.ledger.execution import Event
from consilium.ledger.state import StateReader

NEWS: Final = ("access.notice", "corrections.corrected", "mandate.issued", "records.completed")
URGENT: Final = (
    "disclosure.opened",
    "emergency.declared",
    "identity.key_added",
    "representation.appointed",
)
URGENT_PREFIX: Final = "death."
AGE_MS_MAX: Final = 30 * DAY_MS
"""An older event is no news. A node meets such events if it fetches the chain again."""


@cache
def urgency_by_kind() -> dict[str, bool]:
    """Return the kinds of event that notify a patient, and whether each is urgent."""
    deaths = [kind for kind in default_registry().events if kind.startswith(URGENT_PREFIX)]
    declared = [kind for one in plugins.installed().values() for kind in one.manifest.urgent_events]
    return dict.fromkeys(NEWS, False) | dict.fromkeys((*URGENT, *deaths, *declared), True)


def recipients(events: Iterable[Event], state: StateReader, now_ms: int) -> dict[bytes, bool]:
    """Return each event's first subject and their current representatives, and whether their news is urgent."""
    patients: dict[bytes, bool] = {}
    for event in events:
        patient = event.subjects[0]
        is_upload = event.kind == "records.completed" and event.subjects[1] == patient
        if not is_upload and now_ms - event.time_ms < AGE_MS_MAX:
            patients[patient] = patients.get(patient, False) or urgency_by_kind()[event.kind]
    found = dict(patients)
    for patient, is_urgent in patients.items():
        account = representation.ACCOUNTS.get(state, patient)
        for one in account.representatives if account else ():
            if now_ms < one.not_after and not vital_status.has_died(state, patient, now_ms):
                found[one.identity] = found.get(one.identity, False) or is_urgent
    return found
