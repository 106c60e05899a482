"""Text and JSON output of claims, coverages and payments for billing staff. Patients' texts are in `explanations`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any, NamedTuple

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.text import Text

from consilium.appkit import Answer, folded, naming, one_line, output, plural
from consilium.applications.claims.contract import Claim, units_left
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.formats.fhir_details import details_of
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.adjudication import day_of, patient_pays
from consilium.applications.claims.model.cost_sharing import CostShares, shares_of
from consilium.applications.claims.model.documents import ClaimDocument, Decided, Line, ResponseDocument
from consilium.applications.claims.model.reasons import (
    NO_PLACE,
    OUTSIDE_PAYER,
    SUSPECTED_DUPLICATE,
    UNCHECKED,
)
from consilium.applications.claims.model.services import LineDetail
from consilium.applications.claims.model.totals import in_words, require_reply
from consilium.applications.claims.workflows.billing import called as called
from consilium.applications.claims.workflows.eligibility import Eligibility, Offer, sentence
from consilium.applications.claims.workflows.previous_payers import earlier_replies, previous_payers
from consilium.formats import money
from consilium.ledger.api import Refused

Json = dict[str, Any]


class ClaimStatus(NamedTuple):
    """A claim with its ledger state. The state is None if the claim has been cleared from the ledger."""

    claim: KnownClaim
    state: Claim | None

    @property
    def waits(self) -> bool:
        """Whether the claim or an appeal awaits the payer's decision."""
        state = self.state
        return state is not None and (state.appealed is not None or state.state in ("open", "pended"))

    @property
    def is_used_up(self) -> bool:
        """Whether this is an approved prior authorisation with no units left."""
        state = self.state
        return (
            state is not None
            and state.use != "claim"
            and state.state == "granted"
            and not any(units_left(state))
        )

    def is_overdue(self, time_ms: int) -> bool:
        """Return whether the payer has missed its deadline for a decision."""
        return (
            self.waits and self.state is not None and time_ms >= (self.state.appealed or self.state.answer_by)
        )


def claim_json(status: ClaimStatus, time_ms: int) -> Json:
    """Return a claim as JSON fields. Amounts have all of their currency's decimal places."""
    claim, state = status
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    amounts = {
        "billed": bill.total,
        "accepted": None if reply is None else reply.allowed,
        "granted": None if reply is None else reply.paid,
        "patient_pays": _patient_pays(claim),
    }
    return {
        "claim": claim.id.hex(),
        "number": called(claim),
        "patient": patient_of(bill),
        "provider": claim.provider.hex(),
        "payer": claim.payer.hex(),
        "use": bill.use,
        "state": "over" if state is None else state.state,
        "appealed": state is not None and state.appealed is not None,
        "owed": state is not None and state.owed,
        "is_overdue": status.is_overdue(time_ms),
        "answer_by_ms": None if state is None else state.appealed or state.answer_by,
        "currency": bill.currency,
        **{name: _format_amount(units, bill.currency) for name, units in amounts.items()},
        "authorisation": "" if reply is None else reply.number,
        "units_left": [] if state is None else units_left(state),
    }


def list_answer(
    statuses: Sequence[ClaimStatus], institution: bytes, time_ms: int, read_errors: Mapping[bytes, Refused]
) -> Answer:
    """Format an institution's claims, overdue ones first, followed by any that could not be read."""
    sorted_statuses = sorted(statuses, key=lambda status: not status.is_overdue(time_ms))
    rows = [
        (
            called(status.claim),
            patient_of(status.claim.text.bill),
            (status.claim.payer if status.claim.provider == institution else status.claim.provider).hex(),
            summary(status, time_ms),
            status.claim.id.hex(),
        )
        for status in sorted_statuses
    ]
    overdue_count = sum(status.is_overdue(time_ms) for status in statuses)
    title = plural(len(rows), "claim") + (f", {overdue_count} overdue" if overdue_count else "")
    renderables: list[RenderableType] = [_table(title, rows) if rows else WrappedSentence("No claims.")]
    if read_errors:
        unread_rows = [
            (object_id.hex(), f"{refusal.code}: {refusal.words}")
            for object_id, refusal in read_errors.items()
        ]
        renderables.append(table("Could not be read (retried on each run)", ("what", "why"), unread_rows))
    unread_json = [
        {"id": object_id.hex(), "code": refusal.code, "detail": refusal.detail}
        for object_id, refusal in read_errors.items()
    ]
    return Answer(
        {"claims": [claim_json(status, time_ms) for status in sorted_statuses], "unread": unread_json},
        Group(*renderables),
    )


