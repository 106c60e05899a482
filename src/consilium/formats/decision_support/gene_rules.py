"""The rule for drug-gene results. If more than one phenotype fits, the card says that the result is uncertain."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.formats.decision_support.cards import INDICATORS, Card, Indicator, Rule, one_line
from consilium.formats.decision_support.chart import Chart, Medication
from consilium.formats.decision_support.medication_rules import distinct
from consilium.formats.decision_support.phenotypes import GeneResult, normalised
from consilium.formats.decision_support.rules import RuleRow

ALTERNATIVES_MAX: Final = 6
CONCLUSION_CHARS_MAX: Final = 600
_USUAL_DOSE: Final = re.compile(r"\b(?:standard|normal|recommended|desired)\b[\w ]* dos", re.IGNORECASE)
_CHANGE: Final = re.compile(r"avoid|alternat|reduc|increas|decreas|lower|limit|%|\bnot\b", re.IGNORECASE)


class _Phenotype(NamedTuple):
    """What all results say about one gene. An uncertain phenotype without `candidates` could be any."""

    results: Sequence[GeneResult]
    candidates: frozenset[str]
    is_certain: bool


def gene_cards(chart: Chart, medication: Medication, limits: list[str]) -> Iterator[Card]:
    """Yield a card for each set of genes that affects a medication. Add the genes without a result to `limits`."""
    rules, name = chart.rules, medication.drug.name
    groups: dict[tuple[str, str, tuple[str, ...]], list[RuleRow]] = {}
    for number in sorted(rules.drugs.rows_of_drug(medication.drug)):
        row = rules.drug_genes[number]
        groups.setdefault((row.rule.name, row.cells["drug"], tuple(sorted(_required(row)))), []).append(row)
    listed = {gene for _, _, genes in groups for gene in genes}
    unlisted = sorted({gene for one in medication.drug.substances for gene in one.genes} - listed)
    groups |= {("", "", (gene,)): [] for gene in unlisted}
    for (_, _, genes), rows in groups.items():
        known = {gene: found for gene in genes if (found := _phenotype(chart, gene))}
        # The sentence is the same whether a result does not exist or is withheld.
        limits += [
            f"Not checked: {name} against the gene {gene}. No result is among the records that you may read."
            for gene in genes
            if gene not in known
        ]
        if known:
            yield _card(chart, medication, known, rows)


def _phenotype(chart: Chart, gene: str) -> _Phenotype | None:
    """Combine a gene's results. A certain result settles an uncertain one, unless they contradict each other."""
    results = [one for one in chart.gene_results if gene in one.genes]
    results = [one for one in results if not one.is_genotype] or results
    if not results:
        return None
    certain = frozenset(
        phenotype for one in results if one.is_certain for phenotype in one.phenotypes - {"indeterminate"}
    )
    informative = [one.phenotypes for one in results if one.phenotypes - {"indeterminate"}]
    if len(certain) == 1 and all(certain <= one for one in informative):
        return _Phenotype([one for one in results if one.phenotypes == certain], certain, True)
    candidates = frozenset().union(*(one.phenotypes for one in results))
    return _Phenotype(results, candidates, len(candidates) == 1 and all(one.is_certain for one in results))


def _card(chart: Chart, medication: Medication, known: Mapping[str, _Phenotype], rows: list[RuleRow]) -> Card:
    fitting = [
        row
        for row in rows
        if all(
            wanted in known[gene].candidates if gene in known else not wanted
            for gene, wanted in _required(row).items()
        )
    ]
    results = [one for phenotype in known.values() for one in phenotype.results]
    rule = rows[0].rule._replace(row="") if rows else chart.rules.built_in("drug-gene pairs")
    stated = ", ".join(
        f"{gene} {one_line(min(one.candidates), 60) if one.is_certain else 'uncertain'}"
        for gene, one in known.items()
    )
    indicator: Indicator = "warning"
    if not all(one.is_certain for one in known.values()):
        paragraphs = [_doubt(gene, one) for gene, one in known.items() if not one.is_certain]
        paragraphs += [f"If {_condition(row)}: {_advice(row)}" for row in fitting[:ALTERNATIVES_MAX]]
    elif fitting:
        rule, paragraphs, indicator = fitting[0].rule, [_advice(fitting[0])], _indicator(fitting[0])
    else:
        paragraphs = [_without_row(rule, bool(rows))]
    return Card(
        "gene",
        indicator,
        f"Drug-gene result: {one_line(medication.drug.name, 50)} ({stated})",
        tuple(paragraphs),
        rule,
        (*distinct(one.record for one in results), *medication.records),
        medication.order,
    )


def _required(row: RuleRow) -> dict[str, str]:
    """Return the phenotype that a row needs for each gene. An empty phenotype means that there is no result."""
    cells = row.cells
    return {
        cells[f"gene{n}"].upper(): normalised(cells[f"phenotype{n}"]) for n in (1, 2) if cells[f"gene{n}"]
    }


def _condition(row: RuleRow) -> str:
    stated = " and ".join(f"{gene} is {phenotype}" for gene, phenotype in _required(row).items() if phenotype)
    return f"{stated} (row {row.rule.row})"


def _advice(row: RuleRow) -> str:
    return row.cells["recommendation"] or "The table has no recommendation for this result."


def _without_row(rule: Rule, has_table: bool) -> str:
    if has_table:
        return f"The table {rule.name} does not list this result, so it was not evaluated. Read the source record."
    return (
        "This gene can affect the medication, but no loaded table has a recommendation. Consult a guideline."
    )


def _doubt(gene: str, phenotype: _Phenotype) -> str:
    candidates = " or ".join(one_line(one, 60) for one in sorted(phenotype.candidates)[:ALTERNATIVES_MAX])
    possible = f" It may be {candidates}." if candidates else " The record states no phenotype."
    conclusion = one_line(
        next(filter(None, (one.conclusion for one in phenotype.results)), ""), CONCLUSION_CHARS_MAX
    )
    return f"The {gene} phenotype is uncertain, so do not assume that it is normal.{possible} {conclusion}"


def _indicator(row: RuleRow) -> Indicator:
    """Use the table's indicator. Otherwise warn, unless the recommendation only confirms the usual dose."""
    advice = row.cells["recommendation"]
    is_usual = _USUAL_DOSE.search(advice) and not _CHANGE.search(advice)
    given = (one for one in INDICATORS if one == row.cells["indicator"].casefold())
    return next(given, "info" if is_usual else "warning")
