"""Read a resource's name, clinical date and modifier elements, as `web/clinical/status.ts` and `titles.ts` do."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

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
from consilium.gateway.charts.chart import Entry, OpenChart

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
"""Of several codings of a status, one of these wins."""
_NO_IDENTITY: Final = re.compile(
    r"NullFlavor|data-absent-reason|^http://snomed\.info/sct\|(419199007|416098002|414285001|419511003|418038007"
    r"|420134006|609328004|59037007|235719002|261665006|74964007|196461000000101|196471000000108|196421000000109)$"
)
"""Codes such as "unknown" and "drug allergy", which name no substance."""
_GENERIC_NAME: Final = re.compile(
    "((drug|food|medication) allergy|allergy( to (drug|food|substance))?|other|unknown|(arzneimittel)?allergie)?"
)
_NUMBER: Final = re.compile(r"(?<![^\W_])\d")


@dataclass(frozen=True, slots=True, eq=False)
class Record:
    """A chart entry with what the lists need to know about it.

    Attributes:
        name: The name of its subject, or an empty string.
        concepts: The CodeableConcepts or strings from which the name comes.
        own_date: The clinical date, if the resource has one.
        statuses: The codes of its status elements.
        ended: The end of its period, if that has passed.
        starts: The start of its period, if that is still to come.
        prior: The order that it replaces.
    """

    entry: Entry
    name: str
    concepts: tuple[Any, ...]
    own_date: ClinicalDate | None
    statuses: tuple[str, ...]
    ended: ClinicalDate | None
    starts: ClinicalDate | None
    prior: Resource | None

    @property
    def resource(self) -> Resource:
        """The FHIR resource."""
        return self.entry.resource

    @property
    def title(self) -> str:
        """The name, or a notice that there is none."""
        return self.name or f"{self.entry.type} (name not available)"

    @property
    def date(self) -> ClinicalDate:
        """The clinical date, or else the time of recording."""
        return self.own_date or date_at(self.entry.recorded_ms)

    @property
    def is_prohibition(self) -> bool:
        """Whether it is an order not to give a medication."""
        is_negated = self.resource.get("doNotPerform") not in (None, False, "false")
        return self.entry.type == "MedicationRequest" and is_negated

    @property
    def codes(self) -> set[tuple[str, str]]:
        """The systems and codes of its subject."""
        return codes(list(self.concepts))

    @property
    def keys(self) -> set[str]:
        """Its codes and names. Records that share one of them are about the same thing."""
        return _identity_keys(self.concepts)

    @property
    def is_coded(self) -> bool:
        """Whether one of its codes identifies its subject."""
        return any(value and not _NO_IDENTITY.search(f"{system}|{value}") for system, value in self.codes)

    def has(self, *wanted: str) -> bool:
        """Return whether one of the codes is among its statuses or is its intent."""
        return not {*self.statuses, text(self.resource.get("intent"))}.isdisjoint(wanted)


def read_record(entry: Entry, chart: OpenChart, now: ClinicalDate) -> Record:
    """Read an entry of a chart at a given time."""
    resource = entry.resource
    name, concepts = _with_substances(resource, *_name(resource, resource, chart, 0))
    paths = ("recordedDate", *_DATE_PATHS) if entry.type == "AllergyIntolerance" else _DATE_PATHS
    dates = (clinical_date(value) for path in paths for value in select(resource, path))
    statuses = (_status(resource.get(name)) for name in ("status", "clinicalStatus", "verificationStatus"))
    start = min(_limits(entry, "start"), key=lambda date: date.start, default=None)
    end = max(_limits(entry, "end"), key=lambda date: date.start, default=None)
    return Record(
        entry=entry,
        name=name,
        concepts=concepts,
        own_date=next(filter(None, dates), None),
        statuses=tuple(filter(None, statuses)),
        ended=end if end and end.is_before(now) else None,
        starts=start if start and now.is_before(start) else None,
        prior=resolve(resource, resource.get("priorPrescription"), chart),
    )


def status_text(status: str) -> str:
    """Return the words for a status code."""
    words = _STATUS_NAMES.get(status, status.replace("-", " "))
    return words[:1].upper() + words[1:]


def fold(value: str) -> str:
    """Convert text to lower case without accents, for comparing."""
    letters = (letter for letter in unicodedata.normalize("NFKD", value) if not unicodedata.combining(letter))
    return " ".join("".join(letters).lower().split())


def resolve(container: Resource, reference: Any, chart: OpenChart) -> Resource | None:
    """Return the target of a Reference, which is either in the chart or contained in the resource."""
    url = text(mapping(reference).get("reference"))
    if url.startswith("#"):
        return next((item for item in parts(container.get("contained")) if item.get("id") == url[1:]), None)
    resource_type, _, identifier = url.partition("/")
    entry = chart.find(resource_type, identifier)
    return None if entry is None else entry.resource


def dosage_steps(resource: Resource) -> list[Any]:
    """Return a resource's Dosage elements. The dosage of a MedicationAdministration is converted to that form."""
    steps = select(resource, "dosageInstruction") + select(resource, "dosage")
    if resource.get("resourceType") != "MedicationAdministration":
        return steps
    amounts = {"dose": "doseQuantity", "rateQuantity": "rateQuantity", "rateRatio": "rateRatio"}
    return [
        {name: value for name, value in step.items() if name not in amounts}
        | {"doseAndRate": [{new: step.get(old) for old, new in amounts.items()}]}
        if isinstance(step, Mapping)
        else step
        for step in steps
    ]


