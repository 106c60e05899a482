"""Explain a claim in plain language to a patient who may never have seen one.

    for paragraph in explain_claim(bill, state, reply, time_ms, provider="Hill Clinic", payer="North Health Plan"):
        print(paragraph)

`state` is the claim's ledger state and `reply` is the latest response. Missing amounts are never guessed: a
response from another system may not state what the patient pays.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, tzinfo
from typing import Final

from consilium.applications.claims.contract import Claim
from consilium.applications.claims.model.adjudication import day_of, patient_pays
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Decided,
    Line,
    Names,
    ResponseDocument,
)
from consilium.applications.claims.model.reasons import REASONS, RULE_SYSTEM
from consilium.formats import money

SERVICES_MAX: Final = 3
"""The maximum number of services that a one-line summary names."""
_MONTHS: Final = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
_PARTY: Final = re.compile(r"\b[Tt]he (payer|provider)\b")


def explain_claim(
    bill: ClaimDocument,
    state: Claim,
    reply: ResponseDocument | None,
    time_ms: int,
    *,
    provider: str,
    payer: str,
    zone: tzinfo = UTC,
) -> tuple[str, ...]:
    """Return paragraphs that explain what was billed, what the payer and the patient pay and why, and what happens
    next.

    `provider` and `payer` are display names, and `zone` is the patient's time zone.
    """
    return tuple(_Explanation(bill, state, reply, time_ms, provider, payer, zone).paragraphs())


def summary(
    bill: ClaimDocument, state: Claim, reply: ResponseDocument | None, time_ms: int, *, zone: tzinfo = UTC
) -> str:
    """Summarise a claim's services, total and status in one line."""
    services = list(dict.fromkeys(called(line) for line in bill.lines))
    more_text = f" and {len(services) - SERVICES_MAX} more" if len(services) > SERVICES_MAX else ""
    explanation = _Explanation(bill, state, reply, time_ms, "", "", zone)
    return (
        f"{', '.join(services[:SERVICES_MAX]) or 'no service'}{more_text}, {explanation.sum(bill.total)}: "
        f"{explanation.status_text()}"
    )


def called(line: Line) -> str:
    """Return a service's display name, or else its code."""
    return line.called or next((name.rpartition("|")[2] for name in line.service), "a service")


def explained(reason: str) -> str:
    """Explain a reason code in a sentence. A reason from another system is quoted unchanged."""
    if reason.startswith(f"{RULE_SYSTEM}|"):
        return f"The published rule is: {reason.partition('|')[2]}."
    known_reason = REASONS.get(reason)
    return (
        f"The reason given is: {reason.rpartition('|')[2].rstrip('.')}."
        if known_reason is None
        else known_reason.says
    )


def day_in_words(day: date) -> str:
    """Format a date as `2 March 2026`."""
    return f"{day.day} {_MONTHS[day.month - 1]} {day.year}"


