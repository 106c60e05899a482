"""Extract from a patient's records what the rules ask about: allergies, medications and genetic results."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from datetime import date
from functools import cached_property
from typing import Final, NamedTuple

from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.decision_support.phenotypes import GeneResult, read_result
from consilium.formats.decision_support.rules import Rules
from consilium.formats.decision_support.substances import (
    Identified,
    identify,
    identify_medication,
    name_parts,
    vocabulary,
    words,
)
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ICD_10, MEDICATIONS, SNOMED, Code, Concept, Fact, References, Truth
from consilium.formats.terminology.facts import medication_fact
from consilium.formats.terminology.statuses import is_current, occurred

RESOURCE_TYPES: Final = (
    *("Patient", "AllergyIntolerance", "Condition", "Medication", *MEDICATIONS),
    *("Observation", "DiagnosticReport", "Immunization", "Procedure"),
)
"""The types that the rules read."""

_NO_KNOWN_ALLERGY_CODES: Final = frozenset(
    Code(SNOMED, code) for code in ("716186003", "409137002", "429625007", "428607008", "160244002")
)
_NO_KNOWN_ALLERGY_IPS: Final = re.compile(r"no-known-(?:\w+-)?allergies")
"""The codes of the International Patient Summary."""
_NO_KNOWN_ALLERGY: Final = re.compile(
    r"(?:no|no known|keine(?: bekannten?)?) (?:\w+ )?\w*allerg\w+(?: bekannt| \(situation\))?|nkd?a|none",
    re.IGNORECASE,
)
_REACTION_WORD: Final = re.compile(
    r"anaphyla|adverse (?:drug )?(?:reaction|effect)|allergic reaction|angio-?o?edema|stevens.johnson|drug eruption",
    re.IGNORECASE,
)
_ALLERGY_WORD: Final = re.compile(rf"allerg|hypersensitiv|intoleran|{_REACTION_WORD.pattern}", re.IGNORECASE)
_NAMES_ALLERGEN: Final = re.compile(r"allerg(?:y|ie)|\b(?:to|by|of|gegen)\b", re.IGNORECASE)
"""It tells `allergy to X` and `X allergy` from `allergic rhinitis`."""
_DRUG_WORD: Final = re.compile(r"drug|medic|arznei|medikament", re.IGNORECASE)
_DRUG_ALLERGY_DIAGNOSES: Final = (
    Code(ICD_10, "Z88"),
    Code(ICD_10, "T886"),
    Code(SNOMED, "416098002"),
)
_OTHER_CATEGORIES: Final = frozenset({"food", "environment"})


class Allergy(NamedTuple):
    """A current allergy or intolerance. `may_be_drug` is false for a food or an environmental allergen."""

    record: ChartRecord
    allergen: Identified
    is_certain: bool
    may_be_drug: bool


class Medication(NamedTuple):
    """A draft order, or a medication that the patient takes. `record` is None for a draft order."""

    resource: Resource
    drug: Identified
    record: ChartRecord | None = None
    is_certain: bool = True

    @property
    def records(self) -> tuple[ChartRecord, ...]:
        """Its record, if it has one."""
        return (self.record,) if self.record else ()

    @property
    def order(self) -> str:
        """The reference to a draft order that has an id, or else an empty string."""
        identifier = "" if self.record else values.text(self.resource.get("id"))
        return identifier and f"{self.resource.get('resourceType')}/{identifier}"


class Chart:
    """The records that one reader may see, on one day. Each property is computed once, and blocks."""

    def __init__(self, records: Iterable[ChartRecord], rules: Rules, today: date) -> None:
        self.rules = rules
        self.today = today
        self._by_type: dict[object, list[ChartRecord]] = {}
        for one in records:
            self._by_type.setdefault(one.resource.get("resourceType"), []).append(one)

    def of_types(self, *types: str) -> list[ChartRecord]:
        """Return the records of some resource types."""
        return [one for kind in types for one in self._by_type.get(kind, ())]

    @cached_property
    def allergies(self) -> list[Allergy]:
        """The allergies that are not refuted, resolved or entered in error, also those recorded as a diagnosis."""
        found = []
        for record in self.of_types("AllergyIntolerance", "Condition"):
            resource, concepts = record.resource, _allergens(record.resource)
            if not concepts:
                continue
            certainty = is_current(resource, self.today)
            if certainty is Truth.NO and not _is_past_reaction(resource):
                continue
            for concept in concepts:
                allergen = identify(medication_fact(_as_medication(concept), References(), self.rules.tables))
                may_be_drug = _may_be_drug(resource, allergen)
                if may_be_drug or resource.get("resourceType") != "Condition":
                    is_certain = certainty is Truth.YES and record.is_confirmed
                    found.append(Allergy(record, allergen, is_certain, may_be_drug))
        return found

    @cached_property
    def medications(self) -> list[Medication]:
        """The medications that the patient takes or may be taking, newest record first."""
        references = References(one.resource for one in self.of_types("Medication"))
        found = []
        for record in sorted(self.of_types(*MEDICATIONS), key=lambda one: -one.recorded_ms):
            if (certainty := is_current(record.resource, self.today)) is not Truth.NO:
                drug = identify_medication(medication_fact(record.resource, references, self.rules.tables))
                is_certain = certainty is Truth.YES and record.is_confirmed
                found.append(Medication(record.resource, drug, record, is_certain))
        return found

    @cached_property
    def gene_results(self) -> list[GeneResult]:
        """The Observations that may be about a gene."""
        records = self.of_types("Observation")
        references = References(one.resource for one in records if "valueQuantity" not in one.resource)
        results = (read_result(one, lambda target: references.resolve(target, {})) for one in records)
        return [one for one in results if one is not None]

    def drafts(self, orders: Sequence[Resource], others: Iterable[Resource]) -> list[Medication]:
        """Identify draft orders. They may refer to a Medication in `others`, or else in the chart."""
        own = References(others)
        charted = References(one.resource for one in self.of_types("Medication"))
        found = []
        for order in orders:
            fact = medication_fact(order, own, self.rules.tables)
            if not fact.is_complete:
                fact = max(fact, medication_fact(order, charted, self.rules.tables), key=_is_resolved)
            found.append(Medication(order, identify_medication(fact)))
        return found


def _is_resolved(fact: Fact) -> bool:
    return fact.is_complete


def _as_medication(concept: Concept) -> Resource:
    """Wrap an allergen, so that a drug table supplies the ingredients of a product that it names."""
    codings = [{"system": one.system, "code": one.code} for one in concept.codes]
    return {"medicationCodeableConcept": [{"coding": codings}, *({"text": name} for name in concept.names)]}


def _allergens(resource: Resource) -> list[Concept]:
    """Return the substances that a record names. A diagnosis counts only if it is an allergy."""
    main = Concept.of(resource.get("code"))
    if resource.get("resourceType") == "Condition":
        is_named = any(map(_ALLERGY_WORD.search, main.names)) and not _is_none(main)
        is_coded = _is_drug_allergy_diagnosis(main) or identify(Fact(Concept(main.codes))).classes
        return [main] if is_named or is_coded else []
    reactions = [Concept.of(one.get("substance")) for one in values.parts(resource.get("reaction"))]
    found = [one for one in dict.fromkeys((main, *reactions)) if one.codes or one.names]
    return [one for one in found or [main] if not _is_none(one)]


def _is_drug_allergy_diagnosis(concept: Concept) -> bool:
    return any(code.is_a(one) for code in concept.codes if code.system for one in _DRUG_ALLERGY_DIAGNOSES)


def _is_past_reaction(resource: Resource) -> bool:
    """Return whether a diagnosis is a reaction, such as anaphylaxis. The allergy outlasts the episode."""
    is_reaction = any(map(_REACTION_WORD.search, Concept.of(resource.get("code")).names))
    return resource.get("resourceType") == "Condition" and is_reaction and occurred(resource) is not Truth.NO


def _is_none(concept: Concept) -> bool:
    """Return whether a concept says that no allergy is known."""
    if not _NO_KNOWN_ALLERGY_CODES.isdisjoint(concept.codes):
        return True
    if any(_NO_KNOWN_ALLERGY_IPS.fullmatch(one.code) for one in concept.codes):
        return True
    return not concept.codes and any(_NO_KNOWN_ALLERGY.fullmatch(name.strip()) for name in concept.names)


def _may_be_drug(resource: Resource, allergen: Identified) -> bool:
    if allergen.substances or allergen.classes:
        return True
    if resource.get("resourceType") == "Condition":
        names = allergen.concept.names
        if _is_drug_allergy_diagnosis(allergen.concept) or any(map(_DRUG_WORD.search, names)):
            return True
        if not (allergen.unknown_names and any(map(_NAMES_ALLERGEN.search, names))):
            return False
        return all(vocabulary().other_allergens.isdisjoint(words(name)) for name in names)
    category = resource.get("category")
    categories = {one for one in category if isinstance(one, str)} if isinstance(category, list) else set()
    if categories:
        return not categories <= _OTHER_CATEGORIES
    others = vocabulary().other_allergens
    parts = [[words(part) for part in name_parts(name)] for name in allergen.concept.names]
    return not any(one and not any(map(others.isdisjoint, one)) for one in parts)
