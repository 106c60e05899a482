"""Record the decisions and the payment that the payer's own system reports in an 835.

The whole remittance is checked before anything is recorded. Each response keeps the claim's part of the 835, so the
provider receives the payer's own adjustment codes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import date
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
from consilium.applications.claims.model.documents import Bill, Decided, Line, Paid, Remittance, Reply
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import kept_in
from consilium.applications.claims.workflows import duplicates
from consilium.applications.claims.workflows.intake import claims_numbered
from consilium.applications.claims.workflows.payer import TOGETHER_MAX
from consilium.client import in_parts
from consilium.formats import bounded, strict
from consilium.ledger.api import Refused

DENIED: Final = "4"
REVERSED: Final = "22"
PROCESSED: Final = frozenset({"1", "2", "3", "19", "20", "21"})
_SHARED_COSTS: Final = frozenset({"1", "2", "3", "23"})
"""The adjustment reasons that leave a line covered although nothing is paid: cost sharing and an earlier payer."""


class KeptPayment(msgspec.Struct, frozen=True):
    """One claim of an 835, with the payment's header but without the other claims."""

    header: x12.Remittance
    claim: x12.PaidClaim


class CheckedRemittance(NamedTuple):
    """The new decisions of an 835, and its payment with the claim of each line."""

    decisions: list[tuple[KnownClaim, Reply]]
    payment: Remittance
    claims: list[KnownClaim]


def kept_payment(reply: Reply) -> KeptPayment | None:
    """Return the part of the 835 that a response was made from, or None."""
    try:
        return msgspec.json.decode(reply.document, type=KeptPayment) if reply.document else None
    except msgspec.MsgspecError:
        return None


async def check_remittance(office: ClaimsContext, advice: x12.Remittance) -> CheckedRemittance:
    """Check an 835 against its claims, without recording anything. Raises Refused, naming the segment."""
    currency, entries = advice.currency or "USD", list(advice.claims())
    name = f"{x12_names.PAYMENT}:{advice.trace.originator}|{advice.trace.number}"
    own = office.session.identity
    recorded = [one for one in await office.book.payments_called((name,)) if one.payer == own]
    settled = {one for paid in recorded for one in paid.claims}
    # Account numbers are not stored with a patient's claim. One paid claim stores the provider-level adjustments.
    header = replace(advice, groups=(), banking=(), provider_adjustments=())
    unstored = advice.provider_adjustments
    decisions, parts, claims = [], [], []
    for entry, seen in zip(entries, await _claims_of(office, entries, advice.payee), strict=True):
        with _in_claim(entry):
            _require_balanced(entry)
            amount, claim = values.minor(entry.paid, currency, "CLP04"), seen.claim
            if entry.status == REVERSED:
                await _require_owed(office, seen, amount, is_settled=claim.id in settled)
            else:
                day = advice.paid_on or office.today
                reply = _reply(claim, KeptPayment(header, entry), currency, day)
                if unstored and reply.outcome == "granted":
                    adjusted = KeptPayment(replace(header, provider_adjustments=unstored), entry)
                    if seen.waits or (
                        claim.reply is not None and kept_payment(claim.reply.reply) == adjusted
                    ):
                        reply, unstored = _reply(claim, adjusted, currency, day), ()
                if await _is_new(office, seen, reply, is_settled=claim.id in settled):
                    decisions.append((claim, reply))
                if reply.outcome == "denied":
                    continue
            parts.append(Paid(claim=claim.text.bill.names, amount=amount))
            claims.append(claim)
    if unstored:
        raise NOT_BILLABLE("PLB: an adjustment can be recorded only with a claim that this 835 approves")
    total = sum(one.amount for one in parts)
    _require_total(advice, total, currency)
    _require_same_payment(advice.trace.number, recorded, claims, parts)
    payer = claims[0].text.bill.payer if claims else ()
    payment = Remittance(
        document=b"",
        names=(name,),
        payer=payer,
        day=advice.paid_on,
        currency=currency,
        total=total,
        parts=(*parts,),
    )
    return CheckedRemittance(decisions, payment, claims)


def require_separate(remittances: Sequence[CheckedRemittance]) -> None:
    """Raise Refused if two 835s of one file share a payment number or a claim, because each was checked alone."""
    numbers = [one.payment.names for one in remittances if one.claims]
    if len(set(numbers)) < len(numbers):
        raise NOT_BILLABLE("TRN02: two different 835s in the file have the same payment number")
    seen: set[tuple[bytes, bool]] = set()
    for one in remittances:
        entries = {(claim.id, False) for claim, _ in one.decisions}
        entries |= {
            (claim.id, part.amount < 0) for claim, part in zip(one.claims, one.payment.parts, strict=True)
        }
        if not seen.isdisjoint(entries):
            raise NOT_BILLABLE("CLP: a claim occurs in two 835s of the file; send them separately")
        seen |= entries


