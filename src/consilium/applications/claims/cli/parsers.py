"""Build FHIR Coverage, Claim and eligibility resources from command-line options.

The same input always produces the same document and number, so a repeated command is recognised as a duplicate.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from typing import Any, Final, NamedTuple

from consilium.applications.claims.contract import Use
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.errors import NOTHING_ASKED
from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.formats.fhir import read_bills, read_covers
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model.adjudication import Plan, listed_price
from consilium.applications.claims.model.documents import (
    WORD_CHARS_MAX,
    Bill,
    Cover,
    Decided,
    Line,
    Names,
    Reply,
)
from consilium.applications.claims.workflows.eligibility import Question, read_questions
from consilium.contracts.api import NAME_CHARS_MAX
from consilium.formats import Json, encode_document as encoded, lean, money, parts, typed_dates
from consilium.ledger.api import Refused, Tag

PERSON: Final = "urn:consilium:person"
COVERAGE: Final = "urn:consilium:coverage"
CLAIM: Final = "urn:consilium:claim"
NUMBER_CHARS: Final = 10

_OF_ONE_PAYER: Final = frozenset(
    {"id", "identifier", "insurer", "insurance", "meta", "patient", "related", "text"}
)
"""The elements of a Claim that are specific to one payer and are not copied to the next payer's claim."""
_NUMBER: Final = Tag("consilium/claims/typed-number/1")
_ID: Final = re.compile(r"[0-9a-f]{32}")
_UNITS: Final = re.compile(r"[0-9]{1,6}(?:\.[0-9]{1,3})?")


class TypedService(NamedTuple):
    """A service entered on the command line. `asked` is the charge, or None to use the plan's price."""

    code: str
    units: Decimal
    first_day: date
    asked: str | None


def units(text: str) -> Decimal:
    """Parse a positive quantity of a service. Raises Refused `cli.bad_value`."""
    if not _UNITS.fullmatch(text.strip()) or not Decimal(text):
        raise Refused("cli.bad_value", f"{text[:40]!r}: give a positive quantity such as 1, 6 or 0.5")
    return Decimal(text)


def day(text: str) -> date:
    """Parse a calendar date. Raises Refused `cli.bad_value`."""
    try:
        return typed_dates.parse_day(text)
    except ValueError as error:
        raise Refused("cli.bad_value", str(error)) from None


def document_name(title: str) -> str:
    """Convert a plan's title to a valid name for a published document."""
    return re.sub(r"[^a-z0-9]+", "-", title.casefold()).strip("-")[:NAME_CHARS_MAX] or "plan"


def person_in(cover: Cover) -> bytes | None:
    """Return the patient's network id from a coverage, or None if the coverage has none."""
    found = [one.rpartition("|")[2] for one in cover.patient if one.startswith(f"{PERSON}|")]
    return bytes.fromhex(found[0]) if found and _ID.fullmatch(found[0]) else None


def coverage(payer: bytes, person: bytes, name: str, first_day: date | None, last_day: date | None) -> Cover:
    """Build the Coverage for a patient. Its identifier is derived from the payer and the patient."""
    said = {
        "resourceType": "Coverage",
        "identifier": [{"system": COVERAGE, "value": _number((payer, person))}],
        "status": "active",
        "beneficiary": {"identifier": {"system": PERSON, "value": person.hex()}, "display": name},
        "payor": [institution_reference(payer)],
        "period": write.period(first_day, last_day),
    }
    (cover,) = read_covers(encoded(lean(said)))
    return cover


def claim(
    provider: bytes,
    cover: KnownCover,
    plan: Plan | None,
    service: TypedService,
    *,
    today: date,
    use: Use = "claim",
    number: str | None = None,
    authorisation: str | None = None,
) -> Bill:
    """Build a claim or a prior authorisation request for one service.

    Raises Refused `cli.bad_value`, `money.*`, `claims.nothing_asked`.
    """
    name, called = _service(service.code, plan)
    currency, net = _sum(service, name, plan)
    about = (cover.view.look, name, service.first_day, service.units, net, use)
    insurance = {
        "sequence": 1,
        "focal": True,
        "coverage": write.reference(cover.text.cover.names),
        "preAuthRef": [authorisation or ""],
    }
    item = {
        "sequence": 1,
        "productOrService": write.service((name,), called),
        "servicedDate": service.first_day.isoformat(),
        "quantity": {"value": service.units},
        "net": write.amount(net, currency),
    }
    asked = {
        "use": "claim" if use == "claim" else "preauthorization",
        "priority": {"coding": [{"code": "stat" if use == "urgent" else "normal"}]},
        "created": today.isoformat(),
        "provider": institution_reference(provider),
        "item": [item],
    }
    return _bill(asked, cover, [insurance], number or _number(about))


def question(
    cover: KnownCover, plan: Plan | None, services: Sequence[str], first_day: date | None, today: date
) -> Question:
    """Build an eligibility request for a patient and some services. Raises Refused `cli.bad_value`."""
    named = [_service(one, plan) for one in services]
    said = {
        "resourceType": "CoverageEligibilityRequest",
        "status": "active",
        "purpose": ["benefits"],
        "patient": write.reference(cover.text.cover.patient),
        "servicedDate": None if first_day is None else first_day.isoformat(),
        "created": today.isoformat(),
        "insurance": [{"focal": True, "coverage": write.reference(cover.text.cover.names)}],
        "item": [{"productOrService": write.service((name,), called)} for name, called in named],
    }
    (found,) = read_questions(encoded(lean(said)))
    return found


