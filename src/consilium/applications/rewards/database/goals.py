"""Store the goals that a clinic offers, and their participants. All functions block."""

from __future__ import annotations

import sqlalchemy as sa

from consilium.applications.rewards.database.schema import OFFERS, PARTICIPANTS
from consilium.applications.rewards.model.goals import GOALS, Offer, Participant
from consilium.database import DatabaseTransaction


def get_offer(transaction: DatabaseTransaction) -> Offer:
    """Return the goals that the clinic rewards."""
    programmes_by_goal = {row.goal: row.programme for row in transaction.execute(OFFERS.select())}
    goals = tuple(goal for goal in GOALS if goal in programmes_by_goal)
    return Offer(programmes_by_goal[goals[0]], goals) if goals else Offer()


def put_offer(transaction: DatabaseTransaction, offer: Offer) -> None:
    """Replace the goals that the clinic rewards."""
    transaction.execute(OFFERS.delete())
    for goal in offer.goals:
        transaction.insert(OFFERS, {"goal": goal, "programme": offer.programme})


def get(transaction: DatabaseTransaction, patient: bytes) -> Participant | None:
    """Return a patient's participation, or None if they have never chosen a goal."""
    rows = transaction.rows_of(PARTICIPANTS, patient)
    return next((transaction.unpack(row.details, Participant) for row in rows), None)


def put(transaction: DatabaseTransaction, participant: Participant) -> None:
    """Store a participation under its patient's key."""
    patient_ref = transaction.database.patient_ref(participant.patient)
    details = transaction.pack(patient_ref, participant)
    transaction.upsert(
        PARTICIPANTS, {"patient": patient_ref, "due_ms": participant.due_ms, "details": details}
    )


def due(transaction: DatabaseTransaction, now_ms: int, limit: int) -> list[Participant]:
    """Return the participants whose check is due, in an order that does not depend on when they joined."""
    columns = PARTICIPANTS.c
    # Without the subquery, some versions of SQLite scan all participants to avoid sorting.
    due_patients = sa.select(columns.patient).where(columns.due_ms <= now_ms).correlate(None)
    query = sa.select(columns.details).where(columns.patient.in_(due_patients))
    query = query.order_by(columns.patient).limit(limit)
    return [
        transaction.unpack(details, Participant) for details in transaction.execute(query).scalars().all()
    ]
