"""Text and JSON output of claims, coverages and payments for billing staff. Patients' texts are in `explanations`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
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
from consilium.applications.claims.model.documents import Bill, Decided, Line, Reply
from consilium.applications.claims.model.reasons import SUSPECTED_DUPLICATE, UNCHECKED
from consilium.applications.claims.model.services import LineDetail
from consilium.applications.claims.model.totals import in_words, require_reply
from consilium.applications.claims.workflows.billing import called as called
from consilium.applications.claims.workflows.eligibility import Eligibility, Offer, sentence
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


def value(seen: ClaimStatus, time_ms: int) -> Json:
    """Return a claim as JSON fields. Amounts have all of their currency's decimal places."""
    claim, state = seen
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    sums = {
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
        "is_overdue": seen.is_overdue(time_ms),
        "answer_by_ms": None if state is None else state.appealed or state.answer_by,
        "currency": bill.currency,
        **{name: _written(units, bill.currency) for name, units in sums.items()},
        "authorisation": "" if reply is None else reply.number,
        "units_left": [] if state is None else units_left(state),
    }


def listed(found: Sequence[ClaimStatus], who: bytes, time_ms: int, unread: Mapping[bytes, Refused]) -> Answer:
    """Format an institution's claims, overdue ones first, followed by any that could not be read."""
    ordered = sorted(found, key=lambda one: not one.is_overdue(time_ms))
    rows = [
        (
            called(one.claim),
            patient_of(one.claim.text.bill),
            (one.claim.payer if one.claim.provider == who else one.claim.provider).hex(),
            summary(one, time_ms),
            one.claim.id.hex(),
        )
        for one in ordered
    ]
    late = sum(one.is_overdue(time_ms) for one in found)
    title = plural(len(rows), "claim") + (f", {late} overdue" if late else "")
    shown: list[RenderableType] = [_table(title, rows) if rows else WrappedSentence("No claims.")]
    if unread:
        why = [(one.hex(), f"{refusal.code}: {refusal.words}") for one, refusal in unread.items()]
        shown.append(table("Could not be read (retried on each run)", ("what", "why"), why))
    others = [
        {"id": one.hex(), "code": refusal.code, "detail": refusal.detail} for one, refusal in unread.items()
    ]
    return Answer({"claims": [value(one, time_ms) for one in ordered], "unread": others}, Group(*shown))


def _table(title: str, rows: Sequence[tuple[str, ...]]) -> RenderableType:
    return table(title, ("claim", "patient", "with", "status", "id"), rows)


def summary(seen: ClaimStatus, time_ms: int) -> str:
    """Summarise a claim's services and status in one line."""
    claim, state = seen
    if state is None:
        return "over"
    said = explanations.summary(
        claim.text.bill, state, None if claim.reply is None else claim.reply.reply, time_ms
    )
    if state.state == "pended" and claim.reply and SUSPECTED_DUPLICATE.name in claim.reply.reply.reasons:
        return f"{said}; held for review as a suspected duplicate"
    if state.state == "pended" and claim.reply and UNCHECKED.name in claim.reply.reply.reasons:
        return f"{said}; held for review because it could not be checked for duplicates"
    if state.use != "claim" and state.state == "granted":
        return f"{said}, {' and '.join(map(str, units_left(state))) or 'nothing'} left"
    return f"{said}; its payment is owed back to the payer" if state.owed else said


# --- one claim ------------------------------------------------------------------------------------------------------


def shown(
    seen: ClaimStatus,
    time_ms: int,
    appeal: str | None,
    by_plan: Reply | None,
    similar: Sequence[KnownClaim] = (),
) -> Answer:
    """Format a claim in full. A payer also sees the plan's adjudication of an undecided claim."""
    claim = seen.claim
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    answers = {one.number: one for one in reply.lines} if reply else {}
    lines = [
        _line(bill, line, answers.get(line.number)) | _detail(detail)
        for line, detail in zip(bill.lines, details_of(bill), strict=True)
    ]
    found = value(seen, time_ms) | {
        "lines": lines,
        "reasons": [explanations.explained(one) for one in (reply.reasons if reply else ())],
        "appeal": appeal,
        "by_plan": None if by_plan is None else _by_plan(by_plan),
        "fault": _fault(claim),
        "similar": [called(one) for one in similar],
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
                    one["service"],
                    *(f"site {site}" for site in one["sites"]),
                    *(f"by {who}" for who in one["performers"]),
                )
            ),
            one["day"] or "",
            one["billed"],
            one["accepted"] or "",
            one["granted"] or "",
            one["patient_pays"] or "",
            " ".join(one["reasons"]),
        )
        for one in lines
    ]
    columns = ("service", "day", "billed", "accepted", "payer pays", "patient pays", "why")
    said = [f"Claim {called(claim)}: {summary(seen, time_ms)}.", *_notes(found, seen)]
    return Answer(found, Group(table(title, columns, rows), *map(WrappedSentence, said)))


