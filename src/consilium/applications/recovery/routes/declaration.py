"""The reception desk's routes, at `/apps/recovery/`."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.appkit import Job, Role, Route, Routes
from consilium.applications.recovery.errors import HAS_GUARDIAN, HAS_OWN_KEY, NO_PATIENT
from consilium.applications.recovery.routes import endings, enrolment, guardians, patients, recoveries
from consilium.client import drafts

COMPLETION_INTERVAL_S: Final = 2.0
CLAIM_BYTES_MAX: Final = 256 * 1024


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[recovery]`. Reception registers patients under the identifier system `record_number_system`.

    A child's guardian is appointed at most until the last quarter day before the child reaches `age_of_majority`.
    """

    record_number_system: str = ""
    age_of_majority: Annotated[int, msgspec.Meta(ge=12, le=25)] = 18


_JSON: Final = ("application/json",)

ROUTES: Final = Routes(
    permissions={
        "enrol": "Register patients, and hand a managed account to the patient's device.",
        "appoint": "Request, countersign and submit the appointment of a guardian, and ask to end one.",
        "recover": "Start, approve and cancel the recovery of an account.",
    },
    roles={"receptionist": Role("Receptionist", ("enrol", "appoint", "recover"))},
    settings=Settings,
    statuses={NO_PATIENT.code: 404, HAS_OWN_KEY.code: 409, HAS_GUARDIAN.code: 409},
    jobs=(
        Job("complete", COMPLETION_INTERVAL_S, recoveries.complete_due),
        Job("enrol", COMPLETION_INTERVAL_S, enrolment.advance),
    ),
    routes=(
        Route(
            "POST",
            "search",
            patients.find,
            ("enrol", "appoint", "recover"),
            "Find a patient by record number and date of birth.",
            body=patients.Search,
            returns=patients.Patient,
            is_read=True,
        ),
        Route(
            "POST",
            "patients",
            patients.register,
            "enrol",
            "Register a new patient.",
            body=patients.Registration,
            returns=patients.Patient,
            status=201,
        ),
        Route(
            "POST",
            "handovers",
            enrolment.hand_over,
            "enrol",
            "Hand a new account to the patient's device, or ask a second institution to approve that for an older one.",
            body=enrolment.Handover,
            returns=enrolment.Enrolment,
            bytes_max=CLAIM_BYTES_MAX,
        ),
        Route(
            "GET",
            "recoveries",
            recoveries.worklist,
            "recover",
            "List the open recoveries.",
            returns=list[recoveries.Row],
        ),
        Route(
            "POST",
            "recoveries",
            recoveries.start,
            "recover",
            "Start a recovery.",
            body=recoveries.Proposal,
            status=204,
        ),
        Route(
            "POST",
            "approvals",
            recoveries.approve,
            "recover",
            "Approve a recovery.",
            body=recoveries.Approval,
            status=204,
        ),
        Route(
            "POST",
            "cancellations",
            recoveries.cancel,
            "recover",
            "Cancel the institution's recovery.",
            body=recoveries.Cancellation,
            status=204,
        ),
        Route(
            "POST",
            "guardian-requests",
            guardians.draft_request,
            "appoint",
            "Create a request file for the appointment of a guardian.",
            body=guardians.Appointment,
            is_read=True,
        ),
        Route(
            "POST",
            "guardian-reviews",
            guardians.review,
            "appoint",
            "Describe a request file.",
            accepts=_JSON,
            returns=guardians.Review,
            is_read=True,
            bytes_max=drafts.DRAFT_BYTES_MAX,
        ),
        Route(
            "POST",
            "countersignatures",
            guardians.countersign,
            "appoint",
            "Countersign another institution's request file.",
            accepts=_JSON,
            bytes_max=drafts.DRAFT_BYTES_MAX,
        ),
        Route(
            "POST",
            "guardians",
            guardians.appoint,
            "appoint",
            "Appoint a guardian with a countersigned request file.",
            accepts=_JSON,
            status=204,
            bytes_max=drafts.DRAFT_BYTES_MAX,
        ),
        Route(
            "GET",
            "guardian-endings",
            endings.worklist,
            "appoint",
            "List the requests to end a guardianship that wait for a second institution.",
            returns=list[endings.PendingEnding],
        ),
        Route(
            "POST",
            "guardian-endings",
            endings.end,
            "appoint",
            "Ask to end a guardianship, or confirm another institution's request.",
            body=endings.Ending,
            returns=endings.EndingOutcome,
        ),
    ),
)
