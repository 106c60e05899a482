"""The rule for drug-gene results. If more than one phenotype fits, the card says that the result is uncertain."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.formats.decision_support.cards import INDICATORS, Card, Indicator, Rule, one_line
from consilium.formats.decision_support.chart import Chart, Medication
from consilium.formats.decision_support.medication_rules import distinct
from consilium.formats.decision_support.phenotypes import GeneResult, is_gene, normalised
from consilium.formats.decision_support.rules import RuleRow

ALTERNATIVES_MAX: Final = 6
CONCLUSION_CHARS_MAX: Final = 600
_USUAL_DOSE: Final = re.compile(r"\b(?:standard|normal|recommended|desired)\b[\w ]* dos", re.IGNORECASE)
_CHANGE: Final = re.compile(r"avoid|alternat|reduc|increas|decreas|lower|limit|%|\bnot\b", re.IGNORECASE)
_HLA_RISK_ALLELES: Final = {
    ("HLA-A", "carbamazepine"): "*31:01",
    ("HLA-B", "abacavir"): "*57:01",
    ("HLA-B", "allopurinol"): "*58:01",
    **{("HLA-B", name): "*15:02" for name in ("carbamazepine", "oxcarbazepine", "phenytoin", "fosphenytoin")},
}
_NORMAL: Final = re.compile(r"normal(?: metabolizer| function| risk of [\w -]+)?")
_NEGATIVE: Final = re.compile(r"(?:(?:hla-[ab])? ?\*[\d:]+ )?(?:negative|absent)")
_NORMAL_NEEDS_ACTION: Final = frozenset({"CYP3A5", "CFTR"})
"""The genes for which the usual dose or the indication assumes an abnormal result."""


class _Phenotype(NamedTuple):
    """The combined results for one gene. If the phenotype is uncertain and `candidates` is empty, any phenotype is
    possible.
    """

    results: Sequence[GeneResult]
    candidates: frozenset[str]
    is_certain: bool


def gene_cards(chart: Chart, medication: Medication, limit_notes: list[str]) -> Iterator[Card]:
    """Yield a card for each set of genes that affects a medication. Append a sentence to `limit_notes` for each gene
    that has no result.
    """
    rules, drug_name = chart.rules, medication.drug.name
    rows_by_group: dict[tuple[str, str, tuple[str, ...]], list[RuleRow]] = {}
    for row_index in sorted(rules.drugs.rows_of_drug(medication.drug)):
        row = rules.drug_genes[row_index]
        rows_by_group.setdefault(
            (row.rule.name, row.cells["drug"], tuple(sorted(_required_phenotypes(row)))), []
        ).append(row)
    listed_genes = {gene for _, _, genes in rows_by_group for gene in genes}
    # If two ingredients depend on one gene, the table's rows may cover only one of them.
    counts_by_gene = Counter(gene for substance in medication.drug.substances for gene in substance.genes)
    unlisted_genes = [
        gene for gene, count in sorted(counts_by_gene.items()) if count > (gene in listed_genes)
    ]
    rows_by_group |= {("", "", (gene,)): [] for gene in unlisted_genes}
    for (_, _, genes), rows in rows_by_group.items():
        phenotypes_by_gene = {
            gene: phenotype
            for gene in genes
            if (
                phenotype := _phenotype(
                    _results(chart, gene, set() if rows else _risk_alleles(gene, medication))
                )
            )
        }
        # The sentence is the same whether a result does not exist or is withheld.
        limit_notes += [
            f"Not checked: {drug_name} against the gene {gene}. No result is among the records that you may read."
            for gene in genes
            if gene not in phenotypes_by_gene
        ]
        if phenotypes_by_gene:
            yield _card(chart, medication, phenotypes_by_gene, rows)


def has_gene_result(chart: Chart) -> bool:
    """Return whether the readable records have a result for a gene of CPIC's guidelines."""
    return any(is_gene(gene) for result in chart.gene_results for gene in result.genes)


def _risk_alleles(gene: str, medication: Medication) -> set[str]:
    keys = ((gene, substance.name) for substance in medication.drug.substances)
    return {_HLA_RISK_ALLELES[key] for key in keys if key in _HLA_RISK_ALLELES}


def _results(chart: Chart, gene: str, risk_alleles: set[str]) -> list[GeneResult]:
    """Return the results for a gene. A test for one HLA allele says nothing about another, so it is omitted unless it
    names one of `risk_alleles`, or that set is empty.
    """
    return [
        result
        for result in chart.gene_results
        if gene in result.genes
        and not (risk_alleles and len(result.alleles) == 1 and risk_alleles.isdisjoint(result.alleles))
    ]


def _is_normal(gene: str, phenotype: _Phenotype) -> bool:
    """Return whether a certain phenotype needs no change of the prescription."""
    text = min(phenotype.candidates)
    if gene.startswith("HLA-"):
        return bool(_NEGATIVE.fullmatch(text)) and all(result.alleles for result in phenotype.results)
    return bool(_NORMAL.fullmatch(text)) and gene not in _NORMAL_NEEDS_ACTION


