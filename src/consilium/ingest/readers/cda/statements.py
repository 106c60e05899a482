"""Helpers for the parts that all CDA clinical statements share: templates, relationships, moods, statuses and
comments.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from consilium.ingest.readers.cda.builder import NotConvertedError, Supplement
from consilium.ingest.readers.cda.concepts import codes, concept, is_context, text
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
_HEALTH_STATUS: Final = templates(ccda="5", ccd="51", ihe="1.2")
_STATUS_WORDS: Final = {
    **dict.fromkeys(("active", "ordered"), "55561003"),
    **dict.fromkeys(("inactive", "no longer active"), "73425007"),
    "resolved": "413322009",
}
"""The SNOMED CT code for each status that senders write without one."""
_DETAILS: Final = {
    "administrationUnitCode": "Form",
    "priorityCode": "Priority",
    "interpretationCode": "Interpretation",
    "targetSiteCode": "Site",
    "methodCode": "Method",
    "specimen/specimenRole/specimenPlayingEntity/code": "Specimen",
}
"""The label of each coded detail that becomes a note if the resource has no element for it."""
_VEHICLE: Final = "412307009"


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
    for qualifier in filter(is_context, code_node.children("qualifier")):
        qualifier.explain("the qualifier may change the meaning of its code")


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
        status_codes = sorted(codes(value_node)) or [_STATUS_WORDS.get(value_node.peek_text().lower(), "")]
        fhir_status = next((statuses[code] for code in status_codes if code in statuses), None)
        if fhir_status is not None:
            take_frame(observation)
            approximate(value_node)
            observation.child("text").take_all()
            observation.child("effectiveTime").explain("this is the date of the status", is_clinical=False)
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


def details(node: Node) -> list[Json]:
    """Return a note for each coded detail that the resource's own elements have not used."""
    labelled_nodes = [(label, part) for path, label in _DETAILS.items() for part in node.children(path)]
    for observation in related(node, _HEALTH_STATUS, "11323-3"):
        take_frame(observation)
        observation.child("text").explain("the note names the health status", is_clinical=False)
        labelled_nodes.append(("Health status", observation.child("value")))
    texts = []
    for label, part in labelled_nodes:
        is_used = (part.element, "code") in node.source.used or (
            part.element,
            "displayName",
        ) in node.source.used
        if part.peek("displayName") and not is_used and not part.child("qualifier"):
            part.explain("the record's note has its name", is_clinical=False)
            texts.append(f"{label}: {part.take('displayName')}")
    for role in node.children("participant/participantRole"):
        if _VEHICLE in codes(role.child("code")):
            name = (
                role.child("playingEntity/code").peek("displayName")
                or role.child("playingEntity/name").peek_text()
            )
            if name:
                role.explain("the record's note has its name", is_clinical=False)
                texts.append(f"Vehicle: {name}")
    return [{"text": detail_text} for detail_text in texts]


def reasons(node: Node) -> list[Json]:
    """Return the concepts of the statement's indications."""
    concepts = []
    for indication in related(node, _INDICATION):
        if reason := concept(indication.child("value")):
            take_frame(indication)
            indication.child("text").explain("the record has the indication's name", is_clinical=False)
            concepts.append(reason)
        else:
            concepts += [concept(indication.child("code")), Supplement(text=text(indication.child("text")))]
        indication.child("effectiveTime").explain("these are the dates of the indication", is_clinical=False)
    return concepts
