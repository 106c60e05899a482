"""Assign sensitivity categories to FHIR resources, and record the reason for each.

Each rule can add categories:

1. *label*: security labels, by the HL7 v3 sensitivity hierarchy. An unknown label means restricted.
2. *confidentiality*: R or V without a sensitivity label means restricted.
3. *code*: clinical codes anywhere in the resource, including contained resources.
4. *word*: keywords in displays, notes and text (`word_search`).
5. *author*: anything written by a Part 2 programme is substance use (42 CFR 2.11, 2.12).
6. *link*: the categories of what the resource was ordered or written for, transitively (`links`).
7. *minor*: some categories are also confidential to an adolescent patient.
8. *free-text*: a document is restricted unless a label, its type or a non-keyword rule settles it. Keywords can
only
   restrict it further. Uncoded text that does not name a concept is also restricted.

Everything else is general. Allergies and intolerances stay general unless a label or the law requires otherwise,
because hiding one can be fatal. To err on the side of privacy, a listed code counts in any element.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import (
    ADOLESCENT,
    GENERAL,
    NAMES,
    RESTRICTED,
    SUBSTANCE_USE,
)
from consilium.formats.fhir.values import parts
from consilium.ingest.classification.links import (
    SourcedResource as SourcedResource,
    is_document,
    link_elements,
    links_of,
    plain_reference,
    targets,
)
from consilium.ingest.classification.table import CODE_OF, Table, network_table
from consilium.ingest.classification.texts import is_name, is_timestamp, names_allergy, texts_of
from consilium.ingest.classification.word_search import sensitive_words
from consilium.ingest.validation.periods import data_period, moment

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
    """A resource's classification in progress. `firm` are the categories that do not rest on keywords alone."""

    reasons: list[Reason] = field(default_factory=list)
    classes: set[int] = field(default_factory=set)
    firm: set[int] = field(default_factory=set)
    labels: list[str] = field(default_factory=list)
    confidentiality: str | None = None
    labelled: bool = False
    links: tuple[str, ...] = ()

    def add(self, rule: str, classes: Iterable[int], because: str, *, firm: bool = True) -> None:
        codes = tuple(sorted(classes))
        if codes:
            self.classes |= set(codes)
            self.firm |= set(codes) if firm else set()
            self.reasons.append(Reason(rule, codes, because[:BECAUSE_CHARS_MAX]))


def classify(
    resources: Sequence[SourcedResource],
    table: Table | None = None,
    author: Author = NOT_PART2,
    known: Mapping[str, tuple[int, ...]] | None = None,
    birth_date: str = "",
    given: Sequence[tuple[int, ...]] = (),
) -> list[Classified]:
    """Classify one patient's resources together.

    `known` maps earlier resources' references to their categories. `birth_date` applies if no Patient gives one.
    `given` has, for each resource, the categories that it keeps from another network.
    """
    table = table or network_table()
    found = [_Evidence() for _ in resources]
    for one, classes in zip(found, given, strict=False):
        one.add("label", classes, "its category in the exporting network")
    has_part2 = author != NOT_PART2
    for one, sourced in zip(found, resources, strict=True):
        _by_content(one, sourced.resource, table)
        if has_part2:
            _by_author(one, sourced.resource, table, author)
    _follow_links(found, resources, table, known or {})
    born = _birth(resources, birth_date)
    for one, sourced in zip(found, resources, strict=True):
        _minor(one, sourced.resource, table, born)
        _free_text(one, sourced.resource, table)
    return [_settled(one) for one in found]


def count_rules(classified: Iterable[Classified]) -> dict[str, int]:
    """Return the number of resources that each rule matched."""
    counted = Counter(rule for one in classified for rule in {reason.rule for reason in one.reasons})
    return {rule: counted[rule] for rule in RULES}


def is_withheld_by_label(resource: Mapping[str, Any], table: Table) -> bool:
    """Return whether a resource's own security labels make it sensitive."""
    found = _Evidence()
    _by_labels(found, _objects(resource, []), table)
    return bool(found.classes) or found.confidentiality in _RESTRICTING