def next_payer_claim(before: KnownClaim, cover: KnownCover, today: date, number: str | None = None) -> Bill:
    """Build the claim to the next payer for the same services, referring to the earlier payers' responses.

    Raises Refused `claims.nothing_asked`.
    """
    said = original(before.text.bill)
    if not said or before.reply is None:
        raise NOTHING_ASKED("the previous payer has not responded")
    earlier = [{**one, "focal": False} for one in parts(said.get("insurance"))]
    for one in earlier:
        one.setdefault("claimResponse", write.reference(before.reply.reply.names))
    last = {"sequence": len(earlier) + 1, "focal": True, "coverage": write.reference(cover.text.cover.names)}
    kept = {name: one for name, one in said.items() if name not in _OF_ONE_PAYER}
    about = (before.id, cover.view.look)
    return _bill({**kept, "created": today.isoformat()}, cover, [*earlier, last], number or _number(about))


def reply(claim: KnownClaim, denied: str | None, today: date) -> Reply:
    """Build a response that approves the claim in full, or that denies it for the reason `denied`."""
    bill = claim.text.bill
    before = {one.number: one for answer in claim.text.earlier for one in answer.reply.lines}
    lines = tuple(_decided(line, before.get(line.number), denied) for line in bill.lines)
    paid = sum(one.paid or 0 for one in lines)
    return Reply(
        document=b"",
        names=(),
        claim=bill.names,
        patient=bill.patient,
        payer=bill.payer,
        written=today,
        outcome="granted" if denied is None else "denied",
        use=bill.use,
        currency=bill.currency,
        lines=lines,
        submitted=bill.total,
        allowed=sum(one.allowed or 0 for one in lines),
        paid=paid,
        payment=paid if bill.use == "claim" else None,
        number="" if bill.use == "claim" or denied is not None else claim.id.hex()[:NUMBER_CHARS].upper(),
    )


# --- internals --------------------------------------------------------------------------------------------------------


def _decided(line: Line, before: Decided | None, denied: str | None) -> Decided:
    if denied is not None:
        reasons = (f"|{denied}"[:WORD_CHARS_MAX],)
        return Decided(
            number=line.number, submitted=line.net, allowed=0, paid=0, denied=True, reasons=reasons
        )
    price = line.net if before is None or before.denied or before.allowed is None else before.allowed
    left = price if before is None else max(price - (before.paid or 0), 0)
    return Decided(number=line.number, submitted=line.net, allowed=price, paid=left, patient_pays=0)


def _bill(said: Json, cover: KnownCover, insurance: Sequence[Json], number: str) -> Bill:
    known = cover.text.cover
    whole = {
        **said,
        "resourceType": "Claim",
        "identifier": [{"system": CLAIM, "value": number}],
        "status": "active",
        "patient": {**write.reference(known.patient), "display": patient_of(known)},
        "insurer": write.reference(known.payer) if known.payer else None,
        "insurance": list(insurance),
    }
    (bill,) = read_bills(encoded(lean(whole)))
    return bill


def _number(about: Sequence[Any]) -> str:
    """Derive a deterministic document number from the given values."""
    return _NUMBER.digest(repr(about).encode()).hex()[:NUMBER_CHARS].upper()


def _service(code: str, plan: Plan | None) -> tuple[str, str]:
    """Resolve a typed service code to `system|code` and the plan's title for the service."""
    known: Names = () if plan is None else tuple(one for entry in plan.services for one in entry.codes)
    found = [one for one in known if one.rpartition("|")[2].casefold() == code.casefold()]
    if "|" not in code and len(found) != 1:
        listed = ", ".join(one.rpartition("|")[2] for one in known)
        raise Refused(
            "cli.bad_value", f"{code[:80]!r}: give SYSTEM|CODE, or one of the plan's codes: {listed[:200]}"
        )
    name = code if "|" in code else found[0]
    place = None if plan is None else plan.entry_for((name,))
    return name, "" if plan is None or place is None else plan.services[place].title


def _sum(service: TypedService, name: str, plan: Plan | None) -> tuple[str, int]:
    """Return the currency and the charge in minor units, using the plan's price if no charge was given."""
    if service.asked is None:
        place = None if plan is None else plan.entry_for((name,))
        listed = None if plan is None or place is None else listed_price(plan.services[place], service.units)
        if plan is None or listed is None:
            raise NOTHING_ASKED("the plan has no price for this service: give one with `--sum`")
        return plan.currency, listed
    text, code = money.with_currency(service.asked)
    currency = code or ("" if plan is None else plan.currency)
    if not currency:
        raise Refused("money.bad_currency", f"{service.asked}: add a currency code")
    units = money.minor_units(text, money.digits_of(currency))
    if units <= 0:
        raise Refused("money.not_positive", service.asked)
    return currency, units
