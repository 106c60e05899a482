"""The routes with which a billing clerk records and reverses patients' payments."""

from __future__ import annotations

from datetime import date, timedelta
from typing import Annotated, Final

import msgspec

from consilium.appkit import Context, Job, JobContext, Request, Response, Route
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.errors import BAD_PATIENT_PAYMENT, UNKNOWN_CLAIM
from consilium.applications.claims.model.patient_payments import PatientPayment, PaymentMethod
from consilium.applications.claims.routes.access import BILL
from consilium.applications.claims.routes.claim_views import claim_for
from consilium.applications.claims.routes.desk.presenter import Presenter
from consilium.applications.claims.routes.desk.views import DeskClaim
from consilium.applications.claims.routes.service import office_of
from consilium.applications.claims.workflows import patient_payments

INSTRUCTIONS_INTERVAL_S: Final = 2.0


class NewPatientPayment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Money that the provider has received from a patient. `amount` is in minor units of the claim's currency."""

    amount: Annotated[int, msgspec.Meta(gt=0)]
    day: date
    method: PaymentMethod


async def record_payment(context: Context, request: Request) -> Response:
    """Record a payment. Until the payer has stated the patient's share, the charge limits the amount."""
    presenter, received = await Presenter.of(context), request.value
    claim = await _own_claim(presenter, request.path["id"])
    if (view := await _view(presenter, claim)) is None:
        raise UNKNOWN_CLAIM(claim.id.hex())
    if view.use != "claim" or view.status == "voided":
        raise BAD_PATIENT_PAYMENT("a patient owes nothing for an authorisation or a voided claim")
    # The clerk's time zone may be a day ahead of the gateway's.
    if received.day > presenter.office.today + timedelta(days=1):
        raise BAD_PATIENT_PAYMENT("the day of the payment is in the future")
    payment = PatientPayment(
        id=context.idempotency_key,
        claim=view.id,
        currency=view.currency,
        recorded_by=_clerk(context),
        **msgspec.structs.asdict(received),
    )
    share = view.charged if view.patient_share is None else view.patient_share
    await patient_payments.record(presenter.office.book, claim, payment, share)
    return presenter.response(await _view(presenter, claim))


async def reverse_payment(context: Context, request: Request) -> Response:
    """Reverse a mistaken payment. It stays in the claim's list, with the name of the clerk who reversed it."""
    presenter = await Presenter.of(context)
    claim = await _own_claim(presenter, request.path["id"])
    await patient_payments.reverse(presenter.office.book, claim, request.path["payment"], _clerk(context))
    return presenter.response(await _view(presenter, claim))


async def store_instructions(context: JobContext) -> None:
    """Copy the operator's payment instructions to the database, because the node answers patients' calls from it."""
    instructions = context.settings.payment_instructions.encode() or None
    name = patient_payments.INSTRUCTIONS_SETTING
    if name in context.state and context.state[name] == instructions:
        return
    database = (await office_of(context)).book
    if await database.query(lambda tables: tables.setting(name)) != instructions:
        await database.change(lambda tables: tables.set(name, instructions))
    context.state[name] = instructions


async def _own_claim(presenter: Presenter, reference: str) -> KnownClaim:
    claim = await claim_for(presenter.context, presenter.office, reference)
    if claim.provider != presenter.office.session.identity:
        raise UNKNOWN_CLAIM(repr(reference))
    return claim


async def _view(presenter: Presenter, claim: KnownClaim) -> DeskClaim | None:
    """Describe a claim, or return None if its patient has blocked the caller, or was erased, meanwhile."""
    views = await presenter.claims(await presenter.office.load_statuses([claim.id]))
    return views[0] if views else None


def _clerk(context: Context) -> str:
    return context.caller.name or context.caller.person.hex()


JOBS: Final = (Job("payment-instructions", INSTRUCTIONS_INTERVAL_S, store_instructions),)
ROUTES: Final = (
    Route(
        "POST",
        "desk/claims/{id}/patient-payments",
        record_payment,
        BILL,
        "Record a patient's payment.",
        body=NewPatientPayment,
        returns=DeskClaim,
    ),
    Route(
        "POST",
        "desk/claims/{id}/patient-payments/{payment}/reversal",
        reverse_payment,
        BILL,
        "Reverse a patient's payment that was recorded by mistake.",
        returns=DeskClaim,
    ),
)
