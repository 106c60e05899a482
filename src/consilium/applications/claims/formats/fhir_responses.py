"""Parse payers' responses in FHIR R4: ClaimResponse, and ExplanationOfBenefit, its equivalent for patients.

Sources: FHIR R4 claimresponse.html, explanationofbenefit.html; Da Vinci PAS 2.2.1, which puts decisions in
extensions; CARIN Blue Button 2.2.0, which has its own codes for paid amounts.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Final, Literal

from consilium.applications.claims.contract import LINES_MAX
from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.formats.fhir_claims import use_of
from consilium.applications.claims.formats.fhir_lines import SEQUENCE_MAX
from consilium.applications.claims.formats.fhir_resource import Resource, day_in, words
from consilium.applications.claims.model.documents import Decided, Names, Reply
from consilium.formats import Member, bounded
from consilium.ledger.api import UINT_MAX, Refused

ANSWERED_MAX: Final = 4 * LINES_MAX
OUTCOMES: Final = frozenset({"", "complete", "error", "partial", "queued"})

Decision = Literal["", "denied", "granted", "pended"]
ACTIONS: Final[dict[str, Decision]] = {
    **dict.fromkeys(("a1", "a2", "a6", "na"), "granted"),
    **dict.fromkeys(("a3", "c"), "denied"),
    **dict.fromkeys(("a4", "ct"), "pended"),
}
"""The decision for each X12 306 review action.

Granted: certified in total or in part, modified, or not required. Denied: not certified, or cancelled. Pended:
pended, or contact the payer.
"""
PERIODS: Final = ("extension-itemPreAuthPeriod", "extension-itemAuthorizedDate")
SEQUENCES: Final = ("itemSequence", "detailSequence", "subDetailSequence", "sequence")
STATUS: Final = "/C4BBPayerAdjudicationStatus|"
"""The system of CARIN codes that appear in `reason` but give the payment or network status, not a reason."""

_SUMS: Final = {
    "allowed": "allowed",
    "benefit": "paid",
    "drugcost": "drug_cost",
    "eligible": "allowed",
    "memberliability": "patient_pays",
    "paidbypatient": "patient_paid",
    "paidtopatient": "handed",
    "paidtoprovider": "handed",
    "submitted": "submitted",
}
"""The amount that each adjudication category states."""
_SHARES: Final = frozenset({"coinsurance", "copay", "deductible"})
_NOT_REASONS: Final = ("/carr_line_rdcd_pmt_phys_astn_c|0", "/drug_cvrg_stus_cd|C")
"""The codes with which Medicare's Blue Button says that nothing was reduced, and that a medication is covered."""
_UNITS: Final = frozenset({"allowedunits", "authorised", "authorized"})


@dataclass(slots=True)
class _Adjudications:
    """The combined content of the adjudications of one claim, line or detail."""

    sums: dict[str, int] = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)
    decision: Decision = ""
    number: str = ""
    units: Decimal | None = None
    is_moved: bool = False
    """Whether a line that the payer added replaces this one."""

    def is_telling(self) -> bool:
        """Return whether the adjudications indicate an approval or a denial."""
        return not self.is_moved and bool(self.sums or self.decision or self.units is not None)

    def is_denied(self) -> bool:
        """Return whether it is denied, either explicitly or because neither payer nor patient pays anything."""
        if self.decision:
            return self.decision == "denied"
        allowed, patient = self.sums.get("allowed"), self.sums.get("patient_pays")
        is_left = bool(allowed) or (allowed is None and bool(patient)) or self.sums.get("submitted") == 0
        return self.units == 0 or (self.sums.get("paid") == 0 and not is_left)


def reply_of(resource: Resource) -> Reply:
    """Parse a ClaimResponse or an ExplanationOfBenefit."""
    said = resource.said
    whole = _read_adjudications(resource, said["adjudication"])
    whole.sums |= _read_adjudications(resource, said["total"]).sums
    answers = _answers(resource)
    lines = tuple(line for _, line in answers)
    paid, payment = _in_all(whole, lines, "paid"), resource.sum(said["payment"]["amount"])
    period = said["preAuthPeriod"] or said["preAuthRefPeriod"]
    numbers = [one.text() for one in said["preAuthRef"]] + [line.authorisation for line in lines]
    return Reply(
        document=resource.taken(("PaymentReconciliation",)),
        names=resource.names(),
        claim=_claim(resource),
        patient=resource.referred(said["patient"]),
        payer=resource.referred(said["insurer"]),
        written=day_in(said["created"]),
        outcome=_outcome(said, whole, answers),
        use=use_of(said),
        currency=resource.currency,
        lines=lines,
        submitted=_in_all(whole, lines, "submitted"),
        allowed=_in_all(whole, lines, "allowed"),
        paid=paid,
        payment=payment,
        adjustment=_adjustment(resource, paid, payment),
        reasons=bounded([*whole.reasons, *_errors(said)]),
        number=next(filter(None, numbers), ""),
        first_day=day_in(period["start"])
        or min((one.first_day for one in lines if one.first_day), default=None),
        last_day=day_in(period["end"], last=True)
        or max((one.last_day for one in lines if one.last_day), default=None),
        cancelled=resource.is_cancelled(),
    )