@dataclass(frozen=True, slots=True)
class _Explanation:
    """Builds the explanation of one claim at a given time."""

    bill: ClaimDocument
    state: Claim
    reply: ResponseDocument | None
    time_ms: int
    provider: str
    payer: str
    zone: tzinfo

    def sum(self, minor_units: int) -> str:
        """Format minor units as `96.00 USD`."""
        return f"{money.written(minor_units, money.digits_of(self.bill.currency))} {self.bill.currency}"

    @property
    def is_request(self) -> bool:
        """Whether this is a prior authorisation request."""
        return self.state.use != "claim"

    def patient_pays(self) -> int | None:
        """Return the patient's total share, or None if the response does not determine it."""
        line_shares = (
            [patient_pays(self.bill, decision) for decision in self.reply.lines] if self.reply else []
        )
        stated_shares = [share for share in line_shares if share is not None]
        return sum(stated_shares) if line_shares and len(stated_shares) == len(line_shares) else None

    # --- in one line --------------------------------------------------------------------------------------------------

    def status_text(self) -> str:
        """Describe the claim's status in a few words."""
        match self.state.state:
            case "replaced" | "resent":
                return "replaced by another claim"
            case "voided":
                return "voided"
            case _ if self.state.appealed is not None:
                return f"appealed, {self._due(self.state.appealed)}"
            case "open" | "pended":
                return self._due(self.state.answer_by)
            case "denied":
                return "denied"
            case "failed":
                return "could not be processed"
            case "granted" if self.is_request:
                return "authorised"
            case claim_status:
                paid = None if self.reply is None else self.reply.paid
                patient_share = self.patient_pays()
                patient_text = (
                    "" if patient_share is None else f", {self.sum(patient_share)} for the patient to pay"
                )
                return f"{claim_status}{'' if paid is None else f' {self.sum(paid)}'}{patient_text}"

    def _due(self, deadline_ms: int) -> str:
        return f"answer {'overdue since' if self.time_ms >= deadline_ms else 'due by'} {self._moment(deadline_ms)}"

    def _moment(self, time_ms: int) -> str:
        """Format a date, with the time of day for an urgent request."""
        moment = datetime.fromtimestamp(time_ms / 1000, self.zone)
        return day_in_words(moment.date()) + (f", {moment:%H:%M %Z}" if self.state.use == "urgent" else "")

    # --- in full ------------------------------------------------------------------------------------------------------

    def paragraphs(self) -> Iterator[str]:
        """Yield the paragraphs that `explain_claim` returns."""
        yield self._introduction()
        is_closed = self.state.state in ("replaced", "resent", "voided")
        decisions_by_number = (
            {decision.number: decision for decision in self.reply.lines}
            if self.reply and not is_closed
            else {}
        )
        for line in self.bill.lines:
            yield self._line(line, decisions_by_number.get(line.number))
        yield from self._outcome()
        if self.state.appealed is not None:
            yield f"{self.provider} disagrees with this answer, and has appealed. {self._deadline(self.state.appealed)}"
        if self.state.owed:
            yield f"{self.payer} gets back what it paid for this claim."

    def _introduction(self) -> str:
        total = self.sum(self.bill.total)
        if self.is_request:
            return (
                f"{self.provider} asked {self.payer} to agree to a treatment before you have it. It would cost "
                f"{total}. That is called asking for an authorisation."
            )
        return (
            f"{self.provider} asked {self.payer} to pay {total} for your treatment. That is called a claim."
        )

    def _line(self, line: Line, decision: Decided | None) -> str:
        """Describe a service and the payer's decision on it."""
        day = day_of(self.bill, line)
        date_text = "" if day is None else f" on {day_in_words(day)}"
        sentences = [f"{called(line)}{date_text}: {self.sum(line.net)}."]
        if decision is not None:
            patient_share = patient_pays(self.bill, decision)
            sentences += [*self._payer_part(line, decision), *self._reason_texts(decision.reasons)]
            if patient_share is not None and not (decision.denied and self.is_request):
                sentences.append(f"You pay {self.sum(patient_share) if patient_share else 'nothing'}.")
            sentences += self._remedies(decision.reasons)
        return " ".join(sentences)

    def _payer_part(self, line: Line, decision: Decided) -> Iterator[str]:
        if decision.denied:
            yield f"{self.payer} does not {'agree to' if self.is_request else 'pay for'} this."
            return
        if self.is_request and decision.units is not None and decision.units < line.units:
            yield f"{self.payer} agrees to {decision.units.normalize():f} of {line.units.normalize():f}."
        if decision.paid is not None:
            yield f"{self.payer} pays {self.sum(decision.paid) if decision.paid else 'nothing'}."

    def _reason_texts(self, reason_codes: Names) -> list[str]:
        return [self._with_party_names(explained(reason_code)) for reason_code in reason_codes]

    def _remedies(self, reason_codes: Names) -> list[str]:
        """Return the advice for each reason that has any."""
        return [
            self._with_party_names(REASONS[reason_code].remedy)
            for reason_code in reason_codes
            if reason_code in REASONS and REASONS[reason_code].remedy
        ]

    def _with_party_names(self, text: str) -> str:
        """Replace "the payer" and "the provider" in a sentence with their names."""
        names = {"payer": self.payer, "provider": self.provider}
        return _PARTY.sub(lambda party_match: names[party_match[1]], text)

    def _outcome(self) -> Iterator[str]:
        payer, provider = self.payer, self.provider
        match self.state.state:
            case "replaced" | "resent":
                yield f"{provider} has sent another claim in place of this one, which no longer counts."
            case "voided":
                yield f"{provider} has cancelled this claim. There is nothing to pay for it."
            case "open":
                yield self._deadline(self.state.answer_by)
            case "pended":
                yield " ".join(
                    [
                        f"{payer} has not decided yet.",
                        *self._claim_level_reasons(),
                        self._deadline(self.state.answer_by),
                    ]
                )
            case "failed":
                yield " ".join([f"{payer} could not process this.", *self._claim_level_reasons()])
                yield f"{provider} can correct it and send it again."
            case _ if self.reply is not None:
                yield self._decision_text(self.reply)
                if self.state.appealed is None and (
                    self.state.state == "denied" or any(decision.denied for decision in self.reply.lines)
                ):
                    appeal_deadline = self._moment(self.state.until_ms)
                    yield (
                        f"If you think that {payer} is wrong, ask {provider} to appeal. "
                        f"It can do so until {appeal_deadline}."
                    )

    def _deadline(self, deadline_ms: int) -> str:
        if self.time_ms < deadline_ms:
            return f"{self.payer} has to answer by {self._moment(deadline_ms)}."
        return f"{self.payer} had to answer by {self._moment(deadline_ms)}, and has not. You can ask it why."

    def _claim_level_reasons(self) -> list[str]:
        """Return the explanations of the reasons that apply to the whole claim."""
        reason_codes = () if self.reply is None else self.reply.reasons
        return [*self._reason_texts(reason_codes), *self._remedies(reason_codes)]

    def _decision_text(self, reply: ResponseDocument) -> str:
        """Describe the overall decision."""
        if not self.is_request:
            return " ".join([*self._claim_level_reasons(), *self._totals(reply)])
        if self.state.state == "denied":
            return " ".join([f"{self.payer} does not agree.", *self._claim_level_reasons()])
        return " ".join([f"{self.payer} agrees.", *self._claim_level_reasons(), *self._validity(reply)])

    def _totals(self, reply: ResponseDocument) -> Iterator[str]:
        if reply.paid:
            verb = "has paid" if self.state.state == "paid" else "will pay"
            yield f"{self.payer} {verb} {self.provider} {self.sum(reply.paid)}."
        patient_share = self.patient_pays()
        if patient_share is None:
            yield f"The answer does not say what is left for you to pay: ask {self.provider}."
        elif patient_share:
            yield (
                f"You pay {self.provider} {self.sum(patient_share)} in total, less anything that you or another "
                "insurer have already paid."
            )
        else:
            yield "You pay nothing."

    def _validity(self, reply: ResponseDocument) -> Iterator[str]:
        if reply.number:
            yield f"The authorisation number is {reply.number}."
        if reply.first_day is not None:
            yield f"You can have the treatment from {day_in_words(reply.first_day)}."
        if reply.last_day is not None:
            yield f"The last day for it is {day_in_words(reply.last_day)}."
