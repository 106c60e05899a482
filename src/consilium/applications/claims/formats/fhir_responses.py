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
from consilium.applications.claims.model.cost_sharing import CostShares
from consilium.applications.claims.model.documents import Decided, Names, ResponseDocument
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
    shares: CostShares = field(default_factory=CostShares)
    is_moved: bool = False
    """Whether a line that the payer added replaces this one."""

    def has_decision(self) -> bool:
        """Return whether the adjudications indicate an approval or a denial."""
        return not self.is_moved and bool(self.sums or self.decision or self.units is not None)

    def is_denied(self) -> bool:
        """Return whether the claim or line is denied, either explicitly or because neither payer nor patient pays
        anything.
        """
        if self.decision:
            return self.decision == "denied"
        allowed, patient_share = self.sums.get("allowed"), self.sums.get("patient_pays")
        is_amount_left = (
            bool(allowed) or (allowed is None and bool(patient_share)) or self.sums.get("submitted") == 0
        )
        return self.units == 0 or (self.sums.get("paid") == 0 and not is_amount_left)


def reply_of(resource: Resource) -> ResponseDocument:
    """Parse a ClaimResponse or an ExplanationOfBenefit."""
    elements = resource.elements
    claim_level = _read_adjudications(resource, elements["adjudication"])
    claim_level.sums |= _read_adjudications(resource, elements["total"]).sums
    answers = _parse_lines(resource)
    lines = tuple(line for _, line in answers)
    paid, payment = _total_amount(claim_level, lines, "paid"), resource.sum(elements["payment"]["amount"])
    period = elements["preAuthPeriod"] or elements["preAuthRefPeriod"]
    numbers = [reference.text() for reference in elements["preAuthRef"]] + [
        line.authorisation for line in lines
    ]
    return ResponseDocument(
        document=resource.excerpt(("PaymentReconciliation",)),
        names=resource.names(),
        claim=_claim_names(resource),
        patient=resource.referred(elements["patient"]),
        payer=resource.referred(elements["insurer"]),
        written=day_in(elements["created"]),
        outcome=_outcome(elements, claim_level, answers),
        use=use_of(elements),
        currency=resource.currency,
        lines=lines,
        submitted=_total_amount(claim_level, lines, "submitted"),
        allowed=_total_amount(claim_level, lines, "allowed"),
        paid=paid,
        payment=payment,
        adjustment=_adjustment(resource, paid, payment),
        reasons=bounded([*claim_level.reasons, *_errors(elements)]),
        number=next(filter(None, numbers), ""),
        first_day=day_in(period["start"])
        or min((line.first_day for line in lines if line.first_day), default=None),
        last_day=day_in(period["end"], last=True)
        or max((line.last_day for line in lines if line.last_day), default=None),
        cancelled=resource.is_cancelled(),
    )


def _claim_names(resource: Resource) -> Names:
    """Return the names of the adjudicated claim.

    An ExplanationOfBenefit may identify it only by its own identifier.
    """
    elements = resource.elements
    names = resource.referred(elements["request"], elements["claim"])
    return names or (elements["identifier"].names() if resource.entry.kind == "ExplanationOfBenefit" else ())


def _outcome(
    elements: Member, claim_level: _Adjudications, answers: Sequence[tuple[_Adjudications, Decided]]
) -> Literal["denied", "failed", "granted", "pended"]:
    match elements["outcome"].word(OUTCOMES):
        case "error":
            return "failed"
        case "queued":
            return "pended"
    decisions = [claim_level.decision, *(line_level.decision for line_level, _ in answers)]
    if "pended" in decisions:
        return "pended"
    if "denied" in words(elements["payment"]["type"]):
        return "denied"
    denial_flags = [line.denied for line_level, line in answers if line_level.has_decision()]
    return "denied" if (all(denial_flags) if denial_flags else claim_level.is_denied()) else "granted"


def _total_amount(adjudications: _Adjudications, lines: Iterable[Decided], category: str) -> int | None:
    """Return the stated total, or else the sum of the lines, or None if neither is known."""
    total = _stated_amount(adjudications, category)
    if total is not None:
        return total
    line_amounts = [
        0 if line.denied and category != "submitted" else getattr(line, category) for line in lines
    ]
    if not line_amounts or None in line_amounts:
        return None
    if sum(line_amounts) > UINT_MAX:
        raise Refused("money.too_large", f"{category}: {sum(line_amounts)} in all")
    return sum(line_amounts)


