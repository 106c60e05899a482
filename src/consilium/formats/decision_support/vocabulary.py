"""The built-in substances (`substances.csv`) and drug classes (`substances.json`), indexed by code and by name.

The classes and forms are model-labelled, and no pharmacist has reviewed them. The genes are CPIC's final pairs of
levels A and B in August 2023 (CC0). Most RxNorm codes are from the US National Library of Medicine.
"""

from __future__ import annotations

import csv
import hashlib
import re
from collections.abc import Iterable
from functools import cache
from importlib import resources
from typing import Final

import msgspec

from consilium.formats.terminology import ATC, Code
from consilium.formats.text_search import folded

TEXT_CHARS_MAX: Final = 1_000
"""Only the beginning of a longer name is read, and the name counts as unidentified."""
WORD: Final = re.compile(r"[^\W\d_]+")
_SPELLING: Final = str.maketrans("yzk", "icc")


class DrugClass(msgspec.Struct, frozen=True, forbid_unknown_fields=True, cache_hash=True):
    """A group of substances. An allergy to one member is a possible cross-reaction with the others, unless the class
    shares allergies or is broad.

    Attributes:
        stem: Matches the names of members that are not listed, as `words` spells them.
        codes: The codes that stand for the class, or for an allergy to it.
        parents: The classes that contain this one.
        shares_allergy: Whether an allergy to one member applies to the others.
        is_duplicate: Whether two members are duplicate therapy.
        is_broad: Whether the members are so different that only an allergy to the whole class applies to them all.
        cross_reacts: The classes with which this one may cross-react, in both directions.
    """

    name: str
    atc: tuple[str, ...] = ()
    stem: str = ""
    names: tuple[str, ...] = ()
    codes: tuple[str, ...] = ()
    parents: tuple[str, ...] = ()
    shares_allergy: bool = False
    is_duplicate: bool = False
    is_broad: bool = False
    cross_reacts: tuple[str, ...] = ()


class Substance(msgspec.Struct, frozen=True, cache_hash=True):
    """An active ingredient.

    Attributes:
        classes: The names of its classes.
        form_of: The substances of which it is a prodrug, an enantiomer, a salt or an active metabolite.
        genes: The genes for which CPIC recommends a change of its prescription.
        codes: The codes that identify it.
        also_in: The codes of other concepts that contain it.
        is_listed: False if only the stem of its name is known, so that its forms and other classes are not.
    """

    name: str
    classes: tuple[str, ...] = ()
    form_of: tuple[str, ...] = ()
    genes: tuple[str, ...] = ()
    codes: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    also_in: tuple[str, ...] = ()
    is_listed: bool = True


class _ClassFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    classes: tuple[DrugClass, ...]
    filler_words: tuple[str, ...]
    other_allergens: tuple[str, ...]


class Vocabulary:
    """The built-in substances and classes."""

    def __init__(self, class_file: bytes, substance_file: bytes) -> None:
        file = msgspec.json.decode(class_file, type=_ClassFile)
        self.digest = hashlib.sha256(class_file + substance_file).hexdigest()
        self.classes = {drug_class.name: drug_class for drug_class in file.classes}
        rows = csv.DictReader(substance_file.decode().splitlines())
        self.substances = {row["name"]: _substance(row) for row in rows}
        self.filler = frozenset(word for line in file.filler_words for word in words(line))
        self.other_allergens = frozenset(word for line in file.other_allergens for word in words(line))
        self.entries: dict[Code | tuple[str, ...], set[Substance | DrugClass]] = {}
        self._stems = [(re.compile(entry.stem), entry.name) for entry in file.classes if entry.stem]
        all_entries: list[Substance | DrugClass] = [*self.substances.values(), *file.classes]
        for entry in all_entries:
            if isinstance(entry, Substance):
                codes = [*map(Code.parse, (*entry.codes, *entry.also_in))]
            else:
                groups = [Code(ATC, group) for group in entry.atc if entry.shares_allergy]
                codes = [*map(Code.parse, entry.codes), *groups]
            for key in (*codes, *map(words, (entry.name, *entry.names))):
                self.entries.setdefault(key, set()).add(entry)

    def classes_of_stem(self, word: str) -> tuple[str, ...]:
        """Return the names of the drug classes whose stem matches a word."""
        return tuple(class_name for stem, class_name in self._stems if stem.fullmatch(word))

    def with_parents(self, class_names: Iterable[str]) -> frozenset[DrugClass]:
        """Return the named classes, and all classes that contain them."""
        classes = frozenset(self.classes[class_name] for class_name in class_names)
        return classes.union(*(self.with_parents(drug_class.parents) for drug_class in classes))


@cache
def vocabulary() -> Vocabulary:
    """Return the built-in vocabulary. The first call reads two files."""
    folder = resources.files(__package__)
    return Vocabulary(
        folder.joinpath("substances.json").read_bytes(), folder.joinpath("substances.csv").read_bytes()
    )


def words(text: str) -> tuple[str, ...]:
    """Split a text into words and normalise their spelling, so that `Penicillins`, `Penizillin` and `penicilina`
    compare equal.
    """
    folded_text = folded(text[:TEXT_CHARS_MAX]).replace("ph", "f").replace("th", "t").translate(_SPELLING)
    return tuple(
        re.sub(r"(?<=..)(.)\1", r"\1", re.sub(r"(?<=...)[aeo]?s?$", "", word))
        for word in WORD.findall(folded_text)
    )


def _substance(row: dict[str, str]) -> Substance:
    cells = {column: cell.split(";") for column, cell in row.items() if cell}
    return msgspec.convert({**cells, "name": row["name"]}, Substance)
