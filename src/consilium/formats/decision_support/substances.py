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
"""A strength that a word with its own strength follows, as in `oxycodone 5 mg-acetaminophen 325 mg`."""
_COMBINATION_SUFFIX: Final = re.compile(r"\b(?:ac|dm|hc|pm)\b|-d\b", re.IGNORECASE)
_NUMBERED_PRODUCT: Final = re.compile(r"#\s*\d|\bno\.? ?\d|\btylenol [1-4]\b(?![.,]| ?g)", re.IGNORECASE)
"""These mark a product with a further substance, as in `Advil PM` and `Tylenol #3`."""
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
    """An active ingredient. It has the `codes`, and the concepts in `also_in` contain it. `genes` affect its use."""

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
class Identified:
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
    """What a part of a name mentions.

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
        known: list[Substance | DrugClass] = [*file.substances, *file.classes]
        for one in known:
            if isinstance(one, Substance):
                codes = [*map(Code.parse, (*one.codes, *one.also_in))]
            else:
                groups = [Code(ATC, group) for group in one.atc if one.shares_allergy]
                codes = [*map(Code.parse, one.codes), *groups]
            for key in (*codes, *map(words, (one.name, *one.names))):
                self.entries.setdefault(key, set()).add(one)

    def classes_of_word(self, word: str) -> set[DrugClass]:
        """Return the classes whose members' names have this form."""
        return {one for one in self.classes if one.stem and re.fullmatch(one.stem, word)}


@cache
def vocabulary() -> Vocabulary:
    """Return the built-in vocabulary. The first call reads a file."""
    return Vocabulary(resources.files(__package__).joinpath("substances.json").read_bytes())


def words(text: str) -> tuple[str, ...]:
    """Return a text's words in a spelling that is the same for `Penicillins`, `Penizillin` and `penicilina`."""
    plain = folded(text[:TEXT_CHARS_MAX]).replace("ph", "f").replace("th", "t").translate(_SPELLING)
    return tuple(
        re.sub(r"(?<=..)(.)\1", r"\1", re.sub(r"(?<=...)[aeo]?s?$", "", word))
        for word in _WORD.findall(plain)
    )


def name_parts(name: str) -> list[str]:
    """Split a name where it may list several substances. German joins `allergie` to a substance's name."""
    separated = _NEXT_INGREDIENT.sub(r"\1/", name[:TEXT_CHARS_MAX])
    return _PART_SEPARATOR.split(re.sub("(?i)(?=allergie)", " ", separated))


