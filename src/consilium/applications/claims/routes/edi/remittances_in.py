"""Record the decisions and the payment that the payer's own system reports in an 835.

The whole remittance is checked before anything is recorded. Each response keeps the claim's part of the 835, so the
provider receives the payer's own adjustment codes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import date
from operator import add, sub
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import ANSWERED, NOTHING_OWED, PAID_BEFORE
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.errors import NOT_BILLABLE, SUMS_DIFFER, SUSPECTED_DUPLICATE, UNKNOWN_CLAIM
from consilium.applications.claims.formats import x12, x12_names
from consilium.applications.claims.formats.fhir_patients import is_same_name
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.cost_sharing import CostShares, shares_of
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Decided,
    Line,
    Paid,
    Remittance,
    ResponseDocument,
)
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import attached_x12_claim
from consilium.applications.claims.workflows import duplicates
from consilium.applications.claims.workflows.intake import claims_numbered
from consilium.applications.claims.workflows.payer import TOGETHER_MAX
from consilium.applications.claims.workflows.previous_payers import earlier_replies
from consilium.client import in_parts
from consilium.formats import bounded, strict
from consilium.ledger.api import Refused

DENIED: Final = "4"
REVERSED: Final = "22"
PROCESSED: Final = frozenset({"1", "2", "3", "19", "20", "21"})
_SHARED_COSTS: Final = frozenset({"1", "2", "3", "23"})
"""The adjustment reason codes for cost sharing and for an earlier payer's payment. A line with one of them counts as
covered even if nothing is paid.
"""


class KeptPayment(msgspec.Struct, frozen=True):
    """One claim of an 835, with the payment's header but without the other claims."""

    header: x12.Remittance
    claim: x12.PaidClaim


class CheckedRemittance(NamedTuple):
    """A validated 835: the decisions that are not recorded yet, the payment, and the claim for each payment line."""

    decisions: list[tuple[KnownClaim, ResponseDocument]]
    payment: Remittance
    claims: list[KnownClaim]


def stored_payment(reply: ResponseDocument) -> KeptPayment | None:
    """Return the part of an 835 that is stored in a claim's response, or None if the response has no such part."""
    try:
        return msgspec.json.decode(reply.document, type=KeptPayment) if reply.document else None
    except msgspec.MsgspecError:
        return None


async def check_remittance(office: ClaimsContext, advice: x12.Remittance) -> CheckedRemittance:
    """Check an 835 against its claims, without recording anything. Raises Refused, naming the segment."""
    currency, paid_claims = advice.currency or "USD", list(advice.claims())
    payment_name = f"{x12_names.PAYMENT}:{advice.trace.originator}|{advice.trace.number}"
    payer_id = office.session.identity
    recorded_payments = [
        known_payment
        for known_payment in await office.book.payments_called((payment_name,))
        if known_payment.payer == payer_id
    ]
    settled_ids = {claim_id for known_payment in recorded_payments for claim_id in known_payment.claims}
    # Account numbers are not stored with a patient's claim. One paid claim stores the provider-level adjustments.
    header = replace(advice, groups=(), banking=(), provider_adjustments=())
    unstored_adjustments = advice.provider_adjustments
    decisions, payment_lines, claims = [], [], []
    for paid_claim, claim_status in zip(
        paid_claims, await _claims_of(office, paid_claims, advice.payee), strict=True
    ):
        with _in_claim(paid_claim):
            _require_balanced(paid_claim)
            amount, claim = values.minor(paid_claim.paid, currency, "CLP04"), claim_status.claim
            if paid_claim.status == REVERSED:
                await _require_owed(office, claim_status, amount, is_settled=claim.id in settled_ids)
            else:
                day = advice.paid_on or office.today
                reply = _build_reply(claim, KeptPayment(header, paid_claim), currency, day)
                if unstored_adjustments and reply.outcome == "granted":
                    adjusted_payment = KeptPayment(
                        replace(header, provider_adjustments=unstored_adjustments), paid_claim
                    )
                    if claim_status.waits or (
                        claim.reply is not None and stored_payment(claim.reply.reply) == adjusted_payment
                    ):
                        reply, unstored_adjustments = _build_reply(claim, adjusted_payment, currency, day), ()
                if await _is_new(office, claim_status, reply, is_settled=claim.id in settled_ids):
                    decisions.append((claim, reply))
                if reply.outcome == "denied":
                    continue
            payment_lines.append(Paid(claim=claim.text.bill.names, amount=amount))
            claims.append(claim)
    if unstored_adjustments:
        raise NOT_BILLABLE("PLB: an adjustment can be recorded only with a claim that this 835 approves")
    total = sum(part.amount for part in payment_lines)
    _require_total(advice, total, currency)
    _require_same_payment(advice.trace.number, recorded_payments, claims, payment_lines)
    payer = claims[0].text.bill.payer if claims else ()
    payment = Remittance(
        document=b"",
        names=(payment_name,),
        payer=payer,
        day=advice.paid_on,
        currency=currency,
        total=total,
        parts=(*payment_lines,),
    )
    return CheckedRemittance(decisions, payment, claims)


