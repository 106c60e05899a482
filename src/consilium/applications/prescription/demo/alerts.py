"""Decision support data for `consilium demo`: an allergic patient, and example tables that are not for clinical use."""

from __future__ import annotations

from typing import Final

from consilium.appkit import DemoNetwork, DemoSite, load_table
from consilium.formats import decision_support

ALLERGIC_PATIENT: Final = 1
TABLES: Final = {
    "demo-interactions": """first,second,severity,sentence
warfarin,NSAIDs,serious,Together they increase the risk of bleeding.
ACE inhibitors,NSAIDs,moderate,Together they can impair kidney function.
simvastatin,clarithromycin,contraindicated,Clarithromycin raises the statin's level and the risk of muscle damage.
""",
    "demo-drug-genes": """drug,gene1,phenotype1,recommendation
clopidogrel,CYP2C19,Normal Metabolizer,Use the standard dose.
clopidogrel,CYP2C19,Intermediate Metabolizer,Clopidogrel may be less effective. Consider an alternative.
clopidogrel,CYP2C19,Poor Metabolizer,Clopidogrel is likely to be ineffective. Consider an alternative.
""",
    "demo-schedule": """name,codes,from_age,to_age,every
Colorectal cancer screening,snomed|73761001,50y,75y,10y
Influenza vaccination,cvx|140;cvx|141;cvx|150,65y,,1y
""",
}


async def seed(demo: DemoNetwork) -> None:
    """Load the tables at the hospital, and record a penicillin allergy."""
    for name, text in TABLES.items():
        if (table := decision_support.read_rules(text.encode(), name)) is not None:
            await load_table(demo.database(DemoSite.HOSPITAL), table)
    patient = demo.patients[ALLERGIC_PATIENT]
    status_system = "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical"
    allergy = {
        "resourceType": "AllergyIntolerance",
        "clinicalStatus": {"coding": [{"system": status_system, "code": "active"}]},
        "category": ["medication"],
        "criticality": "high",
        "code": {
            "coding": [{"system": "http://snomed.info/sct", "code": "91936005"}],
            "text": "Allergy to penicillin",
        },
        "patient": {"reference": f"Patient/{patient.account.hex()}"},
        "reaction": [{"manifestation": [{"text": "Anaphylaxis"}], "severity": "severe"}],
    }
    await demo.request("doctor", "POST", "/fhir/AllergyIntolerance", allergy)
    label = {
        "en": "Prescribe amoxicillin for this patient to see an allergy alert",
        "de": "Verschreiben Sie dieser Person Amoxicillin, um eine Allergiewarnung zu sehen",
    }
    demo.show_code("doctor", label, patient.name)
