"""Assign sensitivity categories to FHIR resources, and record the reason for each.

Each rule can add categories:

1. *label*: security labels, by the HL7 v3 sensitivity hierarchy. An unknown label means restricted.
2. *confidentiality*: R or V without a sensitivity label means restricted. So does a Consent that names exclusions.
3. *code*: clinical codes anywhere in the resource, including contained resources.
4. *word*: keywords in displays, notes and text (`word_search`).
5. *author*: anything written by a Part 2 programme is substance use (42 CFR 2.11, 2.12).
6. *link*: the categories of what the resource was ordered or written for, transitively (`links`).
7. *minor*: some categories are also confidential to an adolescent patient.
8. *free-text*: a document is restricted unless a label, its type or a non-keyword rule settles it. Keywords can
   only restrict it further. Uncoded text that does not name a concept is also restricted. If the table screens
   letters (`letters`), a letter is restricted only if it has an unread part.

Everything else is general. Allergies and intolerances stay general unless a label or the law requires otherwise,
because hiding one can be fatal. To err on the side of privacy, a listed code counts in any element.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import (
    ADOLESCENT,
    GENERAL,
    NAMES,
    RESTRICTED,
    SENSITIVE,
    SUBSTANCE_USE,
)
from consilium.formats.clinical.directives import is_directive
from consilium.formats.fhir.values import parts
from consilium.ingest.classification.file_text import is_plain
from consilium.ingest.classification.letters import (
    LetterScreen,
    Screening,
    is_letter,
    is_narrative,
    is_original,
    is_report_text,
)
from consilium.ingest.classification.links import (
    LISTED_RESULT,
    RECEIVED_ORDER,
    SHARED_NAMES,
    SourcedResource as SourcedResource,
    answered_orders,
    is_cancellation,
    is_document,
    link_elements,
    listed_results,
    listings_of,
    names_of,
    orders_for_result,
    own_orders_of,
    plain_reference,
    sources_of,
    targets,
)
from consilium.ingest.classification.message_visits import with_message_visits
from consilium.ingest.classification.scans import recognised_images
from consilium.ingest.classification.table import CODE_OF, Table, network_table
from consilium.ingest.classification.texts import is_name, is_timestamp, names_allergy, texts_of
from consilium.ingest.classification.word_search import sensitive_words
from consilium.ingest.validation.periods import data_period, moment
from consilium.runtime.clock import network_ms

UNCLASSIFIED_LABEL: Final = {
    "system": "urn:consilium:sensitivity",
    "code": "unclassified",
    "display": "Sensitive, of an unstated category",
}
"""The security label that files a resource in every sensitive category, without claiming that it concerns any."""
CONFIDENTIALITY: Final = ("U", "L", "M", "N", "R", "V")
"""Codes of v3-Confidentiality, from unrestricted to very restricted."""
_RESTRICTING: Final = ("R", "V")
_UNRESTRICTING: Final = ("U", "L", "M", "N")
INLINE_LABEL: Final = (
    "http://hl7.org/fhir/uv/security-label-ds4p/StructureDefinition/extension-inline-sec-label"
)
_LABEL_HOLDERS: Final = frozenset({"meta", "securityLabel", "valueCoding"})
"""The elements in which `_labels` and `_document_labels` look for labels."""
RULES: Final = (
    "label",
    "confidentiality",
    "code",
    "word",
    "author",
    "link",
    "minor",
    "free-text",
    "default",
)
BECAUSE_CHARS_MAX: Final = 80
_CONCEPTS: Final = ("code", "medicationCodeableConcept", "vaccineCode", "relationship")
"""The elements that hold a resource's main concept."""
DIAGNOSED: Final = ("Condition", "Encounter", "EpisodeOfCare")
"""The resource types whose codes are treated as diagnoses."""
_ALLERGY: Final = "AllergyIntolerance"
_PERSONS: Final = ("Patient", "RelatedPerson")
_YEAR_DAYS: Final = 365.2425


class Reason(NamedTuple):
    """A rule that matched, the category codes that it added (ascending), and the evidence."""

    rule: str
    classes: tuple[int, ...]
    because: str