def require_separate(remittances: Sequence[CheckedRemittance]) -> None:
    """Raise Refused if two 835s in one file share a payment number or a claim.

    `check_remittance` cannot detect this, because it checks each 835 separately.
    """
    payment_numbers = [remittance.payment.names for remittance in remittances if remittance.claims]
    if len(set(payment_numbers)) < len(payment_numbers):
        raise NOT_BILLABLE("TRN02: two different 835s in the file have the same payment number")
    seen_keys: set[tuple[bytes, bool]] = set()
    for remittance in remittances:
        claim_keys = {(claim.id, False) for claim, _ in remittance.decisions}
        claim_keys |= {
            (claim.id, part.amount < 0)
            for claim, part in zip(remittance.claims, remittance.payment.parts, strict=True)
        }
        if not seen_keys.isdisjoint(claim_keys):
            raise NOT_BILLABLE("CLP: a claim occurs in two 835s of the file; send them separately")
        seen_keys |= claim_keys


async def record_remittance(office: ClaimsContext, remittance: CheckedRemittance) -> None:
    """Submit the decisions, and then the payment. After an interruption, sending the same 835 again finishes the
    job.
    """
    await in_parts(remittance.decisions, lambda decision: office.paying.answer(decision[1], decision[0]))
    if remittance.claims:
        await office.paying.pay(remittance.payment, claims=remittance.claims)


@contextmanager
def _in_claim(paid_claim: x12.PaidClaim) -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        raise Refused(refusal.code, f"CLP {paid_claim.id}: {refusal.words}", refusal.entry) from None


def _require_total(advice: x12.Remittance, claims_total: int, currency: str) -> None:
    """Check that the payment equals the claims' payments less the provider-level adjustments."""
    adjustment_total = sum(
        values.minor(adjustment.amount, currency, "PLB04") for adjustment in advice.provider_adjustments
    )
    if values.minor(advice.payment, currency, "BPR02") != claims_total - adjustment_total:
        subject = "the claims less PLB" if adjustment_total else "the claims"
        raise SUMS_DIFFER(
            f"BPR02: {advice.payment}, but {subject} add up to "
            f"{values.major(claims_total - adjustment_total, currency)}"
        )
    if adjustment_total:
        strict.note(
            f"The payment {advice.trace.number} settles claims of {values.major(claims_total, currency)}. "
            "Its provider-level adjustments (PLB) appear only in the provider's 835."
        )


def _require_balanced(paid_claim: x12.PaidClaim) -> None:
    """Check that each line's charge, and the claim's, equals its payment plus its adjustments."""
    all_adjustments = (
        *paid_claim.adjustments,
        *(adjustment for line in paid_claim.lines for adjustment in line.adjustments),
    )
    line_totals = [("SVC03", line.charge, line.adjustments, line.paid) for line in paid_claim.lines]
    for element, charge, adjustments, paid in (
        *line_totals,
        ("CLP04", paid_claim.charge, all_adjustments, paid_claim.paid),
    ):
        net_amount = charge - sum(adjustment.amount for adjustment in adjustments)
        if net_amount != paid:
            raise SUMS_DIFFER(f"{element}: {paid}, but the charge less the adjustments (CAS) is {net_amount}")


def _require_same_payment(
    payment_number: str,
    recorded_payments: Sequence[KnownPayment],
    claims: Sequence[KnownClaim],
    payment_lines: Sequence[Paid],
) -> None:
    """Check that an 835 that reuses a recorded payment's number repeats that payment or adds its missing batches."""
    recorded_parts = Counter(
        (claim_id, payment_line.amount)
        for payment in recorded_payments
        for claim_id, payment_line in zip(payment.claims, payment.text.remittance.parts, strict=True)
    )
    stated_parts = Counter(
        (claim.id, payment_line.amount) for claim, payment_line in zip(claims, payment_lines, strict=True)
    )
    if (
        recorded_parts
        and recorded_parts != stated_parts
        and not (recorded_parts < stated_parts and len(payment_lines) > TOGETHER_MAX)
    ):
        raise PAID_BEFORE(
            f"TRN02: the payment {payment_number} is already recorded with other claims or amounts"
        )


