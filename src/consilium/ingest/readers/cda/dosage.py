"""Convert how a medication is taken. A dose, frequency or unit that the document does not give stays absent."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.cda import quantities, schedules
from consilium.ingest.readers.cda.concepts import concept, text
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import related, take_frame, templates
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json

_INSTRUCTION: Final = templates(ccda="20", ccd="49", ihe="3")
_FREE_TEXT_SIG: Final = templates(ccda="147")


def dosage(node: Node, medication_name: str, times: Times) -> Json:
    """Return a Dosage for a substance administration of the medication called `medication_name`."""
    sigs = related(node, _FREE_TEXT_SIG)
    for sig in sigs:
        take_frame(sig)
        sig.child("consumable").explain("it repeats the entry's medication", is_clinical=False)
    texts = [
        sig_text
        for sig in (*sigs, node)
        if (sig_text := text(sig.child("text"))) and sig_text != medication_name
    ]
    return {
        "text": "; ".join(dict.fromkeys(texts)),
        "patientInstruction": instructions(node),
        "timing": schedules.timing(node, times),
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
