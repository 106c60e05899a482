"""The calls with which a patient chooses goals and collects their codes (`appkit.patient_calls`).

Only the patient can make them, because a result may derive from sensitive records, and its code is worth money.
"""

from __future__ import annotations

import secrets
from typing import Final

from msgspec.structs import replace

from consilium.appkit import PatientCall, PatientRequest, deaths
from consilium.applications.rewards.database import goals as store
from consilium.applications.rewards.errors import CHOICE_CHANGED, NOT_OFFERED
from consilium.applications.rewards.model.goals import (
    GOALS,
    Choice,
    GoalStatus,
    Offer,
    Participant,
    first_check_ms,
    next_check_ms,
)
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused

SECRET_BYTES: Final = 32


def status(transaction: DatabaseTransaction, request: PatientRequest) -> GoalStatus:
    """Return the offered goals, and the patient's choice and results. After the patient's death, there are none."""
    if request.signer != request.patient:
        raise Refused("representation.not_the_patient", request.patient.hex())
    if deaths.has_died_in_call(transaction, request):
        return GoalStatus()
    offer = store.get_offer(transaction) if request.is_registered else Offer()
    if (participant := store.get(transaction, request.patient)) is None:
        return GoalStatus(offer.programme.hex(), offer.goals)
    is_overdue = participant.due_ms is not None and participant.due_ms < request.time_ms
    return GoalStatus(
        offer.programme.hex(),
        offer.goals,
        participant.goals,
        participant.revision,
        next_check_ms(request.time_ms) if is_overdue else participant.due_ms,
        participant.results,
    )


def choose(transaction: DatabaseTransaction, request: PatientRequest) -> GoalStatus:
    """Replace the patient's goals. A relaying node cannot undo a choice by repeating an earlier call."""
    choice: Choice = request.value
    current = status(transaction, request)
    chosen_goals = tuple(goal for goal in GOALS if goal in choice.goals)
    if chosen_goals == current.chosen:
        return current
    if choice.revision != current.revision:
        raise CHOICE_CHANGED()
    if unavailable_goals := set(chosen_goals) - {*current.offered, *current.chosen}:
        raise NOT_OFFERED(", ".join(sorted(unavailable_goals)))
    participant = store.get(transaction, request.patient) or Participant(
        request.patient, secrets.token_bytes(SECRET_BYTES)
    )
    due_ms = (participant.due_ms or first_check_ms(request.time_ms)) if chosen_goals else None
    store.put(
        transaction, replace(participant, goals=chosen_goals, revision=current.revision + 1, due_ms=due_ms)
    )
    return status(transaction, request)


CALLS: Final = {"goals": PatientCall(status), "choose": PatientCall(choose, Choice, is_write=True)}
