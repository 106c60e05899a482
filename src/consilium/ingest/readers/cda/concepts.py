"""Convert CDA's texts, codes, identifiers and names. An absent or null element gives an empty result."""

from __future__ import annotations

from typing import Final

from consilium.formats.fhir.oids import system_of
from consilium.ingest.readers.cda.elements import Node, collapsed
from consilium.ingest.readers.converted import Json

SNOMED: Final = "http://snomed.info/sct"
HL7: Final = "http://terminology.hl7.org/CodeSystem/"
FINDING_CONTEXT: Final = "408729009"
SUBJECT_CONTEXT: Final = "408732007"
CONTEXT_QUALIFIERS: Final = frozenset({FINDING_CONTEXT, SUBJECT_CONTEXT, "408730004", "408731000"})
"""The SNOMED CT qualifiers that say whether, to whom and when a finding or a procedure applies."""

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
    own_text = node.take_text()
    link = node.child("reference")
    target = node.source.targets.get(link.peek("value").removeprefix("#"))
    if target is None:
        return own_text
    if node.source.copyable_chars <= 0:
        link.explain("the entries reference too much text; it is kept in the section's narrative")
        return own_text
    link.take("value")
    referenced_text = Node(node.source, target).peek_text()
    node.source.copyable_chars -= len(referenced_text)
    if referenced_text in own_text:
        return own_text
    return referenced_text if own_text in referenced_text else f"{own_text} {referenced_text}"


def concept(node: Node) -> Json:
    """Return a CodeableConcept with the code and its translations, which may be the only codes."""
    codings, texts = [], []
    for code_node in _with_translations(node):
        code, display = code_node.take("code"), code_node.take("displayName")
        texts.append(text(code_node.child("originalText")))
        if code and code != code_node.peek("nullFlavor"):  # Some systems repeat the null flavor as the code.
            system = system_of(code_node.peek("codeSystem"))
            if system:
                code_node.take("codeSystem")
            codings.append({"system": system, "code": collapsed(code), "display": display})
        else:
            texts.append(display)
    concept_text = "; ".join(dict.fromkeys(filter(None, texts))) or next(
        (coding["display"] for coding in codings if coding["display"]), ""
    )
    for qualifier in node.children("qualifier"):
        # A qualifier such as the side of the body changes the meaning, and a Coding cannot hold it.
        qualifier_text = qualifier.child("value").peek("displayName")
        if concept_text and qualifier_text and qualifier_text.lower() not in concept_text.lower():
            concept_text = f"{concept_text} ({qualifier_text})"
        if concept_text and qualifier_text and not is_context(qualifier):
            qualifier.explain("the concept's text has its name", is_clinical=False)
    return {"coding": codings, "text": concept_text} if codings or concept_text else {}


def is_context(qualifier: Node) -> bool:
    """Return whether a qualifier can negate its concept, or make it apply to another person or time."""
    return qualifier.child("name").peek("code") in CONTEXT_QUALIFIERS or qualifier.peek("inverted") == "true"


def product_concept(entity: Node) -> Json:
    """Return the concept of a substance or product. Its `name`, often a brand, is added to the text."""
    codeable_concept, name = concept(entity.child("code")), text(entity.child("name"))
    if name.lower() not in codeable_concept.get("text", "").lower():
        codeable_concept["text"] = (
            f"{codeable_concept['text']} ({name})" if codeable_concept.get("text") else name
        )
    return codeable_concept


def _with_translations(node: Node) -> list[Node]:
    return [
        node,
        *(translation for child in node.children("translation") for translation in _with_translations(child)),
    ]


def codes(node: Node) -> set[str]:
    """Return an element's code and its translations, without marking them as converted."""
    return {code_node.peek("code") for code_node in _with_translations(node)} - {"", node.peek("nullFlavor")}


def coded(system: str, code: str | None) -> Json:
    """Return a CodeableConcept of one code, or an empty one without a code."""
    return {"coding": [{"system": system, "code": code}]} if code else {}


def with_text(codeable_concept: Json, default_text: str) -> Json:
    """Return the concept, with `default_text` as its text if it has none."""
    return (
        codeable_concept
        if codeable_concept.get("text") or not default_text
        else {**codeable_concept, "text": default_text}
    )


def absent_reason(node: Node) -> str:
    """Return FHIR's reason for an element's null flavor."""
    return _ABSENT_REASONS.get(node.peek("nullFlavor"), "unknown")


def absent(node: Node) -> Json:
    """Return the content of a required element whose value the document does not give."""
    return {"extension": [{"url": _ABSENT, "valueCode": absent_reason(node)}]}


def identifiers(node: Node) -> list[Json]:
    """Return the Identifiers of an element's `id` children."""
    fhir_identifiers: list[Json] = []
    for id_node in node.children("id"):
        system, extension = system_of(id_node.peek("root")), id_node.peek("extension")
        if id_node.peek("nullFlavor") or not (extension or id_node.peek("root")):
            continue
        if extension:
            identifier = {"system": system, "value": id_node.take("extension")}
        else:
            root = id_node.peek("root")
            urn = system if system is None or system.startswith("urn:") else f"urn:oid:{root}"
            identifier = {"system": urn and "urn:ietf:rfc:3986", "value": urn or root}
        if system or not extension:
            id_node.take("root")
        fhir_identifiers.append(identifier)
    return fhir_identifiers


def human_name(node: Node) -> Json:
    """Return a HumanName."""
    parts = {
        part: [name_text for part_node in node.children(part) if (name_text := part_node.take_text())]
        for part in ("prefix", "given", "family", "suffix")
    }
    use = _NAME_USES.get(node.take("use"))
    if not any(parts.values()):
        return {"use": use, "text": name_text} if (name_text := node.take_text()) else {}
    return {"use": use, **parts, "family": " ".join(parts["family"])}


def display_name(node: Node) -> str:
    """Return a person's name as one text."""
    name = human_name(node)
    name_parts = [
        *name.get("prefix", ()),
        *name.get("given", ()),
        name.get("family"),
        *name.get("suffix", ()),
    ]
    return str(name.get("text") or " ".join(filter(None, name_parts)))


def party(role: Node) -> Json:
    """Return a Reference that names the person, or else the organisation, in an assigned role."""
    name = display_name(role.child("assignedPerson/name"))
    name = name or role.child("representedOrganization/name").take_text()
    return {"display": name} if name else {}
