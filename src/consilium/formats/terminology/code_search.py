"""Find the code of a problem, an allergen or a medicine in the tables, by the beginnings of its words or code."""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from consilium.formats.fhir.code_systems import ATC, ICD_9, ICD_10, RXNORM, SNOMED
from consilium.formats.terminology.chart_lists import BANNER_ALERTS
from consilium.formats.terminology.codes import Code
from consilium.formats.terminology.tables import DrugTable, Tables, ValueSet

Kind = Literal["allergy", "medicine", "problem"]
_WORD: Final = re.compile(r"[\w.]+")
_SYSTEM_URLS: Final = {
    ATC: "http://www.whocc.no/atc",
    ICD_9: "http://hl7.org/fhir/sid/icd-9-cm",
    ICD_10: "http://hl7.org/fhir/sid/icd-10",
    RXNORM: "http://www.nlm.nih.gov/research/umls/rxnorm",
    SNOMED: "http://snomed.info/sct",
}


class Coding(msgspec.Struct, frozen=True):
    """A FHIR Coding."""

    system: str
    code: str
    display: str


class CodeIndex:
    """The named codes for one kind of entry. The constructor and `search` block."""

    def __init__(self, tables: Tables, kind: Kind) -> None:
        self._codings: dict[Coding, str] = {}
        for system, code, name in _named_codes(tables, kind):
            normalised = Code.of(system, code)
            if name and (url := system if ":" in system else _SYSTEM_URLS.get(normalised.system)):
                coding = Coding(url, code if ":" in system else normalised.printed(), name)
                self._codings[coding] = "".join(_prefixes(f"{name} {coding.code}"))

    def search(self, text: str, limit: int) -> list[Coding]:
        """Return the codings with a word that begins with each word of the text. The shortest names come first."""
        prefixes = _prefixes(text)
        matches = (
            coding for coding, words in self._codings.items() if all(prefix in words for prefix in prefixes)
        )
        return heapq.nsmallest(limit, matches, key=lambda coding: len(coding.display)) if prefixes else []


def _prefixes(text: str) -> list[str]:
    return [f" {word}" for word in _WORD.findall(text.casefold())]


def _named_codes(tables: Tables, kind: Kind) -> Iterator[tuple[str, str, str]]:
    """Yield the system, code and name of each candidate. Only a value set's name says what a SNOMED CT code is."""
    for table in tables.tables:
        if (
            isinstance(table, ValueSet)
            and kind != "medicine"
            and (table_name := table.name.casefold()) != BANNER_ALERTS
        ):
            if ("allerg" if kind == "allergy" else "problem") in table_name:
                yield from table.names
            elif kind == "problem":
                yield from (row for row in table.names if Code.of(*row[:2]).system in (ICD_9, ICD_10))
        elif isinstance(table, DrugTable) and kind != "problem":
            for drug in table.drugs:
                yield drug.system, drug.code, drug.name
                for ingredient in drug.ingredient_concepts():
                    if ingredient.codes and ingredient.names:
                        yield *ingredient.codes[0], ingredient.names[0]
