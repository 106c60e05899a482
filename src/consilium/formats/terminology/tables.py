"""The value sets, drug tables and rules that an institution has loaded. Codes keep their files' spelling."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

import msgspec
from msgspec.structs import astuple

from consilium.formats.terminology.codes import Code
from consilium.formats.terminology.truth import Truth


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
    """

    name: str
    url: str = ""
    codes: tuple[tuple[str, str], ...] = ()
    subtrees: tuple[tuple[str, str], ...] = ()
    excluded: tuple[tuple[str, str], ...] = ()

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

    def is_ingredient(self, codes: Iterable[Code]) -> bool:
        """Return whether a drug table lists one of these codes as an ingredient."""
        return any(code in self._products for code in codes)

    def products_of(self, codes: Iterable[Code]) -> list[Drug]:
        """Return the drugs that have one of these codes as an ingredient."""
        return [drug for code in codes for drug in self._products.get(code, ())]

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
