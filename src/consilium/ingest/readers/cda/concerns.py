"""Convert problems and allergies, which CDA wraps in a concern that has its own status."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.cda import statements
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError
from consilium.ingest.readers.cda.concepts import (
    FINDING_CONTEXT,
    HL7,
    SNOMED,
    SUBJECT_CONTEXT,
    coded,
    codes,
    concept,
    identifiers,
    party,
    product_concept,
    text,
    with_text,
)
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import related, take_frame, templates
from consilium.ingest.readers.cda.times import has_ended, stated_start
from consilium.ingest.readers.converted import Json

SUBSTANCES_MAX: Final = 5
"""The limit on the substances in one allergy entry, each of which gets a copy of the entry's reactions."""

_OBSERVED_STATUSES: Final = {
    "55561003": "active",
    "90734009": "active",  # chronic
    "73425007": "inactive",
    "392521001": "inactive",  # history of
    "413322009": "resolved",
}
_PROBLEM_STATUSES: Final = _OBSERVED_STATUSES | {"246455001": "recurrence", "277022003": "remission"}
_CONCERN_STATUSES: Final = {
    "active": "active",
    "suspended": "inactive",
    "aborted": "inactive",
    "completed": "inactive",
}
_ANY_PROBLEM: Final = frozenset({"55607006", "64572001", "404684003"})
_NO_PROBLEMS: Final = {"system": SNOMED, "code": "160245001", "display": "No current problems or disability"}
_RULED_OUT: Final = {"415684004": "provisional", "410516002": "refuted"}
_FINDING_CONTEXTS: Final = {
    **dict.fromkeys(("410516002", "410594000"), "refuted"),  # known absent, definitely not present
    **dict.fromkeys(("415684004", "410592001", "410590009"), "provisional"),  # suspected, probable, possible
    **dict.fromkeys(("410515003", "410591008", "410605003"), "confirmed"),
}
_SUBJECT_OF_RECORD: Final = "410604004"

_ALLERGY_KINDS: Final[dict[str, tuple[str | None, str | None]]] = {
    "419199007": ("allergy", None),
    "416098002": ("allergy", "medication"),
    "414285001": ("allergy", "food"),
    "426232007": ("allergy", "environment"),
    "232347008": ("allergy", "environment"),
    "59037007": ("intolerance", "medication"),
    "235719002": ("intolerance", "food"),
    "419511003": (None, "medication"),
    "418471000": (None, "food"),
    "418038007": (None, None),
    "420134006": (None, None),
    "282100009": (None, None),
    "106190000": ("allergy", None),
}
"""The type and category for each SNOMED CT code that names a kind of allergy, and not a substance."""
_NO_ALLERGY: Final = {
    None: ("716186003", "No known allergy"),
    "medication": ("409137002", "No known drug allergy"),
    "food": ("429625007", "No known food allergy"),
    "environment": ("428607008", "No known environmental allergy"),
}
_NO_ALLERGY_CODES: Final = frozenset({"160244002", *(code for code, _ in _NO_ALLERGY.values())})
_NONE_KNOWN: Final = re.compile(
    r"\b(?:no known|no active|no (?:\w+ )?allergies|no allerg(?!y to)|none\b|nk[dfm]?a\b)", re.IGNORECASE
)
_NO_ENTRIES: Final = re.compile(
    rf"{_NONE_KNOWN.pattern}|\bno (?:information|data)\b|\bnot (?:available|on file|recorded)\b|^unknown\W*$",
    re.IGNORECASE,
)
_REMARK_CHARS_MAX: Final = 80
_SEVERITIES: Final = {"255604002": "mild", "6736007": "moderate", "24484000": "severe", "399166001": "severe"}
_CRITICALITIES: Final = {"CRITL": "low", "CRITH": "high", "CRITU": "unable-to-assess"}
_REACTION: Final = templates(ccda="9", ccd="54")
_SEVERITY: Final = templates(ccda="8", ccd="55", ihe="1")
_AGE: Final = templates(ccda="31", ccd="38")