def _stated_amount(adjudications: _Adjudications, category: str) -> int | None:
    """Return the amount in the category `category`. If no benefit is stated, use the payments to the provider and the
    patient.
    """
    return adjudications.sums.get(category, adjudications.sums.get("handed") if category == "paid" else None)


def _adjustment(resource: Resource, paid: int | None, payment: int | None) -> int:
    """Return how much less the payment is than the benefit. Some systems write this as a negative number."""
    adjustment = resource.sum(resource.elements["payment"]["adjustment"], may_be_negative=True) or 0
    is_taken_off = adjustment < 0 and paid is not None and payment == paid + adjustment
    return -adjustment if is_taken_off else adjustment


def _errors(elements: Member) -> list[str]:
    """Return the reasons why the claim could not be processed."""
    error_codes = [name for error in elements["error"] for name in error["code"].codes()]
    has_only_disposition = (
        not error_codes and elements["outcome"].text() == "error" and elements["disposition"]
    )
    return [elements["disposition"].text()] if has_only_disposition else error_codes


# --- lines ----------------------------------------------------------------------------------------------------------


def _parse_lines(resource: Resource) -> list[tuple[_Adjudications, Decided]]:
    """Parse the adjudication of each billed line and of each line that the payer added."""
    items, added_items = list(resource.elements["item"]), list(resource.elements["addItem"])
    if len(items) + len(added_items) > ANSWERED_MAX:
        raise TOO_MANY_LINES(
            f"{resource.elements.path} has {len(items) + len(added_items)} items; the limit is {ANSWERED_MAX}"
        )
    notes_by_number = {
        note["number"].text(): note["text"].text() for note in resource.elements["processNote"]
    }
    # A line that the payer replaced with added lines carries no decision of its own.
    replaced_numbers = {number.text() for item in added_items for number in item["itemSequence"]}
    answers = [
        _parse_line(resource, item, position, notes_by_number, replaced_numbers)
        for position, item in enumerate(items, 1)
    ]
    return answers + [_parse_line(resource, item, 0, notes_by_number, ()) for item in added_items]


def _parse_line(
    resource: Resource,
    item: Member,
    position: int,
    notes: Mapping[str, str],
    replaced_numbers: Collection[str] | None,
) -> tuple[_Adjudications, Decided]:
    """Parse the adjudication of one line.

    `position` is the default sequence number, or 0 for an added line. `replaced_numbers` holds the numbers of replaced
    lines, and is None for a detail.
    """
    adjudications = _read_adjudications(resource, item["adjudication"])
    _merge_review_action(adjudications, item)
    detail_items = [*item["detail"], *item["subDetail"]]
    if len(detail_items) > LINES_MAX:
        raise TOO_MANY_LINES(f"{item.path} has {len(detail_items)} details; the limit is {LINES_MAX}")
    details = tuple(
        _parse_line(resource, detail_item, number if position else 0, notes, None)[1]
        for number, detail_item in enumerate(detail_items, 1)
    )
    if position and resource.entry.kind == "ExplanationOfBenefit" and item["net"]:
        adjudications.sums.setdefault("submitted", resource.sum(item["net"]) or 0)
    number = _sequence_number(item, position)
    adjudications.is_moved = replaced_numbers is not None and str(number) in replaced_numbers
    is_denied = (
        adjudications.decision == "denied"
        if replaced_numbers is None
        else adjudications.is_denied() and not adjudications.is_moved
    )
    note_texts = (
        [notes.get(note_number.text(), "") for note_number in item["noteNumber"]]
        if is_denied and not adjudications.reasons
        else []
    )
    period = next((extension for name in PERIODS for extension in item.extensions(name)), item)["valuePeriod"]
    return adjudications, Decided(
        number=number,
        submitted=_total_amount(adjudications, details, "submitted"),
        allowed=_total_amount(adjudications, details, "allowed"),
        paid=_total_amount(adjudications, details, "paid"),
        patient_pays=adjudications.sums.get("patient_pays"),
        denied=is_denied,
        reasons=bounded(adjudications.reasons or filter(None, note_texts)),
        units=next(
            (quantity for quantity in (adjudications.units, _units(item)) if quantity is not None), None
        ),
        first_day=day_in(period["start"]),
        last_day=day_in(period["end"], last=True),
        authorisation=adjudications.number or next(_numbers(item), ""),
        details=(*details, *adjudications.shares.as_details())[:LINES_MAX],
    )


