"""Read a resource's name, clinical date and modifier elements, as `web/clinical/status.ts` and `titles.ts` do."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol

from consilium.formats.fhir.display import (
    ClinicalDate,
    clinical_date,
    concept_text,
    date_at,
    join,
    mapping,
    qualified,
    quantity_text,
    ratio_text,
    recorded_name,
    select,
)
from consilium.formats.fhir.values import Resource, code, codes, parts, text

Finder = Callable[[str], Resource | None]
"""Returns the resource of a chart that a reference's URL names, or None."""

_REFERENCE_DEPTH_MAX: Final = 3
_NAME_PATHS: Final = (
    *(
        "title",
        "code",
        "vaccineCode",
        "medicationCodeableConcept",
        "medicationReference",
        "reaction.substance",
    ),
)
_OTHER_NAME_PATHS: Final = {
    "Device": ("type", "deviceName.name"),
    "DeviceUseStatement": ("device",),
    "CarePlan": ("title", "category"),
    "Consent": ("category", "scope"),
}
_DATE_PATHS: Final = (
    *("onsetDateTime", "onsetPeriod.start", "recordedDate", "authoredOn", "whenHandedOver", "whenPrepared"),
    *(
        "effectiveDateTime",
        "effectiveInstant",
        "effectivePeriod.start",
        "dateAsserted",
        "effectivePeriod.end",
    ),
    *(
        "occurrenceDateTime",
        "performedDateTime",
        "performedPeriod.start",
        "timingDateTime",
        "timingPeriod.start",
    ),
    *("period.start", "issued", "created", "recordedOn", "lastOccurrence", "dateTime"),
    "dosageInstruction.timing.repeat.boundsPeriod.start",
)
_OWN_PERIODS: Final = {
    "MedicationStatement": "effectivePeriod",
    "DeviceUseStatement": "timingPeriod",
    "Flag": "period",
    "CarePlan": "period",
    "Consent": "provision.period",
    "ServiceRequest": "occurrencePeriod",
}
_STATUS_NAMES: Final = {
    "appended": "supplemented",
    "differential": "one of several possible diagnoses",
    "partial": "incomplete",
    "preparation": "in preparation",
    "refuted": "ruled out",
    "registered": "no result yet",
    "remission": "in remission",
    "unconfirmed": "not verified",
    "unknown": "status unknown",
}
_KNOWN_STATUSES: Final = frozenset(
    {*_STATUS_NAMES, "active", "inactive", "resolved", "recurrence", "relapse", "confirmed", "provisional"}
    | {"entered-in-error"}
)
"""The recognised status codes. If a status has several codings, one of these is preferred."""
_NO_IDENTITY: Final = re.compile(
    r"NullFlavor|data-absent-reason|^http://snomed\.info/sct\|(419199007|416098002|414285001|419511003|418038007"
    r"|420134006|609328004|59037007|235719002|261665006|74964007|196461000000101|196471000000108|196421000000109)$"
)
"""Codes such as "unknown" and "drug allergy", which name no substance."""
_GENERIC_NAME: Final = re.compile(
    "((drug|food|medication) allergy|allergy( to (drug|food|substance))?|other|unknown|(arzneimittel)?allergie)?"
)
_NEGATION: Final = re.compile(r"(no|not|keine?|nkd?a)\b")
_NO_SUBSTANCE: Final = frozenset(
    {
        "allergy",
        "allergic",
        "allergie",
        "intolerance",
        "to",
        "substance",
        "product",
        "containing",
        "mg",
        "oral",
    }
)
"""The words in the name of an allergen that do not say which substance it is."""
_NUMBER: Final = re.compile(r"(?<![^\W_])\d")


class RecordedResource(Protocol):
    """A resource and the time at which it was recorded."""

    @property
    def resource(self) -> Resource:
        """The FHIR resource."""

    @property
    def recorded_ms(self) -> int:
        """The time of recording."""

    @property
    def is_patient_supplied(self) -> bool:
        """Whether the patient or a representative wrote it."""


