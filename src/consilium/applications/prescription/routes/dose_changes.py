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
from consilium.applications.prescription.model.document import Text
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.routes import cancellations
from consilium.applications.prescription.routes.shared import is_readable, saved_slips_of
from consilium.applications.prescription.workflows import chart_entries, fhir_export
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
    saved_slips = await saved_slips_of(context, patient)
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
    time_ms = await context.session.tip_ms()
    outdated = [prior]
    for saved_slip in saved_slips:
        summary, slip = saved_slip.seen, saved_slip.slip()
        if summary is None or not summary.is_open or summary.until_ms <= time_ms:
            continue
        is_same_medication = summary.medicine == old_prescription.medicine or not set(
            summary.products
        ).isdisjoint(old_prescription.products)
        if not is_same_medication or chart_entries.order_id(slip) in prior_ids:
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