async def _claims_of(
    office: ClaimsContext, paid_claims: Sequence[x12.PaidClaim], payee: x12.Organisation
) -> list[ClaimStatus]:
    """Find the ledger claim for each CLP segment of an 835.

    The control number in CLP07 is preferred. Otherwise the claim number in CLP01 is matched, together with the payee,
    the status and the charge.
    """
    payer_id = office.session.identity
    claims_per_segment = await office.book.query(
        lambda tables: [
            [
                claim
                for claim in (
                    *claims_numbered(tables, paid_claim.payer_claim_id),
                    *claims_numbered(tables, paid_claim.id),
                )
                if claim.payer == payer_id
                and claim.text.bill.use == "claim"
                and _matches_claim_number(claim, paid_claim)
            ]
            for paid_claim in paid_claims
        ]
    )
    claim_ids = list({claim.id for segment_claims in claims_per_segment for claim in segment_claims})
    states_by_id = dict(zip(claim_ids, await client.look(office.session, claim_ids), strict=True))
    matched_statuses = []
    for paid_claim, segment_claims in zip(paid_claims, claims_per_segment, strict=True):
        matches = [
            ClaimStatus(claim, states_by_id[claim.id])
            for claim in {claim.id: claim for claim in segment_claims}.values()
        ]
        if matches and not (
            matches := [
                status for status in matches if _has_number(status, paid_claim) or _may_pay(status, payee)
            ]
        ):
            raise UNKNOWN_CLAIM(f"N104: the claim {paid_claim.id} was not billed by the payee {payee.id}")
        if matches and not (
            matches := [
                status
                for status in matches
                if _has_number(status, paid_claim) or _may_be_for(status, paid_claim)
            ]
        ):
            raise UNKNOWN_CLAIM(
                f"NM1: the claim {paid_claim.id} is for another patient; give its number in CLP07"
            )
        for is_preferred in (_has_status, _has_number, _has_charge):
            matches = [status for status in matches if is_preferred(status, paid_claim)] or matches
        if len(matches) != 1:
            raise UNKNOWN_CLAIM(
                f"CLP01: {len(matches) or 'no'} claims to this payer have the number {paid_claim.id}"
            )
        matched_statuses += matches
    counts = Counter(
        (status.claim.id, paid_claim.status == REVERSED)
        for status, paid_claim in zip(matched_statuses, paid_claims, strict=True)
    )
    if any(count > 1 for count in counts.values()):
        raise NOT_BILLABLE("CLP: a claim occurs twice, but a claim can have only one decision")
    return matched_statuses


def _matches_claim_number(claim: KnownClaim, paid_claim: x12.PaidClaim) -> bool:
    return paid_claim.id in (*values.bare(claim.text.bill.numbers), claim.id.hex())


def _may_pay(status: ClaimStatus, payee: x12.Organisation) -> bool:
    """Return False if the claim's billing provider and the payee have different NPIs.

    This check is needed because two providers may use the same claim number.
    """
    stored_claim = attached_x12_claim(status.claim.text.bill)
    provider = None if stored_claim is None else stored_claim.party("85")
    return provider is None or (provider.id_type, payee.id_type) != ("XX", "XX") or provider.id == payee.id


def _may_be_for(status: ClaimStatus, paid_claim: x12.PaidClaim) -> bool:
    """Return False if the patient's name in the 835 differs from the name in the 837."""
    stored_claim = attached_x12_claim(status.claim.text.bill)
    billed_patient = None if stored_claim is None else stored_claim.party("QC") or stored_claim.party("IL")
    paid_patient = next((party for party in paid_claim.parties if party.role == "QC" and party.name), None)
    return (
        billed_patient is None
        or paid_patient is None
        or is_same_name(values.full_name(billed_patient), values.full_name(paid_patient))
    )


def _has_number(status: ClaimStatus, paid_claim: x12.PaidClaim) -> bool:
    claim = status.claim
    reply_numbers = () if claim.reply is None else values.bare(claim.reply.reply.names)
    return paid_claim.payer_claim_id in (x12_names.control_number(claim.text.bill, claim.id), *reply_numbers)


def _has_status(status: ClaimStatus, paid_claim: x12.PaidClaim) -> bool:
    claim, state = status
    payment = None if claim.reply is None else stored_payment(claim.reply.reply)
    if payment is not None and payment.claim == paid_claim:
        return True
    is_ended = state is None or state.state in ("replaced", "resent", "voided")
    return is_ended == (paid_claim.status == REVERSED)