def problem(builder: Builder, node: Node, concern: Node, category: str) -> Json:
    """Add a Condition and return a Reference to it. `concern` is absent if the problem stands alone."""
    statements.require_event(node)
    entry_text, code = text(node.child("text")), concept(node.child("value"))
    verification = next(
        (_RULED_OUT[status_code] for status_code in _status_codes(node) if status_code in _RULED_OUT), None
    )
    is_negated = statements.is_negated(node)
    # A negation beside a qualifier may repeat it or reverse it, so that qualifier stays unconverted.
    verification = (None if is_negated else _qualified_verification(node.child("value"))) or verification
    if is_negated:
        denied_codes = codes(node.child("value"))
        if denied_codes and denied_codes <= _ANY_PROBLEM | {_NO_PROBLEMS["code"]}:
            entry_text = entry_text or text(node.child("value/originalText"))
            code, verification = {"coding": [_NO_PROBLEMS]}, None
        else:
            verification = "refuted"
    code = with_text(code, entry_text)
    if not code:
        raise NotConvertedError("it names no problem")
    for observation in () if is_negated or verification else related(node, templates(ccda="4")):
        inner_value = observation.child("value")
        if (
            codes(inner_value)
            and codes(inner_value) == codes(node.child("value"))
            and not inner_value.child("qualifier")
        ):
            observation.explain("it repeats the problem", is_clinical=False)
    clinical_status = _clinical_status(builder, node, concern, _PROBLEM_STATUSES)
    effective_time = node.child("effectiveTime")
    period = builder.times.period(effective_time)
    end = period.get("end")
    if end and clinical_status in ("active", "recurrence"):
        # FHIR does not allow an end on an active problem, and the status is what the sender maintains.
        entry_text, end = f"{entry_text} End date: {end}".strip(), None
    problem_type = concept(node.child("code")) if codes(node.child("code")) - {"ASSERTION"} else {}
    node.child("code").take_all()
    resource = {
        "resourceType": "Condition",
        "identifier": identifiers(node),
        **_statuses(
            "condition-clinical", clinical_status, "condition-ver-status", verification, node, concern
        ),
        "category": [coded(f"{HL7}condition-category", category), problem_type],
        "code": code,
        "subject": builder.patient,
        "onsetDateTime": period.get("start"),
        "abatementDateTime": end,
        **_recorded(builder, node, concern),
        "note": _notes(node, concern, entry_text, code),
    }
    # Without an id, the onset tells two episodes of one illness apart.
    onset = None if resource["identifier"] else stated_start(effective_time)
    return builder.add(resource, code.get("coding") or code, onset)


def allergies(builder: Builder, node: Node, concern: Node) -> list[Json]:
    """Add an AllergyIntolerance for each substance that an entry names, and return References to them."""
    statements.require_event(node)
    agents = [
        participant for participant in node.children("participant") if participant.peek("typeCode") == "CSM"
    ]
    if len(agents) > SUBSTANCES_MAX:
        raise NotConvertedError(f"it names more than {SUBSTANCES_MAX} substances")
    substances = [product_concept(agent.child("participantRole/playingEntity")) for agent in agents]
    return [_allergy(builder, node, concern, code) for code in list(filter(None, substances)) or [{}]]


def may_name_allergy(section_text: str) -> bool:
    """Return whether the text of an allergy section may say more than that none is known."""
    return bool(section_text) and not (
        len(section_text) <= _REMARK_CHARS_MAX and _NO_ENTRIES.search(section_text)
    )