def _settled(found: _Evidence) -> Classified:
    if not found.reasons and not found.labels and found.confidentiality is None:
        return _UNREMARKABLE
    classes = found.classes - {GENERAL}
    if not classes:
        found.reasons.append(_DEFAULT)
        classes = {GENERAL}
    sensitive = classes != {GENERAL}
    stated = found.confidentiality
    least = "R" if sensitive else "N"
    level = max((stated or least, least if sensitive else "U"), key=CONFIDENTIALITY.index)
    return Classified(tuple(sorted(classes)), level, tuple(dict.fromkeys(found.labels)), tuple(found.reasons))


# --- rules 1 to 4: the resource's content -----------------------------------------------------------------------------


def _by_content(found: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    objects = _objects(resource, [])
    elements = set[str]().union(*objects)
    if not _LABEL_HOLDERS.isdisjoint(elements):
        _by_labels(found, objects, table)
    kind = resource.get("resourceType")
    if kind != _ALLERGY:
        classes_of = table.classes_of_diagnosis if kind in DIAGNOSED else table.classes_of_code
        for system, code in _codings(objects):
            if classes := classes_of(system, code):
                found.add("code", classes, f"{system}|{code}")
        _words(found, resource, table)
        if not link_elements(resource, table).isdisjoint(elements):
            found.links = links_of(resource, table)
    restricted = found.confidentiality in _RESTRICTING
    if restricted and not found.classes:
        found.add("confidentiality", [RESTRICTED], f"confidentiality {found.confidentiality}")


def _words(found: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    kind = resource.get("resourceType")
    if kind in table.administrative or kind in _PERSONS:
        return
    for text in dict.fromkeys(texts_of(resource)):
        # The keyword search is cached and rarely finds anything, so it runs before the allergy check.
        if not is_timestamp(text) and (words := sensitive_words(text)) and not names_allergy(text):
            for class_, word in words.items():
                if class_ not in found.classes:
                    found.add("word", [class_], word, firm=False)


def _by_labels(found: _Evidence, objects: Sequence[Mapping[str, Any]], table: Table) -> None:
    for label in _labels(objects):
        _label(found, label, table)
    # Many systems fill in `securityLabel` with N by default, so it can restrict a document but does not clear it.
    is_labelled = found.labelled
    for label in _document_labels(objects):
        if label.get("system") != table.confidentiality_system or label.get("code") not in _UNRESTRICTING:
            _label(found, label, table)
    found.labelled = is_labelled


def _label(found: _Evidence, label: Mapping[str, Any], table: Table) -> None:
    system, code = label.get("system"), label.get("code")
    if not isinstance(code, str) or system in table.indifferent:
        return
    if system == table.confidentiality_system and code in CONFIDENTIALITY:
        found.labelled = True
        if found.confidentiality is None or _higher(code, found.confidentiality):
            found.confidentiality = code
        return
    found.labelled = True
    classes = table.classes_of_label(code) if system == table.sensitivity_system else frozenset()
    if system == table.sensitivity_system:
        found.labels.append(code)
    if classes:
        found.add("label", classes, code)
    else:
        found.add("label", [RESTRICTED], f"unknown label {code}")


def _higher(one: str, other: str) -> bool:
    return CONFIDENTIALITY.index(one) > CONFIDENTIALITY.index(other)


def _objects(value: Any, found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Append every JSON object outside `meta` to `found` in document order, and return `found`."""
    if isinstance(value, dict):
        found.append(value)
        for name, item in value.items():
            if type(item) is not str and name != "meta":
                _objects(item, found)
    elif isinstance(value, list):
        for item in value:
            _objects(item, found)
    return found


def _labels(objects: Sequence[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield the security labels of a resource, its contained resources and its elements (DS4P)."""
    for value in objects:
        meta = value.get("meta")
        if isinstance(meta, dict):
            yield from (label for label in meta.get("security", []) if isinstance(label, dict))
        if value.get("url") == INLINE_LABEL and isinstance(value.get("valueCoding"), dict):
            yield value["valueCoding"]


def _document_labels(objects: Sequence[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield the codings in `DocumentReference.securityLabel`."""
    for value in objects:
        if "securityLabel" in value and value.get("resourceType") == "DocumentReference":
            yield from (one for label in parts(value["securityLabel"]) for one in parts(label.get("coding")))


def codings_of(value: Any) -> Iterator[tuple[str, str]]:
    """Yield the system and code of every coding in a resource or element."""
    return _codings(_objects(value, []))


def _codings(objects: Sequence[Mapping[str, Any]]) -> Iterator[tuple[str, str]]:
    for value in objects:
        system, code = value.get("system"), value.get("code")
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
    found: list[str] = []
    for name in ("author", "performer", "recorder", "asserter", "requester", "sender", "informant", "source"):
        if name not in resource:
            continue
        values = resource[name]
        for item in values if isinstance(values, list) else [values]:
            actor = item.get("actor", item) if isinstance(item, dict) else None
            if isinstance(actor, dict) and isinstance(actor.get("reference"), str):
                found.append(actor["reference"])
    return tuple(dict.fromkeys(found))


def _by_author(found: _Evidence, resource: Mapping[str, Any], table: Table, author: Author) -> None:
    if resource.get("resourceType") in table.administrative:
        return
    named = [
        one
        for one in authors_of(resource)
        if one in author.part2_references or plain_reference(one) in author.part2_references
    ]
    if author.is_part2 or named:
        found.add("author", [SUBSTANCE_USE], "Part 2 program" if author.is_part2 else named[0])


def _follow_links(
    found: Sequence[_Evidence],
    resources: Sequence[SourcedResource],
    table: Table,
    known: Mapping[str, tuple[int, ...]],
) -> None:
    """Propagate categories along links until nothing changes."""
    by_reference = targets(resources, table)
    earlier = {plain_reference(reference): classes for reference, classes in known.items()}
    for one in found:
        for reference in one.links:
            if reference in earlier:
                one.add("link", set(earlier[reference]) - {GENERAL} - one.classes, reference)
    changed = True
    while changed:
        changed = False
        for one in found:
            for reference in one.links:
                target = by_reference.get(reference)
                if target is not None and found[target].classes and _inherit(one, found[target], reference):
                    changed = True


def _inherit(found: _Evidence, other: _Evidence, reference: str) -> bool:
    """Inherit a linked resource's categories, keeping keyword-only ones tentative. Return whether any was new."""
    firm = other.firm - found.firm
    guessed = other.classes - other.firm - found.classes
    found.add("link", firm, reference)
    found.add("link", guessed, reference, firm=False)
    return bool(firm or guessed)


def _birth(resources: Sequence[SourcedResource], known: str) -> int | None:
    patients = (one.resource for one in resources if one.resource.get("resourceType") == "Patient")
    born = next((one["birthDate"] for one in patients if isinstance(one.get("birthDate"), str)), known)
    try:
        return moment(born).start_ms if born else None
    except ValueError:
        return None


def _minor(found: _Evidence, resource: Mapping[str, Any], table: Table, born_ms: int | None) -> None:
    if table.minor is None or born_ms is None or not found.classes:
        return
    concerned = found.classes & {CODE_OF[name] for name in table.minor.classes}
    when = data_period(resource) if concerned else None
    at_ms = when.start_ms if when is not None else None
    if at_ms is None:
        return
    years = int((at_ms - born_ms) / DAY_MS / _YEAR_DAYS)
    if table.minor.from_years <= years < table.minor.until_years:
        found.add("minor", [ADOLESCENT], f"aged {years}", firm=bool(concerned & found.firm))


def _free_text(found: _Evidence, resource: Mapping[str, Any], table: Table) -> None:
    kind = str(resource.get("resourceType"))
    if found.labelled or found.firm or kind in table.administrative or kind == _ALLERGY:
        return
    if not found.classes and any(map(_is_nameless, map(resource.get, _CONCEPTS))):
        found.add("free-text", [RESTRICTED], f"{kind}: text without a code")
    elif is_document(resource, table):
        types = resource.get("type") if kind != "DiagnosticReport" else resource.get("code")
        if not any(table.is_cleared(system, code) for system, code in codings_of(types)):
            found.add("free-text", [RESTRICTED], kind)
