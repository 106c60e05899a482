"""Summarise the classification of an institution's exports: counts by category and rule, and unknown codes.

A code is known if the table lists it or covers its whole system (`code_systems.STRUCTURED`). Otherwise its display
text decides, and a code without text defaults to the general category. The institution should review such codes and
unlisted systems, and add them to its own table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.code_systems import KNOWN, STRUCTURED, plain_system
from consilium.formats.fhir.values import objects, parts
from consilium.ingest.classification.classifier import DIAGNOSED, Classified
from consilium.ingest.classification.table import Table

_NOT_CLINICAL: Final = (
    "terminology.hl7.org/",
    "hl7.org/fhir/",
    "unitsofmeasure.org",
    "urn:iso",
    "urn:ietf",
    "2.16.840.1.113883.5.",
    "2.16.840.1.113883.6.238",
    "2.16.840.1.113883.12.",
)
"""Non-clinical code systems: statuses, categories, units, languages and locations."""
_SKIPPED_ELEMENTS: Final = ("adjudication", "coding", "identifier", "meta")
"""Elements that hold no clinical concepts of their own, such as payments and identifiers."""


class Coded(NamedTuple):
    """A coding, and whether it has a display text."""

    system: str
    code: str
    named: bool


@dataclass(slots=True)
class Survey:
    """Classification statistics for any number of bundles. A record with several categories counts once for each."""

    records: int = 0
    classes: Counter[str] = field(default_factory=Counter)
    rules: dict[str, Counter[str]] = field(default_factory=dict)
    """Record counts by category and rule."""
    systems: Counter[str] = field(default_factory=Counter)
    """Usage counts of unknown code systems."""
    codes: Counter[Coded] = field(default_factory=Counter)
    """Usage counts of unknown codes."""
    images: Counter[str] = field(default_factory=Counter)
    """The number of records that each image keeps restricted, by its hash."""

    def add(self, resources: Sequence[Any], classifications: Sequence[Classified], table: Table) -> None:
        """Add a bundle's resources and their classifications to the counts."""
        for resource, classification in zip(resources, classifications, strict=True):
            self.records += 1
            self.images.update(set(classification.unread_images))
            for name, code in zip(classification.names, classification.classes, strict=True):
                self.classes[name] += 1
                matched_rules = {reason.rule for reason in classification.reasons if code in reason.classes}
                self.rules.setdefault(name, Counter()).update(matched_rules)
            is_diagnosis = resource.get("resourceType") in DIAGNOSED
            for coding in _codings(resource):
                if not (is_diagnosis and table.classes_of_diagnosis(coding.system, coding.code)):
                    self._count_if_unknown(coding, table)

    def _count_if_unknown(self, coding: Coded, table: Table) -> None:
        system = plain_system(coding.system)
        if system.startswith(_NOT_CLINICAL) or table.classes_of_code(coding.system, coding.code):
            return
        if system not in KNOWN and not table.lists(coding.system):
            self.systems[coding.system] += 1
            self.codes[coding] += 1
        elif system not in STRUCTURED and not coding.named:
            self.codes[coding] += 1


def _codings(value: Any) -> Iterator[Coded]:
    for element in objects(value, skip=_SKIPPED_ELEMENTS):
        if isinstance(element.get("coding"), list):
            codings = parts(element["coding"])
            has_display = bool(element.get("text")) or any(coding.get("display") for coding in codings)
            for coding in filter(_is_coding, codings):
                yield Coded(coding["system"], coding["code"], has_display)


def _is_coding(json_object: Mapping[str, Any]) -> bool:
    return isinstance(json_object.get("system"), str) and isinstance(json_object.get("code"), str)
