"""Identify the substances and drug classes in a medication or an allergen, from its codes and its names.

`substances.json` lists common substances. An institution's drug table adds the ingredients and ATC codes of its
products. Whatever neither of them explains is marked as unidentified, so that a comparison with it is unknown.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from importlib import resources
from typing import Final, NamedTuple

import msgspec

from consilium.formats.decision_support.cards import NAME_CHARS_MAX, one_line
from consilium.formats.terminology import ATC, RXNORM, Code, Concept, Fact
from consilium.formats.text_search import folded

PHRASE_WORDS_MAX: Final = 5
TEXT_CHARS_MAX: Final = 1_000
"""Only the beginning of a longer name is read, and the name counts as unidentified."""
_CACHED_NAMES: Final = 20_000
_WORD_CHARS_MIN: Final = 3
_ATC_SUBSTANCE_CHARS: Final = 7
_WORD: Final = re.compile(r"[^\W\d_]+")
_PART_SEPARATOR: Final = re.compile(r"[/+&;,]|\b(?:and|with|plus|und|mit)\b", re.IGNORECASE)
_NEXT_INGREDIENT: Final = re.compile(
    r"(\d ?(?:mg|mcg|g))[ -]{1,3}(?!maxim)(?=[^\W\d_]{6,30}(?: [^\W\d_]{3,30})? \d[\d.]* ?(?:mg|mcg|g)\b)",
    re.IGNORECASE,
)
"""Matches a strength followed by another ingredient and strength, as in `oxycodone 5 mg-acetaminophen 325 mg`."""
_COMBINATION_SUFFIX: Final = re.compile(r"\b(?:ac|dm|hc|pm)\b|-d\b", re.IGNORECASE)
_NUMBERED_PRODUCT: Final = re.compile(r"#\s*\d|\bno\.? ?\d|\btylenol [1-4]\b(?![.,]| ?g)", re.IGNORECASE)
"""Patterns that indicate a product with an additional substance, such as `Advil PM` or `Tylenol #3`."""
_SPELLING: Final = str.maketrans("yzk", "icc")


class DrugClass(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A group of substances.

    Attributes:
        stem: Matches the members' names, as `words` spells them.
        codes: The codes that stand for the class, or for an allergy to it.
        shares_allergy: Whether an allergy to one member applies to the others.
        is_duplicate: Whether two members are duplicate therapy.
        cross_reacts: The classes to which a patient with this allergy may also react.
    """

    name: str
    atc: tuple[str, ...]
    stem: str = ""
    names: tuple[str, ...] = ()
    codes: tuple[str, ...] = ()
    shares_allergy: bool = False
    is_duplicate: bool = False
    cross_reacts: tuple[str, ...] = ()


