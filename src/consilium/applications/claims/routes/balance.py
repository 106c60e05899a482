"""The FHIR operation that totals a patient's bills. `portal/patient/bill.ts` follows the same rules."""

from __future__ import annotations

from collections import Counter
from typing import Final

from consilium.appkit import Context, FhirOperation, Request, Response
from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.model.patient_payments import total_paid
from consilium.applications.claims.routes.access import READ
from consilium.applications.claims.routes.claim_views import readable_claims
from consilium.applications.claims.routes.desk.presenter import share_of, status_of
from consilium.applications.claims.routes.service import office_of
from consilium.formats import Json


async def patient_balance(context: Context, request: Request) -> Response:
    """Return the patient's unpaid share of the decided claims in each currency, and how many claims leave it open."""
    office, patient = await office_of(context), bytes.fromhex(request.path["id"])
    accounts = (await context.person(patient)).merged
    claims = await office.book.query(
        lambda tables: {
            claim.id: claim
            for account in accounts
            for cover in tables.covers_of(account)
            for claim in tables.on_cover(cover.view.look)
        }
    )
    readable_ids = await readable_claims(context, office, list(claims.values()))
    statuses = [
        (claim, status_of(state))
        for claim, state in await office.load_statuses(list(claims))
        if claim.text.bill.use == "claim"
        and status_of(state) not in ("archived", "failed", "replaced", "resent", "voided")
    ]
    passed_on_ids = {reply.claim for claim, _ in statuses for reply in claim.text.earlier}
    payments = await office.book.query(
        lambda tables: tables.patient_payments.of_claims(list(claims.values()))
    )
    owed, undetermined_count = Counter[str](), 0
    for claim, status in statuses:
        if claim.id in passed_on_ids or claim.id not in readable_ids:
            continue
        reply = None if claim.reply is None else claim.reply.reply
        # The response to a rejected appeal against an approval does not have the approval's amounts.
        is_decided = status == "denied" or (
            status in ("granted", "paid") and reply and reply.outcome == "granted"
        )
        share = share_of(claim.text.bill, reply) if reply and is_decided else None
        if share is None:
            undetermined_count += 1
        else:
            currency = claim.text.bill.currency
            owed[currency] += max(share - total_paid(payments[claim.id.hex()] or [], currency), 0)
    parameters: list[Json] = [
        {"name": "owed", "valueMoney": write.amount(owed[currency], currency)} for currency in sorted(owed)
    ]
    parameters.append({"name": "undetermined", "valueInteger": undetermined_count})
    return Response({"resourceType": "Parameters", "parameter": parameters}, patients=accounts)


ROUTES: Final = (
    FhirOperation(
        "Patient/{id}/$balance",
        patient_balance,
        READ,
        "Return the total that a patient owes after the payers' decisions and their own payments.",
        is_read=True,
        patient_tokens=True,
        query_names=(),
    ),
)
