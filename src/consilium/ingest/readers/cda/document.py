"""Convert a whole CDA document: its patient, its sections' entries, and a Composition with its narrative."""

from __future__ import annotations

import base64
import binascii
import hashlib
import uuid
from collections.abc import Iterator, Sequence
from datetime import tzinfo
from typing import Final, NamedTuple

from consilium.formats.fhir.letters import ADDRESSEE
from consilium.ingest.readers.cda import activities, concepts, concerns
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError, pruned
from consilium.ingest.readers.cda.elements import Node, Source, collapsed
from consilium.ingest.readers.cda.entries import convert_section
from consilium.ingest.readers.cda.leftovers import leftovers
from consilium.ingest.readers.cda.narrative import narrative
from consilium.ingest.readers.cda.panels import final_resources
from consilium.ingest.readers.cda.patient import patient, reported_death
from consilium.ingest.readers.cda.significance import ALLERGIES
from consilium.ingest.readers.cda.times import Times, stated_start
from consilium.ingest.readers.converted import Json, document_namespace
from consilium.ingest.readers.marking import flags
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.unconverted import Quotation, Unconverted
from consilium.ledger.errors import Refused

_CUSTODIAN: Final = "custodian/assignedCustodian/representedCustodianOrganization/name"


class _Section(NamedTuple):
    node: Node
    entries: list[Json]
    sections: list[_Section]


class Conversion(NamedTuple):
    """A document's resources, with the Patient first if it has one, the content that they lack, and its type."""

    resources: list[Resource]
    unconverted: list[Unconverted]
    document_type: Json


def convert(document_xml: bytes, labels: Sequence[Json], local_zone: tzinfo | None) -> Conversion:
    """Convert a UTF-8 document that has passed `scan`. Every resource but the Patient gets the security `labels`.

    Raises:
        Refused: `bundle.invalid_resource` if the patient is not valid, or `bundle.oversized`.
    """
    source = Source(document_xml)
    root = Node(source, source.root)
    role = root.child("recordTarget/patientRole")
    times = Times(root.child("effectiveTime"), local_zone)
    builder = Builder(
        times, _namespace(role, document_xml), times.instant(root.child("effectiveTime")), labels
    )
    if not role:
        root.child("component").explain("the document has no patient")
        return Conversion([], leftovers(source, {}).unconverted, {})
    try:
        builder.patient = builder.add(patient(role, times), extra=reported_death(root, times))
    except NotConvertedError as error:
        raise Refused("bundle.invalid_resource", f"/ClinicalDocument/recordTarget: {error}") from None
    visit = root.child("componentOf/encompassingEncounter")
    builder.visit = visit if stated_start(visit.child("effectiveTime")) else None
    sections = [
        _section(builder, section_node)
        for section_node in root.children("component/structuredBody/component/section")
    ]
    if builder.visit and not builder.encounter:
        with builder.attempt(visit):
            activities.encounter(builder, visit)
    visit.child("effectiveTime/high").downgrade()
    if body := root.child("component/nonXMLBody"):
        with builder.attempt(body):
            _unstructured(builder, root, body.child("text"))
    else:
        _composition(builder, root, sections)
    unconverted, quotations, lost_entries = leftovers(source, builder.produced)
    for flag, flag_quotations in flags([*_narrated_allergies(sections), *lost_entries]):
        quotations[len(builder.resources)] = flag_quotations
        builder.add(flag | {"subject": builder.patient}, [quotation.text for quotation in flag_quotations])
    document_type = pruned(concepts.concept(root.child("code")))
    return Conversion(final_resources(builder, quotations), unconverted, document_type)


def _narrated_allergies(sections: Sequence[_Section]) -> Iterator[tuple[str, Quotation]]:
    """Yield the text of each allergy section that has no entries, unless it names no allergy."""
    for node, _, subsections in sections:
        has_structure = subsections or node.child("entry") or node.child("subject") or node.peek("nullFlavor")
        if node.child("code").peek("code") == ALLERGIES and not has_structure:
            section_text = node.child("text").peek_text()
            if concerns.may_name_allergy(section_text):
                yield "Allergy", Quotation(section_text)


def _namespace(role: Node, document_xml: bytes) -> uuid.UUID:
    """Return the same namespace for all documents that give the patient the same first identifier and birth date."""
    patient_id = next(
        (
            id_node
            for id_node in role.children("id")
            if id_node.peek("root") and not id_node.peek("nullFlavor")
        ),
        None,
    )
    if patient_id is None:
        return document_namespace(hashlib.sha256(document_xml).digest())
    key = (
        patient_id.peek("root"),
        patient_id.peek("extension"),
        role.child("patient/birthTime").peek("value")[:8],
    )
    return document_namespace(hashlib.sha256("\0".join(key).encode()).digest())


