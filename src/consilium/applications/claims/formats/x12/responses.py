"""Build the acknowledgments of a file: the TA1, the 999 and the 277CA."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, datetime
from decimal import Decimal
from itertools import groupby
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from consilium.applications.claims.formats.x12.model.acknowledgments import (
    Acknowledgment,
    ElementError,
    InterchangeResult,
    SegmentError,
    TransactionResult,
)
from consilium.applications.claims.formats.x12.model.base import Segment, nest
from consilium.applications.claims.formats.x12.model.claims import BilledClaim, ClaimBatch
from consilium.applications.claims.formats.x12.model.envelopes import Group, Interchange, Problem, Transaction
from consilium.applications.claims.formats.x12.model.segments import (
    Amount,
    Header,
    Party,
    Period,
    Quantity,
    Reference,
    day_of,
    reference,
)
from consilium.applications.claims.formats.x12.model.status import ClaimStatus, Status, StatusLevel, Tracking
from consilium.applications.claims.formats.x12.reader import is_party_id
from consilium.applications.claims.formats.x12.syntax import Delimiters
from consilium.applications.claims.formats.x12.writer import assemble

CODES_MAX: Final = 5
MESSAGE_CHARS_MAX: Final = 264
CLAIM_ID_CHARS_MAX: Final = 35
ELEMENT_POSITION_MAX: Final = 99


def acknowledge(interchange: Interchange, control: int, now: datetime) -> bytes:
    """Return the response to an interchange.

    If its envelope is invalid, the response is a TA1 alone. Otherwise it has one 999 for each group, after a TA1 if
    ISA14 asks for one.
    """
    reply = interchange.envelope.reply(control)
    result = InterchangeResult(
        control=f"{interchange.envelope.control:09}"[-9:],
        date=interchange.date if day_of(f"20{interchange.date}") else f"{now:%y%m%d}",
        time=interchange.time if _is_time(interchange.time) else f"{now:%H%M}",
        verdict="R" if interchange.errors else "A",
        code=interchange.errors[0].code if interchange.errors else "000",
    )
    reply = replace(
        reply,
        sender=reply.sender if is_party_id(reply.sender) else "UNKNOWN",
        receiver=reply.receiver if is_party_id(reply.receiver) else "UNKNOWN",
        sender_type=_echo(reply.sender_type, 2, 2) or "ZZ",
        receiver_type=_echo(reply.receiver_type, 2, 2) or "ZZ",
    )
    bodies = [] if interchange.errors else [_group_result(group) for group in interchange.groups]
    return assemble(
        "999", bodies, reply, now, result if interchange.envelope.wants_ta1 or not bodies else None
    )


def _is_time(text: str) -> bool:
    return len(text) == 4 and text.isascii() and text.isdigit() and text[:2] < "24" and text[2:] < "60"


def _echo(text: str, shortest: int, longest: int) -> str:
    """Return a received value if it is safe to repeat in a response, and otherwise an empty string.

    A safe value is printable ASCII, contains none of the usual delimiters, and has an allowed length.
    """
    is_plain = (
        text.isascii() and text.isprintable() and not any(delimiter in text for delimiter in Delimiters())
    )
    return text if is_plain and shortest <= len(text) <= longest else ""


def _group_result(group: Group) -> Acknowledgment:
    received_count = len(group.transactions)
    accepted_count = 0 if group.errors else sum(not transaction.errors for transaction in group.transactions)
    declared_count = group.declared_transactions
    return Acknowledgment(
        function=_echo(group.function, 2, 2) or "ZZ",
        control=group.control,
        version=_echo(group.version, 1, 12) or "UNKNOWN",
        # An AK2 would call a transaction accepted although its group is rejected.
        results=tuple(
            _transaction_result(transaction)
            for transaction in group.transactions
            if transaction.errors or not group.errors
        ),
        verdict="R" if not accepted_count else "A" if accepted_count == received_count else "P",
        included=received_count if declared_count is None or declared_count > 999_999 else declared_count,
        received=received_count,
        accepted=accepted_count,
        codes=tuple(problem.code for problem in group.errors)[:CODES_MAX],
    )


def _transaction_result(transaction: Transaction) -> TransactionResult:
    segment_problems = [problem for problem in transaction.errors if problem.reported_in != "IK5"]
    codes = [problem.code for problem in transaction.errors if problem.reported_in == "IK5"] + (
        ["5"] if segment_problems else []
    )
    problems_by_segment = groupby(
        segment_problems, lambda problem: (problem.position, problem.segment, problem.reported_in)
    )
    return TransactionResult(
        type=_echo(transaction.type, 3, 3) or "000",
        control=_echo(transaction.control, 1, 9).zfill(4),
        version=_echo(transaction.version, 1, 35),
        errors=tuple(_segment_error(list(problems)) for _, problems in problems_by_segment),
        verdict="R" if transaction.errors else "A",
        codes=tuple(codes[:CODES_MAX]),
    )


def _segment_error(problems: list[Problem]) -> SegmentError:
    first_problem = problems[0]
    claim_id = _echo(first_problem.claim_id, 1, CLAIM_ID_CHARS_MAX)
    return SegmentError(
        segment=first_problem.segment,
        position=first_problem.position,
        code=first_problem.code if first_problem.reported_in == "IK3" else "8",
        elements=tuple(
            ElementError(
                element=min(problem.element, ELEMENT_POSITION_MAX),
                component=problem.component or None,
                code=problem.code,
                value=_echo(problem.value, 1, 99),
            )
            for problem in problems
            if problem.reported_in == "IK4"
        ),
        details=(Segment("CTX", (("CLM01", claim_id),)),) if claim_id else (),
    )


class ClaimOutcome(Struct, frozen=True):
    """Whether a claim was accepted for adjudication, with its status category, status code and entity code.

    If no codes are given, an accepted claim has the status A2:20, and a rejected claim A3:21.
    """

    accepted: bool
    category: str = ""
    code: str = ""
    entity: str = ""
    message: str = ""
    payer_claim_id: str = ""


_Result = tuple[BilledClaim, ClaimOutcome]


def claim_acknowledgment(
    batch: ClaimBatch, outcomes: Sequence[ClaimOutcome], reference: str, now: datetime
) -> ClaimStatus:
    """Return the 277CA for an accepted 837. There must be one outcome for each claim, in the order of the claims."""
    day, pairs = now.date(), list(zip(batch.claims(), outcomes, strict=True))
    source = StatusLevel(
        level="20",
        party=replace(_name(batch.receiver, "PR"), entity="2", id_type="PI"),
        tracking=(Tracking("1", reference, dates=(Period.of("050", day), Period.of("009", day))),),
    )
    providers = tuple(
        _provider_level(provider, list(group), reference, day)
        for provider, group in groupby(pairs, lambda pair: _provider(pair[0].provider))
    )
    receiver = StatusLevel(
        level="21",
        party=_name(batch.submitter, "41"),
        tracking=(_totals(Tracking("2", batch.header.reference), pairs, ("90", "AA"), day),),
        children=providers,
    )
    return ClaimStatus(header=Header.of("277CA", reference, now), levels=(nest(source, receiver),))


def _name(party: Party, role: str) -> Party:
    return Party(
        role=role,
        entity=party.entity,
        name=party.name,
        given=party.given,
        middle=party.middle,
        id_type=party.id_type,
        id=party.id,
    )


def _provider(provider: Party) -> Party:
    """Identify a provider by its NPI or, if it has none, by its tax id."""
    name = _name(provider, "85")
    tax_id = reference(provider.references, "EI") or reference(provider.references, "SY")
    return name if name.id else replace(name, id_type="FI", id=tax_id or "UNKNOWN")


def _provider_level(
    provider: Party, claim_outcomes: list[_Result], trace_number: str, day: date
) -> StatusLevel:
    totals = _totals(Tracking("1", trace_number), claim_outcomes, ("QA", "QC"), None)
    patients = tuple(_patient_level(*pair, day) for pair in claim_outcomes)
    return StatusLevel(level="19", party=provider, tracking=(totals,), children=patients)


def _totals(
    trace: Tracking, claim_outcomes: list[_Result], count_qualifiers: tuple[str, str], day: date | None
) -> Tracking:
    """Add up the accepted and the rejected claims. `count_qualifiers` holds the qualifiers of the two numbers."""
    quantities, amounts = [], []
    for accepted, count_code, amount_code in (
        (True, count_qualifiers[0], "YU"),
        (False, count_qualifiers[1], "YY"),
    ):
        if charges := [
            billed.claim.charge for billed, outcome in claim_outcomes if outcome.accepted == accepted
        ]:
            quantities.append(Quantity(count_code, Decimal(len(charges))))
            amounts.append(Amount(amount_code, sum(charges, Decimal(0))))
    total = sum((amount.value for amount in amounts), Decimal(0))
    status = Status(category="A1", code="19", entity="PR", day=day, action="WQ", charge=total)
    return replace(trace, statuses=(status,), quantities=tuple(quantities), amounts=tuple(amounts))


def _patient_level(billed: BilledClaim, outcome: ClaimOutcome, day: date) -> StatusLevel:
    claim = billed.claim
    status = Status(
        category=outcome.category or ("A2" if outcome.accepted else "A3"),
        code=outcome.code or ("20" if outcome.accepted else "21"),
        entity=outcome.entity,
        day=day,
        action="WQ" if outcome.accepted else "U",
        charge=claim.charge,
        message=_plain_message(outcome.message),
    )
    periods = [period for line in claim.lines if (period := claim.service_period(line))]
    days = [period_day for period in periods for period_day in (period.start, period.end) if period_day]
    first_day, last_day = min(days, default=None), max(days, default=None)
    references = (
        ("1K", outcome.payer_claim_id),
        ("D9", reference(claim.references, "D9")),
        ("BLT", claim.facility + claim.frequency if claim.facility_type == "A" else ""),
    )
    tracking = Tracking(
        "2",
        claim.id,
        statuses=(status,),
        references=tuple(Reference(*pair) for pair in references if pair[1]),
        dates=(Period.of("472", first_day, None if last_day == first_day else last_day),)
        if first_day
        else (),
    )
    patient = replace(
        _name(billed.patient, "QC"), entity="1", id_type="MI", id=billed.subscriber.id or "UNKNOWN"
    )
    return StatusLevel(level="PT", party=patient, tracking=(tracking,))


def _plain_message(message: str) -> str:
    """Remove delimiters from a status message and shorten it for STC12, so that the usual delimiters can be used."""
    text = "".join(
        " " if character in "*^~`" or not character.isprintable() else character
        for character in message.replace(":", " -")
    )
    return " ".join(text.split())[:MESSAGE_CHARS_MAX]
