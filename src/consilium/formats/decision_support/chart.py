"""Extract the data that the rules need from a patient's records: allergies, medications and genetic results."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import date
from functools import cached_property
from typing import Final, NamedTuple

from consilium.formats.clinical.medications import (
    MedicationGroup,
    MedicationList,
    medication_list,
    read_medications,
)
from consilium.formats.clinical.order_links import OrderLinks
from consilium.formats.clinical.records import Record, coded_allergen
from consilium.formats.decision_support import built_in
from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.decision_support.diagnoses import current_diagnoses
from consilium.formats.decision_support.dose_forms import Site, site_of
from consilium.formats.decision_support.phenotypes import GeneResult, read_diagnosis, read_result
from consilium.formats.decision_support.results import Result, recent_results
from consilium.formats.decision_support.rules import Rules
from consilium.formats.decision_support.substances import (
    IdentifiedDrug,
    concept_fact,
    identify,
    identify_allergen,
    identify_medication,
    name_parts,
    product_fact,
)
from consilium.formats.decision_support.vocabulary import vocabulary, words
from consilium.formats.fhir import values
from consilium.formats.fhir.display import concept_text, whole_day
from consilium.formats.fhir.partly_converted import unconverted_text
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ICD_10, MEDICATIONS, SNOMED, Code, Concept, Fact, References, Truth
from consilium.formats.terminology.statuses import is_current, occurred

RESOURCE_TYPES: Final = (
    *("Patient", "AllergyIntolerance", "Condition", "Medication", *MEDICATIONS),
    *("Observation", "DiagnosticReport", "Immunization", "Procedure"),
)
"""The FHIR resource types that the decision support rules read."""

_NO_KNOWN_ALLERGY_CODES: Final = frozenset(
    Code(SNOMED, code) for code in ("716186003", "409137002", "429625007", "428607008", "160244002")
)
_NO_KNOWN_ALLERGY_IPS: Final = re.compile(r"no-known-(?:\w+-)?allergies")
"""Matches the International Patient Summary's codes for "no known allergies"."""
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
"""Matches a diagnosis that names an allergen, such as `allergy to X` or `X allergy`. It does not match `allergic
rhinitis`.
"""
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
    allergen: IdentifiedDrug
    is_certain: bool
    may_be_drug: bool


class Medication(NamedTuple):
    """A draft order, or a medication that the patient takes. `record` is None for a draft order.

    `orders` are the record's own order and the refills that followed it.
    """

    resource: Resource
    drug: IdentifiedDrug
    record: ChartRecord | None = None
    is_certain: bool = True
    orders: tuple[Resource, ...] = ()
    site: Site = "systemic"

    @property
    def acts_on_surface(self) -> bool:
        """Whether it acts only on the skin, the eye or the ear."""
        return self.site == "surface" and not any(
            built_in.ALWAYS_ABSORBED in ingredient.labels for ingredient in built_in.ingredients(self.drug)
        )

    @property
    def is_reported(self) -> bool:
        """Whether the patient or a representative wrote its record."""
        return self.record is not None and self.record.is_patient_supplied

    @property
    def records(self) -> tuple[ChartRecord, ...]:
        """The medication's chart record as a tuple, which is empty for a draft order."""
        return (self.record,) if self.record else ()

    @property
    def order(self) -> str:
        """The reference to a draft order that has an id, or else an empty string."""
        identifier = "" if self.record else values.text(self.resource.get("id"))
        return identifier and f"{self.resource.get('resourceType')}/{identifier}"


