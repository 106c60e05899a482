"""Convert CDA's texts, codes, identifiers and names. An absent or null element gives an empty result."""

from __future__ import annotations

from typing import Final

from consilium.formats.fhir.oids import system_of
from consilium.ingest.readers.cda.elements import Node, collapsed
from consilium.ingest.readers.converted import Json

SNOMED: Final = "http://snomed.info/sct"
HL7: Final = "http://terminology.hl7.org/CodeSystem/"

_ABSENT: Final = "http://hl7.org/fhir/StructureDefinition/data-absent-reason"
_ABSENT_REASONS: Final = {
    "ASKU": "asked-unknown",
    "NAV": "temp-unknown",
    "NASK": "not-asked",
    "MSK": "masked",
    "NA": "not-applicable",
    "NINF": "negative-infinity",
    "PINF": "positive-infinity",
}
_NAME_USES: Final = {"L": "official", "C": "usual", "P": "nickname", "A": "nickname"}


def text(node: Node) -> str:
    """Return an element's own text, and the narrative that it references."""
    own = node.take_text()
    link = node.child("reference")
    target = node.source.targets.get(link.peek("value").removeprefix("#"))
    if target is None:
        return own
    if node.source.copyable_chars <= 0:
        link.explain("the entries reference too much text; it is kept in the section's narrative")
        return own
    link.take("value")
    referenced = Node(node.source, target).peek_text()
    node.source.copyable_chars -= len(referenced)
    if referenced in own:
        return own
    return referenced if own in referenced else f"{own} {referenced}"


def concept(node: Node) -> Json:
    """Return a CodeableConcept with the code and its translations, which may be the only codes."""
    codings, texts = [], []
    for one in _with_translations(node):
        code, display = one.take("code"), one.take("displayName")
        texts.append(text(one.child("originalText")))
        if code and code != one.peek("nullFlavor"):  # Some systems repeat the null flavor as the code.
            system = system_of(one.peek("codeSystem"))
            if system:
                one.take("codeSystem")
            codings.append({"system": system, "code": collapsed(code), "display": display})
        else:
            texts.append(display)
    said = "; ".join(dict.fromkeys(filter(None, texts))) or next(
        (one["display"] for one in codings if one["display"]), ""
    )
    for qualifier in node.children("qualifier"):
        # A qualifier such as the side of the body changes the meaning, and a Coding cannot hold it.
        shown = qualifier.child("value").peek("displayName")
        if said and shown and shown.lower() not in said.lower():
            said = f"{said} ({shown})"
    return {"coding": codings, "text": said} if codings or said else {}


def named(entity: Node) -> Json:
    """Return the concept of a substance or product. Its `name`, often a brand, is added to the text."""
    found, name = concept(entity.child("code")), text(entity.child("name"))
    if name.lower() not in found.get("text", "").lower():
        found["text"] = f"{found['text']} ({name})" if found.get("text") else name
    return found


def _with_translations(node: Node) -> list[Node]:
    return [node, *(one for child in node.children("translation") for one in _with_translations(child))]


def codes(node: Node) -> set[str]:
    """Return an element's code and its translations without using them."""
    return {one.peek("code") for one in _with_translations(node)} - {"", node.peek("nullFlavor")}


def coded(system: str, code: str | None) -> Json:
    """Return a CodeableConcept of one code, or an empty one without a code."""
    return {"coding": [{"system": system, "code": code}]} if code else {}


def with_text(found: Json, said: str) -> Json:
    """Return the concept, with `said` as its text if it has none."""
    return found if found.get("text") or not said else {**found, "text": said}


def absent_reason(node: Node) -> str:
    """Return FHIR's reason for an element's null flavor."""
    return _ABSENT_REASONS.get(node.peek("nullFlavor"), "unknown")


def absent(node: Node) -> Json:
    """Return the content of a required element whose value the document does not give."""
    return {"extension": [{"url": _ABSENT, "valueCode": absent_reason(node)}]}


def identifiers(node: Node) -> list[Json]:
    """Return the Identifiers of an element's `id` children."""
    found: list[Json] = []
    for one in node.children("id"):
        system, extension = system_of(one.peek("root")), one.peek("extension")
        if one.peek("nullFlavor") or not (extension or one.peek("root")):
            continue
        if extension:
            identifier = {"system": system, "value": one.take("extension")}
        else:
            root = one.peek("root")
            urn = system if system is None or system.startswith("urn:") else f"urn:oid:{root}"
            identifier = {"system": urn and "urn:ietf:rfc:3986", "value": urn or root}
        if system or not extension:
            one.take("root")
        found.append(identifier)
    return found


def human_name(node: Node) -> Json:
    """Return a HumanName."""
    parts = {
        part: [said for one in node.children(part) if (said := one.take_text())]
        for part in ("prefix", "given", "family", "suffix")
    }
    use = _NAME_USES.get(node.take("use"))
    if not any(parts.values()):
        return {"use": use, "text": said} if (said := node.take_text()) else {}
    return {"use": use, **parts, "family": " ".join(parts["family"])}


def party(role: Node) -> Json:
    """Return a Reference that names the person, or else the organisation, in an assigned role."""
    name = human_name(role.child("assignedPerson/name"))
    words = [*name.get("prefix", ()), *name.get("given", ()), name.get("family"), *name.get("suffix", ())]
    shown = name.get("text") or " ".join(filter(None, words))
    if not shown:
        return {"display": said} if (said := role.child("representedOrganization/name").take_text()) else {}
    return {"display": shown}