def _notes(found: Json, seen: ClaimStatus) -> Iterator[str]:
    yield from found["reasons"]
    if found["authorisation"]:
        yield f"The authorisation number is {found['authorisation']}."
    if found["appeal"]:
        yield f"The provider appeals: {one_line(found['appeal'])}"
    if found["by_plan"]:
        yield (
            f"Under the plan it is {found['by_plan']}: `consilium claims answer {called(seen.claim)} "
            "--by-plan`."
        )
    if found["similar"]:
        yield f"It may duplicate claim {', '.join(found['similar'])}."
    if found["fault"]:
        yield f"The response is inconsistent with itself or with the claim. {found['fault']}"
    if found["owed"]:
        yield "The payment for this claim is owed back to the payer."
    yield f"Its id on the ledger is {found['claim']}."


def _by_plan(reply: Reply) -> str:
    """Summarise the plan's adjudication: outcome, amount and reasons."""
    codes = (*reply.reasons, *(one for line in reply.lines for one in line.reasons))
    why = " ".join(dict.fromkeys(map(explanations.explained, codes)))
    pays = (
        ""
        if reply.paid is None or reply.outcome != "granted"
        else f", {in_words(reply.paid, reply.currency)}"
    )
    return f"{reply.outcome}{pays}{f' ({why})' if why else ''}"


def _line(bill: Bill, line: Line, answer: Decided | None) -> Json:
    day = day_of(bill, line)
    sums = {
        "billed": line.net,
        "accepted": None if answer is None else answer.allowed,
        "granted": None if answer is None else answer.paid,
        "patient_pays": None if answer is None else patient_pays(bill, answer),
    }
    return {
        "service": explanations.called(line),
        "codes": list(line.service),
        "day": None if day is None else day.isoformat(),
        "units": f"{line.units.normalize():f}",
        **{name: _written(units, bill.currency) for name, units in sums.items()},
        "denied": answer is not None and answer.denied,
        "reasons": [] if answer is None else [explanations.explained(one) for one in answer.reasons],
    }


def _detail(detail: LineDetail) -> Json:
    return {
        "sites": [one.rpartition("|")[2] for one in detail.sites],
        "performers": [one.rpartition("|")[2] for one in detail.performers],
    }


def _fault(claim: KnownClaim) -> str:
    """Describe any inconsistency in the payer's response, or return an empty string."""
    if claim.reply is None or claim.reply.reply.outcome in ("failed", "pended"):
        return ""
    try:
        require_reply(claim.text.bill, claim.reply.reply, [one.reply for one in claim.text.earlier])
    except Refused as refusal:
        return refusal.words
    return ""


# --- eligibility ------------------------------------------------------------------------------------------------------


def eligible(found: Eligibility) -> Answer:
    """Format an eligibility result with the estimated benefit for each service."""
    values = {
        "in_force": found.in_force,
        "day": None if found.day is None else found.day.isoformat(),
        "currency": found.currency,
        "services": [_offer(one, found.currency) for one in found.services],
        "errors": [one.rpartition("|")[2] for one in found.errors],
    }
    if not found.services:
        return Answer(values, sentence(found))
    columns = ("service", f"payer pays, {found.currency}", "patient pays", "note")
    return Answer(values, table(sentence(found), columns, [_offered(one, found) for one in found.services]))


def _offer(one: Offer, currency: str) -> Json:
    return {
        "service": one.called or (one.service or ("",))[0].rpartition("|")[2],
        "covered": one.covered,
        "authorisation": one.authorisation,
        "pays": _written(one.paid, currency),
        "patient_pays": _written(one.patient_pays, currency),
        "reasons": [explanations.explained(reason) for reason in one.reasons],
    }


