"""Tell the exchange what an import says about a patient's demographics and care. This only queues the account."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import DatabaseTransaction
from consilium.database.exchange import registrations, work
from consilium.database.exchange.registrations import Registration
from consilium.ingest.matching.care_events import INPATIENT_CLASSES, Version
from consilium.ingest.matching.fingerprints import parse

VISIT_TYPES: Final = frozenset({"Appointment", "Encounter"})
HISTORY_VERSIONS_MIN: Final = 20
"""A new chart with so many visits and orders is a history, which waits behind the admissions."""
VISIT_WAIT_MS: Final = 3_000
"""How long a new Patient waits for its first visit, which may be confidential."""
_OPEN_STATUSES: Final = ("booked", "checked-in", "planned", "arrived", "triaged", "in-progress", "onleave")
_ORDER_TYPES: Final = frozenset({"CarePlan", "MedicationRequest", "ServiceRequest"})


def note(
    transaction: DatabaseTransaction,
    account: bytes,
    versions: Sequence[Version],
    now_ms: int,
    *,
    is_live: bool = True,
) -> None:
    """Update a registration from new records, and queue its account. This blocks.

    Records that are not `is_live` ask for no search, and their account waits behind the others.
    """
    versions = [
        version
        for version in versions
        if version.fingerprint.kind in {"Patient", *VISIT_TYPES, *_ORDER_TYPES}
    ]
    if not versions:
        return

    def changed(stored: Registration) -> Registration:
        registration, are_sensitive, open_visits_are_sensitive = stored, [], []
        for version in versions:
            kind, payload = version.fingerprint.kind, version.payload
            is_sensitive = payload is not None and set(payload.classes) != {GENERAL}
            if kind == "Patient":
                first = version.earlier[0] if version.earlier else version.fingerprint
                registration = registrations.with_patient(
                    registration,
                    (first.key or first.name).hex(),
                    version.fingerprint.record,
                    None if payload is None else parse(payload.raw),
                    is_confidential=is_sensitive,
                )
            elif payload is not None:
                are_sensitive.append(is_sensitive)
                if kind in VISIT_TYPES and parse(payload.raw).get("status") in _OPEN_STATUSES:
                    open_visits_are_sensitive.append(is_sensitive)
                if is_live and kind == "Encounter" and _is_current_stay(parse(payload.raw)):
                    registration = replace(registration, admitted_day=now_ms // DAY_MS)
                if is_sensitive:
                    registration = replace(registration, has_sensitive_care=True)
                elif kind in VISIT_TYPES:
                    registration = replace(registration, has_general_care=True)
        is_news = registration.demographics != stored.demographics
        if not is_live or not (is_news or are_sensitive):
            return registration
        # The present visit decides, and not an old order that arrives with it.
        is_sensitive = any(open_visits_are_sensitive) or (bool(are_sensitive) and all(are_sensitive))
        return registrations.with_search(registration, now_ms, is_sensitive=is_sensitive, is_news=is_news)

    is_new = registrations.find(transaction, account) is None
    registrations.change(transaction, account, changed)
    due_ms = work.AT_ONCE if is_live and not (is_new and len(versions) >= HISTORY_VERSIONS_MIN) else now_ms
    if is_new and all(version.fingerprint.kind == "Patient" for version in versions):
        due_ms = now_ms + VISIT_WAIT_MS
    work.request(transaction, account, due_ms)


def _is_current_stay(encounter: Mapping[str, Any]) -> bool:
    is_inpatient = encounter.get("class", {}).get("code") in INPATIENT_CLASSES
    return is_inpatient and encounter.get("status") == "in-progress"
