"""An institution's decision support tables, indexed so that a check does not scan their rows."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from consilium.formats.decision_support import built_in, rule_cells, rule_files
from consilium.formats.decision_support.cards import Rule
from consilium.formats.decision_support.substances import (
    IdentifiedDrug,
    concept_fact,
    identify_medication,
    phrases,
)
from consilium.formats.decision_support.vocabulary import vocabulary, words
from consilium.formats.terminology import CVX, Code, Concept, Tables, Truth
from consilium.formats.terminology.tables import RuleTable
from consilium.formats.terminology.term_syntax import value_set_name

_CACHED_CONCEPTS: Final = 20_000
_BARE_CODE: Final = re.compile(r"(?!.*[A-Za-z]{4})[A-Za-z]?[0-9][0-9A-Za-z.-]*\*?|[A-Z]\*")
_CODE_CHARS_MAX: Final = 64


class RuleRow(NamedTuple):
    """A row of a rule table, with the rule that a card cites as its source."""

    rule: Rule
    cells: dict[str, str]


class _CodeKey(NamedTuple):
    """A code or a prefix of codes. An empty system matches every system."""

    system: str
    text: str
    is_prefix: bool


class TermIndex:
    """Finds the rows in which a column matches a concept.

    A term is `SYSTEM|CODE`, a code of any system, either with `*` for a prefix, a name, or `valueset:NAME`.
    """

    def __init__(self, rows: Sequence[RuleRow], column: str, tables: Tables) -> None:
        self._rows_by_key: dict[object, set[int]] = {}
        rows_by_term: dict[str, set[int]] = {}
        for row_index, row in enumerate(rows):
            for term in rule_cells.terms(row.cells[column]):
                for alternative in (term, *rule_cells.alternatives(term)):
                    rows_by_term.setdefault(alternative, set()).add(row_index)
        rows_by_value_set = {
            name: row_indexes for term, row_indexes in rows_by_term.items() if (name := value_set_name(term))
        }
        self.missing_value_sets = {name for name in rows_by_value_set if tables.value_set(name) is None}
        self._value_sets = [
            (value_set, row_indexes)
            for name, row_indexes in rows_by_value_set.items()
            if (value_set := tables.value_set(name))
        ]
        for term, row_indexes in rows_by_term.items():
            for key in () if value_set_name(term) else _keys_of_term(term):
                self._rows_by_key.setdefault(key, set()).update(row_indexes)
        self.systems = {key.system for key in self._rows_by_key if isinstance(key, _CodeKey)}
        """The code systems that the column uses."""

    def rows_of(self, concept: Concept, vocabulary_entries: Iterable[object] = ()) -> set[int]:
        """Return the numbers of the rows that match a concept, or one of its substances and classes."""
        row_sets = [
            self._rows_by_key.get(key, ()) for key in (*_keys_of_concept(concept), *vocabulary_entries)
        ]
        row_sets += [
            rows for value_set, rows in self._value_sets if value_set.contains(concept.codes) is Truth.YES
        ]
        return set().union(*row_sets)

    def rows_of_drug(self, drug: IdentifiedDrug) -> set[int]:
        """Return the numbers of the rows that match a medication."""
        return self.rows_of(drug.concept, (*drug.substances, *drug.classes, drug.substances))

    def rows_of_forms(self, drug: IdentifiedDrug) -> set[int]:
        """Return the numbers of the rows that match a medication, or a substance of which it is a form. For example,
        the interactions of phenytoin apply to fosphenytoin.
        """
        moieties = [
            vocabulary().substances[name] for substance in drug.substances for name in substance.form_of
        ]
        codes = sorted(Code.parse(code) for moiety in moieties for code in moiety.codes)
        return self.rows_of_drug(drug) | self.rows_of(Concept(tuple(codes)), moieties)


class Rules:
    """The rules in an institution's tables. `Rules()` has only the built-in ones. Building the indexes blocks."""

    def __init__(self, tables: Tables | None = None) -> None:
        self.tables = tables = tables or Tables()
        self.built_in_digest = vocabulary().digest
        self.built_in_rules = () if built_in.TURNED_OFF in tables.tables else built_in.rules()
        self.interactions = self._load_rows(rule_files.INTERACTIONS)
        self.drug_genes = self._load_rows(rule_files.DRUG_GENES)
        self.schedule = self._load_rows(rule_files.SCHEDULE)
        self.first, self.second = (TermIndex(self.interactions, name, tables) for name in ("first", "second"))
        self.drugs = TermIndex(self.drug_genes, "drug", tables)
        self.done, self.only_if, self.unless = (
            TermIndex(self.schedule, name, tables) for name in ("codes", "only_if", "unless")
        )

    @classmethod
    def of_interactions(cls, rows: Iterable[Mapping[str, str]], tables: Tables) -> Rules:
        """Return rules that have only these interactions, with the drug tables and value sets of `tables`."""
        table = RuleTable("", rule_files.INTERACTIONS, "", tuple({"row": "", **row} for row in rows))
        return cls(Tables([*(other for other in tables.tables if not isinstance(other, RuleTable)), table]))

    def identify(self, name: str, codes: Iterable[str]) -> IdentifiedDrug:
        """Identify a medication by its name and its codes, which have the form `SYSTEM|CODE`."""
        product = Concept(tuple(sorted(map(Code.parse, codes))), (name,))
        return identify_medication(concept_fact(product, self.tables))

    def interaction_rows(self, drug: IdentifiedDrug) -> tuple[set[int], set[int]]:
        """Return the numbers of the interactions that have a medication in their first column, and in their second."""
        return self.first.rows_of_forms(drug), self.second.rows_of_forms(drug)

    def built_in(self, name: str) -> Rule:
        """Return the citation for the built-in rule with this name. Its version is the digest of the built-in list of
        substances.
        """
        return Rule(name, self.built_in_digest)

    def _load_rows(self, table_kind: str) -> list[RuleRow]:
        return [
            RuleRow(Rule(table.name, table.digest, cells["row"]), cells)
            for table in self.tables.tables
            if isinstance(table, RuleTable) and table.kind == table_kind
            for cells in table.rows
        ]


