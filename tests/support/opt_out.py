"""The Consent that an EHR sends when a patient opts out. A test adds the patient."""

TERMINOLOGY = "http://terminology.hl7.org/CodeSystem"
OPT_OUT = {
    "resourceType": "Consent",
    "status": "active",
    "scope": {"coding": [{"system": f"{TERMINOLOGY}/consentscope", "code": "patient-privacy"}]},
    "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
    "policyRule": {"coding": [{"system": f"{TERMINOLOGY}/v3-ActCode", "code": "OPTOUT"}]},
    "provision": {"type": "deny"},
}