def _offered(one: Offer, found: Eligibility) -> tuple[str, ...]:
    said = _offer(one, found.currency)
    note = ["Prior authorisation is required."] if one.authorisation else []
    pays = said["pays"] or "depends on the price"
    return said["service"], pays, said["patient_pays"] or "", " ".join([*note, *said["reasons"]])


# --- payments -------------------------------------------------------------------------------------------------------


def payment_value(paid: KnownPayment, claims: Mapping[bytes, KnownClaim]) -> Json:
    """Return a payment as JSON fields."""
    remittance = paid.text.remittance
    parts = [
        {
            "claim": None if one is None else one.hex(),
            "number": called(claims[one]) if one is not None and one in claims else "",
            "amount": _written(part.amount, remittance.currency),
        }
        for part, one in zip(remittance.parts, _padded(paid), strict=True)
    ]
    return {
        "payment": paid.id.hex(),
        "payer": paid.payer.hex(),
        "provider": paid.provider.hex(),
        "day": None if remittance.day is None else remittance.day.isoformat(),
        "currency": remittance.currency,
        "total": _written(remittance.total, remittance.currency),
        "parts": parts,
    }


def payment(paid: KnownPayment, claims: Mapping[bytes, KnownClaim]) -> Answer:
    """Format a payment with the claims that it settles."""
    found = payment_value(paid, claims)
    rows = [(one["number"] or one["claim"] or "", one["amount"]) for one in found["parts"]]
    title = f"{found['payer']} paid {found['provider']} {_sum(paid)} for"
    return Answer(
        found,
        Group(table(title, ("claim", "amount"), rows), WrappedSentence(f"Its id is {found['payment']}.")),
    )


def paid(payment: KnownPayment) -> str:
    """Summarise a payment in one line."""
    remittance, provider = payment.text.remittance, payment.provider.hex()
    what = f"for {plural(len(remittance.parts), 'claim')}: payment {payment.id.hex()}"
    if remittance.total < 0:
        return (
            f"{provider} owes you {in_words(-remittance.total, remittance.currency)} {what}. Request the "
            "refund"
        )
    return f"{_sum(payment)} to {provider} {what}"


def payments(found: Sequence[KnownPayment]) -> Answer:
    """Format a list of payments, oldest first."""
    rows = [
        (
            str(one.text.remittance.day or ""),
            one.payer.hex(),
            one.provider.hex(),
            _sum(one),
            len(one.text.remittance.parts),
            one.id.hex(),
        )
        for one in found
    ]
    columns = ("day", "from", "to", "amount", "claims", "payment")
    values = [payment_value(one, {}) for one in found]
    return Answer(values, table(plural(len(rows), "payment"), columns, rows) if rows else "No payments.")


def _sum(paid: KnownPayment) -> str:
    return in_words(paid.text.remittance.total, paid.text.remittance.currency)


def _padded(paid: KnownPayment) -> list[bytes | None]:
    """Return the claim id for each line of a remittance, with None for unknown claims."""
    missing = len(paid.text.remittance.parts) - len(paid.claims)
    return [*paid.claims, *[None] * missing] if missing >= 0 else [*paid.claims[:missing]]


def table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> RenderableType:
    """Build a table, sanitising the title and cells because other institutions wrote much of their text."""
    called = naming.current().readable(one_line(title))
    return output.table(called, columns, [[one_line(str(cell)) for cell in row] for row in rows])


class WrappedSentence:
    """A plain-text sentence to print with a table. It shows names in place of ids and wraps at word boundaries."""

    def __init__(self, text: str) -> None:
        self._text = naming.current().readable(one_line(text))

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Wrap the text to the console's width."""
        yield Text(folded(self._text, options.max_width))


# --- formatting -------------------------------------------------------------------------------------------------------


def day_of_ms(time_ms: int) -> str:
    """Return the UTC date of a timestamp in ISO 8601 format."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()


def _patient_pays(claim: KnownClaim) -> int | None:
    if claim.reply is None or claim.reply.reply.outcome not in ("denied", "granted"):
        return None
    parts = [patient_pays(claim.text.bill, one) for one in claim.reply.reply.lines]
    known = [one for one in parts if one is not None]
    return sum(known) if len(known) == len(parts) else None


def _written(units: int | None, currency: str) -> str | None:
    return None if units is None else money.written(units, money.digits_of(currency))
