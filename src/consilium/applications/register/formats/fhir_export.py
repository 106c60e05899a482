"""Export a registration as a FHIR R4 or R5 `ResearchStudy`, which `fhir.py` can read back."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, Literal

import msgspec

from consilium.applications.register.formats.fhir import KIND, OUTCOMES, OVERALL_STUDY, PHASES
from consilium.applications.register.formats.registry_codes import text
from consilium.applications.register.model.registration import ACTUAL, Registration, lean
from consilium.applications.register.model.registry_numbers import registry_of
from consilium.formats import coded

HL7: Final = "http://terminology.hl7.org/CodeSystem/"
STATES: Final = "http://hl7.org/fhir/research-study-status"
ROLES: Final = "http://hl7.org/fhir/research-study-party-role"
ABSENT: Final = "http://hl7.org/fhir/StructureDefinition/data-absent-reason"
CLINICAL_TRIALS: Final = "https://clinicaltrials.gov"

R4_STATES: Final = {
    "ACTIVE_NOT_RECRUITING": "closed-to-accrual",
    "COMPLETED": "completed",
    "ENROLLING_BY_INVITATION": "active",
    "NOT_YET_RECRUITING": "approved",
    "RECRUITING": "active",
    "SUSPENDED": "temporarily-closed-to-accrual",
    "TERMINATED": "administratively-completed",
    "WITHDRAWN": "withdrawn",
}
R5_STATES: Final = {
    **R4_STATES,
    "ACTIVE_NOT_RECRUITING": "active-but-not-recruiting",
    "ENROLLING_BY_INVITATION": "enrolling-by-invitation",
    "NOT_YET_RECRUITING": "not-yet-recruiting",
    "RECRUITING": "recruiting",
    "TERMINATED": "terminated",
}

Version = Literal["R4", "R5"]
Json = dict[str, Any]


def to_json(registration: Registration, version: Version) -> bytes:
    """Serialise a registration as FHIR JSON. In R4, an unknown status becomes a data-absent-reason extension."""
    version_elements = _r4(registration) if version == "R4" else _r5(registration)
    study = lean({"resourceType": KIND, **_common_elements(registration), **version_elements})
    return msgspec.json.format(msgspec.json.encode(study), indent=1) + b"\n"


def _common_elements(registration: Registration) -> Json:
    protocol = registration.protocol_section
    phase = next(
        (fhir_phase for fhir_phase, codes in PHASES.items() if codes == [*protocol.design_module.phases]), ""
    )
    purpose = protocol.design_module.design_info.primary_purpose.lower().replace("_", "-")
    sponsor_id = protocol.identification_module.org_study_id_info.id
    return {
        "identifier": [*map(_identifier, registration.numbers), {"value": sponsor_id}],
        "title": registration.title,
        "phase": _coded(f"{HL7}research-study-phase", phase),
        "primaryPurposeType": _coded(f"{HL7}research-study-prim-purp-type", purpose),
        "condition": [{"text": condition} for condition in protocol.conditions_module.conditions],
        "keyword": [{"text": keyword} for keyword in protocol.conditions_module.keywords],
    }


def _r4(registration: Registration) -> Json:
    protocol = registration.protocol_section
    enrollment, description = protocol.design_module.enrollment_info, protocol.description_module
    group = {"resourceType": "Group", "id": "people", "type": "person", "actual": enrollment.type == ACTUAL}
    state = R4_STATES.get(registration.status.overall_status)
    unknown_status = {"extension": [{"url": ABSENT, "valueCode": "unknown"}]}
    return {
        **({"status": state} if state else {"_status": unknown_status}),
        **(
            {}
            if enrollment.count is None
            else {
                "contained": [{**group, "quantity": enrollment.count}],
                "enrollment": [{"reference": "#people"}],
            }
        ),
        "category": [_type(registration)],
        "description": "\n\n".join(
            filter(None, (description.brief_summary, description.detailed_description))
        ),
        "period": _period(registration),
        "sponsor": {"display": protocol.sponsor_collaborators_module.lead_sponsor.name},
        "reasonStopped": {"text": registration.status.why_stopped},
        "arm": list(_arms(registration)),
        "objective": [
            {**outcome, "type": outcome["type"][0], "description": None}
            for outcome in _outcomes(registration)
        ],
    }


def _r5(registration: Registration) -> Json:
    protocol = registration.protocol_section
    enrollment = protocol.design_module.enrollment_info
    period = _period(registration)
    overall_status = {
        "state": _coded(STATES, OVERALL_STUDY),
        "actual": _is_over(registration),
        "period": period,
    }
    sponsor = protocol.sponsor_collaborators_module.lead_sponsor.name
    official_title = protocol.identification_module.official_title
    return {
        "status": "active",
        "date": registration.status.last_update_submit_date,
        "label": [{"type": {"text": "Official Title"}, "value": official_title}] if official_title else [],
        "studyDesign": [_type(registration)],
        "descriptionSummary": protocol.description_module.brief_summary,
        "description": protocol.description_module.detailed_description,
        "associatedParty": [{"name": sponsor, "role": _coded(ROLES, "lead-sponsor")}] if sponsor else [],
        "progressStatus": [
            {"state": _coded(STATES, R5_STATES.get(registration.status.overall_status, ""))},
            overall_status if lean(period) else {},
        ],
        "whyStopped": {"text": registration.status.why_stopped},
        "recruitment": {"actualNumber" if enrollment.type == ACTUAL else "targetNumber": enrollment.count},
        "comparisonGroup": list(_arms(registration)),
        "outcomeMeasure": list(_outcomes(registration)),
    }


def _identifier(registry_number: str) -> Json:
    system = CLINICAL_TRIALS if registry_number.startswith("NCT") else ""
    return {
        "use": "official",
        "system": system,
        "value": registry_number,
        "assigner": {"display": registry_of(registry_number)},
    }


def _coded(system: str, code: str) -> Json:
    return coded(system, code) if code else {}


def _type(registration: Registration) -> Json:
    study_type = registration.protocol_section.design_module.study_type
    return {"text": text(study_type)} if study_type else {}


def _period(registration: Registration) -> Json:
    status = registration.status
    return {"start": status.start_date_struct.date, "end": status.completion_date_struct.date}


def _is_over(registration: Registration) -> bool:
    """Return whether the completion date is actual, because FHIR has one flag for both the start and the end."""
    return registration.status.completion_date_struct.type == ACTUAL


def _arms(registration: Registration) -> Iterator[Json]:
    for arm in registration.protocol_section.arms_interventions_module.arm_groups:
        arm_type = {"text": text(arm.type)} if arm.type else {}
        yield {"name": arm.label, "type": arm_type, "description": arm.description}


def _outcomes(registration: Registration) -> Iterator[Json]:
    """Yield all outcomes in R5 form, with the time frame appended to the name."""
    outcomes = registration.outcomes
    outcome_lists = outcomes.primary_outcomes, outcomes.secondary_outcomes, outcomes.other_outcomes
    for outcome_type, outcomes_of_kind in zip(OUTCOMES, outcome_lists, strict=True):
        for outcome in outcomes_of_kind:
            time_frame_suffix = f" [Time Frame: {outcome.time_frame}]" if outcome.time_frame else ""
            type_concept = _coded(f"{HL7}research-study-objective-type", outcome_type)
            yield {
                "name": f"{outcome.measure}{time_frame_suffix}",
                "type": [type_concept],
                "description": outcome.description,
            }
