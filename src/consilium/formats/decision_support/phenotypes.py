"""Read pharmacogenomic phenotypes from Observations and diagnoses.

Source: HL7 Genomics Reporting 1.1 to 3.0 (therapeutic implication), and LOINC's codes for single genes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import Code, Concept, Truth
from consilium.formats.terminology.statuses import occurred

_GENE_STUDIED: Final = "48018-6"
_GENOTYPE: Final = "84413-4"
_CONCLUSION: Final = "conclusion-string"
_IMPLICATIONS: Final = frozenset(
    {
        *("therapeutic-implication", "predicted-therapeutic-implication", "effect-transporter-function"),
        *("53040-2", "51961-1"),
    }
)
_GENES: Final = {
    code: gene
    for gene, codes in {
        "ABCG2": ("HGNC:74",),
        "CACNA1S": ("HGNC:1397",),
        "CFTR": ("HGNC:1884",),
        "CYP2B6": ("HGNC:2615",),
        "CYP2C19": ("79714-2", "HGNC:2621"),
        "CYP2C9": ("79716-7", "HGNC:2623"),
        "CYP2D6": ("79715-9", "HGNC:2625"),
        "CYP3A5": ("79717-5", "HGNC:2638"),
        "CYP4F2": ("HGNC:2645",),
        "DPYD": ("79719-1", "HGNC:3012"),
        "G6PD": ("HGNC:4057",),
        "HLA-A": ("HGNC:4931",),
        "HLA-B": ("HGNC:4932",),
        "IFNL3": ("HGNC:18365",),
        "IFNL4": ("HGNC:44480",),
        "MT-RNR1": ("HGNC:7470",),
        "NUDT15": ("HGNC:23063",),
        "RYR1": ("HGNC:10483",),
        "SLCO1B1": ("79722-5", "HGNC:10959"),
        "TPMT": ("79713-4", "HGNC:12014"),
        "UGT1A1": ("HGNC:12530",),
        "VKORC1": ("HGNC:23663",),
    }.items()
    for code in codes
}
_ANSWERS: Final = {
    "LA10315-2": "ultrarapid metabolizer",
    "LA25390-8": "rapid metabolizer",
    "LA25391-6": "normal metabolizer",
    "LA10316-0": "normal metabolizer",
    "LA10317-8": "intermediate metabolizer",
    "LA9657-3": "poor metabolizer",
    "LA25392-4": "increased function",
    "LA25393-2": "normal function",
    "LA25395-7": "decreased function",
    "LA25394-0": "poor function",
}
_LEVEL: Final = r"(?:(?:likely|possible) )?(?:ultrarapid|rapid|normal|intermediate|poor|increased|decreased)"
_PHENOTYPE: Final = re.compile(rf"\b({_LEVEL}(?:(?: or | to |/|, ){_LEVEL})*) (metabolizer|function)")
_DOUBT: Final = re.compile(r"\b(?:uncertain|inconclusive|ambiguous|not|no(?! function))\b|\?")
_SYMBOL: Final = re.compile(r"\bHLA-[A-Z]+(?:[0-9](?![0-9]))?|\bMT-[A-Z0-9]+|\b[A-Z][A-Z0-9]{2,}")
_OLD_SYMBOLS: Final = {"RNR1": "MT-RNR1", "MTRNR1": "MT-RNR1", "IL28B": "IFNL3", "DPD": "DPYD"}
_HLA_ALLELE: Final = re.compile(r"\*(\d\d):?(\d\d)")
_DIAGNOSES: Final = (
    (
        ("G6PD",),
        r"g-?6-?pd|glucose.6.phosphate? ?dehydrogenase|favism",
        ("icd-10|D55.0", "icd-10|D75.A", "snomed|124134002"),
    ),
    (("DPYD",), r"\bdpd defici|dihydropyrimidine dehydrogenase", ("snomed|77365006",)),
    (("TPMT",), r"thiopurine (?:s-)?methyltransferase", ()),
    (("RYR1", "CACNA1S"), r"malign\w+ hypertherm", ("icd-10|T88.3", "snomed|405501007")),
)
"""The diagnoses that imply a phenotype: their genes, a pattern for their names, and their codes."""


class GeneResult(NamedTuple):
    """One Observation or diagnosis about a gene.

    Attributes:
        phenotypes: The phenotypes that it allows, as `normalised` spells them. It is empty if it names none.
        is_certain: Whether it is confirmed and states exactly one phenotype.
        is_genotype: Whether it is meant to state alleles only.
        alleles: The HLA alleles that it names, such as `*57:01`.
    """

    record: ChartRecord
    genes: frozenset[str]
    phenotypes: frozenset[str]
    is_certain: bool
    is_genotype: bool
    conclusion: str
    alleles: frozenset[str] = frozenset()


def normalised(phenotype: str) -> str:
    """Return one spelling of a phenotype. CPIC has replaced `extensive` with `normal`."""
    text = " ".join(phenotype.casefold().split()).replace("metaboliser", "metabolizer")
    return re.sub(r"ultra[- ]rapid", "ultrarapid", text).replace("extensive", "normal")


def read_result(record: ChartRecord, resolve: Callable[[Any], Resource | None]) -> GeneResult | None:
    """Return the result in an Observation, or None if it names no gene or is not a fact about the patient."""
    observation = record.resource
    if "valueQuantity" in observation:  # An enzyme's measured activity is not a phenotype.
        return None
    sources = filter(None, map(resolve, values.parts(observation.get("derivedFrom"))))
    genes = _genes(observation) or {gene for source in sources for gene in _genes(source)}
    if not genes or (certainty := occurred(observation)) is Truth.NO:
        return None
    components = values.parts(observation.get("component"))
    stated_concepts = [
        _value_concept(element)
        for element in (observation, *components)
        if element is observation or _is_implication(element)
    ]
    texts = [normalised(name) for concept in stated_concepts for name in concept.names]
    phenotypes = set(_phenotypes_in(texts)) or {
        _ANSWERS[code.code] for concept in stated_concepts for code in concept.codes if code.code in _ANSWERS
    }
    # A panel's `Likely Poor Metabolizer` may come with LOINC's code and display for a poor metabolizer.
    phenotypes -= {
        phenotype.partition(" ")[2]
        for phenotype in phenotypes
        if phenotype.startswith(("likely ", "possible "))
    }
    is_genotype = not phenotypes and _GENOTYPE in _codes(observation)
    if not phenotypes and not is_genotype and texts and not _DOUBT.search(texts[0]):
        phenotypes = {
            texts[0]
        }  # A table may list other results, such as `Indeterminate` or `*57:01 positive`.
    is_certain = len(phenotypes) == len(genes) == 1 and not any(map(_DOUBT.search, texts))
    notes = [
        values.text(component.get("valueString"))
        for component in components
        if _CONCLUSION in _codes(component)
    ]
    notes += [values.text(note.get("text")) for note in values.parts(observation.get("note"))]
    return GeneResult(
        record,
        frozenset(genes),
        frozenset(phenotypes or _phenotypes_in(map(normalised, notes))),
        is_certain and certainty is Truth.YES and record.is_confirmed,
        is_genotype,
        " ".join(notes),
        _hla_alleles((*Concept.of(observation.get("code")).names, *texts)),
    )


def read_diagnosis(record: ChartRecord) -> list[GeneResult]:
    """Return a result for each gene that a diagnosis is about, such as `G6PD deficiency`. A genotype does not end, so a
    resolved diagnosis counts too.
    """
    concept = Concept.of(record.resource.get("code"))
    if occurred(record.resource) is Truth.NO:
        return []
    text = normalised(" ".join(concept.names))
    genes = set(_symbols(text.upper())).intersection(_GENES.values())
    for diagnosis_genes, pattern, codes in _DIAGNOSES:
        is_coded = any(
            code.is_a(Code.parse(listed)) for code in concept.codes if code.system for listed in codes
        )
        if is_coded or re.search(pattern, text):
            genes.update(diagnosis_genes)
    conclusion = (
        f"The chart has this diagnosis: {next(iter((*concept.names, *map(str, concept.codes))), '')}."
    )
    phenotypes = frozenset(_phenotypes_in([text])) or frozenset({"abnormal"})
    is_certain = len(phenotypes) == 1 and record.is_confirmed and not _DOUBT.search(text)
    is_certain &= occurred(record.resource) is Truth.YES
    return [
        GeneResult(record, frozenset({gene}), phenotypes, is_certain, False, conclusion)
        for gene in sorted(genes)
    ]


def is_gene(symbol: str) -> bool:
    """Return whether a symbol is one of the genes of CPIC's guidelines."""
    return symbol in _GENES.values()


