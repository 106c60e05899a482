"""Decide what each entry of a section is, and pass it to the converter for that kind.

An entry's template decides. If it has no known template, as in older documents, its section's code does.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from consilium.ingest.readers.cda import activities, concerns, medications, results, statements
from consilium.ingest.readers.cda.builder import Builder, NarrativeOnlyError, NotConvertedError
from consilium.ingest.readers.cda.concepts import codes, text
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import INTENTS, STATEMENTS, inner_statements, templates
from consilium.ingest.readers.converted import Json

WRAPPED_MAX: Final = 100
"""The limit on the statements in one concern or list, each of which is compared with the others."""

_SECTIONS: Final = {
    "problem": ("11450-4", "11348-0"),
    "diagnosis": ("11535-2", "46241-6", "78375-3", "29548-5", "10219-4", "10218-6", "59769-0"),
    "allergy": ("48765-2",),
    "immunization": ("11369-6",),
    "laboratory": ("30954-2", "19146-0"),
    "vital-signs": ("8716-3",),
    "social-history": ("29762-2",),
    "survey": ("47420-5", "10190-7"),
    "procedure": ("47519-4",),
    "family": ("10157-6",),
    "directive": ("42348-3",),
}
_BY_SECTION: Final = {code: kind for kind, codes in _SECTIONS.items() for code in codes}
_BY_TEMPLATE: Final = {
    # The first match wins. IHE's allergies also have the template of a problem.
    "allergy": templates(ccda="7", ccd="18", ihe="6"),
    "survey": templates(ccda="67 69 74"),
    "problem": templates(ccda="4 68 73", ccd="28", ihe="5"),
    "immunization": templates(ccda="52", ihe="12"),
    "vital-signs": templates(ccda="26 27", ccd="35", ihe="13.1 13.2"),
    "laboratory": templates(ccda="1 2"),
    "social-history": templates(ccda="38 78 85 200", ccd="33"),
    "procedure": templates(ccda="12 13 14", ccd="29", ihe="19"),
    "family": templates(ccda="45 46", ccd="22 23"),
    "directive": templates(ccda="48 108", ccd="17"),
    "instruction": templates(ccda="20", ccd="49"),
    "payment": templates(ccda="60 61", ccd="20 26"),
}
_CONCERNS: Final = templates(ccda="3 30", ccd="27", ihe="5.1 5.2 5.3")
_DIAGNOSES: Final = templates(ccda="33 34 51 65 80")
_MEDICATION_LISTS: Final = templates(ccda="35 36")
_PROBLEM_TYPES: Final = frozenset(
    {
        "ASSERTION",
        "55607006",
        "64572001",
        "282291009",
        "404684003",
        "409586006",
        "418799008",
        "75326-9",
        "29308-4",
    }
)
_NO_INFORMATION: Final = re.compile(
    r"(?:[\w /]{0,60} )?(?:\w+/)?not available\.?|no (?:information|data)\.?", re.IGNORECASE
)
_ONLY_TEXT: Final = "this kind of entry is kept only as its section's text"
_CATEGORIES: Final = frozenset({"laboratory", "vital-signs", "social-history", "survey"})


def convert_section(builder: Builder, section: Node) -> list[Json]:
    """Convert a section's own entries, and return References to their resources."""
    section_kind = _BY_SECTION.get(section.child("code").peek("code"))
    absent_node = section.child("absent")
    return [
        reference
        for entry in section.children("entry")
        for statement in entry
        if statement.name in STATEMENTS
        for reference in _attempt(builder, statement, section_kind, absent_node)
    ]


def _attempt(builder: Builder, node: Node, suggested_kind: str | None, parent: Node) -> list[Json]:
    references: list[Json] = []
    with builder.attempt(node):
        references += _convert(builder, node, suggested_kind, parent)
    return references


def _convert(builder: Builder, node: Node, suggested_kind: str | None, parent: Node) -> list[Json]:
    """Convert a statement. `suggested_kind` is the kind that its section or parent suggests."""
    entry_kind = next(
        (name for name, roots in _BY_TEMPLATE.items() if node.templates & roots), suggested_kind
    )
    mood = node.peek("moodCode") or "EVN"
    if entry_kind == "family" and node.name == "organizer":
        return [activities.family_history(builder, node)]
    statements.require_own(node)
    if (entry_kind == "directive" or mood == "GOL") and _says_nothing(node):
        raise NarrativeOnlyError("it only says that there is no information")
    if "family" in (entry_kind, suggested_kind) or entry_kind == "directive":
        raise NotConvertedError(_ONLY_TEXT)
    if entry_kind in ("instruction", "payment"):
        raise NarrativeOnlyError(_ONLY_TEXT)
    if node.name == "substanceAdministration":
        is_given_vaccine = entry_kind == "immunization" and mood == "EVN"
        return [(medications.immunization if is_given_vaccine else medications.medication)(builder, node)]
    if node.name == "supply":
        return [medications.dispense(builder, node, {})]
    if node.templates & (_CONCERNS | _DIAGNOSES | _MEDICATION_LISTS):
        return _wrapped(builder, node, suggested_kind)
    if mood != "EVN":
        return [_intended(builder, node, mood)]
    if node.name == "encounter":
        wrappers = [statement for statement in inner_statements(node) if statement.templates & _DIAGNOSES]
        diagnoses = [
            reference
            for statement in wrappers
            for reference in _attempt(builder, statement, "diagnosis", node)
        ]
        return [activities.encounter(builder, node, diagnoses)]
    if node.name == "organizer":
        return _organizer(builder, node, entry_kind)
    if node.name == "procedure" or entry_kind == "procedure":
        return [activities.procedure(builder, node)]
    if node.name == "act":
        if entry_kind not in ("problem", "diagnosis", "allergy"):
            has_findings = node.child("text").peek_text() or any(
                statement.name != "act" for statement in _nested(node)
            )
            raise (NotConvertedError if has_findings else NarrativeOnlyError)(_ONLY_TEXT)
        return _wrapped(builder, node, suggested_kind)
    if entry_kind == "allergy" or (entry_kind == "problem" and suggested_kind == "allergy"):
        return concerns.allergies(builder, node, parent if parent.name == "act" else parent.child("absent"))
    return [_observation(builder, node, entry_kind, suggested_kind, parent)]


