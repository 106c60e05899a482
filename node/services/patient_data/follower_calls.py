"""The calls with which a patient sees, stops and resumes her followers (`client.operations.consent.followers`).

A representative may make them too, but sees no sensitive follower, and cannot undo the patient's own stop.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.appkit.patient_calls import PatientCall, PatientRequest
from consilium.client.operations.consent.followers import Choice, Follower, Following
from consilium.database import DatabaseTransaction, care_plans, following, following_choices, people
from consilium.ledger.errors import Refused

SCHEMAS: Final = (care_plans.SCHEMA, following.SCHEMA, following_choices.SCHEMA, people.SCHEMA)


def _show(transaction: DatabaseTransaction, request: PatientRequest) -> Following:
    patient, is_own = request.patient, request.signer == request.patient
    accounts = people.person_in(transaction, patient).merged
    # A representative is appointed for one account. A merge can be wrong, so it reveals nothing sensitive.
    followers = [
        Follower(follower.clinician.hex(), follower.reason, follower.since_ms)
        for follower in following.stored(transaction, accounts if is_own else [patient], request.time_ms)
        if follower.reason != "received-order"
        and (not follower.is_sensitive or follower.patient == request.signer)
    ]
    change = following_choices.latest(transaction, patient)
    other_accounts = [account for account in accounts if account != patient]
    may_resume = is_own or (
        change.is_by_representative and following.stopped_ms(transaction, other_accounts) is None
    )
    return Following(followers, following.stopped_ms(transaction, accounts), may_resume, change.revision)


def _set(transaction: DatabaseTransaction, request: PatientRequest) -> Following:
    _apply_choice(transaction, request)
    # The node logs only a representative's reads, so the result of a write names no follower.
    return msgspec.structs.replace(_show(transaction, request), followers=[])


def _apply_choice(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    current, is_own = _show(transaction, request), request.signer == request.patient
    is_unchanged = request.value.is_stopped == (current.stopped_ms is not None)
    # The patient can repeat a representative's stop, which makes it her own.
    if request.value.revision != current.revision or (is_unchanged and not is_own):
        return
    if request.value.is_stopped:
        following.stop(transaction, request.patient, request.time_ms)
    elif current.may_resume:
        following.resume(transaction, people.person_in(transaction, request.patient).merged)
    else:
        raise Refused("representation.not_appointed", "only the patient can undo her own stop")
    change = following_choices.Change(current.revision + 1, is_by_representative=not is_own)
    following_choices.save(transaction, request.patient, change)


CALLS: Final = {
    "show": PatientCall(_show, has_patient_data=lambda result: bool(result.followers or result.stopped_ms)),
    "set": PatientCall(_set, Choice, is_write=True),
}