def _allergy(builder: Builder, node: Node, concern: Node, code: Json) -> Json:
    entry_text = text(node.child("text"))
    allergy_type, category = None, None
    for code_node in (node.child("value"), node.child("code")):  # Older templates have the kind in `code`.
        if kind_codes := sorted(codes(code_node) & _ALLERGY_KINDS.keys()):
            allergy_type, category = _ALLERGY_KINDS[kind_codes[0]]
            statements.approximate(code_node)
        elif code_node.name == "value" and not code:
            code = concept(code_node)
        elif codes(code_node) == {"ASSERTION"}:
            code_node.take_all()
    verification = None
    # Some systems also negate the code for "no known allergy", which they do not mean as a double negative.
    if statements.is_negated(node) and not any(
        coding["code"] in _NO_ALLERGY_CODES for coding in code.get("coding", ())
    ):
        # The null flavor NA says that there is no substance. With another one, the entry's text may name it.
        is_inapplicable = (
            node.child("participant/participantRole/playingEntity/code").peek("nullFlavor") == "NA"
        )
        substance_text = code.get("text") or ("" if is_inapplicable else entry_text)
        if code.get("coding") or (substance_text and not _NONE_KNOWN.search(substance_text)):
            verification = "refuted"
        else:
            snomed_code, display = _NO_ALLERGY[category]
            entry_text = entry_text or code.get("text", "")
            code = {"coding": [{"system": SNOMED, "code": snomed_code, "display": display}]}
    code = with_text(code, entry_text if verification or not code else "")
    reactions, severity = _reactions(builder, node)
    if not code and not reactions:
        raise NotConvertedError("it names no substance or reaction")
    clinical_status = _clinical_status(builder, node, concern, _OBSERVED_STATUSES)
    period = builder.times.period(node.child("effectiveTime"))
    resource = {
        "resourceType": "AllergyIntolerance",
        "identifier": identifiers(node),
        **_statuses(
            "allergyintolerance-clinical",
            clinical_status,
            "allergyintolerance-verification",
            verification,
            node,
            concern,
        ),
        "type": allergy_type,
        "category": [category],
        "criticality": _criticality(node),
        "code": code,
        "patient": builder.patient,
        **({"onsetPeriod": period} if period.get("end") else {"onsetDateTime": period.get("start")}),
        **_recorded(builder, node, concern),
        "note": [*_notes(node, concern, entry_text, code), {"text": severity and f"Severity: {severity}"}],
        "reaction": reactions,
    }
    return builder.add(resource, code.get("coding") or code)


def _qualified_verification(value: Node) -> str | None:
    """Return the verification status that a problem's qualifiers give, such as "known absent".

    Raises:
        NotConvertedError: A qualifier says that another person has the problem.
    """
    verification = None
    for qualifier in value.children("qualifier"):
        name, code = (qualifier.child(part).peek("code") for part in ("name", "value"))
        if name == SUBJECT_CONTEXT and code != _SUBJECT_OF_RECORD:
            raise NotConvertedError("it is about a person other than the patient")
        is_certainty = name in (FINDING_CONTEXT, "") and code in _FINDING_CONTEXTS and verification is None
        if qualifier.peek("inverted") != "true" and (is_certainty or name == SUBJECT_CONTEXT):
            verification = _FINDING_CONTEXTS.get(code, verification)
            statements.approximate(qualifier)
    return verification


def _reactions(builder: Builder, node: Node) -> tuple[list[Json], str]:
    """Return an allergy's reactions, and its overall severity as text if that severity is not stored in
    any reaction.
    """
    overall_severity, overall_text = _severity(node)
    reactions = []
    is_severity_in_reaction = False
    for observation in related(node, _REACTION, link_type="MFST"):
        if observation.templates & _SEVERITY or "SEV" in codes(observation.child("code")):
            continue
        reaction_text, manifestation = text(observation.child("text")), concept(observation.child("value"))
        if not manifestation and not codes(observation.child("code")) <= {"ASSERTION", "418799008"}:
            manifestation = concept(observation.child("code"))
        if not (manifestation := with_text(manifestation, reaction_text)):
            continue
        take_frame(observation)
        severity, severity_text = _severity(observation)
        is_severity_in_reaction |= bool(overall_severity) and (
            severity == overall_severity or not severity_text
        )
        reactions.append(
            {
                "manifestation": [manifestation],
                "description": reaction_text if reaction_text != manifestation.get("text") else None,
                "onset": builder.times.start(observation.child("effectiveTime")),
                "severity": severity if severity_text else overall_severity,
                "note": [{"text": f"Severity: {severity_text}"}] if severity_text and not severity else [],
            }
        )
    return reactions, "" if is_severity_in_reaction else overall_text


