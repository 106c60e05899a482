"""End the earlier prescriptions when a prescriber signs a copy of an order with another dosage.

A plain refill ends nothing, because the patient may still need what is left of the earlier prescription. A change
therefore also ends the order's earlier refills, which have the same medication and the old dosage.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consilium.appkit import Context
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.formats import renewals
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.model.document import Prescription, Text
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes import cancellations
from consilium.applications.prescription.routes.shared import is_readable, merged_slips_of
from consilium.applications.prescription.workflows import chart_entries, fhir_export
from consilium.applications.prescription.workflows.status_text import state_of
from consilium.formats import strict, values
from consilium.ledger.api import Refused


async def outdated_prescriptions(context: Context, patient: bytes | None, new_text: Text) -> list[SlipStatus]:
    """Return this institution's prescriptions that a new one changes. Its `priorPrescription` is the first."""
    if patient is None or new_text.prescription.replaces is None:
        return []
    new_request = fhir_export.original_request(new_text.prescription)
    prior_ids = {new_text.prescription.replaces}
    for link in values.parts(new_request.get("priorPrescription")):
        prior_ids |= chart_entries.order_ids(link)
    saved_slips = await merged_slips_of(context, patient)
    slips = (saved_slip.slip() for saved_slip in saved_slips)
    prior_slip = next((slip for slip in slips if chart_entries.order_id(slip) in prior_ids), None)
    if (
        prior_slip is None
        or (prior := await _own_prescription(context, prior_slip)) is None
        or not prior.text
    ):
        return []
    old_dosage, old_prescription = _dosage_of(prior.text), prior.text.prescription
    if old_dosage == _dosage_of(new_text):
        return []
    outdated = [prior]
    for slip in _open_slips_like(old_prescription, saved_slips, await context.session.tip_ms()):
        if chart_entries.order_id(slip) in prior_ids:
            continue
        status = await _own_prescription(context, slip)
        if (
            status is not None
            and (text := status.text) is not None
            # A repeated request must not end the new prescription, or a later return to the old dosage.
            and text.key != new_text.key
            and text.signed_ms <= new_text.signed_ms
            and _dosage_of(text) == old_dosage
        ):
            outdated.append(status)
    return outdated


def replaceable(outdated: Sequence[SlipStatus]) -> SlipStatus | None:
    """Return the prescription to end in the new one's transaction. No pharmacy may be holding it."""
    return next((status for status in outdated if status.state.state == "issued"), None)


async def stop_all(context: Context, patient: bytes, outdated: Sequence[SlipStatus]) -> None:
    """Stop outdated prescriptions, and note what is left for the prescriber to do. Repeating this changes nothing."""
    for earlier_status in outdated:
        try:
            status = await cancellations.stop(context, earlier_status.slip, patient)
        except Refused as refusal:
            _note_failure(refusal)
            continue
        if status.state.state == "claimed":
            strict.note(
                "A pharmacy holds the earlier prescription, and can no longer dispense it. "
                "Ask the pharmacy to cancel it, and give the patient the new one."
            )


async def note_other_dosages(context: Context, patient: bytes, new_text: Text) -> None:
    """Tell the prescriber of this institution's valid prescriptions of the same medication with another dosage.

    A new order ends none of them, because it may be meant in addition, such as an evening dose.
    """
    saved_slips, new_dosage = await merged_slips_of(context, patient), _dosage_of(new_text)
    for slip in _open_slips_like(new_text.prescription, saved_slips, await context.session.tip_ms()):
        try:
            status = await client.show(context.session, slip)
        except Refused as refusal:
            if not refusal.code.startswith("prescription."):
                raise
            continue
        if (
            status.state.clinic == context.session.identity
            and state_of(status, await context.session.tip_ms()) in ("issued", "claimed")
            and status.text is not None
            and _dosage_of(status.text) != new_dosage
            and await is_readable(context.desk, status)
        ):
            strict.note(
                "An earlier prescription of this medication has another dosage, and can still be dispensed. "
                "If the new one replaces it, cancel it in the chart."
            )
            return


def _open_slips_like(
    prescription: Prescription, saved_slips: Sequence[SavedSlip], time_ms: int
) -> list[View]:
    """Return the slips for the same medication that were valid when this institution last saw them."""
    return [
        saved_slip.slip()
        for saved_slip in saved_slips
        if (summary := saved_slip.seen) is not None
        and summary.is_open
        and summary.until_ms > time_ms
        and (
            summary.medicine == prescription.medicine
            or not set(summary.products).isdisjoint(prescription.products)
        )
    ]


async def _own_prescription(context: Context, slip: View) -> SlipStatus | None:
    """Return a prescription with its text, if this institution issued it and the caller may read it."""
    try:
        status = await client.show(context.session, slip)
    except Refused as refusal:
        if refusal.code != contract.UNKNOWN.code:  # The ledger forgets expired prescriptions.
            _note_failure(refusal)
        return None
    if status.state.clinic != context.session.identity:
        return None
    if not await is_readable(context.desk, status):
        strict.note("An earlier prescription was not ended, because you may not read it.")
        return None
    return status


def _note_failure(refusal: Refused) -> None:
    """Tell the prescriber that a prescription stays valid. Raise an outage, after which the request is repeated."""
    if not refusal.code.startswith("prescription."):
        raise refusal
    strict.note(f"An earlier prescription could not be ended, and may still be dispensed: {refusal.words}")


def _dosage_of(text: Text) -> list[dict[str, Any]]:
    """Return a prescription's dosage in the form that a plain refill has."""
    request = fhir_export.original_request(text.prescription)
    return renewals.undated_dosage(request) or values.parts(request.get("dosageInstruction"))
