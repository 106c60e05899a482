"""Terminology and units: codes, hierarchies, quantities, FHIR references, and an institution's tables.

Contracts must not use this package, because its aliases and tables differ between releases and institutions.
"""

from consilium.formats.fhir.code_systems import ATC, CVX, HCPCS, ICD_10, LOINC, NDC, RXNORM, SNOMED
from consilium.formats.terminology.analytes import analyte_of
from consilium.formats.terminology.codes import GTIN, PZN, UCUM, Code, Concept, match, system_name
from consilium.formats.terminology.facts import MEDICATIONS, facts_of, latest, value_concept
from consilium.formats.terminology.quantities import Quantity
from consilium.formats.terminology.resources import (
    Measurement,
    Medication,
    References,
    measurements,
    medication_of,
)
from consilium.formats.terminology.tables import Drug, DrugTable, Tables, ValueSet
from consilium.formats.terminology.term_syntax import applies_to
from consilium.formats.terminology.terms import Fact, Matcher, may_be_related
from consilium.formats.terminology.truth import Truth
from consilium.formats.terminology.units import convert, ucum

__all__ = [
    "ATC",
    "CVX",
    "GTIN",
    "HCPCS",
    "ICD_10",
    "LOINC",
    "MEDICATIONS",
    "NDC",
    "PZN",
    "RXNORM",
    "SNOMED",
    "UCUM",
    "Code",
    "Concept",
    "Drug",
    "DrugTable",
    "Fact",
    "Matcher",
    "Measurement",
    "Medication",
    "Quantity",
    "References",
    "Tables",
    "Truth",
    "ValueSet",
    "analyte_of",
    "applies_to",
    "convert",
    "facts_of",
    "latest",
    "match",
    "may_be_related",
    "measurements",
    "medication_of",
    "system_name",
    "ucum",
    "value_concept",
]