def _severity(node: Node) -> tuple[str | None, str]:
    """Return FHIR's severity, if it has an equivalent, and the sender's words for it."""
    for observation in related(node, _SEVERITY, "SEV"):
        value_node = observation.child("value")
        severity = _SEVERITIES.get(value_node.peek("code"))
        possible_texts = (
            text(value_node.child("originalText")),
            value_node.peek("displayName"),
            text(observation.child("text")),
            severity,
        )
        if severity_text := next(filter(None, possible_texts), None):
            take_frame(observation)
            statements.approximate(value_node)
            return severity, severity_text
    return None, ""


def _criticality(node: Node) -> str | None:
    for observation in related(node, templates(ccda="145"), "82606-5"):
        if criticality := _CRITICALITIES.get(observation.child("value").peek("code")):
            take_frame(observation)
            statements.approximate(observation.child("value"))
            return criticality
    return None


def _status_codes(node: Node) -> list[str]:
    return [
        code
        for observation in related(node, frozenset(), "33999-4")
        for code in codes(observation.child("value"))
    ]


def _clinical_status(
    builder: Builder, node: Node, concern: Node, statuses_by_code: dict[str, str]
) -> str | None:
    """Return the clinical status from a status observation. Without one, infer it from the concern and the dates."""
    concern_status = statements.status(concern, _CONCERN_STATUSES)
    stated_status = statements.observed_status(node, statuses_by_code) or statements.observed_status(
        concern, statuses_by_code
    )
    effective_time = node.child("effectiveTime")
    # Some systems write an unknown end on every entry, so it counts only if the concern is closed too.
    is_over = has_ended(effective_time) and not builder.times.ends_later(effective_time)
    if is_over and (effective_time.child("high").peek("value") or concern_status == "inactive"):
        return stated_status or "resolved"
    return stated_status or concern_status


def _statuses(
    clinical_system: str,
    clinical_status: str | None,
    verification_system: str,
    verification: str | None,
    node: Node,
    concern: Node,
) -> Json:
    if any(statements.status(statement, {"nullified": "yes"}) for statement in (node, concern)):
        clinical_status, verification = None, "entered-in-error"
    statements.status(node, {"completed": ""})
    return {
        "clinicalStatus": coded(HL7 + clinical_system, clinical_status),
        "verificationStatus": coded(HL7 + verification_system, verification),
    }


def _recorded(builder: Builder, node: Node, concern: Node) -> Json:
    """Return who recorded the entry and when. A concern's start time is the time at which it was entered in the
    chart.
    """
    author = node.child("author") or concern.child("author")
    concern.child("effectiveTime").explain(
        "these are the dates of the concern, not of the illness", is_clinical=False
    )
    return {
        "recordedDate": builder.times.point(author.child("time"))
        or builder.times.start(concern.child("effectiveTime")),
        "recorder": party(author.child("assignedAuthor")),
    }


def _notes(node: Node, concern: Node, entry_text: str, code: Json) -> list[Json]:
    ages = []
    for observation in related(node, _AGE):
        age = observation.child("value")
        if age.peek("value"):
            take_frame(observation)
            ages.append({"text": f"Age at onset: {age.take('value')} {age.take('unit')}".strip()})
    known_texts = (code.get("text"), entry_text)
    return [
        {"text": entry_text if entry_text != code.get("text") else None},
        *statements.notes(node, known_texts, own_text=False),
        *statements.notes(concern, known_texts),
        *ages,
        *statements.details(node),
    ]
