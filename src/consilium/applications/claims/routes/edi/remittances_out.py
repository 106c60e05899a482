"""Write a payment, or the denial of a claim, as an 835 for the provider's own system."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date
from decimal import Decimal
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.x12_names import control_number
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.adjudication import patient_pays
from consilium.applications.claims.model.documents import Cover, Decided, Line, Names
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import KeptClaim, kept_in
from consilium.applications.claims.routes.edi.claims_out import claim_number, member_party
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.edi.remittances_in import DENIED, REVERSED, kept_payment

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
_SHARES: Final = {
    reasons.DEDUCTIBLE.name: "1",
    reasons.SHARE.name: "2",
    reasons.COPAY.name: "3",
    reasons.PARTLY_USED_UP.name: "119",
}
"""The claim adjustment reason codes (X12 code list 139) for a denial, and for the patient's share."""
_OTHER_DENIAL, _ABOVE_FEE, _ABOVE_CHARGE, _EARLIER_PAYER = "A1", "45", "94", "23"
_RANKS: Final = {"P": "1", "S": "2", "T": "3"}


class SettledClaim(NamedTuple):
    """A claim with its coverage and the minor units that a payment has for it. A recoupment is `back`."""

    claim: KnownClaim
    cover: Cover | None
    amount: int
    back: bool = False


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
    sources = [kept_in(one.claim.text.bill) for one in claims]
    entries = tuple(_paid_claim(*pair) for pair in zip(claims, sources, strict=True))
    unlisted = transfer.total - sum(one.amount for one in claims)
    stated = tuple(_stated_adjustments(transfer, claims))
    withheld = sum(values.minor(one.amount, transfer.currency, "PLB04") for one in stated)
    transfer = transfer._replace(total=transfer.total - withheld)
    advice = _header(transfer, claims, next(filter(None, sources), None), directory)
    adjustments = tuple(
        x12.ProviderAdjustment(
            provider_id=advice.payee.id,
            fiscal_year_end=date(transfer.day.year, 12, 31),
            reason=reason,
            reference=advice.trace.number,
            amount=values.major(amount, transfer.currency),
        )
        for reason, amount in (("CS", -unlisted), ("FB", min(transfer.total, 0)))
        if amount
    )
    groups = (x12.PaidGroup(claims=entries),) if entries else ()
    return replace(advice, groups=groups, provider_adjustments=(*stated, *adjustments))


def _stated_adjustments(
    transfer: Transfer, claims: Sequence[SettledClaim]
) -> Iterator[x12.ProviderAdjustment]:
    """Yield the provider-level adjustments of the payer's own 835 for this payment."""
    for one in claims:
        kept = None if one.back or one.claim.reply is None else kept_payment(one.claim.reply.reply)
        if kept is not None and kept.header.trace.number == transfer.number:
            yield from kept.header.provider_adjustments


