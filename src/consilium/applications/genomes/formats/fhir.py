"""Describe a gene's result as two Observations of HL7 Genomics Reporting 3.0: a genotype and its implication.

One DiagnosticReport collects the results and files of an import.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consilium.applications.genomes.model.calling import UNCERTAIN, Call

SENSITIVITY: Final = "GDIS"
"""The HL7 sensitivity code for genetic information."""

_GUIDE: Final = "http://hl7.org/fhir/uv/genomics-reporting"
_CODES: Final = f"{_GUIDE}/CodeSystem/tbd-codes-cs"
_HL7: Final = "http://terminology.hl7.org/CodeSystem"
_LOINC: Final = "http://loinc.org"
_HGNC_IDS: Final = {
    "CYP2C9": "HGNC:2623",
    "CYP2C19": "HGNC:2621",
    "CYP3A5": "HGNC:2638",
    "DPYD": "HGNC:3012",
    "NUDT15": "HGNC:23063",
    "SLCO1B1": "HGNC:10959",
    "TPMT": "HGNC:12014",
}
_PHENOTYPE_CODES: Final = {
    "Ultrarapid metabolizer": "LA10315-2",
    "Rapid metabolizer": "LA25390-8",
    "Normal metabolizer": "LA25391-6",
    "Intermediate metabolizer": "LA10317-8",
    "Poor metabolizer": "LA9657-3",
    "Increased function": "LA25392-4",
    "Normal function": "LA25393-2",
    "Decreased function": "LA25395-7",
    "Poor function": "LA25394-0",
}

Resource = dict[str, Any]


class Provenance(NamedTuple):
    """The patient, the FHIR instant and the panel's digest that all Observations of an import share."""

    patient: bytes
    instant: str
    panel: str


def genotype(gene_call: Call, resource_id: str, provenance: Provenance) -> Resource:
    """Return the Observation of a gene's diplotype. It has a value only if exactly one diplotype matches the
    genotypes.
    """
    is_known = len(gene_call.diplotypes) == 1 and not gene_call.is_inferred
    return {
        **_observation("genotype", resource_id, provenance),
        "code": {**_concept(_LOINC, "84413-4"), "text": f"{gene_call.gene} genotype"},
        **(
            {"valueCodeableConcept": {"text": f"{gene_call.gene} {gene_call.diplotypes[0]}"}}
            if is_known
            else _uncertain()
        ),
        "component": [_gene_studied(gene_call.gene)],
    }


def phenotype(gene_call: Call, resource_id: str, genotype_id: str, provenance: Provenance) -> Resource:
    """Return the Observation of a phenotype. An uncertain phenotype has no value, and its conclusion says why."""
    display = gene_call.phenotype.capitalize()
    coding = _concept(_LOINC, _PHENOTYPE_CODES[display], display) if display in _PHENOTYPE_CODES else {}
    value_element = {"valueCodeableConcept": {**coding, "text": gene_call.phenotype}}
    return {
        **_observation("therapeutic-implication", resource_id, provenance),
        "code": {**_concept(_CODES, "therapeutic-implication"), "text": f"{gene_call.gene} phenotype"},
        "derivedFrom": [{"reference": f"Observation/{genotype_id}"}],
        "component": [
            _gene_studied(gene_call.gene),
            {
                "code": {**_concept(_CODES, "therapeutic-implication"), "text": "Phenotype"},
                **(_uncertain() if gene_call.phenotype == UNCERTAIN else value_element),
            },
            {
                "code": {**_concept(_CODES, "conclusion-string"), "text": "Conclusion"},
                "valueString": gene_call.conclusion,
            },
        ],
    }


def report(
    gene_calls: Sequence[Call],
    observation_ids: Sequence[str],
    files: Sequence[Resource],
    resource_id: str,
    provenance: Provenance,
) -> Resource:
    """Return the DiagnosticReport of an import. `files` are the Attachments that refer to its variants."""
    content = {
        "result": [{"reference": f"Observation/{observation_id}"} for observation_id in observation_ids],
        "conclusion": "; ".join(f"{gene_call.gene}: {gene_call.phenotype}" for gene_call in gene_calls),
        "presentedForm": list(files),
    }
    return {
        "resourceType": "DiagnosticReport",
        "id": resource_id,
        "meta": {"security": _concept(f"{_HL7}/v3-ActCode", SENSITIVITY)["coding"]},
        "status": "final",
        "category": [_concept(f"{_HL7}/v2-0074", "GE")],
        "code": {**_concept(_LOINC, "51969-4"), "text": "Genetic report"},
        "subject": {"reference": f"Patient/{provenance.patient.hex()}"},
        "effectiveDateTime": provenance.instant,
        **{name: element for name, element in content.items() if element},
    }


def _observation(profile: str, resource_id: str, provenance: Provenance) -> Resource:
    return {
        "resourceType": "Observation",
        "id": resource_id,
        "meta": {
            "profile": [f"{_GUIDE}/StructureDefinition/{profile}"],
            "security": _concept(f"{_HL7}/v3-ActCode", SENSITIVITY)["coding"],
        },
        "status": "final",
        "category": [
            _concept(f"{_HL7}/observation-category", "laboratory"),
            _concept(f"{_HL7}/v2-0074", "GE"),
        ],
        "subject": {"reference": f"Patient/{provenance.patient.hex()}"},
        "effectiveDateTime": provenance.instant,
        "method": {"text": f"Called from a VCF with the panel {provenance.panel}"},
    }


def _gene_studied(gene: str) -> Resource:
    coding = _concept("http://www.genenames.org", _HGNC_IDS[gene], gene) if gene in _HGNC_IDS else {}
    return {
        "code": {**_concept(_LOINC, "48018-6"), "text": "Gene studied"},
        "valueCodeableConcept": {**coding, "text": gene},
    }


def _uncertain() -> Resource:
    return {"dataAbsentReason": {**_concept(f"{_HL7}/data-absent-reason", "unknown"), "text": UNCERTAIN}}


def _concept(system: str, code: str, display: str = "") -> Resource:
    return {"coding": [{"system": system, "code": code, **({"display": display} if display else {})}]}