def _table(title: str, rows: Sequence[tuple[str, ...]]) -> RenderableType:
    return table(title, ("claim", "patient", "with", "status", "id"), rows)


def summary(status: ClaimStatus, time_ms: int) -> str:
    """Summarise a claim's services and status in one line."""
    claim, state = status
    if state is None:
        return "over"
    summary_text = explanations.summary(
        claim.text.bill, state, None if claim.reply is None else claim.reply.reply, time_ms
    )
    if state.state == "pended" and claim.reply and SUSPECTED_DUPLICATE.name in claim.reply.reply.reasons:
        return f"{summary_text}; held for review as a suspected duplicate"
    if state.state == "pended" and claim.reply and UNCHECKED.name in claim.reply.reply.reasons:
        return f"{summary_text}; held for review because it could not be checked for duplicates"
    if state.use != "claim" and state.state == "granted":
        return f"{summary_text}, {' and '.join(map(str, units_left(state))) or 'nothing'} left"
    return f"{summary_text}; its payment is owed back to the payer" if state.owed else summary_text


# --- one claim ------------------------------------------------------------------------------------------------------


def claim_answer(
    status: ClaimStatus,
    time_ms: int,
    appeal_reason: str | None,
    plan_reply: ResponseDocument | None,
    similar_claims: Sequence[KnownClaim] = (),
) -> Answer:
    """Format a claim in full. A payer also sees the plan's adjudication of an undecided claim."""
    claim = status.claim
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    decisions_by_number = {decision.number: decision for decision in reply.lines} if reply else {}
    lines = [
        _line_json(bill, line, decisions_by_number.get(line.number)) | _detail_json(detail)
        for line, detail in zip(bill.lines, details_of(bill), strict=True)
    ]
    claim_fields = claim_json(status, time_ms) | {
        "lines": lines,
        "reasons": [explanations.explained(reason) for reason in (reply.reasons if reply else ())],
        "appeal": appeal_reason,
        "by_plan": None if plan_reply is None else _plan_summary(plan_reply),
        "previous_payers": [
            {
                "name": payer.name,
                "paid": _format_amount(payer.paid, bill.currency),
                "left": _format_amount(payer.left, bill.currency),
                "is_signed": payer.is_signed,
            }
            for payer in previous_payers(claim.text)
        ],
        "fault": _inconsistency(claim),
        "similar": [called(similar_claim) for similar_claim in similar_claims],
    }
    provider, payer = claim.provider.hex(), claim.payer.hex()
    title = (
        f"{provider} bills {payer}"
        if bill.use == "claim"
        else f"{provider} requests prior authorisation from {payer}"
    )
    rows = [
        (
            ", ".join(
                (
                    line_fields["service"],
                    *(f"site {site}" for site in line_fields["sites"]),
                    *(f"by {performer}" for performer in line_fields["performers"]),
                )
            ),
            line_fields["day"] or "",
            line_fields["billed"],
            line_fields["accepted"] or "",
            line_fields["granted"] or "",
            line_fields["patient_pays"] or "",
            " ".join(line_fields["reasons"]),
        )
        for line_fields in lines
    ]
    columns = ("service", "day", "billed", "accepted", "payer pays", "patient pays", "why")
    sentences = [f"Claim {called(claim)}: {summary(status, time_ms)}.", *_notes(claim_fields, status)]
    return Answer(claim_fields, Group(table(title, columns, rows), *map(WrappedSentence, sentences)))


def _notes(claim_fields: Json, status: ClaimStatus) -> Iterator[str]:
    currency = claim_fields["currency"]
    for payer in claim_fields["previous_payers"]:
        name = (
            "A previous payer"
            if payer["is_signed"]
            else f"The provider reports that {one_line(payer['name'])}"
        )
        yield f"{name} paid {payer['paid']} {currency} and left {payer['left']} {currency}."
    for number, line_fields in enumerate(claim_fields["lines"], 1):
        parts = [
            f"{line_fields[name]} {name}" for name in CostShares._fields if Decimal(line_fields[name] or 0)
        ]
        if parts:
            yield f"The patient's share of line {number} includes {', '.join(parts)}."
    yield from claim_fields["reasons"]
    if claim_fields["authorisation"]:
        yield f"The authorisation number is {claim_fields['authorisation']}."
    if claim_fields["appeal"]:
        yield f"The provider appeals: {one_line(claim_fields['appeal'])}"
    if claim_fields["by_plan"]:
        yield f"Under the plan it is {claim_fields['by_plan']}: {_suggested_command(status, claim_fields['by_plan'])}."
    if claim_fields["similar"]:
        yield f"It may duplicate claim {', '.join(claim_fields['similar'])}."
    if claim_fields["fault"]:
        yield f"The response is inconsistent with itself or with the claim. {claim_fields['fault']}"
    if claim_fields["owed"]:
        yield "The payment for this claim is owed back to the payer."
    yield f"Its id on the ledger is {claim_fields['claim']}."