class Chart:
    """The records that one reader may see on one day. Each property is cached, and its first use is a blocking call."""

    def __init__(self, records: Iterable[ChartRecord], rules: Rules, today: date) -> None:
        self.rules = rules
        self.today = today
        self._by_type: dict[object, list[ChartRecord]] = {}
        for record in records:
            self._by_type.setdefault(record.resource.get("resourceType"), []).append(record)

    def of_types(self, *types: str) -> list[ChartRecord]:
        """Return the records of some resource types."""
        return [record for resource_type in types for record in self._by_type.get(resource_type, ())]

    @cached_property
    def allergies(self) -> list[Allergy]:
        """The allergies that are not refuted, resolved or entered in error, also those recorded as a diagnosis."""
        allergies = []
        for record in self.of_types("AllergyIntolerance", "Condition"):
            resource, concepts = _without_conversion_mark(record), _allergens(record.resource)
            if not concepts:
                continue
            certainty = is_current(resource, self.today)
            if certainty is Truth.NO and not _is_past_reaction(resource):
                continue
            for concept in concepts:
                allergen = identify_allergen(concept_fact(concept, self.rules.tables))
                may_be_drug = _may_be_drug(resource, allergen)
                if may_be_drug or resource.get("resourceType") != "Condition":
                    is_certain = record.is_patient_supplied or (
                        certainty is Truth.YES and record.is_confirmed
                    )
                    allergies.append(Allergy(record, allergen, is_certain, may_be_drug))
        return allergies

    @cached_property
    def medication_list(self) -> MedicationList[ChartRecord]:
        """The list that the chart shows, which follows from the confirmed records and the patient's reports."""
        return self._list_of(is_confirmed=True)

    @cached_property
    def unconfirmed_medication_list(self) -> MedicationList[ChartRecord]:
        """The separate list of the unconfirmed records, which must not replace an order."""
        return self._list_of(is_confirmed=False)

    @cached_property
    def _references(self) -> References:
        return References(record.resource for record in self.of_types("Medication", *MEDICATIONS))

    @cached_property
    def medication_records(self) -> list[Record[ChartRecord]]:
        """All valid medication records, whether confirmed or not, newest first."""
        return read_medications(self.of_types(*MEDICATIONS), self._find, whole_day(self.today))

    def _find(self, url: str) -> Resource | None:
        return self._references.resolve({"reference": url}, {})

    def _list_of(self, *, is_confirmed: bool) -> MedicationList[ChartRecord]:
        records = [
            record
            for record in self.medication_records
            if (record.entry.is_confirmed or _is_report(record.entry)) == is_confirmed
        ]
        return medication_list(records, self._find, whole_day(self.today), is_confirmed=is_confirmed)

    def drug_of(self, resource: Resource) -> IdentifiedDrug:
        """Identify the medicine of one of the chart's medication records."""
        return identify_medication(product_fact(resource, self._references, self.rules.tables))

    @cached_property
    def medications(self) -> list[Medication]:
        """The medication list, and what the patient may be taking besides, newest record first."""
        links = OrderLinks(self.medication_records, self._find)
        medications: list[Medication] = []
        drugs_by_order: dict[Record[ChartRecord], IdentifiedDrug] = {}
        lists = (self.medication_list, self.unconfirmed_medication_list)
        for group, own_links in ((group, own_list.links) for own_list in lists for group in own_list.groups):
            drugs: list[IdentifiedDrug] = []
            sites: set[Site] = set()
            for record, is_certain in self._taken_records(group, own_links):
                drug = self.drug_of(record.resource)
                ordered_drug = drugs_by_order.get(links.order_of(record))
                is_listed = record in group.shown and ordered_drug is None
                site = site_of(record.resource, self._references, self.rules.tables)
                # A gel on the list must not hide tablets of the same substance.
                is_listed |= site == "systemic" and site not in sites and ordered_drug is None
                if is_listed or _adds_substance(drug, [*drugs, ordered_drug] if ordered_drug else drugs):
                    sites.add(site)
                    drugs.append(drug)
                    drugs_by_order.setdefault(links.order_of(record), drug)
                    # A prescription that follows a decision renews the orders for which the decision stands.
                    is_decision = self.medication_list.decisions.kind(record)
                    orders = tuple(
                        order.resource
                        for order in (group.records if is_decision else links.orders_since(record))
                    )
                    is_confirmed = is_certain and (record.entry.is_confirmed or _is_report(record.entry))
                    medications.append(
                        Medication(record.resource, drug, record.entry, is_confirmed, orders, site)
                    )
        return sorted(medications, key=lambda medication: -medication.records[0].recorded_ms)

    def _taken_records(
        self, group: MedicationGroup[ChartRecord], links: OrderLinks[ChartRecord]
    ) -> Iterator[tuple[Record[ChartRecord], bool]]:
        """Yield a medication's current records with their certainty, and then those that may still have an effect.

        An example of the latter is a supply that ran out last week.
        """
        current_records = dict.fromkeys((*group.shown, *group.current))
        decisions = self.medication_list.decisions
        for record in current_records:
            if decisions.superseding(record):
                continue
            is_paused = record.has("on-hold")
            yield record, not is_paused and occurred(_without_conversion_mark(record.entry)) is Truth.YES
        for record in group.records:
            if decisions.kind(record) or decisions.superseding(record):
                continue
            if record in current_records or (
                record.type == "MedicationRequest" and links.is_refilled(record)
            ):
                continue
            if (certainty := is_current(_without_conversion_mark(record.entry), self.today)) is not Truth.NO:
                yield record, certainty is Truth.YES and record.type == "MedicationAdministration"

    @cached_property
    def ended_medications(self) -> list[tuple[Medication, date]]:
        """The past medications whose last day is known, from a prescriber's stop or from a record's period."""
        medications = []
        for group in self.medication_list.groups:
            ends = (
                [(group.stop, group.stop.own_date)]
                if group.stop
                else [(record, record.ended_on) for record in group.records]
            )
            days = {
                record.entry: end.start.date()
                for record, end in ends
                if end and occurred(record.resource) is not Truth.NO
            }
            if days and not group.current:
                record, day = max(days.items(), key=lambda pair: pair[1])
                medications.append((Medication(record.resource, self.drug_of(record.resource), record), day))
        return medications

    @cached_property
    def results(self) -> dict[str, list[Result]]:
        """The newest recent results of each test that the built-in rules name."""
        return recent_results(self.of_types("Observation"), self.of_types("Patient"), self.today)

    @cached_property
    def diagnoses(self) -> dict[str, list[ChartRecord]]:
        """The records of each diagnosis that the built-in rules name."""
        return current_diagnoses(self.of_types("Condition"), self.of_types("Observation"), self.today)

    @cached_property
    def gene_results(self) -> list[GeneResult]:
        """The Observations that may be about a gene, and the diagnoses that state a phenotype."""
        records = self.of_types("Observation")
        references = References(
            record.resource for record in records if "valueQuantity" not in record.resource
        )
        results = [read_result(record, lambda target: references.resolve(target, {})) for record in records]
        results += [result for record in self.of_types("Condition") for result in read_diagnosis(record)]
        return [result for result in results if result is not None]

    def drafts(self, orders: Sequence[Resource], others: Iterable[Resource]) -> list[Medication]:
        """Identify the medications of draft orders. A reference to a Medication is resolved in `others` first, and then
        in the chart.
        """
        supplied_references = References(others)
        chart_references = References(record.resource for record in self.of_types("Medication"))
        draft_medications = []
        for order in orders:
            fact = product_fact(order, supplied_references, self.rules.tables)
            if not fact.is_complete:
                fact = max(fact, product_fact(order, chart_references, self.rules.tables), key=_is_resolved)
            site = site_of(order, supplied_references, self.rules.tables)
            draft_medications.append(Medication(order, identify_medication(fact), site=site))
        return draft_medications


