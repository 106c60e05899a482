"""Write a payment, or the denial of a claim, as an 835 for the provider's own system.

Provider-level adjustments (`PLB`) appear only in this 835, and not in lists of payments.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date
from decimal import Decimal
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.x12_names import control_number, reports_prior_payment
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.adjudication import patient_pays
from consilium.applications.claims.model.cost_sharing import CostShares, shares_of
from consilium.applications.claims.model.documents import CoverageDocument, Decided, Line, Names
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import KeptClaim, attached_x12_claim
from consilium.applications.claims.routes.edi.claims_out import claim_number, member_party
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.edi.remittances_in import DENIED, REVERSED, stored_payment
from consilium.applications.claims.workflows.previous_payers import earlier_replies, payer_rank

_DENIALS: Final = {
    reasons.ANOTHER_PAYER.name: "109",
    reasons.ANOTHER_PERSON.name: "31",
    reasons.CARD_REPLACED.name: "31",
    reasons.NO_AUTHORISATION.name: "197",
    reasons.NO_EVIDENCE.name: "226",
    reasons.NOT_COVERED.name: "204",
    reasons.NOT_IN_FORCE.name: "200",
    reasons.SUSPECTED_DUPLICATE.name: "18",
    reasons.TOO_LATE.name: "29",
    reasons.TOO_SOON.name: "151",
    reasons.USED_UP.name: "119",
}
_COST_SHARES: Final = {reasons.DEDUCTIBLE.name: "1", reasons.COPAY.name: "3", reasons.SHARE.name: "2"}
_SHARES: Final = {**_COST_SHARES, reasons.PARTLY_USED_UP.name: "119"}
"""The claim adjustment reason codes (X12 code list 139) for a denial, and for the patient's share."""
_OTHER_DENIAL, _ABOVE_FEE, _ABOVE_CHARGE, _EARLIER_PAYER = "A1", "45", "94", "23"
_RANKS: Final = {"P": "1", "S": "2", "T": "3"}


class SettledClaim(NamedTuple):
    """A claim with its coverage and its amount in a payment, in minor units. `is_recoupment` marks a reversal."""

    claim: KnownClaim
    cover: CoverageDocument | None
    amount: int
    is_recoupment: bool = False


class Transfer(NamedTuple):
    """A payment from a payer to a provider. `total` may include claims that are not listed."""

    number: str
    payer: bytes
    provider: bytes
    day: date
    currency: str
    total: int


def remittance_advice(
    transfer: Transfer, claims: Sequence[SettledClaim], directory: Directory
) -> x12.Remittance:
    """Build an 835. Raises Refused `claims.missing_details`.

    The amounts of claims that are not listed, and a debt that the provider still owes, appear in PLB.
    """
    x12_claims = [attached_x12_claim(settled_claim.claim.text.bill) for settled_claim in claims]
    paid_claims = tuple(_paid_claim(*pair) for pair in zip(claims, x12_claims, strict=True))
    unlisted_amount = transfer.total - sum(settled_claim.amount for settled_claim in claims)
    stated_adjustments = tuple(_stated_adjustments(transfer, claims))
    withheld_amount = sum(
        values.minor(adjustment.amount, transfer.currency, "PLB04") for adjustment in stated_adjustments
    )
    transfer = transfer._replace(total=transfer.total - withheld_amount)
    advice = _header(transfer, claims, next(filter(None, x12_claims), None), directory)
    adjustments = tuple(
        x12.ProviderAdjustment(
            provider_id=advice.payee.id,
            fiscal_year_end=date(transfer.day.year, 12, 31),
            reason=reason,
            reference=advice.trace.number,
            amount=values.major(amount, transfer.currency),
        )
        for reason, amount in (("CS", -unlisted_amount), ("FB", min(transfer.total, 0)))
        if amount
    )
    groups = (x12.PaidGroup(claims=paid_claims),) if paid_claims else ()
    return replace(advice, groups=groups, provider_adjustments=(*stated_adjustments, *adjustments))


def _stated_adjustments(
    transfer: Transfer, claims: Sequence[SettledClaim]
) -> Iterator[x12.ProviderAdjustment]:
    """Yield the provider-level adjustments (PLB) from the 835 in which the payer's own system reported this payment."""
    for settled_claim in claims:
        payment = (
            None
            if settled_claim.is_recoupment or settled_claim.claim.reply is None
            else stored_payment(settled_claim.claim.reply.reply)
        )
        if payment is not None and payment.header.trace.number == transfer.number:
            yield from payment.header.provider_adjustments