def _suggested_command(status: ClaimStatus, plan_summary: str) -> str:
    """Return the command that decides a claim, given the plan's decision after a review."""
    command = f"consilium claims answer {called(status.claim)}"
    if OUTSIDE_PAYER.says in plan_summary:
        return f"the claim does not state that payment, so ask the provider, or use `{command} --deny REASON`"
    is_held = status.claim.reply is not None and NO_PLACE.name in status.claim.reply.reply.reasons
    return f"`{command} --by-plan{' --reviewed' if is_held else ''}`"


def _plan_summary(reply: ResponseDocument) -> str:
    """Summarise the plan's adjudication: outcome, amount and reasons."""
    codes = (*reply.reasons, *(reason for line in reply.lines for reason in line.reasons))
    explanation = " ".join(dict.fromkeys(map(explanations.explained, codes)))
    amount_text = (
        ""
        if reply.paid is None or reply.outcome != "granted"
        else f", {in_words(reply.paid, reply.currency)}"
    )
    return f"{reply.outcome}{amount_text}{f' ({explanation})' if explanation else ''}"


def _line_json(bill: ClaimDocument, line: Line, decision: Decided | None) -> Json:
    day, shares = day_of(bill, line), None if decision is None else shares_of(decision)
    amounts = {
        "billed": line.net,
        "accepted": None if decision is None else decision.allowed,
        "granted": None if decision is None else decision.paid,
        "patient_pays": None if decision is None else patient_pays(bill, decision),
        **(dict.fromkeys(CostShares._fields) if shares is None else shares._asdict()),
    }
    return {
        "service": explanations.called(line),
        "codes": list(line.service),
        "day": None if day is None else day.isoformat(),
        "units": f"{line.units.normalize():f}",
        **{name: _format_amount(units, bill.currency) for name, units in amounts.items()},
        "denied": decision is not None and decision.denied,
        "reasons": []
        if decision is None
        else [explanations.explained(reason) for reason in decision.reasons],
    }


def _detail_json(detail: LineDetail) -> Json:
    return {
        "sites": [site.rpartition("|")[2] for site in detail.sites],
        "performers": [performer.rpartition("|")[2] for performer in detail.performers],
    }


def _inconsistency(claim: KnownClaim) -> str:
    """Describe any inconsistency in the payer's response, or return an empty string."""
    if claim.reply is None or claim.reply.reply.outcome in ("failed", "pended"):
        return ""
    try:
        require_reply(claim.text.bill, claim.reply.reply, earlier_replies(claim.text))
    except Refused as refusal:
        return refusal.words
    return ""


# --- eligibility ------------------------------------------------------------------------------------------------------


def eligible(eligibility: Eligibility) -> Answer:
    """Format an eligibility result with the estimated benefit for each service."""
    json_output = {
        "in_force": eligibility.in_force,
        "day": None if eligibility.day is None else eligibility.day.isoformat(),
        "currency": eligibility.currency,
        "services": [_offer_json(offer, eligibility.currency) for offer in eligibility.services],
        "errors": [error_code.rpartition("|")[2] for error_code in eligibility.errors],
    }
    if not eligibility.services:
        return Answer(json_output, sentence(eligibility))
    columns = ("service", f"payer pays, {eligibility.currency}", "patient pays", "note")
    return Answer(
        json_output,
        table(
            sentence(eligibility), columns, [_offer_row(offer, eligibility) for offer in eligibility.services]
        ),
    )


def _offer_json(offer: Offer, currency: str) -> Json:
    return {
        "service": offer.called or (offer.service or ("",))[0].rpartition("|")[2],
        "covered": offer.covered,
        "authorisation": offer.authorisation,
        "pays": _format_amount(offer.paid, currency),
        "patient_pays": _format_amount(offer.patient_pays, currency),
        "reasons": [explanations.explained(reason) for reason in offer.reasons],
    }


def _offer_row(offer: Offer, eligibility: Eligibility) -> tuple[str, ...]:
    offer_fields = _offer_json(offer, eligibility.currency)
    note = ["Prior authorisation is required."] if offer.authorisation else []
    payer_amount = offer_fields["pays"] or "depends on the price"
    return (
        offer_fields["service"],
        payer_amount,
        offer_fields["patient_pays"] or "",
        " ".join([*note, *offer_fields["reasons"]]),
    )