def phrases(spelled: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield each short run of consecutive words."""
    for size in range(1, PHRASE_WORDS_MAX + 1):
        for start in range(len(spelled) - size + 1):
            yield spelled[start : start + size]


def display(concept: Concept, default: str) -> str:
    """Return a concept's first name, or else its first code."""
    return one_line(next(iter((*concept.names, *map(str, concept.codes))), default), NAME_CHARS_MAX)


@lru_cache(_CACHED_NAMES)
def identify(fact: Fact) -> Identified:
    """Identify a medication or an allergen."""
    known, concept = vocabulary(), fact.concept
    found = {one for code in concept.codes for one in known.entries.get(code, ())}
    atc = [code.code for code in concept.codes if code.system == ATC]
    names = {name: [_read_part(part) for part in name_parts(name)] for name in concept.names}
    parts = [part for name in names.values() for part in name]
    found.update(*(part.entries for part in parts))
    unknown = {part.unknown_name for part in parts if part.unknown_name}
    is_complete = _has_known_ingredients(fact) if fact.ingredients else _is_explained(concept.codes, names)
    substances = frozenset(one for one in found if isinstance(one, Substance))
    named_classes = frozenset(one for one in found if isinstance(one, DrugClass))
    added = [Code.parse(code) for one in sorted(substances, key=lambda one: one.name) for code in one.codes]
    atc += [code.code for code in added if code.system == ATC]
    classes = {one for one in known.classes if any(code.startswith(one.atc) for code in atc)}
    classes.update(*(known.classes_of_word(word) for one in substances for word in words(one.name)))
    return Identified(
        name=display(concept, "an unnamed substance"),
        concept=Concept(tuple(dict.fromkeys((*concept.codes, *added))), concept.names),
        substances=substances,
        classes=named_classes.union(classes, _wider(named_classes)),
        named_classes=named_classes,
        unknown_names=frozenset(unknown),
        is_complete=is_complete and fact.is_complete,
    )


def identify_medication(fact: Fact) -> Identified:
    """Identify a medication. A broad class, as in `antibiotic ointment`, does not say what it contains."""
    found = identify(fact)
    classes = () if found.substances else found.named_classes
    is_vague = bool(classes) and not any(one.shares_allergy for one in classes)
    return replace(found, is_complete=False) if is_vague else found


def _is_explained(codes: Sequence[Code], names: Mapping[str, Sequence[_Part]]) -> bool:
    """Return whether a concept's codes and names identify all its substances.

    One concept may list the codes of a product and of each ingredient, so one known code or name is not enough. An
    unknown ATC code does not say what a product contains: it may be a combination, or a topical form.
    """
    entries = vocabulary().entries
    known_systems = {code.system for code in codes if code in entries}
    explained = 0
    for name, parts in names.items():
        is_recognised = any(part.entries for part in parts)
        if len(name) <= TEXT_CHARS_MAX and is_recognised and all(part.is_explained for part in parts):
            explained += 1
        elif is_recognised and (ATC not in known_systems or any(part.unknown_name for part in parts)):
            return False  # The name lists a further substance. Only an ATC code covers a whole product.
    if any(code not in entries and code.system in known_systems for code in codes):
        return 0 < explained == len(names)
    return bool(known_systems or explained)


def _has_known_ingredients(fact: Fact) -> bool:
    """Return whether each listed ingredient is a known substance, or is classified by an ATC code."""
    classified = {
        code for code in fact.concept.codes if code.system == ATC and len(code.code) == _ATC_SUBSTANCE_CHARS
    }
    # The ATC code of one ingredient says nothing about the others.
    identified = [identify(Fact(ingredient)) for ingredient in fact.ingredients]
    of_product = classified.difference(*(ingredient.concept.codes for ingredient in identified))
    if not of_product and not all(identify(Fact(listed)).is_complete for listed in fact.listed):
        return False
    return all(
        (of_product and _is_comparable(ingredient))
        or not classified.isdisjoint(ingredient.codes)
        or identify(Fact(ingredient)).is_complete
        for ingredient in fact.ingredients
    )


def _wider(classes: Iterable[DrugClass]) -> set[DrugClass]:
    """Return the classes that contain one of these."""
    return {
        wide
        for one in classes
        for wide in vocabulary().classes
        if all(code.startswith(wide.atc) for code in one.atc)
    }


def _is_comparable(ingredient: Concept) -> bool:
    """Return whether an ingredient has a name or code by which it would be recognised if it were a known substance."""
    return bool(ingredient.names) or any(code.system in (ATC, RXNORM) for code in ingredient.codes)


def _read_part(text: str) -> _Part:
    known, spelled, plain = vocabulary(), words(text), folded(text)
    found: set[Substance | DrugClass] = set()
    recognised: set[str] = set()
    for phrase in phrases(spelled):
        if entries := known.entries.get(phrase):
            found |= entries
            recognised.update(phrase)
    written = list(zip(spelled, _WORD.finditer(plain), strict=False))
    for word, place in written:
        if (word,) not in known.entries and (classes := known.classes_of_word(word)):
            found.add(Substance(place[0]))
            # The stem of a broad class identifies nothing: `Vibramycin` is a brand of doxycycline.
            if any(one.shares_allergy or one.is_duplicate for one in classes):
                recognised.add(word)
    others = [
        (word, place.start())
        for word, place in written
        if len(word) >= _WORD_CHARS_MIN and word not in known.filler and word not in recognised
    ]
    if not found:
        return _Part(found, others[0][0] if others else "", not others)
    # The name ends at the strength. What follows describes the form and the dosage.
    first = next((place.end() for word, place in written if word in recognised), len(plain))
    end = next((at for at in range(first, len(plain)) if plain[at].isdigit()), len(plain))
    has_more = _COMBINATION_SUFFIX.search(plain[:end]) or _NUMBERED_PRODUCT.search(plain[: end + 3])
    # Any other words describe the class, as in `penicillin-type drugs`.
    is_class = all(isinstance(one, DrugClass) for one in found)
    return _Part(found, "", is_class or not (has_more or any(start < end for _, start in others)))