@dataclass(frozen=True, slots=True)
class Classified:
    """A resource's classification. `classes` are ascending category codes; general never occurs with another."""

    classes: tuple[int, ...]
    confidentiality: str
    labels: tuple[str, ...]
    reasons: tuple[Reason, ...]
    is_screened: bool = False
    unread_images: tuple[str, ...] = ()
    """The hashes of the images that keep a screened letter restricted."""
    unread_files: tuple[tuple[bytes, bool], ...] = ()
    """The files that keep it restricted, and that a later attempt may read, as in `Screening.files`."""

    @property
    def names(self) -> tuple[str, ...]:
        """The category names."""
        return tuple(NAMES[code] for code in self.classes)


_DEFAULT: Final = Reason("default", (GENERAL,), "no rule matched")
_UNREMARKABLE: Final = Classified((GENERAL,), "N", (), (_DEFAULT,))
"""The classification of a resource that has no label and that no rule matches."""


@dataclass(frozen=True, slots=True)
class Author:
    """Whether the institution holds a Part 2 credential, or which practitioners (references) do."""

    is_part2: bool = False
    part2_references: frozenset[str] = frozenset()


NOT_PART2: Final = Author()


@dataclass(slots=True)
class _Evidence:
    """A resource's classification in progress. `firm` holds the categories that have evidence other than keywords."""

    reasons: list[Reason] = field(default_factory=list)
    classes: set[int] = field(default_factory=set)
    firm: set[int] = field(default_factory=set)
    labels: list[str] = field(default_factory=list)
    confidentiality: str | None = None
    labelled: bool = False
    has_links: bool = False
    links: tuple[str, ...] = ()
    screening: Screening | None = None
    letter_keywords: Mapping[int, str] = field(default_factory=dict)
    unread: Screening | None = None

    def add(self, rule: str, classes: Iterable[int], evidence_text: str, *, firm: bool = True) -> None:
        category_codes = tuple(sorted(classes))
        if category_codes:
            self.classes |= set(category_codes)
            self.firm |= set(category_codes) if firm else set()
            self.reasons.append(Reason(rule, category_codes, evidence_text[:BECAUSE_CHARS_MAX]))


def classify(
    resources: Sequence[SourcedResource],
    table: Table | None = None,
    author: Author = NOT_PART2,
    classes_by_reference: Mapping[str, tuple[int, ...]] | None = None,
    birth_date: str = "",
    imported_classes: Sequence[tuple[int, ...]] = (),
) -> list[Classified]:
    """Classify one patient's resources together.

    `classes_by_reference` maps earlier resources' references to their categories. `birth_date` applies if no Patient
    gives one. `imported_classes` has, for each resource, the categories that it keeps from another network.
    """
    table = table or network_table()
    resources = with_message_visits(resources, table) if table.screens_letters else resources
    evidence_list = [_Evidence() for _ in resources]
    for evidence, classes in zip(evidence_list, imported_classes, strict=False):
        evidence.add("label", classes, "its category in the exporting network")
    has_part2 = author != NOT_PART2
    letters_by_file = _screen_letters(evidence_list, resources, table) if table.screens_letters else {}
    for evidence, sourced_resource in zip(evidence_list, resources, strict=True):
        _by_content(evidence, sourced_resource.resource, table)
        if has_part2:
            _by_author(evidence, sourced_resource.resource, table, author)
    if classes_by_reference and any(name.startswith(RECEIVED_ORDER) for name in classes_by_reference):
        _by_received_order(evidence_list, resources, table, classes_by_reference)
    _follow_links(evidence_list, resources, table, classes_by_reference or {})
    born_ms = _birth_ms(resources, birth_date)
    for evidence, sourced_resource in zip(evidence_list, resources, strict=True):
        _by_age(evidence, sourced_resource.resource, table, born_ms)
        _by_free_text(evidence, sourced_resource.resource, table)
    for file_index, letter_indexes in letters_by_file.items():
        for letter_index in letter_indexes:
            _inherit(evidence_list[file_index], evidence_list[letter_index], "the letter that it belongs to")
    return [_final_classification(evidence) for evidence in evidence_list]