def _keys_of_term(term: str) -> Iterable[object]:
    if term.startswith(rule_cells.LITERAL):
        term = term.removeprefix(rule_cells.LITERAL).strip()
    if "|" in term or _BARE_CODE.fullmatch(term):
        code = Code.parse(term.removesuffix("*"))
        return [_CodeKey(form.system, _normalise_code(form), term.endswith("*")) for form in code.forms()]
    # A brand of several substances matches a product with all of them, and not each of them.
    entries = vocabulary().entries.get(words(term), set())
    code = Code("", term.removesuffix("*"))  # A local code, such as `AMX500`, may look like a name.
    code_key = _CodeKey("", _normalise_code(code), term.endswith("*"))
    return [
        code_key,
        words(term),
        *(entries if len(entries) == 1 else [frozenset(entries)] if entries else ()),
    ]


@lru_cache(_CACHED_CONCEPTS)
def _keys_of_concept(concept: Concept) -> frozenset[object]:
    keys: set[object] = {phrase for name in concept.names for phrase in phrases(words(name))}
    keys.update(map(words, concept.names))
    for code in (code for code in concept.codes if len(code.code) <= _CODE_CHARS_MAX):
        text = _normalise_code(code)
        for system in (code.system, ""):
            keys.update(_CodeKey(system, text[:end], True) for end in range(len(text) + 1))
        for ancestor in code.lineage():
            keys.update(
                (
                    _CodeKey(ancestor.system, _normalise_code(ancestor), False),
                    _CodeKey("", _normalise_code(ancestor), False),
                )
            )
    return frozenset(keys)


def _normalise_code(code: Code) -> str:
    text = code.code.casefold().replace(".", "")
    return text.lstrip("0") if code.system == CVX else text  # Spreadsheets drop the zero of `03`.
