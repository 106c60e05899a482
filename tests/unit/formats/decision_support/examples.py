"""Resources and tables for the tests of decision support."""

from datetime import date

from consilium.formats import decision_support as cds
from consilium.formats.terminology import Tables, table_files

TODAY = date(2026, 6, 15)
SYSTEMS = {
    "atc": "http://www.whocc.no/atc",
    "cvx": "http://hl7.org/fhir/sid/cvx",
    "icd": "http://hl7.org/fhir/sid/icd-10-cm",
    "loinc": "http://loinc.org",
    "rxnorm": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "snomed": "http://snomed.info/sct",
}
INTERACTIONS = """first,second,severity,sentence
http://www.whocc.no/atc|B01AA03,http://www.whocc.no/atc|M01A*,serious,Both slow clotting.
simvastatin,macrolides,moderate,The statin's level rises.
"""
DRUG_GENES = """row,drug,gene1,phenotype1,gene2,phenotype2,recommendation
1,clopidogrel,CYP2C19,Normal Metabolizer,,,Use the standard dose.
2,clopidogrel,CYP2C19,Intermediate Metabolizer,,,Avoid the standard dose.
3,clopidogrel,CYP2C19,Poor Metabolizer,,,Use prasugrel or ticagrelor.
4,clopidogrel,CYP2C19,Indeterminate,,,
5,azathioprine,NUDT15,Normal Metabolizer,TPMT,Poor Metabolizer,Reduce the dose tenfold.
6,azathioprine,NUDT15,,TPMT,Poor Metabolizer,Reduce the dose. NUDT15 is not available.
"""
SCHEDULE = """name,codes,from_age,to_age,every,doses,sex,only_if,unless
Colonoscopy,snomed|73761001,50y,75y,10y,,,,snomed|26390003
Mammography,loinc|24606-6,50y,69y,2y,,female,,
MMR,cvx|3,12m,17y,,1,,,
MMR,cvx|3,4y,17y,,2,,,
HbA1c,loinc|4548-4,18y,,6m,,,icd-10|E11,
"""


def concept(text):
    """Return a CodeableConcept for a name, `system|code` or `system|code|display`."""
    if "|" not in text:
        return {"text": text}
    system, code, *display = text.split("|")
    return {
        "coding": [
            {
                "system": SYSTEMS.get(system, system),
                "code": code,
                **dict(zip(["display"], display, strict=False)),
            }
        ]
    }


def status(kind, code):
    return concept(f"http://terminology.hl7.org/CodeSystem/allergyintolerance-{kind}|{code}")


def allergy(text="snomed|91936005|Allergy to penicillin", **elements):
    active = {"clinicalStatus": status("clinical", "active")}
    return {"resourceType": "AllergyIntolerance", "code": concept(text), **active, **elements}


def order(text, **elements):
    found = {"resourceType": "MedicationRequest", "status": "draft", "intent": "order"}
    return {**found, "medicationCodeableConcept": concept(text), **elements}


def taken(text, **elements):
    return order(text, **{"status": "active", **elements})


def phenotype(gene, text, **elements):
    """Return a therapeutic implication of HL7 Genomics Reporting. `text` is None if the phenotype is uncertain."""
    implication = concept(
        "http://hl7.org/fhir/uv/genomics-reporting/CodeSystem/tbd-codes-cs|therapeutic-implication"
    )
    value = {"valueCodeableConcept": concept(text)} if text else {"dataAbsentReason": {"text": "uncertain"}}
    components = [
        {"code": concept("loinc|48018-6"), "valueCodeableConcept": {"text": gene}},
        {"code": implication, **value},
    ]
    return {
        "resourceType": "Observation",
        "status": "final",
        "code": implication,
        "component": components,
        **elements,
    }


def rules(*texts):
    tables = []
    for number, raw in enumerate(one.encode() for one in texts):
        table = cds.read_rules(raw, f"table{number}.csv")
        tables += [table] if table else table_files.read_tables(raw, f"table{number}.csv")
    return cds.Rules(Tables(tables))


def chart(resources, *tables):
    records = [
        one
        if isinstance(one, cds.ChartRecord)
        else cds.ChartRecord({"id": f"r{number}", **one}, "North", "ab", 10**12)
        for number, one in enumerate(resources)
    ]
    return cds.Chart(records, rules(*tables), TODAY)


def check(resources, orders, *tables):
    return cds.check_orders(
        chart(resources, *tables), [order(one) if isinstance(one, str) else one for one in orders]
    )


def kinds(cards):
    return [f"{one.indicator} {one.kind}" for one in cards]


def result(value, unit="mmol/L", code="loinc|2823-3", day="2026-06-14", **elements):
    """Return a laboratory result, by default a potassium."""
    observation = {
        "resourceType": "Observation",
        "status": "final",
        "code": concept(code),
        "effectiveDateTime": day,
    }
    return {**observation, "valueQuantity": {"value": value, "unit": unit}, **elements}