# --- payments -------------------------------------------------------------------------------------------------------


def payment_value(known_payment: KnownPayment, claims_by_id: Mapping[bytes, KnownClaim]) -> Json:
    """Return a payment as JSON fields."""
    remittance = known_payment.text.remittance
    parts = [
        {
            "claim": None if claim_id is None else claim_id.hex(),
            "number": called(claims_by_id[claim_id])
            if claim_id is not None and claim_id in claims_by_id
            else "",
            "amount": _format_amount(part.amount, remittance.currency),
        }
        for part, claim_id in zip(remittance.parts, _claim_ids_by_line(known_payment), strict=True)
    ]
    return {
        "payment": known_payment.id.hex(),
        "payer": known_payment.payer.hex(),
        "provider": known_payment.provider.hex(),
        "day": None if remittance.day is None else remittance.day.isoformat(),
        "currency": remittance.currency,
        "total": _format_amount(remittance.total, remittance.currency),
        "parts": parts,
    }


def payment(known_payment: KnownPayment, claims_by_id: Mapping[bytes, KnownClaim]) -> Answer:
    """Format a payment with the claims that it settles."""
    payment_fields = payment_value(known_payment, claims_by_id)
    rows = [(part["number"] or part["claim"] or "", part["amount"]) for part in payment_fields["parts"]]
    title = f"{payment_fields['payer']} paid {payment_fields['provider']} {_total_text(known_payment)} for"
    return Answer(
        payment_fields,
        Group(
            table(title, ("claim", "amount"), rows),
            WrappedSentence(f"Its id is {payment_fields['payment']}."),
        ),
    )


def payment_summary(payment: KnownPayment) -> str:
    """Summarise a payment in one line."""
    remittance, provider = payment.text.remittance, payment.provider.hex()
    description = f"for {plural(len(remittance.parts), 'claim')}: payment {payment.id.hex()}"
    if remittance.total < 0:
        return (
            f"{provider} owes you {in_words(-remittance.total, remittance.currency)} {description}. Request the "
            "refund"
        )
    return f"{_total_text(payment)} to {provider} {description}"


def payments(known_payments: Sequence[KnownPayment]) -> Answer:
    """Format a list of payments, oldest first."""
    rows = [
        (
            str(known_payment.text.remittance.day or ""),
            known_payment.payer.hex(),
            known_payment.provider.hex(),
            _total_text(known_payment),
            len(known_payment.text.remittance.parts),
            known_payment.id.hex(),
        )
        for known_payment in known_payments
    ]
    columns = ("day", "from", "to", "amount", "claims", "payment")
    json_output = [payment_value(known_payment, {}) for known_payment in known_payments]
    return Answer(json_output, table(plural(len(rows), "payment"), columns, rows) if rows else "No payments.")


def _total_text(known_payment: KnownPayment) -> str:
    return in_words(known_payment.text.remittance.total, known_payment.text.remittance.currency)


def _claim_ids_by_line(known_payment: KnownPayment) -> list[bytes | None]:
    """Return one claim id for each line of a remittance. A line whose claim is unknown gets None."""
    missing_count = len(known_payment.text.remittance.parts) - len(known_payment.claims)
    return (
        [*known_payment.claims, *[None] * missing_count]
        if missing_count >= 0
        else [*known_payment.claims[:missing_count]]
    )


def table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> RenderableType:
    """Build a table, sanitising the title and cells because other institutions wrote much of their text."""
    readable_title = naming.current().readable(one_line(title))
    return output.table(readable_title, columns, [[one_line(str(cell)) for cell in row] for row in rows])


class WrappedSentence:
    """A plain-text sentence to print with a table. It shows names in place of ids and wraps at word boundaries."""

    def __init__(self, text: str) -> None:
        self._text = naming.current().readable(one_line(text))

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Wrap the text to the console's width."""
        yield Text(folded(self._text, options.max_width))


# --- formatting -------------------------------------------------------------------------------------------------------


def _patient_pays(claim: KnownClaim) -> int | None:
    if claim.reply is None or claim.reply.reply.outcome not in ("denied", "granted"):
        return None
    line_shares = [patient_pays(claim.text.bill, decision) for decision in claim.reply.reply.lines]
    stated_shares = [share for share in line_shares if share is not None]
    return sum(stated_shares) if len(stated_shares) == len(line_shares) else None


def _format_amount(minor_units: int | None, currency: str) -> str | None:
    return None if minor_units is None else money.written(minor_units, money.digits_of(currency))
