"""Tell the exchange what an import says about a patient's demographics and care. This only queues the account."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from consilium.contracts.kernel.classes import GENERAL
from consilium.database import DatabaseTransaction
from consilium.database.exchange import registrations, work
from consilium.database.exchange.registrations import Registration
from consilium.ingest.matching.fingerprints import parse

if TYPE_CHECKING:
    from consilium.ingest.matching.care_events import Version

VISIT_TYPES: Final = frozenset({"Appointment", "Encounter"})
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
        registration, are_sensitive = stored, []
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
                if is_sensitive:
                    registration = replace(registration, has_sensitive_care=True)
                elif kind in VISIT_TYPES:
                    registration = replace(registration, has_general_care=True)
        is_news = registration.demographics != stored.demographics
        if not is_live or not (is_news or are_sensitive):
            return registration
        return registrations.with_search(
            registration, now_ms, is_sensitive=any(are_sensitive), is_news=is_news
        )

    registrations.change(transaction, account, changed)
    work.request(transaction, account, work.AT_ONCE if is_live else now_ms)
