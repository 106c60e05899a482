"""The value sets, drug tables and rules that an institution has loaded. Codes keep their files' spelling.

Loading a table replaces any table of the same name. Tables with different names are merged.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cached_property
from typing import Final

import msgspec
from msgspec.structs import astuple

from consilium.formats.terminology.codes import Code, Concept
from consilium.formats.terminology.truth import Truth

_BRACKETED_BRAND: Final = re.compile(r"\[([^\[\]]+)\]$")
_STRENGTH: Final = re.compile(r"\b\d[\d.,/]* ?(?:%|(?:mg|mcg|μg|g|ml|units?|unt|iu|meq)\b)")
_FURTHER_SUBSTANCE: Final = re.compile(r"[+&;,]|/ |\b(?:and|with|plus)\b|[^\W\d]{6} \d[\d.]* ?(?:mg|mcg|g)\b")
_BESIDE_BRAND: Final = re.compile(r"^allerg(?:y|ic) to |\b(?:oral|tab(?:let)?s?|cap(?:sule)?s?|injection)\b")
_NAME_CHARS_MAX: Final = 300


class Drug(msgspec.Struct, frozen=True, array_like=True):
    """A row of a drug table. An empty field means that the table does not say.

    Attributes:
        ingredients: The names of the active ingredients, or their codes as `SYSTEM|CODE`.
        schedule: The controlled-substance schedule, such as `II`, or `none` if the drug is not controlled.
    """

    system: str
    code: str
    name: str = ""
    ingredients: tuple[str, ...] = ()
    strength: str = ""
    form: str = ""
    atc: tuple[str, ...] = ()
    schedule: str = ""

    def ingredient_concepts(self) -> tuple[Concept, ...]:
        """Return one concept for each ingredient. If there are as many names as codes, they are paired in order."""
        names = [ingredient for ingredient in self.ingredients if "|" not in ingredient]
        codes = [Code.parse(ingredient) for ingredient in self.ingredients if "|" in ingredient]
        if len(names) == len(codes):
            return tuple(Concept((code,), (name,)) for code, name in zip(codes, names, strict=True))
        if len(names) > len(codes):
            return tuple(Concept((), (name,)) for name in names)
        return tuple(Concept((code,)) for code in codes)


class DrugTable(msgspec.Struct, frozen=True, tag="drugs"):
    """A named list of drugs."""

    name: str
    drugs: tuple[Drug, ...]


class ValueSet(msgspec.Struct, frozen=True, dict=True, tag="value set"):
    """A named set of codes, each a pair of system and code.

    Attributes:
        codes: The members, without their descendants.
        subtrees: The codes that are members together with their descendants.
        excluded: The codes that are not members, although they are in a subtree.
        names: The system, code and name of each code that has a name in the file.
    """

    name: str
    url: str = ""
    codes: tuple[tuple[str, str], ...] = ()
    subtrees: tuple[tuple[str, str], ...] = ()
    excluded: tuple[tuple[str, str], ...] = ()
    names: tuple[tuple[str, str, str], ...] = ()

    def contains(self, codes: Iterable[Code]) -> Truth:
        """Return whether one of a concept's codes is a member. The result is unknown if the set uses none of their
        systems.
        """
        members, subtrees, excluded, ancestors, systems = self._index
        codes = tuple(codes)
        included_codes = [code for code in codes if code not in excluded]
        if any(
            members.intersection(code.forms()) or subtrees.intersection(code.lineage())
            for code in included_codes
        ):
            return Truth.YES
        if ancestors.intersection(included_codes):
            return Truth.UNKNOWN
        return Truth.NO if any(code.system in systems for code in codes) else Truth.UNKNOWN

    def name_of(self, code: Code) -> str:
        """Return the name of a code, or else of its nearest ancestor that has one, or an empty string."""
        return next(filter(None, map(self._names.get, code.lineage())), "")

    @cached_property
    def _names(self) -> dict[Code, str]:
        return {form: name for system, code, name in self.names for form in Code.of(system, code).forms()}

    @cached_property
    def _index(self) -> tuple[set[Code], set[Code], set[Code], set[Code], set[str]]:
        members, subtrees, excluded = (
            {form for pair in pairs for form in Code.of(*pair).forms()}
            for pairs in (self.codes, self.subtrees, self.excluded)
        )
        ancestors = {ancestor for code in members | subtrees for ancestor in code.lineage()}
        return members, subtrees, excluded, ancestors, {code.system for code in ancestors}


class RuleTable(msgspec.Struct, frozen=True, tag="rules"):
    """A table of `formats.decision_support`. `digest` is the SHA-256 digest of its file, in hexadecimal."""

    name: str
    kind: str
    digest: str
    rows: tuple[dict[str, str], ...]


Table = ValueSet | DrugTable | RuleTable


class Tables:
    """An institution's tables. `Tables()` has none."""

    def __init__(self, tables: Iterable[Table] = ()) -> None:
        self.tables = tuple(tables)

    @property
    def has_drugs(self) -> bool:
        """Whether a drug table is loaded."""
        return any(isinstance(table, DrugTable) for table in self.tables)

    def value_set(self, name: str) -> ValueSet | None:
        """Return the value set with this name or canonical URL, or None."""
        key = name.partition("|")[0].strip().casefold()
        value_sets = [table for table in reversed(self.tables) if isinstance(table, ValueSet)]
        return next(
            (
                value_set
                for value_set in value_sets
                if key and key in (value_set.name.casefold(), value_set.url.casefold())
            ),
            None,
        )

    def drug(self, codes: Iterable[Code]) -> Drug | None:
        """Return what the drug tables say about a product, or None if they list none of its codes.

        If several rows match, each field comes from the first that has it: the most specific code, in the newest table.
        """
        lineages = [code.lineage() for code in codes]
        candidate_codes = [lineage[0] for lineage in lineages if lineage] + [
            code for lineage in lineages for code in lineage[1:]
        ]
        rows = [astuple(drug) for code in candidate_codes for drug in reversed(self._drugs.get(code, ()))]
        fields = [next(filter(None, values), values[0]) for values in zip(*rows, strict=True)]
        return Drug(*fields) if rows else None

    def drug_codes(self, codes: Iterable[Code]) -> tuple[Code, ...]:
        """Return a product's codes, followed by the ATC and ingredient codes that a drug table gives for it."""
        codes = tuple(codes)
        if (drug := self.drug(codes)) is None:
            return codes
        ingredients = (Code.parse(ingredient) for ingredient in drug.ingredients if "|" in ingredient)
        return (*codes, *(Code.of("atc", atc_code) for atc_code in drug.atc), *ingredients)

    def ingredients_of(self, product: Concept) -> tuple[Concept, ...]:
        """Return the ingredients that the drug tables list for a product's codes, or else for its brand name.

        A concept may have the codes of a product and of its components, so all their rows count. A row that lists
        its own code as an ingredient is a substance, and says nothing about the rest of a product.
        """
        rows = [row for code in product.codes if (row := self.drug([code])) and code not in self._products]
        if ingredients := [ingredient for row in rows for ingredient in row.ingredient_concepts()]:
            return tuple(dict.fromkeys(ingredients))
        matches = [self._brands.get(_brand_key(name), ()) for name in product.names]
        ingredients = [ingredient for match in matches for ingredient in match]
        has_other_ingredient = any(
            code in self._products and all(code not in ingredient.codes for ingredient in ingredients)
            for code in product.codes
        )
        return tuple(dict.fromkeys(ingredients)) if all(matches) and not has_other_ingredient else ()

    def is_ingredient(self, codes: Iterable[Code]) -> bool:
        """Return whether a drug table lists one of these codes as an ingredient."""
        return any(code in self._products for code in codes)

    def products_of(self, codes: Iterable[Code]) -> list[Drug]:
        """Return the drugs that have one of these codes as an ingredient."""
        return [drug for code in codes for drug in self._products.get(code, ())]

    @cached_property
    def _brands(self) -> dict[str, tuple[Concept, ...]]:
        """The ingredients of each brand, omitting a brand whose products have different ingredients."""
        lists_by_brand: dict[str, set[frozenset[Concept]]] = {}
        drugs = (drug for table in self.tables if isinstance(table, DrugTable) for drug in table.drugs)
        for drug in {(drug.name, drug.ingredients): drug for drug in drugs if drug.ingredients}.values():
            brand_match = _BRACKETED_BRAND.search(drug.name)
            if key := _brand_key(brand_match[1] if brand_match else drug.name):
                lists_by_brand.setdefault(key, set()).add(frozenset(drug.ingredient_concepts()))
        return {key: tuple(sorted(*lists)) for key, lists in lists_by_brand.items() if len(lists) == 1}

    @cached_property
    def _products(self) -> dict[Code, list[Drug]]:
        drugs_by_ingredient: dict[Code, list[Drug]] = {}
        for drugs in self._drugs.values():
            for drug in drugs:
                for ingredient in drug.ingredients:
                    if "|" in ingredient:
                        drugs_by_ingredient.setdefault(Code.parse(ingredient), []).append(drug)
        return drugs_by_ingredient

    @cached_property
    def _drugs(self) -> dict[Code, list[Drug]]:
        drugs_by_code: dict[Code, list[Drug]] = {}
        for table in self.tables:
            for drug in table.drugs if isinstance(table, DrugTable) else ():
                for form in Code.of(drug.system, drug.code).forms():
                    drugs_by_code.setdefault(form, []).append(drug)
        return drugs_by_code


def _brand_key(name: str) -> str:
    """Return a name without its strength and form, or an empty string if it may list several substances."""
    name = name.casefold()
    strength = _STRENGTH.search(name[:_NAME_CHARS_MAX])
    brand, rest = (name[: strength.start()], name[strength.end() :]) if strength else (name, "")
    if len(name) > _NAME_CHARS_MAX or _FURTHER_SUBSTANCE.search(rest):
        return ""
    return " ".join(re.findall(r"[\w#]+", _BESIDE_BRAND.sub(" ", brand)))