def _section(builder: Builder, node: Node, *, is_about_another: bool = False) -> _Section:
    """Convert the entries of a section and of those inside it, unless it is about another person."""
    is_about_another = is_about_another or bool(node.child("subject"))
    if is_about_another:
        node.explain("the section is about a person other than the patient")
    entries = [] if is_about_another else convert_section(builder, node)
    subsections = [
        _section(builder, subsection, is_about_another=is_about_another)
        for subsection in node.children("component/section")
    ]
    return _Section(node, entries, subsections)


def _composition(builder: Builder, root: Node, sections: Sequence[_Section]) -> None:
    with builder.attempt(root.child("component")):
        document_type = concepts.concept(root.child("code"))
        date = builder.times.point(root.child("effectiveTime"))
        authors = [
            author
            for author_node in root.children("author/assignedAuthor")
            if (author := concepts.party(author_node))
        ]
        absent_value = concepts.absent(root.child("absent"))
        title = root.child("title").take_text() or document_type.get("text")
        resource = {
            "resourceType": "Composition",
            "extension": _addressees(root),
            "identifier": next(iter(concepts.identifiers(root)), None),
            # CDA has no draft documents, except through this extension.
            "status": "preliminary" if root.child("statusCode").take("code") == "active" else "final",
            "type": document_type or absent_value,
            "subject": builder.patient,
            "encounter": builder.encounter,
            **({"date": date} if date else {"_date": absent_value}),
            "author": authors or [absent_value],
            **({"title": title} if title else {"_title": absent_value}),
            "custodian": {"display": root.child(_CUSTODIAN).take_text()},
            "section": [_composed(section) for section in sections],
        }
        builder.add(resource, root.child("effectiveTime").peek("value"), document_type)


def _addressees(root: Node) -> list[Json]:
    """Return an extension for each doctor or institution to which a document is addressed."""
    extensions = []
    for recipient in root.children("informationRecipient/intendedRecipient"):
        organisation = recipient.child("receivedOrganization")
        name = concepts.display_name(recipient.child("informationRecipient/name"))
        # The number of a doctor's practice would open her letter to all of her colleagues.
        identifiers = concepts.identifiers(recipient) or ([] if name else concepts.identifiers(organisation))
        name = name or organisation.child("name").take_text()
        if addressee := pruned({"identifier": next(iter(identifiers), None), "display": name}):
            extensions.append({"url": ADDRESSEE, "valueReference": addressee})
    return extensions


def _composed(section: _Section) -> Json:
    node = section.node
    content = {
        "text": narrative(node.child("text")),
        "entry": section.entries,
        "section": [
            fhir_section for subsection in section.sections if (fhir_section := _composed(subsection))
        ],
    }
    if not any(content.values()):
        return {}
    return {"title": node.child("title").take_text(), "code": concepts.concept(node.child("code")), **content}


def _unstructured(builder: Builder, root: Node, body: Node) -> None:
    """Add the file or plain text that is the body of an unstructured document."""
    content = "" if body.element is None else body.element.text or ""
    if not content.strip() or body.peek("compression"):
        raise NotConvertedError("the body is compressed, or is not inside the document")
    try:
        is_encoded = body.peek("representation") == "B64"
        body_bytes = (
            base64.b64decode(collapsed(content).replace(" ", ""), validate=True)
            if is_encoded
            else content.encode()
        )
    except binascii.Error, ValueError:
        raise NotConvertedError("the body is not valid base64") from None
    body.take_text()
    attachment = {
        "contentType": body.peek("mediaType") or "text/plain",
        "data": base64.b64encode(body_bytes).decode(),
        "title": root.child("title").take_text(),
        "creation": builder.times.point(root.child("effectiveTime")),
    }
    resource = {
        "resourceType": "DocumentReference",
        "extension": _addressees(root),
        "identifier": concepts.identifiers(root),
        "status": "current",
        "type": concepts.concept(root.child("code")),
        "subject": builder.patient,
        "author": [concepts.party(author_node) for author_node in root.children("author/assignedAuthor")],
        "content": [{"attachment": attachment}],
    }
    builder.add(resource, root.child("effectiveTime").peek("value"))
