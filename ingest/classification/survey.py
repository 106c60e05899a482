"""What classification makes of an institution's exports: how many of each class, by which rules, and what nobody knows.

A code is known if the table has a class for it, or has its whole system (`code_systems.STRUCTURED`); else its name
decides. Of a code without a name nobody knows anything, so it is general for want of a reason: such codes, and systems
that nobody lists, are what an institution should look at, and add to its own table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.code_systems import KNOWN, STRUCTURED, plain_system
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
"""Systems of how a record is written and kept: states, categories, units, languages, places."""
_LEFT_OUT: Final = ("adjudication", "coding", "identifier", "meta")
"""Elements without clinical codes of their own: what was paid, and numbers."""


class Coded(NamedTuple):
    """A coding, and whether it has a name beside it."""

    system: str
    code: str
    named: bool


@dataclass(slots=True)
class Survey:
    """Counts over any number of bundles. A record of several classes counts for each of them."""

    records: int = 0
    classes: Counter[str] = field(default_factory=Counter)
    rules: dict[str, Counter[str]] = field(default_factory=dict)
    """Class -> rule -> records."""
    systems: Counter[str] = field(default_factory=Counter)
    """Systems that nobody knows, and how often they were used."""
    codes: Counter[Coded] = field(default_factory=Counter)
    """Codes that nobody knows."""

    def add(self, resources: Sequence[Any], classified: Sequence[Classified], table: Table) -> None:
        """Count a bundle's resources and what became of them."""
        for resource, found in zip(resources, classified, strict=True):
            self.records += 1
            for name, code in zip(found.names, found.classes, strict=True):
                self.classes[name] += 1
                spoke = {reason.rule for reason in found.reasons if code in reason.classes}
                self.rules.setdefault(name, Counter()).update(spoke)
            is_diagnosis = resource.get("resourceType") in DIAGNOSED
            for one in _coded(resource):
                if not (is_diagnosis and table.classes_of_diagnosis(one.system, one.code)):
                    self._look(one, table)

    def _look(self, one: Coded, table: Table) -> None:
        system = plain_system(one.system)
        if system.startswith(_NOT_CLINICAL) or table.classes_of_code(one.system, one.code):
            return
        if system not in KNOWN and not table.lists(one.system):
            self.systems[one.system] += 1
            self.codes[one] += 1
        elif system not in STRUCTURED and not one.named:
            self.codes[one] += 1


def _coded(value: Any) -> Iterator[Coded]:
    if isinstance(value, list):
        for item in value:
            yield from _coded(item)
    elif isinstance(value, dict):
        codings = value.get("coding")
        if isinstance(codings, list):
            named = bool(value.get("text")) or any(
                isinstance(one, dict) and one.get("display") for one in codings
            )
            for one in codings:
                if isinstance(one, dict) and _is_coding(one):
                    yield Coded(one["system"], one["code"], named)
        for name, item in value.items():
            if isinstance(item, dict | list) and name not in _LEFT_OUT:
                yield from _coded(item)


def _is_coding(one: Mapping[str, Any]) -> bool:
    return isinstance(one.get("system"), str) and isinstance(one.get("code"), str)
