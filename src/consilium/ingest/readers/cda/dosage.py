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
    """Return the `effectiveTime` that gives the dates of the medication, as opposed to its frequency."""
    time_nodes = (
        time_node
        for time_node in node.children("effectiveTime")
        if time_node.type not in ("PIVL_TS", "EIVL_TS", "SXPR_TS")
    )
    return next(time_nodes, node.child("absent"))


def dosage(node: Node, medication_name: str) -> Json:
    """Return a Dosage for a substance administration of the medication called `medication_name`."""
    sigs = related(node, _FREE_TEXT_SIG)
    for sig in sigs:
        take_frame(sig)
    texts = [
        sig_text
        for sig in (*sigs, node)
        if (sig_text := text(sig.child("text"))) and sig_text != medication_name
    ]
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
    texts = []
    for instruction in related(node, _INSTRUCTION):
        take_frame(instruction)
        texts.append(text(instruction.child("text")))
    return "; ".join(dict.fromkeys(filter(None, texts)))


def _dose(node: Node) -> Json:
    dose = quantities.amount("dose", node.child("doseQuantity"))
    dose_quantity, form = dose.get("doseQuantity"), node.child("administrationUnitCode")
    if dose_quantity and not dose_quantity.get("unit") and form.peek("displayName"):
        dose_quantity["unit"] = form.take("displayName")
        form.explain("the dose has the name of this form as its unit", is_clinical=False)
    return dose


def _repeat(node: Node) -> Json:
    repeat: Json = {}
    for time_node in node.children("effectiveTime"):
        if time_node.peek("operator") not in _INCLUDING:
            continue
        event, period = time_node.child("event"), time_node.child("period")
        if event.peek("code") in _EVENTS and "when" not in repeat:
            repeat["when"] = [event.take("code")]
        if "period" not in repeat:
            repeat |= _period(period)
    return repeat


def _times_a_day(node: Node) -> Json:
    """Return a code such as TID if `institutionSpecified` says that the period is not an exact interval."""
    for time_node in node.children("effectiveTime"):
        period = time_node.child("period")
        is_daily = time_node.peek("institutionSpecified") == "true" and period.peek("unit") == "h"
        if is_daily and time_node.peek("operator") in _INCLUDING:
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
    max_length = None if high is None else quantities.number(high)
    return {"frequency": 1, "period": length, "periodMax": max_length, "periodUnit": unit}


def _as_needed(node: Node) -> Json:
    criterion = node.child("precondition/criterion")
    reason = concept(criterion.child("value")) or (
        {"text": criterion_text} if (criterion_text := text(criterion.child("text"))) else {}
    )
    if reason:
        criterion.child("code").take_all()
        return {"asNeededCodeableConcept": reason}
    # C-CDA writes "as needed" without a reason as a null value. An empty criterion is only a placeholder.
    return {"asNeededBoolean": True} if criterion.child("value").peek("nullFlavor") == "NI" else {}