def _claim(resource: Resource) -> Names:
    """Return the names of the adjudicated claim.

    An ExplanationOfBenefit may identify it only by its own identifier.
    """
    said = resource.said
    found = resource.referred(said["request"], said["claim"])
    return found or (said["identifier"].names() if resource.found.kind == "ExplanationOfBenefit" else ())


def _outcome(
    said: Member, whole: _Adjudications, answers: Sequence[tuple[_Adjudications, Decided]]
) -> Literal["denied", "failed", "granted", "pended"]:
    match said["outcome"].word(OUTCOMES):
        case "error":
            return "failed"
        case "queued":
            return "pended"
    decisions = [whole.decision, *(one.decision for one, _ in answers)]
    if "pended" in decisions:
        return "pended"
    if "denied" in words(said["payment"]["type"]):
        return "denied"
    decided = [line.denied for one, line in answers if one.is_telling()]
    return "denied" if (all(decided) if decided else whole.is_denied()) else "granted"


def _in_all(whole: _Adjudications, lines: Iterable[Decided], name: str) -> int | None:
    """Return the stated total, or else the sum of the lines, or None if neither is known."""
    total = _sum(whole, name)
    if total is not None:
        return total
    known = [0 if one.denied and name != "submitted" else getattr(one, name) for one in lines]
    if not known or None in known:
        return None
    if sum(known) > UINT_MAX:
        raise Refused("money.too_large", f"{name}: {sum(known)} in all")
    return sum(known)


def _sum(said: _Adjudications, name: str) -> int | None:
    """Return one amount. If no benefit is stated, use what was paid to the provider and the patient."""
    return said.sums.get(name, said.sums.get("handed") if name == "paid" else None)


def _adjustment(resource: Resource, paid: int | None, payment: int | None) -> int:
    """Return how much less the payment is than the benefit. Some systems write this as a negative number."""
    adjustment = resource.sum(resource.said["payment"]["adjustment"], may_be_negative=True) or 0
    is_taken_off = adjustment < 0 and paid is not None and payment == paid + adjustment
    return -adjustment if is_taken_off else adjustment


def _errors(said: Member) -> list[str]:
    """Return the reasons why the claim could not be processed."""
    found = [name for one in said["error"] for name in one["code"].codes()]
    is_unsaid = not found and said["outcome"].text() == "error" and said["disposition"]
    return [said["disposition"].text()] if is_unsaid else found


# --- lines ----------------------------------------------------------------------------------------------------------


def _answers(resource: Resource) -> list[tuple[_Adjudications, Decided]]:
    """Parse the adjudication of each billed line and of each line that the payer added."""
    items, added = list(resource.said["item"]), list(resource.said["addItem"])
    if len(items) + len(added) > ANSWERED_MAX:
        raise TOO_MANY_LINES(
            f"{resource.said.path} has {len(items) + len(added)} items; the limit is {ANSWERED_MAX}"
        )
    notes = {one["number"].text(): one["text"].text() for one in resource.said["processNote"]}
    # A line that the payer replaced with added lines carries no decision of its own.
    moved = {number.text() for one in added for number in one["itemSequence"]}
    answers = [_answer(resource, one, place, notes, moved) for place, one in enumerate(items, 1)]
    return answers + [_answer(resource, one, 0, notes, ()) for one in added]