def _sequence_number(item: Member, position: int) -> int:
    """Return the line's sequence number in the claim, or 0 for an added line."""
    if not position:
        return 0
    return (
        next((sequence.whole(SEQUENCE_MAX) for name in SEQUENCES if (sequence := item[name])), 0) or position
    )


def _read_adjudications(resource: Resource, adjudications: Member) -> _Adjudications:
    """Combine a list of adjudications or totals."""
    combined = _Adjudications()
    shares: dict[str, int] = {}
    for adjudication in adjudications:
        category, amount = words(adjudication["category"]), resource.sum(adjudication["amount"])
        for name in {_SUMS[word] for word in category if word in _SUMS} if amount is not None else ():
            combined.sums[name] = (amount or 0) + (combined.sums.get(name, 0) if name == "handed" else 0)
        for name in _SHARES & category:
            shares[name] = shares.get(name, 0) + (amount or 0)
        if "denied" in category:
            combined.decision = "denied"
        if _UNITS & category:
            combined.units = adjudication["value"].number()
        for reason in adjudication["reason"].codes():
            if reason.endswith(_NOT_REASONS):
                continue
            if STATUS not in reason:
                combined.reasons.append(reason)
            elif reason.endswith("|denied"):
                combined.decision = "denied"
        _merge_review_action(combined, adjudication)
    if "drug_cost" not in combined.sums:  # Blue Button labels other Part D amounts as coinsurance.
        combined.shares = CostShares(
            *(shares.get(name, 0) for name in ("deductible", "copay", "coinsurance"))
        )
    _derive_patient_share(combined.sums, shares)
    return combined


def _derive_patient_share(sums: dict[str, int], shares: Mapping[str, int]) -> None:
    """Derive the patient's share from CARIN's categories if the member's liability is not stated.

    For a medication, it is what the patient paid: Blue Button labels other Part D amounts as coinsurance.
    """
    drug_cost, patient_paid = sums.pop("drug_cost", None), sums.pop("patient_paid", None)
    if drug_cost is not None:
        sums.setdefault("allowed", drug_cost)
        if patient_paid is not None:
            sums.setdefault("patient_pays", patient_paid)
    elif "coinsurance" in shares:
        sums.setdefault("patient_pays", sum(shares.values()))


def _merge_review_action(adjudications: _Adjudications, member: Member) -> None:
    """Merge the decision from the Da Vinci PAS reviewAction extension into `adjudications`."""
    for review in member.extensions("extension-reviewAction"):
        for extension in review["extension"]:
            match extension["url"].text().rpartition("/")[2]:
                case "code" | "extension-reviewActionCode":
                    action = next(iter(words(extension["valueCodeableConcept"])), "")
                    if action not in ACTIONS:
                        raise extension.refuse(
                            f"{action[:40]!r} is not one of {', '.join(sorted(ACTIONS)).upper()}"
                        )
                    adjudications.decision = ACTIONS[action]
                case "number":
                    adjudications.number = extension["valueString"].text()
                case "reasonCode":
                    adjudications.reasons += extension["valueCodeableConcept"].codes()


def _units(item: Member) -> Decimal | None:
    """Return the authorised quantity if the response modifies the requested one."""
    for detail in item.extensions("extension-itemAuthorizedDetail"):
        for quantity in detail.extensions("quantity"):
            return quantity["valueQuantity"]["value"].number()
    return None


def _numbers(item: Member) -> Iterator[str]:
    """Yield the authorisation numbers and the reference numbers of pended requests."""
    for name in ("extension-authorizationNumber", "extension-administrationReferenceNumber"):
        for extension in item.extensions(name):
            yield extension["valueString"].text()