def _phenotype(results: Sequence[GeneResult]) -> _Phenotype | None:
    """Combine the results for a gene into one phenotype, or return None if there are none. A certain result
    overrides an uncertain one, unless they contradict each other.
    """
    results = [result for result in results if not result.is_genotype] or results
    if not results:
        return None
    certain_phenotypes = frozenset(
        phenotype
        for result in results
        if result.is_certain
        for phenotype in result.phenotypes - {"indeterminate"}
    )
    informative_sets = [result.phenotypes for result in results if result.phenotypes - {"indeterminate"}]
    if len(certain_phenotypes) == 1 and all(
        certain_phenotypes <= phenotypes for phenotypes in informative_sets
    ):
        return _Phenotype(
            [result for result in results if result.phenotypes == certain_phenotypes],
            certain_phenotypes,
            True,
        )
    candidates = frozenset().union(*(result.phenotypes for result in results))
    return _Phenotype(
        results, candidates, len(candidates) == 1 and all(result.is_certain for result in results)
    )


def _card(
    chart: Chart, medication: Medication, phenotypes_by_gene: Mapping[str, _Phenotype], rows: list[RuleRow]
) -> Card:
    matching_rows = [
        row
        for row in rows
        if all(
            required_phenotype in phenotypes_by_gene[gene].candidates
            if gene in phenotypes_by_gene
            else not required_phenotype
            for gene, required_phenotype in _required_phenotypes(row).items()
        )
    ]
    results = [result for phenotype in phenotypes_by_gene.values() for result in phenotype.results]
    rule = rows[0].rule._replace(row="") if rows else chart.rules.built_in("drug-gene pairs")
    phenotype_summary = ", ".join(
        f"{gene} {one_line(min(phenotype.candidates), 60) if phenotype.is_certain else 'uncertain'}"
        for gene, phenotype in phenotypes_by_gene.items()
    )
    indicator: Indicator = "warning"
    if not all(phenotype.is_certain for phenotype in phenotypes_by_gene.values()):
        paragraphs = [
            _uncertainty_message(gene, phenotype)
            for gene, phenotype in phenotypes_by_gene.items()
            if not phenotype.is_certain
        ]
        paragraphs += [
            f"If {_describe_condition(row)}: {_advice(row)}" for row in matching_rows[:ALTERNATIVES_MAX]
        ]
    elif matching_rows:
        rule, paragraphs, indicator = (
            matching_rows[0].rule,
            [_advice(matching_rows[0])],
            _indicator(matching_rows[0]),
        )
    elif not rows and all(_is_normal(gene, phenotype) for gene, phenotype in phenotypes_by_gene.items()):
        paragraphs, indicator = ["This gene can affect the medication, and the result is normal."], "info"
    else:
        paragraphs = [_no_row_message(rule, bool(rows))]
    return Card(
        "gene",
        indicator,
        f"Drug-gene result: {one_line(medication.drug.name, 50)} ({phenotype_summary})",
        tuple(paragraphs),
        rule,
        (*distinct(result.record for result in results), *medication.records),
        medication.order,
    )


def _required_phenotypes(row: RuleRow) -> dict[str, str]:
    """Return, for each gene, the phenotype that a patient must have for this drug-gene table row to apply. An empty
    phenotype means that the gene has no result.
    """
    cells = row.cells
    return {
        cells[f"gene{n}"].upper(): normalised(cells[f"phenotype{n}"]) for n in (1, 2) if cells[f"gene{n}"]
    }


def _describe_condition(row: RuleRow) -> str:
    condition = " and ".join(
        f"{gene} is {phenotype}" for gene, phenotype in _required_phenotypes(row).items() if phenotype
    )
    return f"{condition} (row {row.rule.row})"


def _advice(row: RuleRow) -> str:
    return row.cells["recommendation"] or "The table has no recommendation for this result."


def _no_row_message(rule: Rule, has_table: bool) -> str:
    if has_table:
        return f"The table {rule.name} does not list this result, so it was not evaluated. Read the source record."
    return (
        "This gene can affect the medication, but no loaded table has a recommendation. Consult a guideline."
    )


def _uncertainty_message(gene: str, phenotype: _Phenotype) -> str:
    candidates = " or ".join(
        one_line(candidate, 60) for candidate in sorted(phenotype.candidates)[:ALTERNATIVES_MAX]
    )
    candidates_sentence = f" It may be {candidates}." if candidates else " The record states no phenotype."
    conclusion = one_line(
        next(filter(None, (result.conclusion for result in phenotype.results)), ""), CONCLUSION_CHARS_MAX
    )
    return f"The {gene} phenotype is uncertain, so do not assume that it is normal.{candidates_sentence} {conclusion}"


def _indicator(row: RuleRow) -> Indicator:
    """Return the card's urgency, as the drug-gene table row states it. If the row states none, return `warning`, or
    `info` if its recommendation only confirms the usual dose.
    """
    advice = row.cells["recommendation"]
    is_usual = _USUAL_DOSE.search(advice) and not _CHANGE.search(advice)
    table_indicators = (
        indicator for indicator in INDICATORS if indicator == row.cells["indicator"].casefold()
    )
    return next(table_indicators, "info" if is_usual else "warning")
