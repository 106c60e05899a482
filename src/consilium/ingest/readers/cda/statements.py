"""Helpers for the parts that all CDA clinical statements share: templates, relationships, moods, statuses and
comments.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from consilium.ingest.readers.cda.builder import NotConvertedError
from consilium.ingest.readers.cda.concepts import codes, concept, text
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.converted import Json

STATEMENTS: Final = frozenset(
    {"act", "observation", "organizer", "procedure", "encounter", "substanceAdministration", "supply"}
)
INTENTS: Final = {
    "INT": "plan",
    "RQO": "order",
    "ARQ": "order",
    "APT": "order",
    "PRMS": "plan",
    "PRP": "proposal",
}
"""FHIR's intent for each mood of something that has not happened yet."""
REQUEST_STATUSES: Final = {
    "active": "active",
    "new": "draft",
    "completed": "completed",
    "suspended": "on-hold",
    "held": "on-hold",
    "nullified": "entered-in-error",
}


def templates(*, ccda: str = "", ccd: str = "", ihe: str = "") -> frozenset[str]:
    """Return the roots of entry templates, given their last numbers in C-CDA, CCD 1.0 and IHE PCC."""
    families = {
        "2.16.840.1.113883.10.20.22.4.": ccda,
        "2.16.840.1.113883.10.20.1.": ccd,
        "1.3.6.1.4.1.19376.1.5.3.1.4.": ihe,
    }
    return frozenset(prefix + end for prefix, ends in families.items() for end in ends.split())


_COMMENT: Final = templates(ccda="64", ccd="40", ihe="2")
_STATUS: Final = templates(ccda="6 28", ccd="39 47 50 57", ihe="1.1")
_INDICATION: Final = templates(ccda="19")


def inner_statements(node: Node) -> list[Node]:
    """Return the statements inside a statement, except those that a negated relationship denies."""
    links = [*node.children("entryRelationship"), *node.children("component")]
    return [
        statement
        for link in links
        if link.peek("negationInd") != "true"
        for statement in link
        if statement.name in STATEMENTS
    ]


def related(node: Node, template_roots: frozenset[str], *kinds: str, link_type: str = "") -> list[Node]:
    """Return the inner statements with one of these templates or codes, or with this type of relationship.

    A statement that is negated, withdrawn or about another person is left out, so that it is reported instead.
    """
    linked_elements = {
        statement.element
        for relationship in node.children("entryRelationship")
        if relationship.peek("typeCode") == link_type
        for statement in relationship
    }
    return [
        statement
        for statement in inner_statements(node)
        if (
            statement.templates & template_roots
            or codes(statement.child("code")) & {*kinds}
            or (link_type and statement.element in linked_elements)
        )
        and statement.peek("negationInd") != "true"
        and statement.child("statusCode").peek("code") != "nullified"
        and not statement.child("subject")
    ]


def take_frame(node: Node) -> None:
    """Mark a nested statement's code, status and mood as converted, because they only identify its kind."""
    for name in ("code", "statusCode"):
        node.child(name).take_all()
    node.take("moodCode")


def approximate(code_node: Node) -> None:
    """Note that a code was replaced by the nearest one in a short list that FHIR prescribes."""
    code_node.explain("the resource has FHIR's nearest equivalent instead", is_clinical=False)


def is_negated(node: Node) -> bool:
    """Return whether the statement says that something is not so."""
    return node.take("negationInd") == "true"


def require_event(node: Node) -> None:
    """Raise NotConvertedError unless the statement is about something that happened."""
    if node.peek("moodCode") not in ("", "EVN"):
        raise NotConvertedError(f"the mood {node.peek('moodCode')} has no mapping for this kind of entry")


def require_own(node: Node) -> None:
    """Raise NotConvertedError unless the statement is a known fact about the patient."""
    if node.child("subject"):
        raise NotConvertedError("it is about a person other than the patient")
    if node.peek("nullFlavor"):
        raise NotConvertedError(f"the sender marks it as not known ({node.peek('nullFlavor')})")


def status(node: Node, statuses: Mapping[str, str]) -> str | None:
    """Return the FHIR status for the statement's `statusCode`, or None."""
    code = node.child("statusCode")
    return statuses[code.take("code").lower()] if code.peek("code").lower() in statuses else None


def observed_status(node: Node, statuses: Mapping[str, str]) -> str | None:
    """Return the FHIR status for the value of a status observation, which older templates use."""
    for observation in related(node, _STATUS, "33999-4"):
        value_node = observation.child("value")
        fhir_status = next((statuses[code] for code in sorted(codes(value_node)) if code in statuses), None)
        if fhir_status is not None:
            take_frame(observation)
            approximate(value_node)
            observation.child("text").take_all()
            return fhir_status
    return None


def notes(node: Node, known_texts: Collection[object] = (), *, own_text: bool = True) -> list[Json]:
    """Return the statement's comments, and its own text unless that is in `known_texts`."""
    texts = [text(node.child("text"))] if own_text else []
    for comment in related(node, _COMMENT, "48767-8"):
        take_frame(comment)
        texts.append(text(comment.child("text")))
    return [
        {"text": note_text}
        for note_text in dict.fromkeys(texts)
        if note_text and note_text not in known_texts
    ]


def reasons(node: Node) -> list[Json]:
    """Return the concepts of the statement's indications."""
    concepts = []
    for indication in related(node, _INDICATION):
        if reason := concept(indication.child("value")):
            take_frame(indication)
        concepts.append(reason or concept(indication.child("code")))
    return concepts