def _says_nothing(node: Node) -> bool:
    """Return whether a negated entry without a value is a placeholder. Another negated directive may be a refusal."""
    if node.peek("negationInd") != "true" or codes(node.child("value")):
        return False
    return _NO_INFORMATION.fullmatch(text(node.child("text"))) is not None


def _nested(node: Node) -> Iterator[Node]:
    for statement in inner_statements(node):
        yield statement
        yield from _nested(statement)


def _intended(builder: Builder, node: Node, mood: str) -> Json:
    if mood == "GOL":
        return activities.goal(builder, node)
    if mood not in INTENTS:
        raise NotConvertedError(f"the mood {mood} has no mapping")
    return activities.plan(builder, node)


def _observation(
    builder: Builder, node: Node, entry_kind: str | None, suggested_kind: str | None, parent: Node
) -> Json:
    concern = parent if parent.name == "act" else parent.child("absent")
    # A problem list can also hold other observations, whose code says what they measure.
    is_problem = (
        concern or node.templates & _BY_TEMPLATE["problem"] or codes(node.child("code")) <= _PROBLEM_TYPES
    )
    if entry_kind in ("problem", "diagnosis") and is_problem:
        category = "encounter-diagnosis" if suggested_kind == "diagnosis" else "problem-list-item"
        return concerns.problem(builder, node, concern, category)
    organizer = parent if parent.name == "organizer" else parent.child("absent")
    return results.observation(builder, node, entry_kind if entry_kind in _CATEGORIES else None, organizer)


def _wrapped(builder: Builder, node: Node, suggested_kind: str | None) -> list[Json]:
    """Convert the problems, allergies or medications inside a CDA `act` element that serves only as their container."""
    statements.require_event(node)
    if node.peek("negationInd") == "true":
        raise NotConvertedError("the whole group is negated")
    if node.templates & _DIAGNOSES:
        suggested_kind = "diagnosis"
        node.child("statusCode").take_all()
    if node.templates & (_DIAGNOSES | _MEDICATION_LISTS):
        node.child("effectiveTime").explain("the entries of the list have their own times", is_clinical=False)
    inner_nodes = inner_statements(node)
    if len(inner_nodes) > WRAPPED_MAX:
        raise NotConvertedError(f"it groups more than {WRAPPED_MAX} entries")
    subjects = [
        statement
        for statement in inner_nodes
        if statement.name in ("observation", "substanceAdministration")
        and statement.child("code").peek("code") != "33999-4"
        and (statement.name != "observation" or _is_subject(node, statement))
    ]
    references = [
        reference
        for statement in subjects
        for reference in _attempt(builder, statement, suggested_kind, node)
    ]
    if not references:
        raise NotConvertedError(
            next(
                (reason for statement in subjects if (reason := _reason(statement))),
                "the group contains no entry",
            )
        )
    node.child("code").take_all()
    return references


def _is_subject(wrapper: Node, node: Node) -> bool:
    """Return whether an observation is what a concern is about, and not a detail such as its priority."""
    if node.templates & (_BY_TEMPLATE["problem"] | _BY_TEMPLATE["allergy"]):
        return True
    links = (link for link in wrapper.children("entryRelationship") if link.peek("typeCode") == "SUBJ")
    return node.child("code").peek("code") != "SEV" and any(
        linked_node.element is node.element for link in links for linked_node in link
    )


def _reason(node: Node) -> str:
    return "" if node.element is None else node.source.reasons.get(node.element, ("", False))[0]


def _organizer(builder: Builder, node: Node, entry_kind: str | None) -> list[Json]:
    if node.child("statusCode").peek("code") == "nullified":
        raise NotConvertedError("the sender has withdrawn the whole group")
    inner_nodes = [
        statement for statement in inner_statements(node) if statement.name in ("observation", "organizer")
    ]
    start_index = len(builder.resources)
    references = [
        reference for statement in inner_nodes for reference in _attempt(builder, statement, entry_kind, node)
    ]
    if entry_kind != "laboratory":
        if references:
            node.child("code").explain("the observations have their own codes", is_clinical=False)
            node.child("effectiveTime").explain("the observations have their own times", is_clinical=False)
        return references
    observation_urls = {
        resource.full_url for resource in builder.resources[start_index:] if resource.place == "Observation"
    }
    members = [reference for reference in references if reference["reference"] in observation_urls]
    other_references = [
        reference for reference in references if reference["reference"] not in observation_urls
    ]
    if not members and not node.child("code").peek("code"):
        raise NotConvertedError("the organizer has neither a code nor a result")
    return [results.report(builder, node, members), *other_references]