def _answer(
    resource: Resource, item: Member, place: int, notes: Mapping[str, str], moved: Collection[str] | None
) -> tuple[_Adjudications, Decided]:
    """Parse the adjudication of one line.

    `place` is the default sequence number, or 0 for an added line. `moved` holds the numbers of replaced lines, and
    is None for a detail.
    """
    said = _read_adjudications(resource, item["adjudication"])
    _review(said, item)
    parts = [*item["detail"], *item["subDetail"]]
    if len(parts) > LINES_MAX:
        raise TOO_MANY_LINES(f"{item.path} has {len(parts)} details; the limit is {LINES_MAX}")
    details = tuple(
        _answer(resource, one, number if place else 0, notes, None)[1] for number, one in enumerate(parts, 1)
    )
    if place and resource.found.kind == "ExplanationOfBenefit" and item["net"]:
        said.sums.setdefault("submitted", resource.sum(item["net"]) or 0)
    number = _number(item, place)
    said.is_moved = moved is not None and str(number) in moved
    denied = said.decision == "denied" if moved is None else said.is_denied() and not said.is_moved
    noted = [notes.get(one.text(), "") for one in item["noteNumber"]] if denied and not said.reasons else []
    period = next((one for name in PERIODS for one in item.extensions(name)), item)["valuePeriod"]
    return said, Decided(
        number=number,
        submitted=_in_all(said, details, "submitted"),
        allowed=_in_all(said, details, "allowed"),
        paid=_in_all(said, details, "paid"),
        patient_pays=said.sums.get("patient_pays"),
        denied=denied,
        reasons=bounded(said.reasons or filter(None, noted)),
        units=next((one for one in (said.units, _units(item)) if one is not None), None),
        first_day=day_in(period["start"]),
        last_day=day_in(period["end"], last=True),
        authorisation=said.number or next(_numbers(item), ""),
        details=details,
    )


def _number(item: Member, place: int) -> int:
    """Return the line's sequence number in the claim, or 0 for an added line."""
    if not place:
        return 0
    return next((one.whole(SEQUENCE_MAX) for name in SEQUENCES if (one := item[name])), 0) or place


def _read_adjudications(resource: Resource, adjudications: Member) -> _Adjudications:
    """Combine a list of adjudications or totals."""
    found = _Adjudications()
    shares: dict[str, int] = {}
    for one in adjudications:
        category, amount = words(one["category"]), resource.sum(one["amount"])
        for name in {_SUMS[word] for word in category if word in _SUMS} if amount is not None else ():
            found.sums[name] = (amount or 0) + (found.sums.get(name, 0) if name == "handed" else 0)
        for name in _SHARES & category:
            shares[name] = shares.get(name, 0) + (amount or 0)
        if "denied" in category:
            found.decision = "denied"
        if _UNITS & category:
            found.units = one["value"].number()
        for reason in one["reason"].codes():
            if reason.endswith(_NOT_REASONS):
                continue
            if STATUS not in reason:
                found.reasons.append(reason)
            elif reason.endswith("|denied"):
                found.decision = "denied"
        _review(found, one)
    _derive_patient_share(found.sums, shares)
    return found


def _derive_patient_share(sums: dict[str, int], shares: Mapping[str, int]) -> None:
    """Derive the patient's share from CARIN's categories if the member's liability is not stated.

    For a medication, it is what the patient paid: Blue Button labels other Part D amounts as coinsurance.
    """
    cost, paid = sums.pop("drug_cost", None), sums.pop("patient_paid", None)
    if cost is not None:
        sums.setdefault("allowed", cost)
        if paid is not None:
            sums.setdefault("patient_pays", paid)
    elif "coinsurance" in shares:
        sums.setdefault("patient_pays", sum(shares.values()))


def _review(found: _Adjudications, member: Member) -> None:
    """Merge the decision from the Da Vinci PAS reviewAction extension into `found`."""
    for review in member.extensions("extension-reviewAction"):
        for one in review["extension"]:
            match one["url"].text().rpartition("/")[2]:
                case "code" | "extension-reviewActionCode":
                    action = next(iter(words(one["valueCodeableConcept"])), "")
                    if action not in ACTIONS:
                        raise one.refuse(
                            f"{action[:40]!r} is not one of {', '.join(sorted(ACTIONS)).upper()}"
                        )
                    found.decision = ACTIONS[action]
                case "number":
                    found.number = one["valueString"].text()
                case "reasonCode":
                    found.reasons += one["valueCodeableConcept"].codes()


def _units(item: Member) -> Decimal | None:
    """Return the authorised quantity if the response modifies the requested one."""
    for detail in item.extensions("extension-itemAuthorizedDetail"):
        for one in detail.extensions("quantity"):
            return one["valueQuantity"]["value"].number()
    return None


def _numbers(item: Member) -> Iterator[str]:
    """Yield the authorisation numbers and the reference numbers of pended requests."""
    for name in ("extension-authorizationNumber", "extension-administrationReferenceNumber"):
        for one in item.extensions(name):
            yield one["valueString"].text()