def modifier_urls(resource: Resource) -> Iterator[str]:
    """Yield the URLs of all modifier extensions and implicit rules in a resource."""
    pending: list[Any] = [resource]
    while pending:
        value = pending.pop()
        if isinstance(value, Mapping):
            for extension in select(value, "modifierExtension"):
                yield text(mapping(extension).get("url")) or "modifierExtension"
            yield from (text(rules) or "implicitRules" for rules in select(value, "implicitRules"))
            pending += value.values()
        elif isinstance(value, list):
            pending += value


def _identity_keys(concepts: tuple[Any, ...]) -> set[str]:
    coded = {f"{system}|{value}" for system, value in codes(list(concepts)) if system and value}
    known = {key for key in coded if not _NO_IDENTITY.search(key)}
    is_unknown = coded and not known
    names = (
        fold(recorded_name(mapping(concept).get("text") if is_unknown else concept)) for concept in concepts
    )
    return known | {name for name in names if not _GENERIC_NAME.fullmatch(name)}


def _strength(ratio: Any) -> str:
    """Format a strength. Some systems repeat the numerator as the denominator, or send no denominator."""
    amount, per = (quantity_text(mapping(ratio).get(name)) for name in ("numerator", "denominator"))
    return ratio_text(ratio) if per and per != amount else amount


def _with_contents(product: str, ingredients: list[tuple[str, str]]) -> str:
    """Add the names and strengths of ingredients to a name that has no strength."""
    if _NUMBER.search(product) or (len(ingredients) == 1 and not ingredients[0][1]):
        return product
    is_named = len(ingredients) == 1 and fold(ingredients[0][0]) in fold(product)
    contents = (join(["" if is_named else name, strength], " ") for name, strength in ingredients)
    return qualified(product, join(contents, " + "))


def _with_substances(allergy: Resource, name: str, concepts: tuple[Any, ...]) -> tuple[str, tuple[Any, ...]]:
    """Add the substances of an allergy's reactions to its name. If the name is generic, they identify the allergy."""
    substances = select(allergy, "reaction.substance")
    others = [
        other for other in dict.fromkeys(map(concept_text, substances)) if fold(other) not in fold(name)
    ]
    if others and not _identity_keys(concepts):
        concepts = tuple(substances) if len(others) == 1 else (join(others),)
    return qualified(name, *others), concepts


def _status(value: Any) -> str:
    found = sorted(code(value) - {""})
    known = (status for status in map(str.lower, [*found, recorded_name(value)]) if status in _KNOWN_STATUSES)
    return next(known, "") or recorded_name(value) or next(iter(found), "")


def _limits(entry: Entry, name: str) -> list[ClinicalDate]:
    """Return the starts or ends of a resource's period. A dosage has a limit only if each of its steps has one."""
    own = select(entry.resource, f"{_OWN_PERIODS[entry.type]}.{name}") if entry.type in _OWN_PERIODS else []
    steps = (select(step, f"timing.repeat.boundsPeriod.{name}") for step in dosage_steps(entry.resource))
    dates = [clinical_date(value) for value in own or [next(iter(step), None) for step in steps]]
    return list(filter(None, dates)) if all(dates) else []


def _name(
    resource: Resource, container: Resource, chart: OpenChart, depth: int
) -> tuple[str, tuple[Any, ...]]:
    def named(value: Any) -> tuple[str, tuple[Any, ...]]:
        target = resolve(container, value, chart) if depth < _REFERENCE_DEPTH_MAX else None
        if target is None:
            return concept_text(value), (value,)
        is_contained = text(value.get("reference")).startswith("#")
        name, concepts = _name(target, container if is_contained else target, chart, depth + 1)
        # The display text of an order often has the strength that the name of its Medication lacks.
        is_medication = target.get("resourceType") == "Medication"
        adds_strength = is_medication and _NUMBER.search(recorded_name(value)) and not _NUMBER.search(name)
        if (any(map(recorded_name, concepts)) and not adds_strength) or not recorded_name(value):
            return name, concepts
        return recorded_name(value), (*concepts, value)

    product = recorded_name(resource.get("code"))
    ingredients = [
        (
            named(item.get("itemCodeableConcept") or item.get("itemReference"))[0]
            or "not available in this chart",
            _strength(item.get("strength")),
        )
        for item in parts(resource.get("ingredient"))
        if not product or item.get("isActive") is not False
    ]
    if ingredients and product:
        return _with_contents(product, ingredients), (resource.get("code"),)
    if ingredients:
        name = join((qualified(*ingredient) for ingredient in ingredients), " + ")
        return name, (resource.get("code"), name)
    candidates = []
    for path in _OTHER_NAME_PATHS.get(text(resource.get("resourceType")), _NAME_PATHS):
        values = select(resource, path)
        found = [named(value) for value in (values if path == "reaction.substance" else values[-1:])]
        names = list(dict.fromkeys(name for name, _ in found if name))
        if names:
            # An allergy to several substances is not the same as an allergy to one of them.
            concepts = (
                tuple(concept for _, some in found for concept in some) if len(names) == 1 else (join(names),)
            )
            candidates.append((join(names), concepts))
    return min(candidates, key=lambda candidate: not any(map(recorded_name, candidate[1])), default=("", ()))
