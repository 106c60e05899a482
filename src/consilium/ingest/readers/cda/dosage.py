"""Convert how a medication is taken. A dose, frequency or unit that the document does not give stays absent."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.cda import quantities
from consilium.ingest.readers.cda.concepts import HL7, coded, concept, text
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import related, take_frame, templates
from consilium.ingest.readers.converted import Json

_TIME_UNITS: Final = frozenset({"s", "min", "h", "d", "wk", "mo", "a"})
_EVENTS: Final = frozenset(
    {"HS", "WAKE", "C", "CM", "CD", "CV", "AC", "ACM", "ACD", "ACV", "PC", "PCM", "PCD", "PCV"}
)
_INCLUDING: Final = ("", "A", "I")
_TIMES_A_DAY: Final = {"12": "BID", "8": "TID", "6": "QID"}
_INSTRUCTION: Final = templates(ccda="20", ccd="49", ihe="3")
_FREE_TEXT_SIG: Final = templates(ccda="147")


def span(node: Node) -> Node:
    """Return the `effectiveTime` that says when, as opposed to how often."""
    found = (
        one for one in node.children("effectiveTime") if one.type not in ("PIVL_TS", "EIVL_TS", "SXPR_TS")
    )
    return next(found, node.child("absent"))


def dosage(node: Node, name: str) -> Json:
    """Return a Dosage for a substance administration of the medication called `name`."""
    sigs = related(node, _FREE_TEXT_SIG)
    for one in sigs:
        take_frame(one)
    texts = [said for one in (*sigs, node) if (said := text(one.child("text"))) and said != name]
    return {
        "text": "; ".join(dict.fromkeys(texts)),
        "patientInstruction": instructions(node),
        "timing": {"repeat": _repeat(node), "code": _times_a_day(node)},
        **_as_needed(node),
        "site": concept(node.child("approachSiteCode")),
        "route": concept(node.child("routeCode")),
        "doseAndRate": [_dose(node) | quantities.amount("rate", node.child("rateQuantity"))],
        "maxDosePerPeriod": quantities.ratio(node.child("maxDoseQuantity")),
    }


def instructions(node: Node) -> str:
    """Return the text of a statement's instructions."""
    found = []
    for one in related(node, _INSTRUCTION):
        take_frame(one)
        found.append(text(one.child("text")))
    return "; ".join(dict.fromkeys(filter(None, found)))


def _dose(node: Node) -> Json:
    dose = quantities.amount("dose", node.child("doseQuantity"))
    single, form = dose.get("doseQuantity"), node.child("administrationUnitCode")
    if single and not single.get("unit") and form.peek("displayName"):
        single["unit"] = form.take("displayName")
        form.explain("the dose has the name of this form as its unit", is_clinical=False)
    return dose


def _repeat(node: Node) -> Json:
    found: Json = {}
    for one in node.children("effectiveTime"):
        if one.peek("operator") not in _INCLUDING:
            continue
        event, period = one.child("event"), one.child("period")
        if event.peek("code") in _EVENTS and "when" not in found:
            found["when"] = [event.take("code")]
        if "period" not in found:
            found |= _period(period)
    return found


def _times_a_day(node: Node) -> Json:
    """Return a code such as TID if `institutionSpecified` says that the period is not an exact interval."""
    for one in node.children("effectiveTime"):
        period = one.child("period")
        is_daily = one.peek("institutionSpecified") == "true" and period.peek("unit") == "h"
        if is_daily and one.peek("operator") in _INCLUDING:
            return coded(f"{HL7}v3-GTSAbbreviation", _TIMES_A_DAY.get(period.peek("value")))
    return {}


def _period(node: Node) -> Json:
    """Return a frequency of once in each period."""
    low, high = (node, None) if node.peek("value") else (node.child("low"), node.child("high"))
    unit = low.peek("unit")
    if unit not in _TIME_UNITS or (high is not None and high.peek("unit") != unit):
        return {}
    length = quantities.number(low)
    if length is None:
        return {}
    longest = None if high is None else quantities.number(high)
    return {"frequency": 1, "period": length, "periodMax": longest, "periodUnit": unit}


def _as_needed(node: Node) -> Json:
    criterion = node.child("precondition/criterion")
    reason = concept(criterion.child("value")) or (
        {"text": said} if (said := text(criterion.child("text"))) else {}
    )
    if reason:
        criterion.child("code").take_all()
        return {"asNeededCodeableConcept": reason}
    # C-CDA writes "as needed" without a reason as a null value. An empty criterion is only a placeholder.
    return {"asNeededBoolean": True} if criterion.child("value").peek("nullFlavor") == "NI" else {}