def _has_charge(status: ClaimStatus, paid_claim: x12.PaidClaim) -> bool:
    bill = status.claim.text.bill
    return abs(paid_claim.charge) == values.major(bill.total, bill.currency)


async def _require_owed(office: ClaimsContext, status: ClaimStatus, amount: int, *, is_settled: bool) -> None:
    if is_settled:
        return
    if status.state is None or not status.state.owed:
        raise NOTHING_OWED(
            "CLP02 reverses a payment, but the claim was not voided, replaced or won on appeal"
        )
    paid_amount = await office.book.paid(status.claim.id)
    if paid_amount is not None and amount != -paid_amount:
        raise SUMS_DIFFER(
            f"CLP04 must reverse the payment of {values.major(paid_amount, status.claim.text.bill.currency)}"
        )


async def _is_new(
    office: ClaimsContext, status: ClaimStatus, reply: ResponseDocument, *, is_settled: bool
) -> bool:
    """Return whether a decision must be recorded. Raises Refused if it is invalid, or contradicts an earlier one."""
    claim, state = status
    previous_reply = None if claim.reply is None else claim.reply.reply
    if is_settled or (previous_reply is not None and previous_reply.document == reply.document):
        return False
    if state is not None and status.waits:
        totals.require_reply(claim.text.bill, reply, earlier_replies(claim.text))
        is_granted = reply.outcome == "granted"
        if is_granted and (
            suspicion := await duplicates.suspicion(office.session, office.book, claim, state)
        ):
            raise SUSPECTED_DUPLICATE(suspicion.says)
        return True
    if state is not None and state.state == "paid":
        raise PAID_BEFORE("another payment has settled this claim")
    if state is None or previous_reply is None or state.state != reply.outcome:
        raise ANSWERED(f"the claim is already {'closed' if state is None else state.state}")
    if reply.outcome == "granted" and totals.payable(previous_reply) != totals.payable(reply):
        approved_amount = totals.in_words(totals.payable(previous_reply), reply.currency)
        raise SUMS_DIFFER(f"CLP04 differs from the {approved_amount} that was approved earlier")
    return False


def _build_reply(claim: KnownClaim, claim_payment: KeptPayment, currency: str, day: date) -> ResponseDocument:
    paid_claim, bill = claim_payment.claim, claim.text.bill
    if paid_claim.status != DENIED and paid_claim.status not in PROCESSED:
        raise NOT_BILLABLE(f"CLP02: the status {paid_claim.status} is not supported")
    payment = values.minor(paid_claim.paid, currency, "CLP04")
    if payment < 0 or (paid_claim.status == DENIED and payment):
        raise SUMS_DIFFER(f"CLP04: {paid_claim.paid} cannot be paid with the status {paid_claim.status}")
    numbers = _line_numbers(bill, paid_claim.lines)
    lines = [
        _line_decision(number, paid_line, currency)
        for number, paid_line in zip(numbers, paid_claim.lines, strict=True)
    ]
    patient_share = _patient_share(paid_claim.adjustments, currency)
    claim_shares = _cost_shares(paid_claim.adjustments, currency)
    lines = list(_with_claim_share(lines, patient_share, claim_shares))
    paid_total = sum(line.paid or 0 for line in lines) if lines else payment
    is_denied = not payment and (
        paid_claim.status == DENIED or (bool(lines) and all(line.denied for line in lines))
    )
    if not lines and not is_denied:
        patient_share = (
            values.minor(paid_claim.patient_pays, currency, "CLP05")
            if paid_claim.patient_pays
            else patient_share
        )
        number = bill.lines[0].number if len(bill.lines) == 1 else 0
        lines = [
            Decided(
                number=number,
                allowed=payment + patient_share,
                paid=payment,
                patient_pays=patient_share,
                details=claim_shares.as_details(),
            )
        ]
    allowed_amounts = [line.allowed for line in lines if line.allowed is not None]
    payer_claim_names = (
        [f"{x12_names.PAYER_CLAIM}|{paid_claim.payer_claim_id}"] if paid_claim.payer_claim_id else []
    )
    return ResponseDocument(
        document=msgspec.json.encode(claim_payment),
        names=bounded((f"ClaimResponse|{claim.id.hex()}", *payer_claim_names)),
        claim=bill.names,
        patient=bill.patient,
        payer=(),
        written=day,
        outcome="denied" if is_denied else "granted",
        currency=currency,
        lines=tuple(lines),
        submitted=values.minor(paid_claim.charge, currency, "CLP03"),
        allowed=sum(allowed_amounts) if allowed_amounts else None,
        paid=paid_total,
        payment=payment,
        adjustment=paid_total - payment,
        reasons=bounded(_reasons(paid_claim.adjustments)),
    )


