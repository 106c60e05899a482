"""Export a registration as a FHIR R4 or R5 `ResearchStudy`, which `fhir.py` can read back."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, Literal

import msgspec

from consilium.applications.register.formats.fhir import KIND, OUTCOMES, PHASES, WHOLE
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


def written(found: Registration, version: Version) -> bytes:
    """Serialise a registration as FHIR JSON. In R4, an unknown status becomes a data-absent-reason extension."""
    own = _r4(found) if version == "R4" else _r5(found)
    study = lean({"resourceType": KIND, **_in_both(found), **own})
    return msgspec.json.format(msgspec.json.encode(study), indent=1) + b"\n"


def _in_both(found: Registration) -> Json:
    protocol = found.protocol_section
    phase = next((one for one, codes in PHASES.items() if codes == [*protocol.design_module.phases]), "")
    purpose = protocol.design_module.design_info.primary_purpose.lower().replace("_", "-")
    own = protocol.identification_module.org_study_id_info.id
    return {
        "identifier": [*map(_identifier, found.numbers), {"value": own}],
        "title": found.title,
        "phase": _coded(f"{HL7}research-study-phase", phase),
        "primaryPurposeType": _coded(f"{HL7}research-study-prim-purp-type", purpose),
        "condition": [{"text": one} for one in protocol.conditions_module.conditions],
        "keyword": [{"text": one} for one in protocol.conditions_module.keywords],
    }


def _r4(found: Registration) -> Json:
    protocol = found.protocol_section
    enrolled, described = protocol.design_module.enrollment_info, protocol.description_module
    group = {"resourceType": "Group", "id": "people", "type": "person", "actual": enrolled.type == ACTUAL}
    state = R4_STATES.get(found.status.overall_status)
    unknown = {"extension": [{"url": ABSENT, "valueCode": "unknown"}]}
    return {
        **({"status": state} if state else {"_status": unknown}),
        **(
            {}
            if enrolled.count is None
            else {
                "contained": [{**group, "quantity": enrolled.count}],
                "enrollment": [{"reference": "#people"}],
            }
        ),
        "category": [_type(found)],
        "description": "\n\n".join(filter(None, (described.brief_summary, described.detailed_description))),
        "period": _period(found),
        "sponsor": {"display": protocol.sponsor_collaborators_module.lead_sponsor.name},
        "reasonStopped": {"text": found.status.why_stopped},
        "arm": list(_arms(found)),
        "objective": [{**one, "type": one["type"][0], "description": None} for one in _outcomes(found)],
    }


def _r5(found: Registration) -> Json:
    protocol = found.protocol_section
    enrolled = protocol.design_module.enrollment_info
    period = _period(found)
    whole = {"state": _coded(STATES, WHOLE), "actual": _is_over(found), "period": period}
    sponsor = protocol.sponsor_collaborators_module.lead_sponsor.name
    official = protocol.identification_module.official_title
    return {
        "status": "active",
        "date": found.status.last_update_submit_date,
        "label": [{"type": {"text": "Official Title"}, "value": official}] if official else [],
        "studyDesign": [_type(found)],
        "descriptionSummary": protocol.description_module.brief_summary,
        "description": protocol.description_module.detailed_description,
        "associatedParty": [{"name": sponsor, "role": _coded(ROLES, "lead-sponsor")}] if sponsor else [],
        "progressStatus": [
            {"state": _coded(STATES, R5_STATES.get(found.status.overall_status, ""))},
            whole if lean(period) else {},
        ],
        "whyStopped": {"text": found.status.why_stopped},
        "recruitment": {"actualNumber" if enrolled.type == ACTUAL else "targetNumber": enrolled.count},
        "comparisonGroup": list(_arms(found)),
        "outcomeMeasure": list(_outcomes(found)),
    }


def _identifier(number: str) -> Json:
    system = CLINICAL_TRIALS if number.startswith("NCT") else ""
    return {
        "use": "official",
        "system": system,
        "value": number,
        "assigner": {"display": registry_of(number)},
    }


def _coded(system: str, code: str) -> Json:
    return coded(system, code) if code else {}


def _type(found: Registration) -> Json:
    kind = found.protocol_section.design_module.study_type
    return {"text": text(kind)} if kind else {}


def _period(found: Registration) -> Json:
    status = found.status
    return {"start": status.start_date_struct.date, "end": status.completion_date_struct.date}


def _is_over(found: Registration) -> bool:
    """Return whether the completion date is actual, because FHIR has one flag for both the start and the end."""
    return found.status.completion_date_struct.type == ACTUAL


def _arms(found: Registration) -> Iterator[Json]:
    for one in found.protocol_section.arms_interventions_module.arm_groups:
        kind = {"text": text(one.type)} if one.type else {}
        yield {"name": one.label, "type": kind, "description": one.description}


def _outcomes(found: Registration) -> Iterator[Json]:
    """Yield all outcomes in R5 form, with the time frame appended to the name."""
    outcomes = found.outcomes
    listed = outcomes.primary_outcomes, outcomes.secondary_outcomes, outcomes.other_outcomes
    for kind, some in zip(OUTCOMES, listed, strict=True):
        for one in some:
            when = f" [Time Frame: {one.time_frame}]" if one.time_frame else ""
            coded = _coded(f"{HL7}research-study-objective-type", kind)
            yield {"name": f"{one.measure}{when}", "type": [coded], "description": one.description}