def _header(
    transfer: Transfer, claims: Sequence[SettledClaim], x12_claim: KeptClaim | None, directory: Directory
) -> x12.Remittance:
    """Build the header of an 835, which describes the payment, the payer and the payee.

    If one of the claims was decided by an 835 from the payer's own system, the payer's details are copied from it.
    """
    payments = (
        stored_payment(settled_claim.claim.reply.reply)
        for settled_claim in claims
        if settled_claim.claim.reply is not None
    )
    payer_header = next((payment.header for payment in payments if payment is not None), None)
    provider = directory.details(
        transfer.provider, x12_claim.party("85") if x12_claim else None, "name", "npi"
    )
    payee = x12.Organisation(role="PE", name=provider.name, id_type="XX", id=provider.npi)
    if payer_header is not None:
        payer, originator = payer_header.payer, payer_header.trace.originator
        method = (
            "FWT" if payer_header.method in ("ACH", "BOP", "FWT") else "CHK"
        )  # ACH needs the account numbers.
    else:
        required = ("name", "tax_id", "street", "city", "state", "postal_code")
        payer_details = directory.details(
            transfer.payer, x12_claim.party("PR") if x12_claim else None, *required
        )
        originator, method = f"1{payer_details.tax_id}", payer_details.payment_method
        payer = x12.Organisation(
            role="PR",
            name=payer_details.name,
            street=(payer_details.street,),
            city=payer_details.city,
            state=payer_details.state,
            postal_code=payer_details.postal_code,
            contacts=(
                x12.Contact(
                    "BL", payer_details.name, ("TE", payer_details.phone) if payer_details.phone else ()
                ),
            ),
        )
    return x12.Remittance(
        handling="I" if transfer.total > 0 else "H",
        payment=values.major(max(transfer.total, 0), transfer.currency),
        method=method if transfer.total > 0 else "NON",
        paid_on=transfer.day,
        trace=x12.Trace("1", values.plain_text(transfer.number, 50), originator),
        currency="" if transfer.currency == "USD" else transfer.currency,
        payer=payer,
        payee=payee,
    )


