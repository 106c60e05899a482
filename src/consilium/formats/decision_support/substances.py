"""Identify the substances and drug classes in a medication or an allergen, from its codes and its names.

A drug table says which ingredients a product has, and the built-in vocabulary says how each ingredient is related to
others. A comparison can rule out a relation only if both are known.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final, NamedTuple

from consilium.formats.decision_support.cards import NAME_CHARS_MAX, one_line
from consilium.formats.decision_support.vocabulary import (
    TEXT_CHARS_MAX,
    WORD,
    DrugClass,
    Substance,
    vocabulary,
    words,
)
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ATC, Code, Concept, Fact, References, Tables
from consilium.formats.terminology.resources import medication_of
from consilium.formats.text_search import folded

PHRASE_WORDS_MAX: Final = 5
_CACHED_NAMES: Final = 20_000
_WORD_CHARS_MIN: Final = 3
_PART_SEPARATOR: Final = re.compile(r"[/+&;,]|\b(?:and|with|plus|und|mit)\b", re.IGNORECASE)
_NEXT_INGREDIENT: Final = re.compile(
    r"(\d ?(?:mg|mcg|g))[ -]{1,3}(?!maxim)(?=[^\W\d_]{6,30}(?: [^\W\d_]{3,30})? \d[\d.]* ?(?:mg|mcg|g)\b)",
    re.IGNORECASE,
)
"""Matches a strength followed by another ingredient and strength, as in `oxycodone 5 mg-acetaminophen 325 mg`."""
_COMBINATION_SUFFIX: Final = re.compile(r"\b(?:ac|dm|hc|pm)\b|-d\b", re.IGNORECASE)
_NUMBERED_PRODUCT: Final = re.compile(r"#\s*\d|\bno\.? ?\d|\btylenol [1-4]\b(?![.,]| ?g)", re.IGNORECASE)
"""Patterns that indicate a product with an additional substance, such as `Advil PM` or `Tylenol #3`."""
_BRAND_AFTER_STRENGTH: Final = re.compile(r"(\d[^\[\]\d]*)\[([^\[\]/+&;,]*)\]$")
"""Matches the brand with which RxNorm ends a name that has already listed the ingredients."""
_MINERAL: Final = re.compile(r"\s*(?:sodium|potassium|calcium|magnesium|natrium|kalium)\b")
"""Matches a part such as `potassium nitrate`, whose words would only name a salt if they followed a substance."""
_VITAMIN: Final = re.compile(r"\bvitamin[ae]? ?(b[ -]?12|b-?[126]|d2|k1?|[ace])\b", re.IGNORECASE)
_VITAMINS: Final = {
    "a": "retinol",
    "b1": "thiamine",
    "b2": "riboflavin",
    "b6": "pyridoxine",
    "b12": "cyanocobalamin",
    "c": "ascorbic acid",
    "d2": "ergocalciferol",
    "e": "tocopherol",
    "k": "phytonadione",
    "k1": "phytonadione",
}
"""The vitamins' substances. `words` drops digits, so it cannot tell these names apart."""
SALTS: Final = (
    "(?:di)?hydro(?:chlorid|bromid|gensulfat)e?|natrium|kalium|"
    "(?:chlorid|(?:succin|tartr|fumar|male|besil|mesil|citr|carbon|sulf|acet|phosph|etexil|(?:mono|di|tri)nitr)at)e?"
)
_JOINED_SUFFIX: Final = re.compile(rf"(?<=[a-z]{{3}})({SALTS}|hexal)\b", re.IGNORECASE)
"""Matches a salt or a maker that German joins to the substance, as in `Metoprololsuccinat`."""
_FLUOROURACIL: Final = re.compile(r"\b5[ -]?FU\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class IdentifiedDrug:
    """What is known about a medication or an allergen.

    Attributes:
        concept: Its own codes and names, with the codes of its substances.
        classes: The classes of its substances, and `named_classes`.
        named_classes: The classes that it names as a whole, as in "allergy to beta-lactams".
        unknown_names: The first word of each part of its name that has no known substance.
        is_identified: Whether it is known which ingredients it has.
        unclassified: The ingredients whose classes, prodrugs and enantiomers are not known.
    """

    name: str
    concept: Concept
    substances: frozenset[Substance]
    classes: frozenset[DrugClass]
    named_classes: frozenset[DrugClass]
    unknown_names: frozenset[str]
    is_identified: bool
    unclassified: tuple[str, ...] = ()

    @property
    def is_complete(self) -> bool:
        """Whether enough is known to rule out a relation with another such drug."""
        return self.is_identified and not self.unclassified

    @property
    def moieties(self) -> frozenset[str]:
        """The names of its substances, and of the substances of which they are forms."""
        return frozenset(
            name for substance in self.substances for name in (substance.name, *substance.form_of)
        )


class _Part(NamedTuple):
    """The substances and drug classes that one part of a medication's name mentions.

    Attributes:
        unknown_name: If it mentions nothing known, its first word that could be the name of a substance.
        is_explained: False if it may name a further substance, as `Diovan HCT` does if only `HCT` is known.
        has_unknown_words: Whether any word is unknown, including those after the strength.
    """

    entries: set[Substance | DrugClass]
    unknown_name: str
    is_explained: bool
    has_unknown_words: bool


def name_parts(name: str) -> list[str]:
    """Split a medication's or allergen's name into parts that may each name one substance. The German suffix `allergie`
    is separated from the word before it.
    """
    name = _VITAMIN.sub(
        lambda vitamin: _VITAMINS.get(re.sub("[ -]", "", vitamin[1].lower()), vitamin[0]),
        name[:TEXT_CHARS_MAX],
    )
    name = WORD.sub(_separate_suffix, name)
    separated_name = _NEXT_INGREDIENT.sub(r"\1/", _FLUOROURACIL.sub("fluorouracil", name))
    return _PART_SEPARATOR.split(re.sub("(?i)(?=allergie)", " ", separated_name))


def _separate_suffix(word: re.Match[str]) -> str:
    separated_word = _JOINED_SUFFIX.sub(r" \1", word[0])
    is_known = separated_word != word[0] and any(
        phrase in vocabulary().entries for phrase in phrases(words(separated_word))
    )
    return separated_word if is_known else word[0]


def phrases(name_words: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield each short run of consecutive words."""
    for size in range(1, PHRASE_WORDS_MAX + 1):
        for start in range(len(name_words) - size + 1):
            yield name_words[start : start + size]


def display(concept: Concept, default: str) -> str:
    """Return a concept's first name, or else its first code."""
    return one_line(next(iter((*concept.names, *map(str, concept.codes))), default), NAME_CHARS_MAX)


def product_fact(resource: Resource, references: References, tables: Tables) -> Fact:
    """Return a resource's medication with the ingredients that the resource and the drug tables list."""
    product, ingredients, is_resolved = medication_of(resource, references)
    return concept_fact(product, tables, ingredients)._replace(is_complete=is_resolved)


def concept_fact(product: Concept, tables: Tables, stated_ingredients: Sequence[Concept] = ()) -> Fact:
    """Return a medication or an allergen with the names, ATC codes and ingredients that the drug tables add."""
    ingredients = [
        *(
            part
            for ingredient in stated_ingredients
            for part in tables.ingredients_of(ingredient) or (ingredient,)
        ),
        *tables.ingredients_of(product),
    ]
    concepts = [product, *stated_ingredients, *ingredients]
    rows = [row for code in product.codes if (row := tables.drug([code]))]
    codes = [code for concept in concepts for own in concept.codes for code in tables.drug_codes([own])]
    names = [*product.names, *(row.name for row in rows), *(name for part in concepts for name in part.names)]
    concept = Concept(tuple(dict.fromkeys(codes)), tuple(dict.fromkeys(filter(None, names))))
    return Fact(concept, is_medication=True, ingredients=tuple(dict.fromkeys(ingredients)))


@lru_cache(_CACHED_NAMES)
def identify(fact: Fact) -> IdentifiedDrug:
    """Identify a medication or an allergen."""
    vocab, concept = vocabulary(), fact.concept
    matched_entries = {entry for code in concept.codes for entry in vocab.entries.get(code, ())}
    parts_by_name = {name: _read_name(name) for name in concept.names}
    parts = [part for parts_of_name in parts_by_name.values() for part in parts_of_name]
    matched_entries.update(*(part.entries for part in parts))
    substances = frozenset(entry for entry in matched_entries if isinstance(entry, Substance))
    ingredients = [identify_medication(Fact(part)) for part in fact.ingredients if not _has_listed_code(part)]
    unknown_ingredients = [ingredient for ingredient in ingredients if not ingredient.is_complete]
    if fact.ingredients and _lists_all_ingredients(fact):
        is_identified, unclassified = True, [ingredient.name for ingredient in unknown_ingredients]
        unknown_names = {name for ingredient in unknown_ingredients for name in ingredient.unknown_names}
        # The stem of a brand name, such as `Adriamycin`, says nothing once the ingredients are known.
        substances = frozenset(substance for substance in substances if substance.is_listed).union(
            *(ingredient.substances for ingredient in unknown_ingredients)
        )
    else:
        is_identified = not unknown_ingredients and _is_explained(concept.codes, parts_by_name)
        unclassified = sorted(substance.name for substance in substances if not substance.is_listed)
        unknown_names = {part.unknown_name for part in parts if part.unknown_name}
    named_classes = frozenset(entry for entry in matched_entries if isinstance(entry, DrugClass))
    substance_codes = sorted(Code.parse(code) for substance in substances for code in substance.codes)
    atc_codes = [code.code for code in (*concept.codes, *substance_codes) if code.system == ATC]
    class_names = [
        *(drug_class.name for drug_class in named_classes),
        *(class_name for substance in substances for class_name in substance.classes),
        *(name for code in atc_codes for name, entry in vocab.classes.items() if code.startswith(entry.atc)),
    ]
    return IdentifiedDrug(
        name=display(concept, "an unnamed substance"),
        concept=Concept(tuple(dict.fromkeys((*concept.codes, *substance_codes))), concept.names),
        substances=substances,
        classes=vocab.with_parents(class_names),
        named_classes=named_classes,
        unknown_names=frozenset(unknown_names),
        is_identified=is_identified and fact.is_complete,
        unclassified=tuple(dict.fromkeys(unclassified)),
    )


def identify_medication(fact: Fact) -> IdentifiedDrug:
    """Identify a medication. Unlike an allergen, it is not identified by a class alone, as in `antibiotic ointment`."""
    drug = identify(fact)
    own_classes = vocabulary().with_parents(
        name for substance in drug.substances for name in substance.classes
    )
    is_specific = fact.ingredients or (drug.substances and drug.named_classes <= own_classes)
    return drug if is_specific else replace(drug, is_identified=False)


def identify_allergen(fact: Fact) -> IdentifiedDrug:
    """Identify an allergen. Free text may name a further substance after a number, as in `penicillin 1998 also X`,
    whereas an order continues with its dosage there.
    """
    drug = identify(fact)
    is_free_text = not (fact.concept.codes or fact.ingredients)
    parts = (part for name in fact.concept.names for part in _read_name(name))
    if is_free_text and any(part.has_unknown_words for part in parts):
        return replace(drug, is_identified=False)
    return drug


def _has_listed_code(ingredient: Concept) -> bool:
    """Return whether all codes of an ingredient are those of built-in substances, so that its name does not matter."""
    entries_by_code = [vocabulary().entries.get(code, set()) for code in ingredient.codes]
    return bool(entries_by_code) and all(
        any(isinstance(entry, Substance) for entry in entries) for entries in entries_by_code
    )


def _lists_all_ingredients(fact: Fact) -> bool:
    """Return whether each ingredient has a name or a code, and no name of the product lists more of them.

    A product may carry only the code of its first ingredient, and a drug table then lists only that one.
    """
    named_count = max((name.count(" / ") + 1 for name in fact.concept.names), default=0)
    return named_count <= len(fact.ingredients) and all(map(any, fact.ingredients))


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


def _read_name(name: str) -> list[_Part]:
    """Read the parts of a name. A brand after the strength is read only if the rest is not fully explained."""
    name = name[:TEXT_CHARS_MAX]
    if (brand_match := _BRAND_AFTER_STRENGTH.search(name)) is None:
        return [*map(_read_part, name_parts(name))]
    parts = [*map(_read_part, name_parts(name[: brand_match.end(1)]))]
    return parts if all(part.is_explained for part in parts) else [*parts, _read_part(brand_match[2])]


def _entries_in(part_words: tuple[str, ...]) -> tuple[set[Substance | DrugClass], set[str]]:
    """Return the vocabulary's entries that some words name, and the words that name them.

    The most specific entry wins: `ethinyl estradiol` is not also estradiol, and `macrolide antibiotics` are not all
    antibiotics.
    """
    vocab = vocabulary()
    known_phrases = {phrase for phrase in phrases(part_words) if phrase in vocab.entries}
    inner_phrases = {inner for phrase in known_phrases for inner in phrases(phrase) if inner != phrase}
    entries = {entry for phrase in known_phrases - inner_phrases for entry in vocab.entries[phrase]}
    parents = vocab.with_parents(
        parent for entry in entries if isinstance(entry, DrugClass) for parent in entry.parents
    )
    return entries - parents, {word for phrase in known_phrases for word in phrase}


@lru_cache(_CACHED_NAMES)
def _read_part(text: str) -> _Part:
    vocab, part_words, folded_text = vocabulary(), words(text), folded(text)
    matched_entries, recognised_words = _entries_in(part_words)
    word_matches = list(zip(part_words, WORD.finditer(folded_text), strict=False))
    for word, word_match in word_matches:
        if word not in recognised_words and (class_names := vocab.classes_of_stem(word)):
            matched_entries.add(Substance(word_match[0], class_names, is_listed=False))
            # The stem of a broad class identifies nothing: `Vibramycin` is a brand of doxycycline.
            if not all(vocab.classes[class_name].is_broad for class_name in class_names):
                recognised_words.add(word)
    unknown_words = [
        (word, word_match.start())
        for word, word_match in word_matches
        if len(word) >= _WORD_CHARS_MIN and word not in vocab.filler and word not in recognised_words
    ]
    if not matched_entries:
        is_explained = not (unknown_words or _MINERAL.match(folded_text))
        return _Part(
            matched_entries, unknown_words[0][0] if unknown_words else "", is_explained, bool(unknown_words)
        )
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
    is_explained = not (combination_marker or any(start < name_end for _, start in unknown_words))
    return _Part(matched_entries, "", is_explained, bool(unknown_words))