def _patient_share(adjustments: Iterable[x12.Adjustment], currency: str) -> int:
    return sum(
        values.minor(adjustment.amount, currency, "CAS03")
        for adjustment in adjustments
        if adjustment.group == "PR"
    )


def _cost_shares(adjustments: Sequence[x12.Adjustment], currency: str) -> CostShares:
    """Return the deductible (reason 1), the copayment (3) and the coinsurance (2)."""
    return CostShares(
        *(
            max(_patient_share((part for part in adjustments if part.reason == reason), currency), 0)
            for reason in ("1", "3", "2")
        )
    )


def _with_claim_share(lines: Sequence[Decided], share: int, parts: CostShares) -> Iterator[Decided]:
    """Distribute the patient's claim-level share over the lines, starting with the first, and reduce their payments.

    A patient's bill adds up the lines, so it would otherwise omit a deductible that applies to the whole claim.
    """
    for line in lines:
        line_share = max(min(share, line.paid or 0), 0)
        share -= line_share
        line_parts = parts.limited_to(line_share)
        parts = CostShares(*map(sub, parts, line_parts, strict=True))
        yield replace(
            line,
            paid=(line.paid or 0) - line_share,
            patient_pays=(line.patient_pays or 0) + line_share,
            details=CostShares(
                *map(add, shares_of(line) or CostShares(), line_parts, strict=True)
            ).as_details(),
        )


def _line_numbers(bill: ClaimDocument, paid_lines: Sequence[x12.PaidLine]) -> list[int]:
    """Match each SVC to a billed line: by its control number (REF 6R), or else by its code, charge and date."""
    stored_claim, unmatched_lines, line_numbers = attached_x12_claim(bill), list(bill.lines), []
    numbers_by_control = (
        {
            x12.reference(billed_line.references, "6R"): billed_line.number
            for billed_line in stored_claim.claim.lines
        }
        if stored_claim
        else {}
    )
    for paid_line in paid_lines:
        control_number = x12.reference(paid_line.references, "6R")
        code = paid_line.billed_procedure[1] if len(paid_line.billed_procedure) > 1 else paid_line.code
        matching_lines = [
            billed_line
            for billed_line in unmatched_lines
            if control_number
            and numbers_by_control.get(control_number, control_number)
            in (billed_line.number, str(billed_line.number))
        ]
        matching_lines = matching_lines or [
            billed_line for billed_line in unmatched_lines if code in values.bare(billed_line.service)
        ]
        if not matching_lines:
            raise NOT_BILLABLE(f"SVC01: the claim has no unanswered line with the code {code}")
        line = min(matching_lines, key=lambda billed_line: _count_differences(bill, billed_line, paid_line))
        unmatched_lines.remove(line)
        line_numbers.append(line.number)
    return line_numbers


def _count_differences(bill: ClaimDocument, line: Line, paid_line: x12.PaidLine) -> int:
    is_same_day = any(service_date.day == line.first_day for service_date in paid_line.dates)
    is_same_charge = paid_line.charge == values.major(line.net, bill.currency)
    return 3 - is_same_day - is_same_charge - (values.bare(line.modifiers) == paid_line.modifiers)


def _line_decision(line_number: int, paid_line: x12.PaidLine, currency: str) -> Decided:
    paid_amount = values.minor(paid_line.paid, currency, "SVC03")
    patient_share = _patient_share(paid_line.adjustments, currency)
    is_denied = (
        not paid_amount
        and bool(paid_line.charge)
        and _SHARED_COSTS.isdisjoint(adjustment.reason for adjustment in paid_line.adjustments)
    )
    stated_allowed = x12.find(paid_line.amounts, "B6")
    allowed_amount = 0 if is_denied else paid_amount + patient_share
    return Decided(
        number=line_number,
        submitted=values.minor(paid_line.charge, currency, "SVC02"),
        allowed=allowed_amount
        if stated_allowed is None
        else values.minor(stated_allowed.value, currency, "AMT02"),
        paid=paid_amount,
        patient_pays=patient_share,
        denied=is_denied,
        details=_cost_shares(paid_line.adjustments, currency).as_details(),
        reasons=bounded(
            [
                *_reasons(paid_line.adjustments),
                *(f"{values.REMARKS}|{remark.code}" for remark in paid_line.remarks),
            ]
        ),
    )


def _reasons(adjustments: Iterable[x12.Adjustment]) -> list[str]:
    return [f"{values.ADJUSTMENT_REASONS}|{adjustment.reason}" for adjustment in adjustments]
