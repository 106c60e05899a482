"""Resources that give notices."""

import base64

LOINC = "http://loinc.org"
POTASSIUM = {"coding": [{"system": LOINC, "code": "2823-3"}], "text": "Potassium"}
CREATININE = {"coding": [{"system": LOINC, "code": "2160-0"}], "text": "Creatinine"}
FLAGS = "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation"


def result(time, value=4.0, flag="", code=POTASSIUM, **elements):
    return {
        "resourceType": "Observation",
        "status": "final",
        "code": code,
        **({"effectiveDateTime": time.isoformat()} if time else {}),
        "valueQuantity": {"value": value, "unit": "mmol/L"},
        **({"interpretation": [{"coding": [{"system": FLAGS, "code": flag}]}]} if flag else {}),
        **elements,
    }


def stay(time, status="in-progress", kind="IMP", **period):
    return {
        "resourceType": "Encounter",
        "status": status,
        "class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": kind},
        "period": {"start": time.isoformat(), **period},
    }


def letter(time, code="18842-5", text="Stop ramipril and metformin.", **elements):
    attachment = {"contentType": "text/plain", "data": base64.b64encode(text.encode()).decode()}
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": {"coding": [{"system": LOINC, "code": code}], "text": "Letter"},
        "date": time.isoformat(),
        "content": [{"attachment": attachment}],
        **elements,
    }


def referral(time):
    return {
        "resourceType": "ServiceRequest",
        "status": "active",
        "intent": "order",
        "priority": "urgent",
        "category": [{"coding": [{"system": "http://snomed.info/sct", "code": "3457005"}]}],
        "code": {"text": "Referral to the kidney clinic"},
        "authoredOn": time.isoformat(),
    }


def admission_resources(time):
    """Return an admission with two critical results, a discharge summary and a referral."""
    return [
        stay(time),
        result(time, 6.9, "HH"),
        result(time, 4.8, "HH", CREATININE),
        letter(time),
        referral(time),
    ]