async def record_remittance(office: ClaimsContext, checked: CheckedRemittance) -> None:
    """Submit the decisions, and then the payment. If this is interrupted, the same 835 completes it."""
    await in_parts(checked.decisions, lambda one: office.paying.answer(one[1], one[0]))
    if checked.claims:
        await office.paying.pay(checked.payment, claims=checked.claims)


@contextmanager
def _in_claim(entry: x12.PaidClaim) -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        raise Refused(refusal.code, f"CLP {entry.id}: {refusal.words}", refusal.entry) from None


def _require_total(advice: x12.Remittance, claims_total: int, currency: str) -> None:
    """Check that the payment equals the claims' payments less the provider-level adjustments."""
    adjusted = sum(values.minor(one.amount, currency, "PLB04") for one in advice.provider_adjustments)
    if values.minor(advice.payment, currency, "BPR02") != claims_total - adjusted:
        what = "the claims less PLB" if adjusted else "the claims"
        raise SUMS_DIFFER(
            f"BPR02: {advice.payment}, but {what} add up to {values.major(claims_total - adjusted, currency)}"
        )
    if adjusted:
        strict.note(
            f"The payment {advice.trace.number} settles claims of {values.major(claims_total, currency)}. "
            "Its provider-level adjustments (PLB) appear only in the provider's 835."
        )


def _require_balanced(entry: x12.PaidClaim) -> None:
    """Check that each line's charge, and the claim's, equals its payment plus its adjustments."""
    every = (*entry.adjustments, *(one for line in entry.lines for one in line.adjustments))
    sums = [("SVC03", line.charge, line.adjustments, line.paid) for line in entry.lines]
    for element, charge, adjustments, paid in (*sums, ("CLP04", entry.charge, every, entry.paid)):
        left = charge - sum(one.amount for one in adjustments)
        if left != paid:
            raise SUMS_DIFFER(f"{element}: {paid}, but the charge less the adjustments (CAS) is {left}")


def _require_same_payment(
    number: str, recorded: Sequence[KnownPayment], claims: Sequence[KnownClaim], parts: Sequence[Paid]
) -> None:
    """Check that an 835 with a recorded payment's number repeats that payment, or completes its batches."""
    before = Counter(
        (claim, part.amount)
        for one in recorded
        for claim, part in zip(one.claims, one.text.remittance.parts, strict=True)
    )
    stated = Counter((claim.id, part.amount) for claim, part in zip(claims, parts, strict=True))
    if before and before != stated and not (before < stated and len(parts) > TOGETHER_MAX):
        raise PAID_BEFORE(f"TRN02: the payment {number} is already recorded with other claims or amounts")


async def _claims_of(
    office: ClaimsContext, entries: Sequence[x12.PaidClaim], payee: x12.Organisation
) -> list[ClaimStatus]:
    """Find each entry's claim by the control number in CLP07, or else by CLP01, the payee, status and charge."""
    own = office.session.identity
    candidates = await office.book.query(
        lambda tables: [
            [
                one
                for one in (
                    *claims_numbered(tables, entry.payer_claim_id),
                    *claims_numbered(tables, entry.id),
                )
                if one.payer == own and one.text.bill.use == "claim" and _is_named(one, entry)
            ]
            for entry in entries
        ]
    )
    ids = list({one.id for some in candidates for one in some})
    states = dict(zip(ids, await client.look(office.session, ids), strict=True))
    found = []
    for entry, some in zip(entries, candidates, strict=True):
        seen = [ClaimStatus(one, states[one.id]) for one in {one.id: one for one in some}.values()]
        if seen and not (seen := [one for one in seen if _has_number(one, entry) or _may_pay(one, payee)]):
            raise UNKNOWN_CLAIM(f"N104: the claim {entry.id} was not billed by the payee {payee.id}")
        if seen and not (seen := [one for one in seen if _has_number(one, entry) or _may_be_for(one, entry)]):
            raise UNKNOWN_CLAIM(f"NM1: the claim {entry.id} is for another patient; give its number in CLP07")
        for prefer in (_has_status, _has_number, _has_charge):
            seen = [one for one in seen if prefer(one, entry)] or seen
        if len(seen) != 1:
            raise UNKNOWN_CLAIM(f"CLP01: {len(seen) or 'no'} claims to this payer have the number {entry.id}")
        found += seen
    counts = Counter(
        (one.claim.id, entry.status == REVERSED) for one, entry in zip(found, entries, strict=True)
    )
    if any(count > 1 for count in counts.values()):
        raise NOT_BILLABLE("CLP: a claim occurs twice, but a claim can have only one decision")
    return found