def is_withheld_by_label(resource: Mapping[str, Any], table: Table) -> bool:
    """Return whether a resource's own security labels make it sensitive."""
    return bool(label_classes(resource, table))


def label_classes(resource: Mapping[str, Any], table: Table) -> frozenset[int]:
    """Return the sensitive categories that a resource's own security labels give it."""
    evidence = _Evidence()
    _by_labels(evidence, _objects(resource, []), table)
    return frozenset(evidence.classes or ([RESTRICTED] if evidence.confidentiality in _RESTRICTING else []))


def _final_classification(evidence: _Evidence) -> Classified:
    if not evidence.reasons and not evidence.labels and evidence.confidentiality is None:
        return _UNREMARKABLE
    classes = evidence.classes - {GENERAL}
    if not classes:
        evidence.reasons.append(_DEFAULT)
        classes = {GENERAL}
    is_sensitive = classes != {GENERAL}
    stated_level = evidence.confidentiality
    minimum_level = "R" if is_sensitive else "N"
    level = max(
        (stated_level or minimum_level, minimum_level if is_sensitive else "U"), key=CONFIDENTIALITY.index
    )
    return Classified(
        tuple(sorted(classes)),
        level,
        tuple(dict.fromkeys(evidence.labels)),
        tuple(evidence.reasons),
        is_screened=is_sensitive and evidence.screening is not None,
        unread_images=evidence.unread.images if evidence.unread else (),
        unread_files=evidence.unread.files if evidence.unread else (),
    )


# --- rules 1 to 4: the resource's content -----------------------------------------------------------------------------