@dataclass(frozen=True, slots=True, eq=False)
class Record[EntryT: RecordedResource]:
    """A chart entry with the name, dates and statuses that the lists need.

    Attributes:
        name: The name of its subject, or an empty string.
        concepts: The CodeableConcepts or strings from which the name comes.
        own_date: The clinical date, if the resource has one.
        statuses: The codes of its status elements.
        ended_on: The end of its period, if that has passed.
        starts_on: The start of its period, if that is still to come.
        ingredients: A medication's ingredients, if a drug table lists them.
    """

    entry: EntryT
    name: str
    concepts: tuple[Any, ...]
    own_date: ClinicalDate | None
    statuses: tuple[str, ...]
    ended_on: ClinicalDate | None
    starts_on: ClinicalDate | None
    ingredients: tuple[str, ...] = ()

    @property
    def resource(self) -> Resource:
        """The record's FHIR resource."""
        return self.entry.resource

    @property
    def type(self) -> str:
        """The FHIR resource type."""
        return text(self.resource.get("resourceType"))

    @property
    def title(self) -> str:
        """The name, or a notice that there is none."""
        return self.name or f"{self.type} (name not available)"

    @property
    def date(self) -> ClinicalDate:
        """The clinical date, or else the time of recording."""
        return self.own_date or date_at(self.entry.recorded_ms)

    @property
    def is_prohibition(self) -> bool:
        """Whether the record is an order not to give a medication."""
        is_negated = self.resource.get("doNotPerform") not in (None, False, "false")
        return self.type == "MedicationRequest" and is_negated

    @property
    def codes(self) -> set[tuple[str, str]]:
        """The systems and codes of the record's subject, such as its medication or allergen."""
        return codes(list(self.concepts))

    @property
    def keys(self) -> set[str]:
        """The record's codes and names. Records that share one of them are about the same thing."""
        return _identity_keys(self.concepts)

    @property
    def is_coded(self) -> bool:
        """Whether one of the record's codes identifies its subject."""
        return any(value and not _NO_IDENTITY.search(f"{system}|{value}") for system, value in self.codes)

    def has(self, *status_codes: str) -> bool:
        """Return whether one of the codes is among the record's statuses or is its intent."""
        return not {*self.statuses, text(self.resource.get("intent"))}.isdisjoint(status_codes)


AnyRecord = Record[Any]


def own_date(resource: Resource) -> ClinicalDate | None:
    """Return the clinical date that a resource states, or None if it states none."""
    paths = (
        ("recordedDate", *_DATE_PATHS)
        if resource.get("resourceType") == "AllergyIntolerance"
        else _DATE_PATHS
    )
    dates = (clinical_date(value) for path in paths for value in select(resource, path))
    return next(filter(None, dates), None)


def read_record[EntryT: RecordedResource](
    entry: EntryT, find: Finder, now: ClinicalDate, ingredients: tuple[str, ...] = ()
) -> Record[EntryT]:
    """Extract the name, clinical date and statuses of a chart entry, as they apply at the time `now`."""
    resource = entry.resource
    name, concepts = _with_substances(
        resource, *(coded_allergen(resource) or _name_and_concepts(resource, resource, find, 0))
    )
    statuses = (_status(resource.get(name)) for name in ("status", "clinicalStatus", "verificationStatus"))
    start = min(_period_limits(resource, "start"), key=lambda date: date.start, default=None)
    end = max(_period_limits(resource, "end"), key=lambda date: date.start, default=None)
    return Record(
        entry=entry,
        name=name,
        concepts=concepts,
        own_date=own_date(resource),
        statuses=tuple(filter(None, statuses)),
        ended_on=end if end and end.is_before(now) else None,
        starts_on=start if start and now.is_before(start) else None,
        ingredients=ingredients,
    )


def newest_first[EntryT: RecordedResource](records: Iterable[Record[EntryT]]) -> list[Record[EntryT]]:
    """Sort records by their clinical date, and then by the time of recording."""
    return sorted(
        records,
        key=lambda record: (
            -record.date.start.timestamp(),
            -record.entry.recorded_ms,
            record.type,
            text(record.resource.get("id")),
        ),
    )


def status_text(status: str) -> str:
    """Return the display text for a status code."""
    label = _STATUS_NAMES.get(status, status.replace("-", " "))
    return label[:1].upper() + label[1:]


def fold(value: str) -> str:
    """Convert text to lower case without accents, for comparing."""
    letters = (letter for letter in unicodedata.normalize("NFKD", value) if not unicodedata.combining(letter))
    return " ".join("".join(letters).lower().split())