def _is_named(claim: KnownClaim, entry: x12.PaidClaim) -> bool:
    return entry.id in (*values.bare(claim.text.bill.numbers), claim.id.hex())


def _may_pay(seen: ClaimStatus, payee: x12.Organisation) -> bool:
    """Return False if a claim's billing provider has another NPI than the payee. Providers' claim numbers overlap."""
    kept = kept_in(seen.claim.text.bill)
    provider = None if kept is None else kept.party("85")
    return provider is None or (provider.id_type, payee.id_type) != ("XX", "XX") or provider.id == payee.id


def _may_be_for(seen: ClaimStatus, entry: x12.PaidClaim) -> bool:
    """Return False if an entry names a patient with another name than the 837 did."""
    kept = kept_in(seen.claim.text.bill)
    billed = None if kept is None else kept.party("QC") or kept.party("IL")
    paid = next((one for one in entry.parties if one.role == "QC" and one.name), None)
    return billed is None or paid is None or is_same_name(values.full_name(billed), values.full_name(paid))


def _has_number(seen: ClaimStatus, entry: x12.PaidClaim) -> bool:
    claim = seen.claim
    own = () if claim.reply is None else values.bare(claim.reply.reply.names)
    return entry.payer_claim_id in (x12_names.control_number(claim.text.bill, claim.id), *own)


def _has_status(seen: ClaimStatus, entry: x12.PaidClaim) -> bool:
    claim, state = seen
    kept = None if claim.reply is None else kept_payment(claim.reply.reply)
    if kept is not None and kept.claim == entry:
        return True
    is_ended = state is None or state.state in ("replaced", "resent", "voided")
    return is_ended == (entry.status == REVERSED)


def _has_charge(seen: ClaimStatus, entry: x12.PaidClaim) -> bool:
    bill = seen.claim.text.bill
    return abs(entry.charge) == values.major(bill.total, bill.currency)


async def _require_owed(office: ClaimsContext, seen: ClaimStatus, amount: int, *, is_settled: bool) -> None:
    if is_settled:
        return
    if seen.state is None or not seen.state.owed:
        raise NOTHING_OWED(
            "CLP02 reverses a payment, but the claim was not voided, replaced or won on appeal"
        )
    paid = await office.book.paid(seen.claim.id)
    if paid is not None and amount != -paid:
        raise SUMS_DIFFER(
            f"CLP04 must reverse the payment of {values.major(paid, seen.claim.text.bill.currency)}"
        )


async def _is_new(office: ClaimsContext, seen: ClaimStatus, reply: Reply, *, is_settled: bool) -> bool:
    """Return whether a decision must be recorded. Raises Refused if it is invalid, or contradicts an earlier one."""
    claim, state = seen
    before = None if claim.reply is None else claim.reply.reply
    if is_settled or (before is not None and before.document == reply.document):
        return False
    if state is not None and seen.waits:
        totals.require_reply(claim.text.bill, reply, [one.reply for one in claim.text.earlier])
        is_granted = reply.outcome == "granted"
        if is_granted and (held := await duplicates.suspicion(office.session, office.book, claim, state)):
            raise SUSPECTED_DUPLICATE(held.says)
        return True
    if state is not None and state.state == "paid":
        raise PAID_BEFORE("another payment has settled this claim")
    if state is None or before is None or state.state != reply.outcome:
        raise ANSWERED(f"the claim is already {'closed' if state is None else state.state}")
    if reply.outcome == "granted" and totals.payable(before) != totals.payable(reply):
        approved = totals.in_words(totals.payable(before), reply.currency)
        raise SUMS_DIFFER(f"CLP04 differs from the {approved} that was approved earlier")
    return False