def _hla_alleles(texts: Iterable[str]) -> frozenset[str]:
    return frozenset(f"*{group}:{protein}" for text in texts for group, protein in _HLA_ALLELE.findall(text))


def _symbols(text: str) -> list[str]:
    return [_OLD_SYMBOLS.get(symbol, symbol) for symbol in _SYMBOL.findall(text)]


def _phenotypes_in(texts: Iterable[str]) -> Iterable[str]:
    """Yield the phenotypes that the texts mention. For example, `intermediate or poor metabolizer` yields two."""
    for text in texts:
        for levels, noun in _PHENOTYPE.findall(text):
            yield from (f"{level} {noun}" for level in re.findall(_LEVEL, levels))


def _genes(observation: Resource) -> set[str]:
    """Return the genes that an Observation is about. Outside the gene component, any word in capitals may be one."""
    studied_concepts = [
        _value_concept(component)
        for component in values.parts(observation.get("component"))
        if _GENE_STUDIED in _codes(component)
    ]
    if studied_concepts:
        codes = [code.code.upper() for concept in studied_concepts for code in concept.codes]
        coded_genes = {_GENES[code] for code in codes if code in _GENES}
        texts = [name.upper() for concept in studied_concepts for name in concept.names[:1]] or codes
        return coded_genes or {symbol for text in texts for symbol in _symbols(text)[:1]}
    if observation_genes := {_GENES[code] for code in _codes(observation) if code in _GENES}:
        return observation_genes
    names = (*Concept.of(observation.get("code")).names, *_value_concept(observation).names)
    symbols = {symbol for name in names for symbol in _symbols(name)}
    return symbols.intersection(_GENES.values()) or symbols


def _is_implication(component: Resource) -> bool:
    return any(code in _IMPLICATIONS or code in _GENES for code in _codes(component))


def _codes(element: Resource) -> set[str]:
    return values.code(element.get("code"))


def _value_concept(element: Resource) -> Concept:
    return Concept.of(element.get("valueCodeableConcept"), {"text": element.get("valueString")})