def resolve(container: Resource, reference: Any, find: Finder) -> Resource | None:
    """Return the target of a Reference, which is either in the chart or contained in the resource."""
    url = text(mapping(reference).get("reference"))
    if url.startswith("#"):
        return next(
            (
                contained_resource
                for contained_resource in parts(container.get("contained"))
                if contained_resource.get("id") == url[1:]
            ),
            None,
        )
    return find(url)


def dosage_steps(resource: Resource) -> list[Any]:
    """Return a resource's Dosage elements. The dosage of a MedicationAdministration is converted to that form."""
    steps = select(resource, "dosageInstruction") + select(resource, "dosage")
    if resource.get("resourceType") != "MedicationAdministration":
        return steps
    amount_fields = {"dose": "doseQuantity", "rateQuantity": "rateQuantity", "rateRatio": "rateRatio"}
    return [
        {name: value for name, value in step.items() if name not in amount_fields}
        | {
            "doseAndRate": [
                {
                    dosage_field: step.get(administration_field)
                    for administration_field, dosage_field in amount_fields.items()
                }
            ]
        }
        if isinstance(step, Mapping)
        else step
        for step in steps
    ]


def modifier_urls(resource: Resource) -> Iterator[str]:
    """Yield the URLs of all modifier extensions and implicit rules in a resource."""
    pending_nodes: list[Any] = [resource]
    while pending_nodes:
        node = pending_nodes.pop()
        if isinstance(node, Mapping):
            for extension in select(node, "modifierExtension"):
                yield text(mapping(extension).get("url")) or "modifierExtension"
            yield from (text(rules) or "implicitRules" for rules in select(node, "implicitRules"))
            pending_nodes += node.values()
        elif isinstance(node, list):
            pending_nodes += node


def _identity_keys(concepts: tuple[Any, ...]) -> set[str]:
    code_keys = {f"{system}|{value}" for system, value in codes(list(concepts)) if system and value}
    specific_keys = {key for key in code_keys if not _NO_IDENTITY.search(key)}
    is_unknown = code_keys and not specific_keys
    names = (
        fold(recorded_name(mapping(concept).get("text") if is_unknown else concept)) for concept in concepts
    )
    return specific_keys | {name for name in names if not _GENERIC_NAME.fullmatch(name)}


def _strength(ratio: Any) -> str:
    """Format a strength. Some systems repeat the numerator as the denominator, or send no denominator."""
    numerator, denominator = (
        quantity_text(mapping(ratio).get(name)) for name in ("numerator", "denominator")
    )
    return ratio_text(ratio) if denominator and denominator != numerator else numerator


def _with_contents(product: str, ingredients: list[tuple[str, str]]) -> str:
    """Add the names and strengths of ingredients to a name that has no strength."""
    if _NUMBER.search(product) or (len(ingredients) == 1 and not ingredients[0][1]):
        return product
    is_named = len(ingredients) == 1 and fold(ingredients[0][0]) in fold(product)
    contents = (join(["" if is_named else name, strength], " ") for name, strength in ingredients)
    return qualified(product, join(contents, " + "))


def coded_allergen(allergy: Resource) -> tuple[str, tuple[Any, ...]] | None:
    """Name an allergy by its code if its text does not name that substance, as in `Codeine (text differs: "Nausea")`.

    Such a text identifies nothing, because two allergies can both have the text "Hives".
    """
    concept = mapping(allergy.get("code") if allergy.get("resourceType") == "AllergyIntolerance" else None)
    codings = [
        coding
        for coding in parts(concept.get("coding"))
        if not _NO_IDENTITY.search(f"{coding.get('system')}|{coding.get('code')}")
    ]
    written_name, coded_concept = text(concept.get("text")).strip(), {"coding": codings}
    coded_name = concept_text(coded_concept)
    if not written_name or not coded_name or _NEGATION.match(fold(coded_name)):
        return None
    written_words = _substance_words(written_name)
    displays = [words for coding in codings if (words := _substance_words(text(coding.get("display"))))]
    reactions = (fold(recorded_name(reaction)) for reaction in select(allergy, "reaction.manifestation"))
    is_reaction = fold(written_name.partition("(")[0]) in set(reactions) - {""}
    if written_words in displays or not (
        is_reaction or (displays and not any(words <= written_words for words in displays))
    ):
        return None
    if written_words and written_words <= _substance_words(coded_name):
        return coded_name, (coded_concept, written_name)
    return f'{coded_name} (text differs: "{written_name}")', (coded_concept,)