def _reply(claim: KnownClaim, kept: KeptPayment, currency: str, day: date) -> Reply:
    entry, bill = kept.claim, claim.text.bill
    if entry.status != DENIED and entry.status not in PROCESSED:
        raise NOT_BILLABLE(f"CLP02: the status {entry.status} is not supported")
    payment = values.minor(entry.paid, currency, "CLP04")
    if payment < 0 or (entry.status == DENIED and payment):
        raise SUMS_DIFFER(f"CLP04: {entry.paid} cannot be paid with the status {entry.status}")
    numbers = _line_numbers(bill, entry.lines)
    lines = [_decided(number, one, currency) for number, one in zip(numbers, entry.lines, strict=True)]
    share = _patient_share(entry.adjustments, currency)
    lines = list(_with_claim_share(lines, share))
    paid = sum(one.paid or 0 for one in lines) if lines else payment
    is_denied = not payment and (entry.status == DENIED or (bool(lines) and all(one.denied for one in lines)))
    if not lines and not is_denied:
        share = values.minor(entry.patient_pays, currency, "CLP05") if entry.patient_pays else share
        number = bill.lines[0].number if len(bill.lines) == 1 else 0
        lines = [Decided(number=number, allowed=payment + share, paid=payment, patient_pays=share)]
    allowed = [one.allowed for one in lines if one.allowed is not None]
    own = [f"{x12_names.PAYER_CLAIM}|{entry.payer_claim_id}"] if entry.payer_claim_id else []
    return Reply(
        document=msgspec.json.encode(kept),
        names=bounded((f"ClaimResponse|{claim.id.hex()}", *own)),
        claim=bill.names,
        patient=bill.patient,
        payer=(),
        written=day,
        outcome="denied" if is_denied else "granted",
        currency=currency,
        lines=tuple(lines),
        submitted=values.minor(entry.charge, currency, "CLP03"),
        allowed=sum(allowed) if allowed else None,
        paid=paid,
        payment=payment,
        adjustment=paid - payment,
        reasons=bounded(_reasons(entry.adjustments)),
    )


def _patient_share(adjustments: Iterable[x12.Adjustment], currency: str) -> int:
    return sum(values.minor(one.amount, currency, "CAS03") for one in adjustments if one.group == "PR")


def _with_claim_share(lines: Sequence[Decided], share: int) -> Iterator[Decided]:
    """Move the patient's claim-level share from the lines' payments to their shares, starting with the first line.

    A patient's bill adds up the lines, so it would otherwise omit a deductible that applies to the whole claim.
    """
    for line in lines:
        part = max(min(share, line.paid or 0), 0)
        share -= part
        yield replace(line, paid=(line.paid or 0) - part, patient_pays=(line.patient_pays or 0) + part)


def _line_numbers(bill: Bill, entries: Sequence[x12.PaidLine]) -> list[int]:
    """Match each SVC to a billed line: by its control number (REF 6R), or else by its code, charge and date."""
    kept, left, found = kept_in(bill), list(bill.lines), []
    controls = {x12.reference(one.references, "6R"): one.number for one in kept.claim.lines} if kept else {}
    for entry in entries:
        control = x12.reference(entry.references, "6R")
        code = entry.billed_procedure[1] if len(entry.billed_procedure) > 1 else entry.code
        fitting = [
            one for one in left if control and controls.get(control, control) in (one.number, str(one.number))
        ]
        fitting = fitting or [one for one in left if code in values.bare(one.service)]
        if not fitting:
            raise NOT_BILLABLE(f"SVC01: the claim has no unanswered line with the code {code}")
        line = min(fitting, key=lambda one: _differences(bill, one, entry))
        left.remove(line)
        found.append(line.number)
    return found


def _differences(bill: Bill, line: Line, entry: x12.PaidLine) -> int:
    is_same_day = any(one.day == line.first_day for one in entry.dates)
    is_same_charge = entry.charge == values.major(line.net, bill.currency)
    return 3 - is_same_day - is_same_charge - (values.bare(line.modifiers) == entry.modifiers)


def _decided(number: int, entry: x12.PaidLine, currency: str) -> Decided:
    paid = values.minor(entry.paid, currency, "SVC03")
    share = _patient_share(entry.adjustments, currency)
    is_denied = (
        not paid and bool(entry.charge) and _SHARED_COSTS.isdisjoint(one.reason for one in entry.adjustments)
    )
    stated = x12.find(entry.amounts, "B6")
    allowed = 0 if is_denied else paid + share
    return Decided(
        number=number,
        submitted=values.minor(entry.charge, currency, "SVC02"),
        allowed=allowed if stated is None else values.minor(stated.value, currency, "AMT02"),
        paid=paid,
        patient_pays=share,
        denied=is_denied,
        reasons=bounded(
            [*_reasons(entry.adjustments), *(f"{values.REMARKS}|{one.code}" for one in entry.remarks)]
        ),
    )


def _reasons(adjustments: Iterable[x12.Adjustment]) -> list[str]:
    return [f"{values.ADJUSTMENT_REASONS}|{one.reason}" for one in adjustments]