def _is_report(record: ChartRecord) -> bool:
    return record.is_patient_supplied and record.resource.get("resourceType") == "MedicationStatement"


def _adds_substance(drug: IdentifiedDrug, known_drugs: Sequence[IdentifiedDrug]) -> bool:
    """Return whether a record names something that its medication's other records do not, as a substitute can."""
    return not known_drugs or not drug.substances <= {
        substance for known_drug in known_drugs for substance in known_drug.substances
    }


def _is_resolved(fact: Fact) -> bool:
    return fact.is_complete


def _without_conversion_mark(record: ChartRecord) -> Resource:
    """Return a resource without the modifier that marks it as partly converted. Its substance and status were
    converted, so its alerts keep their urgency, and their cards show the rest of the source.
    """
    if not record.unconverted:
        return record.resource
    modifiers = values.parts(record.resource.get("modifierExtension"))
    other_modifiers = [
        modifier for modifier in modifiers if not unconverted_text({"modifierExtension": [modifier]})
    ]
    return {**record.resource, "modifierExtension": other_modifiers}


def _allergens(resource: Resource) -> list[Concept]:
    """Return the substances that a record names. A diagnosis counts only if it is an allergy."""
    # A card names an allergen by its code if the record's text says something else. Both are checked.
    _, coded_concepts = coded_allergen(resource) or ("", ())
    coded_names = [{"text": concept_text(concept)} for concept in coded_concepts[:1]]
    main_concept = Concept.of(coded_names, resource.get("code"))
    if resource.get("resourceType") == "Condition":
        is_named = any(map(_ALLERGY_WORD.search, main_concept.names)) and not _is_no_known_allergy(
            main_concept
        )
        is_coded = (
            _is_drug_allergy_diagnosis(main_concept) or identify(Fact(Concept(main_concept.codes))).classes
        )
        return [main_concept] if is_named or is_coded else []
    reaction_substances = [
        Concept.of(reaction.get("substance")) for reaction in values.parts(resource.get("reaction"))
    ]
    substances = [
        concept
        for concept in dict.fromkeys((main_concept, *reaction_substances))
        if concept.codes or concept.names
    ]
    return [concept for concept in substances or [main_concept] if not _is_no_known_allergy(concept)]


def _is_drug_allergy_diagnosis(concept: Concept) -> bool:
    return any(
        code.is_a(diagnosis) for code in concept.codes if code.system for diagnosis in _DRUG_ALLERGY_DIAGNOSES
    )


def _is_past_reaction(resource: Resource) -> bool:
    """Return whether a diagnosis is a reaction, such as anaphylaxis. Such an allergy still applies after the episode
    has ended.
    """
    is_reaction = any(map(_REACTION_WORD.search, Concept.of(resource.get("code")).names))
    return resource.get("resourceType") == "Condition" and is_reaction and occurred(resource) is not Truth.NO


def _is_no_known_allergy(concept: Concept) -> bool:
    """Return whether a concept says that no allergy is known."""
    if not _NO_KNOWN_ALLERGY_CODES.isdisjoint(concept.codes):
        return True
    if any(_NO_KNOWN_ALLERGY_IPS.fullmatch(code.code) for code in concept.codes):
        return True
    return not concept.codes and any(_NO_KNOWN_ALLERGY.fullmatch(name.strip()) for name in concept.names)


def _may_be_drug(resource: Resource, allergen: IdentifiedDrug) -> bool:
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
    categories = (
        {label for label in category if isinstance(label, str)} if isinstance(category, list) else set()
    )
    if categories:
        return not categories <= _OTHER_CATEGORIES
    other_allergens = vocabulary().other_allergens
    parts_by_name = [[words(part) for part in name_parts(name)] for name in allergen.concept.names]
    return not any(
        part_words and not any(map(other_allergens.isdisjoint, part_words)) for part_words in parts_by_name
    )