def _paid_claim(settled_claim: SettledClaim, x12_claim: KeptClaim | None) -> x12.PaidClaim:
    claim, bill = settled_claim.claim, settled_claim.claim.text.bill
    reply = None if claim.reply is None else claim.reply.reply
    amount = values.major(settled_claim.amount, bill.currency)
    payment = None if reply is None else stored_payment(reply)
    if payment is not None and not settled_claim.is_recoupment and payment.claim.paid == amount:
        return payment.claim
    days = [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
    rank = (
        x12_claim.policy.rank
        if x12_claim and x12_claim.policy
        else "PST"[min(len(earlier_replies(claim.text)), 2)]
    )
    is_denied = reply is not None and reply.outcome != "granted"
    paid_claim = x12.PaidClaim(
        id=x12_claim.claim.id if x12_claim else claim_number(claim),
        status=REVERSED if settled_claim.is_recoupment else DENIED if is_denied else _RANKS.get(rank, "3"),
        charge=values.major(-bill.total if settled_claim.is_recoupment else bill.total, bill.currency),
        paid=amount,
        payer_claim_id=control_number(bill, claim.id),
        parties=tuple(_people(settled_claim, x12_claim)),
        dates=(x12.Day("232", min(days)), x12.Day("233", max(days))) if days else (),
    )
    decisions_by_line = (
        {decision.number: decision for decision in reply.lines}
        if reply and not settled_claim.is_recoupment
        else {}
    )
    if all(line.number in decisions_by_line for line in bill.lines):
        paid_claim = replace(
            paid_claim,
            lines=tuple(_line(claim, line, decisions_by_line[line.number], x12_claim) for line in bill.lines),
        )
    shares = [
        adjustment.amount
        for line in paid_claim.lines
        for adjustment in line.adjustments
        if adjustment.group == "PR"
    ]
    unpaid_amount = (
        sum(line.paid for line in paid_claim.lines) if paid_claim.lines else paid_claim.charge
    ) - amount
    reason_names = (
        ()
        if reply is None
        else (*reply.reasons, *(name for decision in reply.lines for name in decision.reasons))
    )
    reason = _reason(reason_names, _DENIALS, _OTHER_DENIAL) if is_denied else _ABOVE_FEE
    adjustment = x12.Adjustment(
        *(("CO", reason) if unpaid_amount > 0 or settled_claim.is_recoupment else ("OA", _ABOVE_CHARGE)),
        unpaid_amount,
    )
    return replace(
        paid_claim,
        patient_pays=sum(shares, Decimal(0)) or None,
        adjustments=(adjustment,) if unpaid_amount else (),
    )


def _people(settled_claim: SettledClaim, x12_claim: KeptClaim | None) -> Iterator[x12.Name]:
    """Yield the patient, and the subscriber if that is another person."""
    subscriber = (x12_claim and x12_claim.party("IL")) or member_party(
        settled_claim.claim.text.bill, settled_claim.cover, "IL"
    )
    dependent = x12_claim and x12_claim.party("QC")
    for role, party in (("QC", dependent), ("IL", subscriber)) if dependent else (("QC", subscriber),):
        yield x12.Name(
            role=role,
            entity=party.entity,
            name=party.name,
            given=party.given,
            id_type=party.id_type,
            id=party.id,
        )


def _line(claim: KnownClaim, line: Line, decision: Decided, x12_claim: KeptClaim | None) -> x12.PaidLine:
    """Build the SVC segment for a claim line, with adjustments that account for the charge minus the payment."""
    bill, paid_amount = claim.text.bill, decision.paid or 0
    patient_share = min(patient_pays(bill, decision) or 0, line.net - paid_amount)
    if decision.denied:
        reason = _reason(decision.reasons, _DENIALS, _OTHER_DENIAL)
        adjustments = [("PR", reason, patient_share), ("CO", reason, line.net - paid_amount - patient_share)]
    else:
        is_secondary = bool(claim.text.earlier or payer_rank(bill)) or reports_prior_payment(bill)
        earlier_payment = max((decision.allowed or 0) - paid_amount - patient_share, 0) if is_secondary else 0
        shares = (shares_of(decision) or CostShares()).limited_to(patient_share)
        other_reasons = [name for name in decision.reasons if not any(shares) or name not in _COST_SHARES]
        adjustments = [
            ("CO", _ABOVE_FEE, line.net - paid_amount - patient_share - earlier_payment),
            ("OA", _EARLIER_PAYER, earlier_payment),
            *(("PR", code, amount) for code, amount in zip(_COST_SHARES.values(), shares, strict=True)),
            ("PR", _reason(tuple(other_reasons), _SHARES, "2"), patient_share - sum(shares)),
        ]
    billed_line = (
        next((claim_line for claim_line in x12_claim.claim.lines if claim_line.number == line.number), None)
        if x12_claim
        else None
    )
    control_number = str(line.number) if billed_line is None else x12.reference(billed_line.references, "6R")
    qualifier, code = values.procedure_of(line)
    first_day, last_day = line.first_day or line.last_day, line.last_day or line.first_day
    days = [("472", first_day)] if first_day == last_day else [("150", first_day), ("151", last_day)]
    return x12.PaidLine(
        code_type=qualifier,
        code=values.plain_text(code, 48),
        modifiers=values.bare(line.modifiers)[:4],
        charge=values.major(line.net, bill.currency),
        paid=values.major(paid_amount, bill.currency),
        revenue_code=billed_line.revenue_code if billed_line and qualifier != "NU" else "",
        units=line.units if decision.units is None else decision.units,
        dates=tuple(x12.Day(date_code, day) for date_code, day in days if day is not None),
        adjustments=tuple(
            x12.Adjustment(group, reason_code, values.major(amount, bill.currency))
            for group, reason_code, amount in adjustments
            if amount
        ),
        references=(x12.Reference("6R", control_number),) if control_number else (),
        amounts=(x12.Amount("B6", values.major(decision.allowed, bill.currency)),)
        if decision.allowed
        else (),
    )


def _reason(reason_names: Names, codes_by_reason: dict[str, str], default: str) -> str:
    """Return the payer's own adjustment code, or else the code for the first reason that has one."""
    stated_codes = [
        reason_name.rpartition("|")[2]
        for reason_name in reason_names
        if reason_name.startswith(f"{values.ADJUSTMENT_REASONS}|")
    ]
    return next(
        iter(
            [
                *stated_codes,
                *(
                    codes_by_reason[reason_name]
                    for reason_name in reason_names
                    if reason_name in codes_by_reason
                ),
            ]
        ),
        default,
    )
