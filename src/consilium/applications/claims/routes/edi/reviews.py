"""Submit the requests of a 278 as prior authorisations, and answer with their current decisions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, datetime
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim, KnownCover, QueuedClaim
from consilium.applications.claims.errors import NOT_BILLABLE
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.documents import Decided, Names, ResponseDocument
from consilium.applications.claims.model.explanations import explained
from consilium.applications.claims.routes.edi import claim_documents as documents, values
from consilium.applications.claims.routes.edi.claims_in import IMMEDIATE_MAX, Action, enqueue, submit_now
from consilium.applications.claims.routes.edi.eligibility import member_rejection
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.workflows import intake
from consilium.applications.claims.workflows.members import Member, card_on
from consilium.formats import Json, coded, encode_document as encoded, lean, strict
from consilium.ledger.api import Refused, refused_by_others

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables

Path = tuple[x12.ReviewLevel, ...]
Result = ClaimStatus | Refused | None
"""The outcome of one patient event in a 278: the status of its prior authorisation request, the error that rejected it,
or None if it is still queued.
"""

_ACTIONS: Final[dict[str, Action]] = {
    "": "new",
    "I": "new",
    "R": "new",
    "4": "new",
    "S": "replace",
    "3": "void",
}
"""The meaning of each certification type (UM02) that is supported."""
_DATES: Final = ("472", "AAH", "435")
_PENDING: Final = x12.Decision(action="A4", reasons=("0W",))
_DENIALS: Final = {reasons.NOT_COVERED.name: "0M", reasons.USED_UP.name: "0L", reasons.TOO_SOON.name: "0L"}
_ERRORS: Final = {"claims.not_covered": "57", "claims.unknown_claim": "AA", "claims.replaced_before": "AA"}
"""Maps error codes to X12 reject reasons (AAA03). 57 means an invalid date of service, and AA means an unknown
authorisation. Every other error gets 33.
"""


async def answer_review(
    exchange: Exchange, request: x12.Review, now: datetime, *, is_test: bool
) -> x12.Review:
    """Submit each patient event of a 278 as a prior authorisation request, and return a 278 with their statuses.

    An event that was already submitted is not submitted again.
    """
    members_by_event = {path: _member(path) for path in x12.walk(request.levels) if path[-1].level == "EV"}
    cards = await exchange.cards(list(members_by_event.values()))
    response_levels: dict[Path, x12.ReviewLevel] = {}
    queued_claims: dict[Path, QueuedClaim] = {}
    for path, member in members_by_event.items():
        member_cards = cards[member]
        if isinstance(member_cards, Refused):
            response_levels[path[:-1]] = _with_rejection(
                path[-2], member_rejection(member_cards, is_dependent=member.is_dependent)
            )
            continue
        try:
            queued_claims[path] = _to_queued_claim(
                request.header, path, member, member_cards, is_test=is_test
            )
            exchange.disclosed.add(member_cards[0].text.person)
        except Refused as refusal:
            response_levels |= _answers(path, refusal)
    for path, result in zip(
        queued_claims, await _submit(exchange, list(queued_claims.values())), strict=True
    ):
        response_levels |= _answers(path, result)
    levels = x12.rewrite(request.levels, lambda path: _echo(response_levels.get(path, path[-1])))
    return x12.Review(header=x12.Header.of("278 response", request.header.reference, now), levels=levels)


# --- requests ---------------------------------------------------------------------------------------------------------


def _party(path: Path, level: str) -> x12.Party | None:
    party_level = x12.level_in(path, level)
    return party_level.parties[0] if party_level and party_level.parties else None


def _member(path: Path) -> Member:
    return values.member_of(
        _party(path, "22") or x12.Party(role="IL"), _party(path, "23"), _party(path, "20")
    )


def _to_queued_claim(
    header: x12.Header, path: Path, member: Member, cards: Sequence[KnownCover], *, is_test: bool
) -> QueuedClaim:
    """Convert a patient event to a queue entry. Raises Refused `claims.*`, `money.*`."""
    event = path[-1]
    request = event.request or x12.Request(category="")
    action = "void" if header.purpose == "01" else _ACTIONS.get(request.certification)
    if action is None:
        raise NOT_BILLABLE(f"UM02: the certification type {request.certification} is not supported")
    encoded_event = msgspec.json.encode(
        [*(replace(level, children=()) for level in path[:-1]), event, action]
    )
    control_number = documents.control_of(encoded_event)
    trace_number = event.traces[0].number if event.traces else header.reference or control_number
    period = x12.find((*event.dates, *(day for child in event.children for day in child.dates)), *_DATES)
    card = card_on(cards, header.day if period is None else period.start)
    document = _document(path, encoded_event, trace_number, card, header.day)
    with strict.collect():
        read_bills(document)
    if is_test:
        raise NOT_BILLABLE("ISA15: the request passed the checks, but test data is not sent to the payer")
    earlier_number = x12.reference(event.references, "BB") or x12.reference(event.references, "NT")
    return QueuedClaim(
        control_number, card.view.look, trace_number, member.name, action, earlier_number, document
    )


def _document(path: Path, encoded_event: bytes, trace_number: str, card: KnownCover, created: date) -> bytes:
    event, patient = path[-1], _party(path, "23") or _party(path, "22")
    request = event.request or x12.Request(category="")
    resource = {
        **documents.common_elements(trace_number, documents.control_of(encoded_event), patient, created),
        "type": coded(f"{HL7}claim-type", "institutional" if request.category == "AR" else "professional"),
        "use": "preauthorization",
        "priority": coded(f"{HL7}processpriority", "stat" if request.urgency in ("03", "U") else "normal"),
        "insurer": documents.payer_reference(_party(path, "20")),
        "provider": documents.provider_reference(_party(path, "21")),
        "supportingInfo": [documents.attachment("278", encoded_event)],
        "diagnosis": documents.diagnoses(event.codes),
        "insurance": [documents.insurance(card, ())],
        "item": [
            _item(sequence, level, event) for sequence, level in enumerate(event.children or (event,), 1)
        ],
    }
    return encoded(lean(resource))


def _item(sequence: int, level: x12.ReviewLevel, event: x12.ReviewLevel) -> Json:
    """Build the item for a service, or for an event that names only a type of service."""
    period = x12.find((*level.dates, *event.dates), *_DATES)
    item: Json = {"sequence": sequence, **documents.service_dates(period)}
    service = level.service
    if service is not None:
        item |= documents.service_elements(service, period, "USD")
    if service is None or not (service.code or service.revenue_code):
        service_types = [
            review_level.request.service
            for review_level in (level, event)
            if review_level.request and review_level.request.service
        ]
        if not service_types:
            raise NOT_BILLABLE("UM03: the request names neither a procedure nor a type of service")
        item["productOrService"] = coded(values.SERVICE_TYPES, service_types[0])
    if not item.get("quantity") and level.delivery is not None:
        item["quantity"] = {"value": level.delivery.quantity}
    return item


async def _submit(exchange: Exchange, claims: Sequence[QueuedClaim]) -> list[Result]:
    office, provider_id = exchange.office, exchange.office.session.identity

    def on_ledger(tables: ClaimsTables, claim: QueuedClaim) -> KnownClaim | None:
        if claim.action != "void":
            return intake.submitted(tables, claim.control, provider_id)
        card_codes, numbered_claims = (
            tables.card_codes_of(claim.look),
            intake.claims_numbered(tables, claim.earlier or claim.number),
        )
        return next(
            (
                known_claim
                for known_claim in numbered_claims
                if known_claim.look in card_codes and known_claim.text.bill.use != "claim"
            ),
            None,
        )

    new_claims = await office.book.query(
        lambda tables: [
            claim for claim in claims if intake.submitted(tables, claim.control, provider_id) is None
        ]
    )
    await enqueue(exchange, new_claims)
    card_codes = [claim.look for claim in new_claims] if len(new_claims) <= IMMEDIATE_MAX else []
    unsubmitted = await submit_now(exchange, card_codes, [claim.control for claim in new_claims])
    ledger_claims = await office.book.query(lambda tables: [on_ledger(tables, claim) for claim in claims])
    statuses_by_id = {
        status.claim.id: status
        for status in await office.load_statuses(
            [ledger_claim.id for ledger_claim in ledger_claims if ledger_claim]
        )
    }
    results: list[Result] = []
    for claim, ledger_claim in zip(claims, ledger_claims, strict=True):
        if (queue_entry := unsubmitted.get(claim.control)) is not None:
            results.append(None if queue_entry.error is None else refused_by_others(*queue_entry.error))
        else:
            results.append(None if ledger_claim is None else statuses_by_id.get(ledger_claim.id))
    return results


# --- responses --------------------------------------------------------------------------------------------------------


def _echo(level: x12.ReviewLevel) -> x12.ReviewLevel:
    return replace(level, traces=tuple(replace(trace, type="2") for trace in level.traces))


def _with_rejection(level: x12.ReviewLevel, rejection: x12.Rejection) -> x12.ReviewLevel:
    return replace(level, parties=tuple(replace(party, rejections=(rejection,)) for party in level.parties))


def _answers(path: Path, result: Result) -> dict[Path, x12.ReviewLevel]:
    """Return the hierarchical levels (HL) of the 278 response for one patient event and its services."""
    event = replace(path[-1], messages=())
    if isinstance(result, Refused):
        rejection = x12.Rejection("N", _ERRORS.get(result.code, "33"), "C")
        return {path: replace(event, rejections=(rejection,), messages=_messages([result.words]))}
    if result is None:
        return {path: replace(event, decision=_PENDING)}
    claim, state = result
    event = replace(event, references=(x12.Reference("NT", claim.id.hex()),))
    if state is not None and state.state in ("replaced", "resent", "voided"):
        return {path: replace(event, decision=x12.Decision(action="C"))}
    if claim.reply is None or result.waits:
        return {path: replace(event, decision=_PENDING)}
    reply = claim.reply.reply
    authorisation_number, decisions_by_line = (
        reply.number or claim.id.hex(),
        {line.number: line for line in reply.lines},
    )
    denial_reasons = (
        *reply.reasons,
        *(reason for line in reply.lines if line.denied for reason in line.reasons),
    )
    if reply.outcome != "granted":
        return {
            path: replace(
                event, decision=_denial(denial_reasons), messages=_messages(map(explained, denial_reasons))
            )
        }
    is_partial = any(line.denied for line in reply.lines)
    is_modified = any(line.units is not None for line in reply.lines)
    action = "A2" if is_partial else "A6" if is_modified else "A1"
    event = (
        event
        if event.children
        else _with_decision(event, decisions_by_line.get(1), reply, authorisation_number)
    )
    rules = _messages(explained(name) for name in reply.reasons if name.startswith(reasons.RULE_SYSTEM))
    decision = x12.Decision(action=action, number=authorisation_number)
    response_levels = {
        path: replace(event, decision=decision, references=(), messages=event.messages or rules)
    }
    for line_number, service in enumerate(path[-1].children, 1):
        response_levels[(*path, service)] = _with_decision(
            service, decisions_by_line.get(line_number), reply, authorisation_number
        )
    return response_levels


def _with_decision(
    level: x12.ReviewLevel, line_decision: Decided | None, reply: ResponseDocument, authorisation_number: str
) -> x12.ReviewLevel:
    """Add the decision on one service of an approved request, with its units and its period of validity."""
    line_decision = line_decision or Decided(number=0)
    if line_decision.denied:
        return replace(
            level,
            decision=_denial(line_decision.reasons),
            messages=_messages(map(explained, line_decision.reasons)),
        )
    if line_decision.units is not None and level.service is not None:
        level = replace(
            level, service=replace(level.service, units=line_decision.units, unit=level.service.unit or "UN")
        )
    if line_decision.units is not None and (level.delivery is not None or level.service is None):
        delivery = level.delivery or x12.Delivery(quantity_type="FL")
        level = replace(level, delivery=replace(delivery, quantity=line_decision.units))
    first_day, last_day = line_decision.first_day or reply.first_day, line_decision.last_day or reply.last_day
    dates = [
        x12.Period.of(code, day) for code, day in (("036", last_day), ("007", first_day)) if day is not None
    ]
    decision = x12.Decision(
        action="A1" if line_decision.units is None else "A6",
        number=line_decision.authorisation or authorisation_number,
    )
    return replace(level, decision=decision, dates=(*level.dates, *dates))


def _denial(reason_names: Names) -> x12.Decision:
    return x12.Decision(
        action="A3", reasons=(next((_DENIALS[name] for name in reason_names if name in _DENIALS), "0C"),)
    )


def _messages(texts: Iterable[str]) -> tuple[x12.Message, ...]:
    text = values.plain_text(" ".join(dict.fromkeys(texts)))
    return (x12.Message(text),) if text else ()