def _by_content(evidence: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    objects = _objects(resource, [])
    elements = set[str]().union(*objects)
    if not _LABEL_HOLDERS.isdisjoint(elements):
        _by_labels(evidence, objects, table)
    resource_type = resource.get("resourceType")
    if resource_type != _ALLERGY:
        classes_of = table.classes_of_diagnosis if resource_type in DIAGNOSED else table.classes_of_code
        for system, code in _codings(objects):
            if classes := classes_of(system, code):
                evidence.add("code", classes, f"{system}|{code}")
        if evidence.screening is None:
            _by_keywords(evidence, resource, table)
        elif is_report_text(resource):
            _by_keywords(evidence, {**resource, "valueString": ""}, table)
        evidence.has_links = resource_type == "ImagingStudy" or not link_elements(resource, table).isdisjoint(
            elements
        )
    if resource_type == "Consent" and _names_exclusions(resource, objects):
        evidence.add("confidentiality", [RESTRICTED], "it names whom or what the patient excludes")
    is_restricted = evidence.confidentiality in _RESTRICTING
    if is_restricted and not evidence.classes:
        evidence.add("confidentiality", [RESTRICTED], f"confidentiality {evidence.confidentiality}")
    # A letter's keywords come last, so that they add to the sender's restriction instead of replacing it.
    for category, keyword in evidence.letter_keywords.items():
        evidence.add("word", [category], keyword, firm=False)


def _names_exclusions(consent: Mapping[str, Any], objects: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether a privacy Consent would tell the remaining readers what is hidden, or from whom."""
    codes = {code for _, code in _codings(objects)}
    return (
        "patient-privacy" in codes
        and ("OPTOUT" in codes or any(element.get("type") == "deny" for element in objects))
        and any(element.keys() & {"actor", "securityLabel", "meaning"} for element in objects)
        and not is_directive(consent)
    )


def _screen_letters(
    evidence_list: Sequence[_Evidence], resources: Sequence[SourcedResource], table: Table
) -> dict[int, list[int]]:
    """Screen each letter. Return the positions of the letters that each separately stored file belongs to."""
    letter_indexes = [
        index
        for index, (_, resource) in enumerate(resources)
        if is_letter(resource) or is_report_text(resource)
    ]
    if not letter_indexes:
        return {}
    screen = LetterScreen(resources)
    letters_by_file: dict[int, list[int]] = {}
    for index in letter_indexes:
        evidence, letter = evidence_list[index], resources[index].resource
        if is_narrative(letter, table):
            evidence.screening = screen.screen(letter)
            categories = screen.origin_categories(letter) | evidence.screening.categories
        elif is_report_text(letter):
            # Neither its visit nor a table of values that looks like no language may hide a laboratory result.
            screening = screen.screen(letter)
            categories = screening.categories
            evidence.screening = Screening(categories) if is_plain(letter["valueString"]) else screening
        elif is_cancellation(letter):
            categories = screen.screen(letter).categories
        else:  # A report with structured results keeps the rules for laboratory reports, but its files are searched.
            categories = screen.screen_files(letter).categories
        evidence.letter_keywords = categories
        accepted_images = table.approved_images | recognised_images(letter)
        if evidence.screening is not None:
            evidence.screening.accept_images(accepted_images)
        for file_index in screen.file_indexes(letter):
            letters_by_file.setdefault(file_index, []).append(index)
            file_screening = screen.screen_files(resources[file_index].resource)
            file_screening.accept_images(accepted_images)
            evidence_list[file_index].screening = file_screening
    return letters_by_file


def _by_keywords(evidence: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    resource_type = resource.get("resourceType")
    if resource_type in table.administrative or resource_type in _PERSONS:
        return
    for text in dict.fromkeys(texts_of(resource)):
        # The keyword search is cached and rarely finds anything, so it runs before the allergy check.
        if not is_timestamp(text) and (words := sensitive_words(text)) and not names_allergy(text):
            for class_, word in words.items():
                if class_ not in evidence.classes:
                    evidence.add("word", [class_], word, firm=False)


def _by_labels(evidence: _Evidence, objects: Sequence[Mapping[str, Any]], table: Table) -> None:
    for label in _labels(objects):
        _apply_label(evidence, label, table)
    # Many systems fill in `securityLabel` with N by default, so it can restrict a document but does not clear it.
    is_labelled = evidence.labelled
    for label in _document_labels(objects):
        if label.get("system") != table.confidentiality_system or label.get("code") not in _UNRESTRICTING:
            _apply_label(evidence, label, table)
    evidence.labelled = is_labelled


def _apply_label(evidence: _Evidence, label: Mapping[str, Any], table: Table) -> None:
    system, code = label.get("system"), label.get("code")
    if not isinstance(code, str) or system in table.indifferent:
        return
    if system == table.confidentiality_system and code in CONFIDENTIALITY:
        evidence.labelled = True
        if evidence.confidentiality is None or _is_higher(code, evidence.confidentiality):
            evidence.confidentiality = code
        return
    evidence.labelled = True
    if (system, code) == (UNCLASSIFIED_LABEL["system"], UNCLASSIFIED_LABEL["code"]):
        evidence.add("label", SENSITIVE, code)
        return
    classes = table.classes_of_label(code) if system == table.sensitivity_system else frozenset()
    if system == table.sensitivity_system:
        evidence.labels.append(code)
    if classes:
        evidence.add("label", classes, code)
    else:
        evidence.add("label", [RESTRICTED], f"unknown label {code}")


def _is_higher(level: str, other_level: str) -> bool:
    return CONFIDENTIALITY.index(level) > CONFIDENTIALITY.index(other_level)


def _objects(value: Any, objects: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Append every JSON object outside `meta` to `objects` in document order, and return `objects`."""
    if isinstance(value, dict):
        objects.append(value)
        for name, child in value.items():
            if type(child) is not str and name != "meta":
                _objects(child, objects)
    elif isinstance(value, list):
        for child in value:
            _objects(child, objects)
    return objects


def _labels(objects: Sequence[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield the security labels of a resource, its contained resources and its elements (DS4P)."""
    for json_object in objects:
        meta = json_object.get("meta")
        if isinstance(meta, dict):
            yield from (label for label in meta.get("security", []) if isinstance(label, dict))
        if json_object.get("url") == INLINE_LABEL and isinstance(json_object.get("valueCoding"), dict):
            yield json_object["valueCoding"]


def _document_labels(objects: Sequence[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield the codings in `DocumentReference.securityLabel`."""
    for json_object in objects:
        if "securityLabel" in json_object and json_object.get("resourceType") == "DocumentReference":
            yield from (
                coding
                for label in parts(json_object["securityLabel"])
                for coding in parts(label.get("coding"))
            )


def codings_of(value: Any) -> Iterator[tuple[str, str]]:
    """Yield the system and code of every coding in a resource or element."""
    return _codings(_objects(value, []))


def _codings(objects: Sequence[Mapping[str, Any]]) -> Iterator[tuple[str, str]]:
    for json_object in objects:
        system, code = json_object.get("system"), json_object.get("code")
        if isinstance(system, str) and isinstance(code, str):
            yield system, code


# --- rules 5 to 8: the resource's context -----------------------------------------------------------------------------


def _is_nameless(concept: Any) -> bool:
    """Return whether a concept has no coding, and a text that does not name a concept."""
    if not isinstance(concept, dict) or concept.get("coding"):
        return False
    text = concept.get("text")
    return isinstance(text, str) and not is_name(text)


def authors_of(resource: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the distinct references to a resource's authors and performers."""
    references: list[str] = []
    for name in ("author", "performer", "recorder", "asserter", "requester", "sender", "informant", "source"):
        if name not in resource:
            continue
        participants = resource[name]
        for participant in participants if isinstance(participants, list) else [participants]:
            actor = participant.get("actor", participant) if isinstance(participant, dict) else None
            if isinstance(actor, dict) and isinstance(actor.get("reference"), str):
                references.append(actor["reference"])
    return tuple(dict.fromkeys(references))


def _by_author(evidence: _Evidence, resource: Mapping[str, Any], table: Table, author: Author) -> None:
    if resource.get("resourceType") in table.administrative:
        return
    part2_authors = [
        reference
        for reference in authors_of(resource)
        if reference in author.part2_references or plain_reference(reference) in author.part2_references
    ]
    if author.is_part2 or part2_authors:
        evidence.add("author", [SUBSTANCE_USE], "Part 2 program" if author.is_part2 else part2_authors[0])


def _by_received_order(
    evidence_list: Sequence[_Evidence],
    resources: Sequence[SourcedResource],
    table: Table,
    classes_by_name: Mapping[str, tuple[int, ...]],
) -> None:
    """Give the categories of another member's order to its answers, and to the results that they list."""
    index_by_reference = targets(resources, table)
    for index, (_, resource) in enumerate(resources):
        classes = {code for name in answered_orders(resource) for code in classes_by_name.get(name, ())}
        for answer_index in _with_listed_results(index, resources, index_by_reference) if classes else ():
            if answer_index == index or not classes <= evidence_list[answer_index].firm:
                evidence_list[answer_index].add("link", classes, "the order that it answers")


def _with_listed_results(
    index: int, resources: Sequence[SourcedResource], index_by_reference: Mapping[str, int]
) -> set[int]:
    """Return the positions of a resource and of the results that it lists, directly or through a panel."""
    indexes, unvisited = {index}, [index]
    while unvisited:
        references = listed_results(resources[unvisited.pop()].resource)
        listed_indexes = {index_by_reference.get(reference, index) for reference in references} - indexes
        indexes |= listed_indexes
        unvisited += listed_indexes
    return indexes


def _follow_links(
    evidence_list: Sequence[_Evidence],
    resources: Sequence[SourcedResource],
    table: Table,
    classes_by_reference: Mapping[str, tuple[int, ...]],
) -> None:
    """Propagate categories along links until nothing changes. A report's results share its links to orders."""
    if not classes_by_reference and not any(evidence.classes for evidence in evidence_list):
        return
    for evidence, (_, resource) in zip(evidence_list, resources, strict=True):
        evidence.links = tuple(sources_of(resource, table)) if evidence.has_links else ()
    index_by_reference = targets(resources, table)
    indexes_by_number: dict[str, list[int]] = {}  # Several orders or reports can share a number.
    has_listings = any(name.startswith(LISTED_RESULT) for name in classes_by_reference)
    for index, sourced_resource in enumerate(resources):
        if sourced_resource.resource.get("resourceType") in ("ServiceRequest", "DiagnosticReport"):
            for name in names_of(sourced_resource, table):
                if name.startswith(SHARED_NAMES):
                    indexes_by_number.setdefault(name, []).append(index)
        elif has_listings:
            evidence_list[index].links += tuple(listings_of(sourced_resource, table))
        if order_names := own_orders_of(sourced_resource.resource):
            for answer_index in _with_listed_results(index, resources, index_by_reference):
                has_own_order = bool(resources[answer_index].resource.get("basedOn"))
                evidence_list[answer_index].links += tuple(
                    orders_for_result(order_names, has_own_order=has_own_order)
                )
    earlier_classes = {
        plain_reference(reference): classes for reference, classes in classes_by_reference.items()
    }
    for evidence in evidence_list:
        for reference in evidence.links:
            if reference in earlier_classes:
                evidence.add(
                    "link", set(earlier_classes[reference]) - {GENERAL} - evidence.classes, reference
                )
    has_changed = True
    while has_changed:
        has_changed = False
        for evidence in evidence_list:
            for reference in evidence.links:
                for target_index in indexes_by_number.get(reference, (index_by_reference.get(reference),)):
                    if target_index is not None and evidence_list[target_index].classes:
                        has_changed |= _inherit(evidence, evidence_list[target_index], reference)


def _inherit(evidence: _Evidence, linked_evidence: _Evidence, reference: str) -> bool:
    """Inherit a linked resource's categories, keeping keyword-only ones tentative. Return whether any was new."""
    firm_classes = linked_evidence.firm - evidence.firm
    tentative_classes = linked_evidence.classes - linked_evidence.firm - evidence.classes
    evidence.add("link", firm_classes, reference)
    evidence.add("link", tentative_classes, reference, firm=False)
    return bool(firm_classes or tentative_classes)


def _birth_ms(resources: Sequence[SourcedResource], fallback_date: str) -> int | None:
    patients = (
        sourced_resource.resource
        for sourced_resource in resources
        if sourced_resource.resource.get("resourceType") == "Patient"
    )
    birth_date = next(
        (patient["birthDate"] for patient in patients if isinstance(patient.get("birthDate"), str)),
        fallback_date,
    )
    try:
        return moment(birth_date).start_ms if birth_date else None
    except ValueError:
        return None


def _by_age(evidence: _Evidence, resource: Mapping[str, Any], table: Table, born_ms: int | None) -> None:
    if table.minor is None or born_ms is None or not evidence.classes:
        return
    protected_classes = evidence.classes & {CODE_OF[name] for name in table.minor.classes}
    period = data_period(resource) if protected_classes else None
    at_ms = period.start_ms if period is not None else None
    if at_ms is None and protected_classes and evidence.screening is not None:
        at_ms = network_ms()  # An undated letter is taken to be current.
    if at_ms is None:
        return
    age_years = int((at_ms - born_ms) / DAY_MS / _YEAR_DAYS)
    if table.minor.from_years <= age_years < table.minor.until_years:
        evidence.add("minor", [ADOLESCENT], f"aged {age_years}", firm=bool(protected_classes & evidence.firm))


def _by_free_text(evidence: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    resource_type = str(resource.get("resourceType"))
    if evidence.screening is not None:
        unread_part = evidence.screening.unread or next(
            (f"image {image}" for image in evidence.screening.images), ""
        )
        if unread_part and not evidence.labelled and not _has_cleared_type(resource, table):
            evidence.unread = evidence.screening
            evidence.add("free-text", [RESTRICTED], f"not read: {unread_part}")
        return
    if (
        evidence.labelled
        or evidence.firm
        or resource_type in table.administrative
        or resource_type == _ALLERGY
    ):
        return
    if not evidence.classes and any(map(_is_nameless, map(resource.get, _CONCEPTS))):
        evidence.add("free-text", [RESTRICTED], f"{resource_type}: text without a code")
    elif is_document(resource, table) and not _has_cleared_type(resource, table):
        evidence.add("free-text", [RESTRICTED], resource_type)


def _has_cleared_type(document: Mapping[str, Any], table: Table) -> bool:
    if is_original(document):  # It also has whatever the conversion left out, which nothing has classified.
        return False
    document_type = document.get("code" if document.get("resourceType") == "DiagnosticReport" else "type")
    return any(table.is_cleared(system, code) for system, code in codings_of(document_type))