def _header(
    transfer: Transfer, claims: Sequence[SettledClaim], source: KeptClaim | None, directory: Directory
) -> x12.Remittance:
    """Describe the payment and its parties. If the payer's own 835 decided a claim, it supplies the payer's details."""
    kept = (kept_payment(one.claim.reply.reply) for one in claims if one.claim.reply is not None)
    theirs = next((one.header for one in kept if one is not None), None)
    provider = directory.details(transfer.provider, source.party("85") if source else None, "name", "npi")
    payee = x12.Organisation(role="PE", name=provider.name, id_type="XX", id=provider.npi)
    if theirs is not None:
        payer, originator = theirs.payer, theirs.trace.originator
        method = "FWT" if theirs.method in ("ACH", "BOP", "FWT") else "CHK"  # ACH needs the account numbers.
    else:
        required = ("name", "tax_id", "street", "city", "state", "postal_code")
        own = directory.details(transfer.payer, source.party("PR") if source else None, *required)
        originator, method = f"1{own.tax_id}", own.payment_method
        payer = x12.Organisation(
            role="PR",
            name=own.name,
            street=(own.street,),
            city=own.city,
            state=own.state,
            postal_code=own.postal_code,
            contacts=(x12.Contact("BL", own.name, ("TE", own.phone) if own.phone else ()),),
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


def _paid_claim(settled: SettledClaim, source: KeptClaim | None) -> x12.PaidClaim:
    claim, bill = settled.claim, settled.claim.text.bill
    reply = None if claim.reply is None else claim.reply.reply
    amount = values.major(settled.amount, bill.currency)
    kept = None if reply is None else kept_payment(reply)
    if kept is not None and not settled.back and kept.claim.paid == amount:
        return kept.claim
    days = [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
    rank = source.policy.rank if source and source.policy else "PST"[min(len(claim.text.earlier), 2)]
    is_denied = reply is not None and reply.outcome != "granted"
    entry = x12.PaidClaim(
        id=source.claim.id if source else claim_number(claim),
        status=REVERSED if settled.back else DENIED if is_denied else _RANKS.get(rank, "3"),
        charge=values.major(-bill.total if settled.back else bill.total, bill.currency),
        paid=amount,
        payer_claim_id=control_number(bill, claim.id),
        parties=tuple(_people(settled, source)),
        dates=(x12.Day("232", min(days)), x12.Day("233", max(days))) if days else (),
    )
    answers = {one.number: one for one in reply.lines} if reply and not settled.back else {}
    if all(line.number in answers for line in bill.lines):
        entry = replace(
            entry, lines=tuple(_line(claim, one, answers[one.number], source) for one in bill.lines)
        )
    shares = [one.amount for line in entry.lines for one in line.adjustments if one.group == "PR"]
    rest = (sum(one.paid for one in entry.lines) if entry.lines else entry.charge) - amount
    why = () if reply is None else (*reply.reasons, *(name for one in reply.lines for name in one.reasons))
    reason = _reason(why, _DENIALS, _OTHER_DENIAL) if is_denied else _ABOVE_FEE
    adjustment = x12.Adjustment(
        *(("CO", reason) if rest > 0 or settled.back else ("OA", _ABOVE_CHARGE)), rest
    )
    return replace(
        entry, patient_pays=sum(shares, Decimal(0)) or None, adjustments=(adjustment,) if rest else ()
    )


def _people(settled: SettledClaim, source: KeptClaim | None) -> Iterator[x12.Name]:
    """Yield the patient, and the subscriber if that is another person."""
    subscriber = (source and source.party("IL")) or member_party(settled.claim.text.bill, settled.cover, "IL")
    dependent = source and source.party("QC")
    for role, one in (("QC", dependent), ("IL", subscriber)) if dependent else (("QC", subscriber),):
        yield x12.Name(
            role=role, entity=one.entity, name=one.name, given=one.given, id_type=one.id_type, id=one.id
        )


def _line(claim: KnownClaim, line: Line, answer: Decided, source: KeptClaim | None) -> x12.PaidLine:
    """Describe a line so that it balances: the charge less the adjustments is the payment."""
    bill, paid = claim.text.bill, answer.paid or 0
    share = min(patient_pays(bill, answer) or 0, line.net - paid)
    if answer.denied:
        reason = _reason(answer.reasons, _DENIALS, _OTHER_DENIAL)
        parts = [("PR", reason, share), ("CO", reason, line.net - paid - share)]
    else:
        earlier = max((answer.allowed or 0) - paid - share, 0) if claim.text.earlier else 0
        parts = [
            ("CO", _ABOVE_FEE, line.net - paid - share - earlier),
            ("OA", _EARLIER_PAYER, earlier),
            ("PR", _reason(answer.reasons, _SHARES, "2"), share),
        ]
    billed = next((one for one in source.claim.lines if one.number == line.number), None) if source else None
    control = str(line.number) if billed is None else x12.reference(billed.references, "6R")
    qualifier, code = values.procedure_of(line)
    first, last = line.first_day or line.last_day, line.last_day or line.first_day
    days = [("472", first)] if first == last else [("150", first), ("151", last)]
    return x12.PaidLine(
        code_type=qualifier,
        code=values.plain_text(code, 48),
        modifiers=values.bare(line.modifiers)[:4],
        charge=values.major(line.net, bill.currency),
        paid=values.major(paid, bill.currency),
        revenue_code=billed.revenue_code if billed and qualifier != "NU" else "",
        units=line.units if answer.units is None else answer.units,
        dates=tuple(x12.Day(name, day) for name, day in days if day is not None),
        adjustments=tuple(
            x12.Adjustment(group, why, values.major(units, bill.currency))
            for group, why, units in parts
            if units
        ),
        references=(x12.Reference("6R", control),) if control else (),
        amounts=(x12.Amount("B6", values.major(answer.allowed, bill.currency)),) if answer.allowed else (),
    )


def _reason(names: Names, known: dict[str, str], default: str) -> str:
    """Return the payer's own adjustment code, or else the code for the first reason that has one."""
    stated = [one.rpartition("|")[2] for one in names if one.startswith(f"{values.ADJUSTMENT_REASONS}|")]
    return next(iter([*stated, *(known[one] for one in names if one in known)]), default)