class Substance(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An active ingredient. `codes` identify it, `also_in` lists the codes of other concepts that contain it, and
    `genes` lists the genes that affect its use.
    """

    name: str
    codes: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    genes: tuple[str, ...] = ()
    also_in: tuple[str, ...] = ()


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    classes: tuple[DrugClass, ...]
    substances: tuple[Substance, ...]
    filler_words: tuple[str, ...]
    other_allergens: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class IdentifiedDrug:
    """What is known about a medication or an allergen.

    Attributes:
        concept: Its own codes and names, with the codes of its substances.
        classes: The classes of its substances, and `named_classes`.
        named_classes: The classes that it names as a whole, as in "allergy to beta-lactams".
        unknown_names: The first word of each part of its name that has no known substance.
        is_complete: Whether all its substances are known.
    """

    name: str
    concept: Concept
    substances: frozenset[Substance]
    classes: frozenset[DrugClass]
    named_classes: frozenset[DrugClass]
    unknown_names: frozenset[str]
    is_complete: bool


class _Part(NamedTuple):
    """The substances and drug classes that one part of a medication's name mentions.

    Attributes:
        unknown_name: If it mentions nothing known, its first word that could be the name of a substance.
        is_explained: False if it may name a further substance, as `Diovan HCT` does if only `HCT` is known.
    """

    entries: set[Substance | DrugClass]
    unknown_name: str
    is_explained: bool


class Vocabulary:
    """The built-in substances and classes, indexed by code and by name."""

    def __init__(self, raw: bytes) -> None:
        file = msgspec.json.decode(raw, type=_File)
        self.digest = hashlib.sha256(raw).hexdigest()
        self.classes = file.classes
        self.filler = frozenset(word for line in file.filler_words for word in words(line))
        self.other_allergens = frozenset(word for line in file.other_allergens for word in words(line))
        self.entries: dict[Code | tuple[str, ...], set[Substance | DrugClass]] = {}
        all_entries: list[Substance | DrugClass] = [*file.substances, *file.classes]
        for entry in all_entries:
            if isinstance(entry, Substance):
                codes = [*map(Code.parse, (*entry.codes, *entry.also_in))]
            else:
                groups = [Code(ATC, group) for group in entry.atc if entry.shares_allergy]
                codes = [*map(Code.parse, entry.codes), *groups]
            for key in (*codes, *map(words, (entry.name, *entry.names))):
                self.entries.setdefault(key, set()).add(entry)

    def classes_of_word(self, word: str) -> set[DrugClass]:
        """Return the drug classes whose name stem matches this word."""
        return {
            drug_class
            for drug_class in self.classes
            if drug_class.stem and re.fullmatch(drug_class.stem, word)
        }


@cache
def vocabulary() -> Vocabulary:
    """Return the built-in vocabulary. The first call reads a file."""
    return Vocabulary(resources.files(__package__).joinpath("substances.json").read_bytes())


def words(text: str) -> tuple[str, ...]:
    """Split a text into words and normalise their spelling, so that `Penicillins`, `Penizillin` and `penicilina`
    compare equal.
    """
    folded_text = folded(text[:TEXT_CHARS_MAX]).replace("ph", "f").replace("th", "t").translate(_SPELLING)
    return tuple(
        re.sub(r"(?<=..)(.)\1", r"\1", re.sub(r"(?<=...)[aeo]?s?$", "", word))
        for word in _WORD.findall(folded_text)
    )


def name_parts(name: str) -> list[str]:
    """Split a medication's or allergen's name into parts that may each name one substance. The German suffix `allergie`
    is separated from the word before it.
    """
    separated_name = _NEXT_INGREDIENT.sub(r"\1/", name[:TEXT_CHARS_MAX])
    return _PART_SEPARATOR.split(re.sub("(?i)(?=allergie)", " ", separated_name))


def phrases(name_words: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield each short run of consecutive words."""
    for size in range(1, PHRASE_WORDS_MAX + 1):
        for start in range(len(name_words) - size + 1):
            yield name_words[start : start + size]


def display(concept: Concept, default: str) -> str:
    """Return a concept's first name, or else its first code."""
    return one_line(next(iter((*concept.names, *map(str, concept.codes))), default), NAME_CHARS_MAX)


@lru_cache(_CACHED_NAMES)
def identify(fact: Fact) -> IdentifiedDrug:
    """Identify a medication or an allergen."""
    vocab, concept = vocabulary(), fact.concept
    matched_entries = {entry for code in concept.codes for entry in vocab.entries.get(code, ())}
    atc_codes = [code.code for code in concept.codes if code.system == ATC]
    parts_by_name = {name: [_read_part(part) for part in name_parts(name)] for name in concept.names}
    parts = [part for parts_of_name in parts_by_name.values() for part in parts_of_name]
    matched_entries.update(*(part.entries for part in parts))
    unknown_names = {part.unknown_name for part in parts if part.unknown_name}
    is_complete = (
        _has_known_ingredients(fact) if fact.ingredients else _is_explained(concept.codes, parts_by_name)
    )
    substances = frozenset(entry for entry in matched_entries if isinstance(entry, Substance))
    named_classes = frozenset(entry for entry in matched_entries if isinstance(entry, DrugClass))
    substance_codes = [
        Code.parse(code)
        for substance in sorted(substances, key=lambda substance: substance.name)
        for code in substance.codes
    ]
    atc_codes += [code.code for code in substance_codes if code.system == ATC]
    classes = {
        drug_class
        for drug_class in vocab.classes
        if any(code.startswith(drug_class.atc) for code in atc_codes)
    }
    classes.update(
        *(vocab.classes_of_word(word) for substance in substances for word in words(substance.name))
    )
    return IdentifiedDrug(
        name=display(concept, "an unnamed substance"),
        concept=Concept(tuple(dict.fromkeys((*concept.codes, *substance_codes))), concept.names),
        substances=substances,
        classes=named_classes.union(classes, _parent_classes(named_classes)),
        named_classes=named_classes,
        unknown_names=frozenset(unknown_names),
        is_complete=is_complete and fact.is_complete,
    )


def identify_medication(fact: Fact) -> IdentifiedDrug:
    """Identify a medication's substances. If it names only a broad drug class, as `antibiotic ointment` does, the
    result is marked as incomplete.
    """
    drug = identify(fact)
    classes = () if drug.substances else drug.named_classes
    is_vague = bool(classes) and not any(drug_class.shares_allergy for drug_class in classes)
    return replace(drug, is_complete=False) if is_vague else drug


def _is_explained(codes: Sequence[Code], parts_by_name: Mapping[str, Sequence[_Part]]) -> bool:
    """Return whether a concept's codes and names identify all its substances.

    One concept may list the codes of a product and of each ingredient, so one known code or name is not enough. An
    unknown ATC code does not say what a product contains: it may be a combination, or a topical form.
    """
    entries = vocabulary().entries
    known_systems = {code.system for code in codes if code in entries}
    explained_count = 0
    for name, parts in parts_by_name.items():
        is_recognised = any(part.entries for part in parts)
        if len(name) <= TEXT_CHARS_MAX and is_recognised and all(part.is_explained for part in parts):
            explained_count += 1
        elif is_recognised and (ATC not in known_systems or any(part.unknown_name for part in parts)):
            return False  # The name lists a further substance. Only an ATC code covers a whole product.
    if any(code not in entries and code.system in known_systems for code in codes):
        return 0 < explained_count == len(parts_by_name)
    return bool(known_systems or explained_count)


def _has_known_ingredients(fact: Fact) -> bool:
    """Return whether each listed ingredient is a known substance, or is classified by an ATC code."""
    substance_atc_codes = {
        code for code in fact.concept.codes if code.system == ATC and len(code.code) == _ATC_SUBSTANCE_CHARS
    }
    # The ATC code of one ingredient says nothing about the others.
    identified_ingredients = [identify(Fact(ingredient)) for ingredient in fact.ingredients]
    product_atc_codes = substance_atc_codes.difference(
        *(ingredient.concept.codes for ingredient in identified_ingredients)
    )
    if not product_atc_codes and not all(
        identify(Fact(listed_ingredient)).is_complete for listed_ingredient in fact.listed
    ):
        return False
    return all(
        (product_atc_codes and _is_comparable(ingredient))
        or not substance_atc_codes.isdisjoint(ingredient.codes)
        or identify(Fact(ingredient)).is_complete
        for ingredient in fact.ingredients
    )


def _parent_classes(classes: Iterable[DrugClass]) -> set[DrugClass]:
    """Return the drug classes that contain one of the given classes."""
    return {
        parent_class
        for drug_class in classes
        for parent_class in vocabulary().classes
        if all(code.startswith(parent_class.atc) for code in drug_class.atc)
    }


def _is_comparable(ingredient: Concept) -> bool:
    """Return whether an ingredient has a name or code by which it would be recognised if it were a known substance."""
    return bool(ingredient.names) or any(code.system in (ATC, RXNORM) for code in ingredient.codes)


def _read_part(text: str) -> _Part:
    vocab, part_words, folded_text = vocabulary(), words(text), folded(text)
    matched_entries: set[Substance | DrugClass] = set()
    recognised_words: set[str] = set()
    for phrase in phrases(part_words):
        if entries := vocab.entries.get(phrase):
            matched_entries |= entries
            recognised_words.update(phrase)
    word_matches = list(zip(part_words, _WORD.finditer(folded_text), strict=False))
    for word, word_match in word_matches:
        if (word,) not in vocab.entries and (classes := vocab.classes_of_word(word)):
            matched_entries.add(Substance(word_match[0]))
            # The stem of a broad class identifies nothing: `Vibramycin` is a brand of doxycycline.
            if any(drug_class.shares_allergy or drug_class.is_duplicate for drug_class in classes):
                recognised_words.add(word)
    unknown_words = [
        (word, word_match.start())
        for word, word_match in word_matches
        if len(word) >= _WORD_CHARS_MIN and word not in vocab.filler and word not in recognised_words
    ]
    if not matched_entries:
        return _Part(matched_entries, unknown_words[0][0] if unknown_words else "", not unknown_words)
    # The name ends at the strength. What follows describes the form and the dosage.
    first_known_end = next(
        (word_match.end() for word, word_match in word_matches if word in recognised_words), len(folded_text)
    )
    name_end = next(
        (index for index in range(first_known_end, len(folded_text)) if folded_text[index].isdigit()),
        len(folded_text),
    )
    combination_marker = _COMBINATION_SUFFIX.search(folded_text[:name_end]) or _NUMBERED_PRODUCT.search(
        folded_text[: name_end + 3]
    )
    # Any other words describe the class, as in `penicillin-type drugs`.
    is_class = all(isinstance(entry, DrugClass) for entry in matched_entries)
    return _Part(
        matched_entries,
        "",
        is_class or not (combination_marker or any(start < name_end for _, start in unknown_words)),
    )