def _substance_words(name: str) -> set[str]:
    return set(re.findall(r"[^\W\d_]+", fold(name))) - _NO_SUBSTANCE


def _with_substances(allergy: Resource, name: str, concepts: tuple[Any, ...]) -> tuple[str, tuple[Any, ...]]:
    """Add the substances of an allergy's reactions to its name. If the name is generic, they identify the allergy."""
    substances = select(allergy, "reaction.substance")
    extra_substances = [
        substance
        for substance in dict.fromkeys(map(concept_text, substances))
        if fold(substance) not in fold(name)
    ]
    if extra_substances and not _identity_keys(concepts):
        concepts = tuple(substances) if len(extra_substances) == 1 else (join(extra_substances),)
    return qualified(name, *extra_substances), concepts


def _status(status_element: Any) -> str:
    status_codes = sorted(code(status_element) - {""})
    known_statuses = (
        status
        for status in map(str.lower, [*status_codes, recorded_name(status_element)])
        if status in _KNOWN_STATUSES
    )
    return next(known_statuses, "") or recorded_name(status_element) or next(iter(status_codes), "")


def _period_limits(resource: Resource, boundary: str) -> list[ClinicalDate]:
    """Return the start or end dates of a resource's period, or else of its dosage steps. The result is empty unless
    every step has such a date.
    """
    own_period = _OWN_PERIODS.get(text(resource.get("resourceType")))
    own_limits = select(resource, f"{own_period}.{boundary}") if own_period else []
    step_limits = (select(step, f"timing.repeat.boundsPeriod.{boundary}") for step in dosage_steps(resource))
    dates = [clinical_date(value) for value in own_limits or [next(iter(step), None) for step in step_limits]]
    return list(filter(None, dates)) if all(dates) else []


def _name_and_concepts(
    resource: Resource, container: Resource, find: Finder, depth: int
) -> tuple[str, tuple[Any, ...]]:
    def resolve_name(concept_or_reference: Any) -> tuple[str, tuple[Any, ...]]:
        target = resolve(container, concept_or_reference, find) if depth < _REFERENCE_DEPTH_MAX else None
        if target is None:
            return concept_text(concept_or_reference), (concept_or_reference,)
        is_contained = text(concept_or_reference.get("reference")).startswith("#")
        name, concepts = _name_and_concepts(target, container if is_contained else target, find, depth + 1)
        # The display text of an order often has the strength that the name of its Medication lacks.
        is_medication = target.get("resourceType") == "Medication"
        adds_strength = (
            is_medication and _NUMBER.search(recorded_name(concept_or_reference)) and not _NUMBER.search(name)
        )
        if (any(map(recorded_name, concepts)) and not adds_strength) or not recorded_name(
            concept_or_reference
        ):
            return name, concepts
        return recorded_name(concept_or_reference), (*concepts, concept_or_reference)

    product = recorded_name(resource.get("code"))
    ingredients = [
        (
            resolve_name(ingredient.get("itemCodeableConcept") or ingredient.get("itemReference"))[0]
            or "not available in this chart",
            _strength(ingredient.get("strength")),
        )
        for ingredient in parts(resource.get("ingredient"))
        if not product or ingredient.get("isActive") is not False
    ]
    if ingredients and product:
        return _with_contents(product, ingredients), (resource.get("code"),)
    if ingredients:
        name = join((qualified(*ingredient) for ingredient in ingredients), " + ")
        return name, (resource.get("code"), name)
    possible_names = []
    for path in _OTHER_NAME_PATHS.get(text(resource.get("resourceType")), _NAME_PATHS):
        values = select(resource, path)
        named_concepts = [
            resolve_name(value) for value in (values if path == "reaction.substance" else values[-1:])
        ]
        names = list(dict.fromkeys(name for name, _ in named_concepts if name))
        if names:
            # An allergy to several substances is not the same as an allergy to one of them.
            concepts = (
                tuple(concept for _, value_concepts in named_concepts for concept in value_concepts)
                if len(names) == 1
                else (join(names),)
            )
            possible_names.append((join(names), concepts))
    return min(
        possible_names,
        key=lambda possible_name: not any(map(recorded_name, possible_name[1])),
        default=("", ()),
    )
