"""The HTTP interface of prescribers' and pharmacies' systems."""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.appkit import FhirOperation, Job, Role, Route, Routes
from consilium.applications.prescription import contract, errors
from consilium.applications.prescription.model.drug_search import Product
from consilium.applications.prescription.routes import (
    adherence,
    cancellations,
    death_holds,
    decision_effects,
    decisions,
    ended_orders,
    ordering,
    pharmacy,
    prescriber,
    staff,
    worklist,
)
from consilium.applications.prescription.routes.shared import Handler, collecting_notes

SWEEP_INTERVAL_S: Final = 600.0
FOLLOW_INTERVAL_S: Final = 30.0
DECISIONS_INTERVAL_S: Final = 2.0
CORRECTIONS_INTERVAL_S: Final = 5.0
_FORBIDDEN: Final = (
    contract.NOT_ACCREDITED,
    contract.NOT_THE_HOLDER,
    contract.NOT_THE_PRESCRIBER,
    errors.LOOK_ONLY,
)
_CONFLICTS: Final = (
    *(contract.CANCELLED, contract.ON_HOLD, contract.REPLACED, contract.USED_UP, contract.WITH_A_PHARMACY),
    *(errors.DUPLICATE_ORDER, errors.GIVEN_ALREADY, errors.STOPPED, errors.SUSPECTED_DUPLICATE),
    *(errors.PRESCRIBER_SUSPENDED, errors.PRESCRIBER_UNCONFIRMED),
)


def _operation(
    path: str, handler: Handler, permission: str | tuple[str, ...], summary: str, is_read: bool = False
) -> FhirOperation:
    return FhirOperation(path, collecting_notes(handler), permission, summary, is_read=is_read)


_read_operation = partial(_operation, is_read=True)

ROUTES: Final = Routes(
    permissions={
        "prescribe": "Draft, follow and cancel prescriptions, and submit a prescriber's signature.",
        "dispense": "Fetch, reserve and dispense prescriptions.",
    },
    roles={"prescriber": Role("Prescriber", ("prescribe",)), "pharmacist": Role("Pharmacist", ("dispense",))},
    statuses={
        **{refusal.code: 403 for refusal in _FORBIDDEN},
        **{
            refusal.code: 404 for refusal in (contract.UNKNOWN, errors.NO_EARLIER_ORDER, errors.UNKNOWN_DRAFT)
        },
        **{refusal.code: 409 for refusal in _CONFLICTS},
        errors.NOT_SIGNED.code: 422,
    },
    jobs=(
        Job("sweep", SWEEP_INTERVAL_S, prescriber.sweep),
        Job("cancellations", FOLLOW_INTERVAL_S, cancellations.follow),
        Job("decisions", DECISIONS_INTERVAL_S, decision_effects.run, decision_effects.has_work),
        Job("corrections", CORRECTIONS_INTERVAL_S, ended_orders.run),
        Job("deaths", FOLLOW_INTERVAL_S, death_holds.run),
        Job("orders", SWEEP_INTERVAL_S, worklist.maintain),
    ),
    cards=adherence.cards,
    routes=(
        _operation("MedicationRequest/$draft", prescriber.create, "prescribe", "Draft a prescription."),
        _operation("Task/{id}/$sign", prescriber.sign, "prescribe", "Issue a draft with its signature."),
        _read_operation(
            "Task/{id}/$status", prescriber.status, "prescribe", "Return a prescription's status."
        ),
        _operation(
            "Task/{id}/$cancel", prescriber.cancel, "prescribe", "Cancel a draft or its prescription."
        ),
        _read_operation("Task/$fetch", pharmacy.fetch, "dispense", "Read a prescription by its token."),
        _operation("Task/$accept", pharmacy.accept, "dispense", "Reserve a prescription."),
        _operation("Task/$ready", pharmacy.ready, "dispense", "Tell the patient that the medicine is ready."),
        _operation("Task/$release", pharmacy.release, "dispense", "Give up a reservation."),
        _operation("MedicationDispense/$dispense", pharmacy.dispense, "dispense", "Dispense a prescription."),
        _operation(
            "MedicationRequest/$cancel", pharmacy.cancel, ("prescribe", "dispense"), "Cancel by token."
        ),
        Route(
            "POST",
            "worklist",
            worklist.worklist,
            "dispense",
            "Reserve the patients' new orders, and list the reserved prescriptions.",
            returns=list[staff.Waiting],
        ),
        Route(
            "POST",
            "details",
            worklist.details,
            "dispense",
            "Read a prescription's patient, prescriber and shared allergies by its token.",
            body=worklist.Token,
            returns=staff.Shown,
            is_read=True,
        ),
        Route(
            "GET",
            "drafts",
            prescriber.waiting,
            "prescribe",
            "List the drafts that wait for the caller's signature.",
            returns=list[prescriber.WaitingDraft],
        ),
        Route(
            "GET",
            "adherence",
            adherence.read,
            ("prescribe", "dispense"),
            "Compute a patient's proportion of days covered, from the dispenses of all pharmacies.",
            query=adherence.AdherenceQuery,
            returns=adherence.AdherenceReport,
        ),
        Route(
            "GET",
            "drugs",
            ordering.search_drugs,
            "prescribe",
            "Search the institution's drug tables.",
            query=ordering.DrugQuery,
            returns=list[Product],
        ),
        Route(
            "POST",
            "refills",
            ordering.prepare_refill,
            "prescribe",
            "Copy an earlier order from a chart, so that it can be checked, drafted and signed as a refill.",
            body=ordering.RefillQuery,
            returns=ordering.Refill,
            is_read=True,
        ),
        Route(
            "POST",
            "cancellations",
            cancellations.cancel,
            "prescribe",
            "Stop a prescription in a patient's chart, even if a pharmacy holds it or has dispensed it.",
            body=cancellations.Cancellation,
            status=204,
        ),
        Route(
            "POST",
            "decisions",
            decisions.decide,
            "prescribe",
            "Stop, pause, resume, change or confirm a medicine in a chart, whoever ordered it.",
            body=decisions.Decision,
            returns=decisions.Outcome,
        ),
        Route(
            "POST",
            "reviews",
            decisions.review,
            "prescribe",
            "Record that the caller has reviewed a patient's medication list.",
            body=decisions.Review,
            status=204,
        ),
    ),
)
