"""Clinical trials: versioned consent, verifiable randomisation and a complete audit trail of the data.

These modules are all part of the deterministic contract:

    trial          roles, design and progress
    documents      protocols, consent forms and registrations, approved before use
    participants   consent, enrolment and withdrawal
    randomisation  seeds, the allocation list's root, allocations, unblinding and interim lists
    data           data batches, the data lock, reports and adverse reactions
    recruitment    feasibility counts, invitations and responses
    version_2      the replacement of a participant's key, with its waiting period and veto

No personal data is on the chain. A participant is a key created for one trial, and their data is encrypted.
Contracts have no timers, so deadlines are evaluated when they are read.
"""

from __future__ import annotations

from typing import Final

from consilium.applications.trials.contract import (
    data,
    documents,
    participants,
    randomisation,
    recruitment,
    trial,
)
from consilium.contracts.api import Contract, OperationSpec, Quota, Rank

CONTRACT: Final = Contract(
    name="trials",
    operations=(
        OperationSpec("trials.begin", trial.Begin, trial.begin),
        OperationSpec("trials.admit", trial.Admit, trial.admit),
        OperationSpec("trials.dismiss", trial.Dismiss, trial.dismiss),
        OperationSpec("trials.submit", documents.Submit, documents.submit),
        OperationSpec("trials.approve", documents.Approve, documents.approve),
        OperationSpec("trials.revoke", documents.Revoke, documents.revoke, quota=Quota.NEVER_REFUSED),
        OperationSpec("trials.enforce", documents.Enforce, documents.enforce),
        OperationSpec("trials.register", documents.Register, documents.register),
        OperationSpec("trials.commit", randomisation.Commit, randomisation.commit),
        OperationSpec("trials.draw", randomisation.Draw, randomisation.draw),
        OperationSpec("trials.consent", participants.Consent, participants.consent, from_home=True),
        OperationSpec("trials.enrol", participants.Enrol, participants.enrol),
        OperationSpec(
            "trials.leave",
            participants.Leave,
            participants.leave,
            rank=Rank.TAKES_RIGHTS,
            quota=Quota.NEVER_REFUSED,
            from_home=True,
        ),
        OperationSpec("trials.discharge", participants.Discharge, participants.discharge),
        OperationSpec("trials.randomise", randomisation.Randomise, randomisation.randomise),
        OperationSpec("trials.assign", randomisation.Assign, randomisation.assign, quota=Quota.CARE),
        OperationSpec(
            "trials.unblind", randomisation.Unblind, randomisation.unblind, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("trials.interim", randomisation.Interim, randomisation.interim),
        OperationSpec("trials.record", data.Record, data.record),
        OperationSpec("trials.plan", data.Plan, data.plan),
        OperationSpec("trials.lock", data.Lock, data.lock),
        OperationSpec("trials.reveal", randomisation.Reveal, randomisation.reveal),
        OperationSpec("trials.report", data.Report, data.report),
        OperationSpec("trials.alert", data.Alert, data.alert, quota=Quota.CARE),
        OperationSpec("trials.notify", data.Notify, data.notify, quota=Quota.CARE),
        OperationSpec("trials.count", recruitment.Count, recruitment.count),
        OperationSpec("trials.invite", recruitment.Invite, recruitment.invite),
        OperationSpec("trials.answer", recruitment.Answer, recruitment.answer, from_home=True),
    ),
    slots=(
        trial.TRIALS,
        trial.COURSES,
        trial.SITES,
        trial.DISPENSERS,
        documents.PAPERS,
        documents.REGISTRATIONS,
        participants.PARTICIPANTS,
        participants.TAGS,
        participants.SPEAKERS,
        randomisation.SEEDS,
        randomisation.TAKEN_PLACES,
        randomisation.OPENINGS,
        randomisation.INTERIMS,
        data.BATCHES,
        data.REACTIONS,
        recruitment.FITTING,
        recruitment.INVITATIONS,
        recruitment.WILLINGNESS,
    ),
    events=(
        trial.BEGUN,
        trial.ADMITTED,
        trial.DISMISSED,
        documents.SUBMITTED,
        documents.APPROVED,
        documents.REVOKED,
        documents.ENFORCED,
        documents.REGISTERED,
        participants.CONSENTED,
        participants.ENROLLED,
        participants.LEFT_TRIAL,
        randomisation.COMMITTED_SEED,
        randomisation.DRAWN,
        randomisation.RANDOMISED,
        randomisation.ASSIGNED,
        randomisation.UNBLINDED,
        randomisation.INTERIM,
        randomisation.REVEALED,
        data.RECORDED,
        data.PLANNED,
        data.LOCKED_DATA,
        data.REPORTED,
        data.ALERTED,
        data.NOTIFIED,
        recruitment.FITTING_COUNTED,
        recruitment.INVITED,
        recruitment.ANSWERED,
    ),
    refusals=(
        trial.BAD_DESIGN,
        trial.LOCKED,
        trial.NOT_APART,
        trial.NOT_YOURS,
        trial.TAKEN,
        trial.UNKNOWN,
        documents.APPROVED_ALREADY,
        documents.FORM_OVER,
        documents.NOT_APPROVED,
        documents.NOT_NEXT,
        documents.TOO_SOON,
        participants.ENROLLED_ALREADY,
        participants.LEFT,
        participants.LIST_MISSING,
        participants.NO_CONSENT,
        participants.NO_NUMBER,
        randomisation.ASSIGNED_ALREADY,
        randomisation.BAD_HOUR,
        randomisation.FULL,
        randomisation.NO_PLAN,
        randomisation.OPENED_ALREADY,
        randomisation.OTHER_SEED,
        data.NOT_READY,
        data.OTHER_OUTCOMES,
        recruitment.CALL_OVER,
        recruitment.NO_CALL,
        recruitment.SMALL_COUNT,
    ),
    letters=(
        participants.ASSIGNMENT,
        randomisation.SEED_LETTER,
        randomisation.OPENING_LETTER,
        randomisation.INTERIM_LETTER,
        data.DATA_LETTER,
        data.REACTION_LETTER,
        recruitment.INVITATION_LETTER,
        recruitment.ANSWER_LETTER,
    ),
)
