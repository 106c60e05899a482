"""The calls with which a patient lists her referrals and letters at an institution, and the access that they need."""

from __future__ import annotations

from typing import Any, Final

from consilium.appkit.deaths import has_died_in_call
from consilium.appkit.patient_calls import PatientCall, PatientRequest
from consilium.contracts.people import representation
from consilium.database import DatabaseTransaction, addressed_letters, people, recorded_deaths, referrals
from consilium.formats.fhir.referrals import progress_of

SCHEMAS: Final = (referrals.SCHEMA, addressed_letters.SCHEMA, people.SCHEMA, recorded_deaths.SCHEMA)
LISTED_REFERRALS_MAX: Final = 50


def _list(transaction: DatabaseTransaction, request: PatientRequest) -> list[dict[str, Any]]:
    """Return the latest referrals. A guardian gets only what general records say, as in the chart."""
    is_own = request.signer == request.patient
    if not is_own and request.capacity != representation.GUARDIAN:
        return []
    views = []
    for referral in sorted(
        referrals.of_patient(transaction, request.patient), key=lambda row: -row.changed_ms
    ):
        versions = [
            version
            for version in referral.versions
            if is_own or not (version.is_sensitive or version.account)
        ]
        is_hidden = not is_own and any(
            version.kind == "request" and version.is_sensitive for version in referral.versions
        )
        if not is_hidden and (progress := progress_of(versions, is_waiting=referral.is_waiting)) is not None:
            needs = [
                {
                    "institution": need.institution.hex(),
                    "compartments": [one.hex() for one in need.compartments],
                }
                for need in referral.needs
                if is_own or not need.is_sensitive
            ]
            # The caller knows which institution it has asked.
            views.append(referrals.describe(referral, progress, b"") | {"needs": needs})
    return views[:LISTED_REFERRALS_MAX]


def _letters(transaction: DatabaseTransaction, request: PatientRequest) -> list[dict[str, Any]]:
    """Return the letters that an addressee could not read. They are sensitive, so only the patient gets them."""
    letters = (
        addressed_letters.of_patient(transaction, request.patient)
        if request.signer == request.patient
        else []
    )
    has_died = bool(letters) and has_died_in_call(transaction, request)
    return [
        addressed_letters.describe(transaction, letter)
        | {"releases": [consent_id.hex() for consent_id in letter.releases]}
        | {
            name: [value.hex() for value in getattr(letter.offer, name, ())]
            for name in ("compartments", "names", "consent_ids")
        }
        for letter in addressed_letters.listed(letters, has_died=has_died)
    ][:LISTED_REFERRALS_MAX]


CALLS: Final = {"list": PatientCall(_list), "letters": PatientCall(_letters)}
