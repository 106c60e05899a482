"""Read a disease hierarchy from Mondo's OBO file or from a table.

An institution loads the entries that its terms need with `datasets.place`. A disease can have several parents: lung
cancer is both a cancer and a lung disorder.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from consilium.applications.datasets.contract import WIDER_MAX, Placed
from consilium.applications.datasets.errors import BAD_ONTOLOGY, BAD_REQUEST
from consilium.formats import csv_reader, terminology, text_files

FILE_BYTES_MAX: Final = 256 * 1024 * 1024
COLUMNS: Final = {"id": ("id", "code"), "parent": ("parent", "parents", "is_a"), "label": ("label", "name")}

_CODE: Final = re.compile(r"(?:.*[/#])?([A-Za-z]{2,12})[:_]([0-9A-Za-z]{1,16})")
_TERM: Final = re.compile(r"^\[(\w+)\]\s*$", re.MULTILINE)
_EQUIVALENT: Final = re.compile(r'^xref: *((?:ICD|SCTID)[^\s:]*:\S+) .*"MONDO:equivalentTo"', re.MULTILINE)
_TAG: Final = re.compile(r"^(id|name|is_a|is_obsolete): *(.*?)(?: *[!{].*)?$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Ontology:
    """A disease hierarchy: the direct parents of each code, and the code for each label and equivalent code."""

    parents: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    equivalents: Mapping[terminology.Code, str] = field(default_factory=dict)

    def code(self, text: str) -> str:
        """Return the code for a disease code in any notation, for an equivalent clinical code, or for a label.

        Raises `datasets.bad_request` if unknown.
        """
        normalised_code = None if "|" in text else code_of(text)
        disease_code = (
            self.equivalents.get(_clinical_code(text)) or normalised_code or self.labels.get(_folded(text))
        )
        if disease_code is None:
            raise BAD_REQUEST(f"the disease {text[:64]!r}: give its code, such as MONDO:0005105 for melanoma")
        return disease_code

    def lines(self, root_codes: Iterable[str] = ()) -> list[Placed]:
        """Return the entries to load into the ledger: all of them, or only the given diseases and their subtypes.

        Raises:
            Refused: `datasets.bad_ontology` if a given disease is not in the hierarchy.
        """
        selected_codes = set(root_codes)
        unknown_codes = sorted(selected_codes.difference(self.parents))
        if unknown_codes:
            raise BAD_ONTOLOGY(f"the file does not contain {unknown_codes[0]}")
        children_by_code: dict[str, list[str]] = {}
        for code, parent_codes in self.parents.items():
            for parent in parent_codes:
                children_by_code.setdefault(parent, []).append(code)
        stack = list(selected_codes)
        while stack:
            new_codes = [code for code in children_by_code.get(stack.pop(), ()) if code not in selected_codes]
            selected_codes.update(new_codes)
            stack += new_codes
        return [
            Placed(code, list(parent_codes))
            for code, parent_codes in self.parents.items()
            if not root_codes or code in selected_codes
        ]


def code_of(text: str) -> str | None:
    """Normalise `mondo_0005105` or an ontology URL to `MONDO:0005105`. Return None if the text is not a code."""
    match = _CODE.fullmatch(text.strip())
    return f"{match[1].upper()}:{match[2]}" if match else None


def read(raw: bytes) -> Ontology:
    """Parse an OBO file, or a table with the columns id, parent and label.

    In a table, a disease with several parents has one row per parent or lists them all in one cell.

    Raises:
        Refused: `datasets.bad_ontology`.
    """
    try:
        text = text_files.decode_lines(raw)
    except ValueError as error:
        raise BAD_ONTOLOGY(str(error)) from None
    parents_by_code: dict[str, dict[str, None]] = {}
    labels: dict[str, str] = {}
    for code_text, parents, label in _obo(text) if _TERM.search(text) else _table(text):
        code = code_of(code_text)
        if code is None:
            raise BAD_ONTOLOGY(f"{code_text[:64]!r} is not a disease code")
        known_parents = parents_by_code.setdefault(code, {})
        known_parents.update(dict.fromkeys(filter(None, map(code_of, parents))))
        if len(known_parents) > WIDER_MAX:
            raise BAD_ONTOLOGY(f"{code} has more than {WIDER_MAX} parents")
        if label:
            labels.setdefault(_folded(label), code)
    if not parents_by_code:
        raise BAD_ONTOLOGY("the file lists no diseases")
    return Ontology(
        {disease: tuple(known_parents) for disease, known_parents in parents_by_code.items()},
        labels,
        _equivalents(text, parents_by_code),
    )


def _equivalents(text: str, known_codes: Container[str]) -> dict[terminology.Code, str]:
    """Map each ICD or SNOMED CT code to the only term that an OBO file declares equivalent to it."""
    diseases_by_code: dict[terminology.Code, set[str]] = {}
    for body in _TERM.split(text)[2::2]:
        code = code_of(next((value for name, value in _TAG.findall(body) if name == "id"), ""))
        for reference in _EQUIVALENT.findall(body) if code is not None and code in known_codes else ():
            diseases_by_code.setdefault(_clinical_code(reference), set()).add(str(code))
    return {
        clinical_code: diseases.pop()
        for clinical_code, diseases in diseases_by_code.items()
        if len(diseases) == 1
    }


def _clinical_code(text: str) -> terminology.Code:
    """Normalise `SYSTEM|CODE`, or a cross-reference such as `ICD10CM:C43` or `SCTID:372244006`."""
    return terminology.Code.parse(text if "|" in text else text.replace(":", "|", 1))


def _obo(text: str) -> Iterable[tuple[str, list[str], str]]:
    """Yield the id, parents and name of each term that is not obsolete."""
    parts = _TERM.split(text)
    for stanza_type, stanza in zip(parts[1::2], parts[2::2], strict=True):
        tags: dict[str, list[str]] = {}
        for name, value in _TAG.findall(stanza):
            tags.setdefault(name, []).append(value)
        if stanza_type == "Term" and tags.get("is_obsolete") != ["true"] and code_of(tags.get("id", [""])[0]):
            yield tags["id"][0], tags.get("is_a", []), tags.get("name", [""])[0]


def _table(text: str) -> Iterable[tuple[str, list[str], str]]:
    try:
        table = csv_reader.read_table(text.encode(), COLUMNS["parent"])
    except ValueError as error:
        raise BAD_ONTOLOGY(str(error)) from None
    column_indices = {column_name: table.column(*spellings) for column_name, spellings in COLUMNS.items()}
    if column_indices["id"] is None or column_indices["parent"] is None:
        raise BAD_ONTOLOGY("the file is neither an OBO file nor a table with the columns id and parent")
    for _, cells in table.rows:
        code, parents, label = ("" if index is None else cells[index] for index in column_indices.values())
        if code:
            yield code, re.split(r"[|;,\s]+", parents), label


def _folded(text: str) -> str:
    return " ".join(text.split()).casefold()
