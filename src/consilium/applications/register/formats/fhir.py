"""Read FHIR R4 and R5 `ResearchStudy` resources as registrations.

R5 has outcome measures. R4 has objectives, and its primary objective is read as the primary outcome. Neither has a
time frame field, so it follows the name, as in `Pain [Time Frame: 12 weeks]`. Personal details are omitted.

Source: FHIR R4 and R5, researchstudy.html, and HL7's study status codes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from consilium.applications.register.errors import BAD_FILE, BAD_MEMBER
from consilium.applications.register.formats.registry_codes import code
from consilium.applications.register.model import partial, registration
from consilium.applications.register.model.registration import ACTUAL, ESTIMATED, Registration
from consilium.applications.register.model.registry_numbers import number_of, numbers_in
from consilium.formats import Document, LocatedResource, Member, read_resource, strict

KIND: Final = "ResearchStudy"
NAMESPACE: Final = b"http://hl7.org/fhir"
STATES: Final = {
    "active": "RECRUITING",
    "active-but-not-recruiting": "ACTIVE_NOT_RECRUITING",
    "administratively-completed": "TERMINATED",
    "approved": "NOT_YET_RECRUITING",
    "closed-to-accrual": "ACTIVE_NOT_RECRUITING",
    "closed-to-accrual-and-intervention": "ACTIVE_NOT_RECRUITING",
    "completed": "COMPLETED",
    "disapproved": "WITHDRAWN",
    "enrolling-by-invitation": "ENROLLING_BY_INVITATION",
    "in-review": "NOT_YET_RECRUITING",
    "not-yet-recruiting": "NOT_YET_RECRUITING",
    "recruiting": "RECRUITING",
    "temporarily-closed-to-accrual": "SUSPENDED",
    "temporarily-closed-to-accrual-and-intervention": "SUSPENDED",
    "terminated": "TERMINATED",
    "withdrawn": "WITHDRAWN",
}
"""Maps HL7 study status codes to the registry's."""
R5_ONLY_ELEMENTS: Final = frozenset(
    {
        "associatedParty",
        "comparisonGroup",
        "label",
        "outcomeMeasure",
        "progressStatus",
        "recruitment",
        "studyDesign",
    }
)
"""The elements that identify an R5 study, whose `status` describes the resource and not the study."""
OVERALL_STUDY: Final = "overall-study"
"""The progress status that gives the whole study's period instead of a state."""
SPONSORS: Final = ("lead-sponsor", "sponsor")
INVESTIGATORS: Final = ("sponsor-investigator", "primary-investigator", "sub-investigator", "study-chair")
PERSON_TYPES: Final = frozenset({"Patient", "Person", "Practitioner", "PractitionerRole", "RelatedPerson"})
OUTCOMES: Final = {
    "primary": "primaryOutcomes",
    "secondary": "secondaryOutcomes",
    "exploratory": "otherOutcomes",
}
PHASES: Final = {
    "early-phase-1": ["EARLY_PHASE1"],
    "n-a": ["NA"],
    "phase-1": ["PHASE1"],
    "phase-1-phase-2": ["PHASE1", "PHASE2"],
    "phase-2": ["PHASE2"],
    "phase-2-phase-3": ["PHASE2", "PHASE3"],
    "phase-3": ["PHASE3"],
    "phase-4": ["PHASE4"],
}
NOT_PUBLISHED: Final = frozenset({"draft", "entered-in-error", "retired"})
PUBLICATION_STATES: Final = NOT_PUBLISHED | {"unknown"}
IGNORED_ELEMENTS: Final = (
    "contact",
    "principalInvestigator",
    "*.coding",
    "identifier.use",
    "identifier.type",
    "*.reference",
)
"""Elements that are skipped without a warning: personal details, and duplicates of a concept or reference."""
PEOPLE_MAX: Final = 100_000_000

_TIMED: Final = re.compile(r"(.*?)\s*\[\s*Time Frame:\s*(.*?)\s*\]\s*", re.DOTALL | re.IGNORECASE)


def read(raw: bytes) -> list[Registration]:
    """Read the studies in a JSON or XML document: one resource, a Bundle or a list.

    Raises:
        Refused: `register.bad_file`, `register.bad_member` or `bundle.*`.
    """
    document = Document(raw, BAD_FILE)
    # Skip contained studies, which describe the sites of their parent study.
    studies = [study for study in document.require(KIND) if study.container is None]
    return [_read(document, study) for study in studies]


def _read(document: Document, resource: LocatedResource) -> Registration:
    with read_resource(resource.value, BAD_MEMBER, IGNORED_ELEMENTS) as study:
        if study["status"].word({*STATES, *PUBLICATION_STATES}) in NOT_PUBLISHED:
            raise study["status"].refuse(
                f"the status is {study['status'].text()}, and publication is permanent"
            )
        trial_registration = _Study(document, resource, study).registration()
        if any(tag["code"].text() == "SUBSETTED" for tag in study["meta"]["tag"]):
            return partial.mark_partial(trial_registration)
        # The resource has no place for many of the registry's fields.
        return (
            partial.with_all_outcomes(trial_registration)
            if trial_registration.is_on_record
            else trial_registration
        )


class _Study:
    """Converts one ResearchStudy and the resources that it refers to."""

    def __init__(self, document: Document, resource: LocatedResource, study: Member) -> None:
        self._document = document
        self._resource = resource
        self._study = study
        self._is_r5 = not R5_ONLY_ELEMENTS.isdisjoint(resource.value)

    def registration(self) -> Registration:
        study = self._study
        protocol = {
            "identificationModule": self._identification(),
            "statusModule": self._status(),
            "sponsorCollaboratorsModule": {"leadSponsor": {"name": self._sponsor()}},
            "descriptionModule": {
                "briefSummary": _text(study["descriptionSummary"]),
                "detailedDescription": _text(study["description"]),
            },
            "conditionsModule": {
                "conditions": [_display_text(concept) for concept in study["condition"]],
                "keywords": [_display_text(concept) for concept in study["keyword"]],
            },
            "designModule": {
                "studyType": self._type(),
                "phases": PHASES.get(_code(study["phase"]), []),
                "designInfo": {"primaryPurpose": code(_code(study["primaryPurposeType"]).replace("-", " "))},
                "enrollmentInfo": self._enrollment(),
            },
            "armsInterventionsModule": {"armGroups": list(self._arms())},
            "outcomesModule": self._outcomes(),
        }
        location = f"{KIND}/{self._resource.id}: " if self._resource.id else ""
        return registration.build_registration({"protocolSection": protocol}, location)

    def _identification(self) -> dict[str, Any]:
        """Build the identification module. An identifier without a type or system is preferred as the sponsor's id."""
        identifiers = [
            (identifier["value"].text(), bool(identifier["type"] or identifier["system"]))
            for identifier in self._study["identifier"]
        ]
        numbers = numbers_in(identifier_text for identifier_text, _ in identifiers)
        nct_number = next((number for number in numbers if number.startswith("NCT")), "")
        sponsor_id_ranks = sorted(
            (is_typed, index)
            for index, (identifier_text, is_typed) in enumerate(identifiers)
            if number_of(identifier_text) is None
        )
        official_labels = [
            label for label in self._study["label"] if "official" in _display_text(label["type"]).casefold()
        ]
        return {
            "nctId": nct_number,
            "orgStudyIdInfo": {"id": identifiers[sponsor_id_ranks[0][1]][0] if sponsor_id_ranks else ""},
            "secondaryIdInfos": [
                {"id": number, "type": "REGISTRY"} for number in numbers if number != nct_number
            ],
            "briefTitle": _text(self._study["title"]),
            "officialTitle": _text(official_labels[0]["value"]) if official_labels else "",
        }

    def _status(self) -> dict[str, Any]:
        """Build the status module, from `status` in R4 or from `progressStatus` in R5."""
        study = self._study
        progress_by_state = {
            _code(progress_status["state"]): progress_status for progress_status in study["progressStatus"]
        }
        overall_status = progress_by_state.pop(OVERALL_STUDY, None)
        current_states = [
            name
            for name, progress_status in progress_by_state.items()
            if name in STATES and not progress_status["period"]["end"]
        ]
        fhir_status = next(iter(current_states), "") if self._is_r5 else study["status"].text()
        state = STATES.get(fhir_status, "")
        period = study["period"] if overall_status is None else overall_status["period"]
        is_actual = None if overall_status is None else overall_status["actual"].truth()
        date_type = "" if is_actual is None else ACTUAL if is_actual else ESTIMATED
        # One `actual` flag covers both dates, so False says nothing about the start of a study that has begun.
        start_date_type = date_type if is_actual or state == "NOT_YET_RECRUITING" else ""
        return {
            "overallStatus": state,
            "whyStopped": _display_text(study["whyStopped"]) or _display_text(study["reasonStopped"]),
            "startDateStruct": {"date": _day(period["start"]), "type": start_date_type},
            "completionDateStruct": {"date": _day(period["end"]), "type": date_type},
            "lastUpdateSubmitDate": _day(study["date"]) or _day(study["meta"]["lastUpdated"]),
        }

    def _sponsor(self) -> str:
        """Return the sponsor's name, from `sponsor` in R4 or the associated parties in R5, unless it is a person's."""
        parties_by_role = {_code(party["role"]): party for party in self._study["associatedParty"]}
        party = next((parties_by_role[role] for role in SPONSORS if role in parties_by_role), None)
        reference = self._study["sponsor"] if party is None else party["party"]
        if not self._is_person(reference):
            sponsor_name = self._referenced_name(reference) if party is None else self._party_name(party)
            if registration.bare_name(sponsor_name) not in self._investigator_names():
                return sponsor_name
        strict.use(reference.value if party is None else party.value)
        return registration.ANONYMOUS_SPONSOR

    def _investigator_names(self) -> set[str]:
        """Return the investigators' normalised names, which reveal a sponsor who is a person but has no type."""
        names = [self._study["principalInvestigator"]["display"].text()]
        for party in self._study["associatedParty"]:
            if _code(party["role"]) in INVESTIGATORS:
                names += [party["name"].text(), party["party"]["display"].text()]
        return set(map(registration.bare_name, names)) - {""}

    def _is_person(self, reference: Member) -> bool:
        """Return whether a reference's target, type or URL is a person's. The URL may have a version or a query."""
        referenced_resource = self._document.follow(reference.value, self._resource)
        resource_types = (
            reference["type"].text().rpartition("/")[2],
            *reference["reference"].text().partition("?")[0].split("/"),
            referenced_resource and referenced_resource.kind,
        )
        return any(resource_type in PERSON_TYPES for resource_type in resource_types)

    def _party_name(self, party: Member) -> str:
        return _text(party["name"]) or self._referenced_name(party["party"])

    def _referenced_name(self, reference: Member) -> str:
        referenced_resource = self._follow(reference)
        return _text(reference["display"]) or (
            _text(referenced_resource["name"]) if referenced_resource is not None else ""
        )

    def _follow(self, reference: Member) -> Member | None:
        referenced_resource = self._document.follow(reference.value, self._resource)
        return (
            None
            if referenced_resource is None
            else Member(referenced_resource.value, referenced_resource.kind, BAD_MEMBER)
        )

    def _type(self) -> str:
        study = self._study
        design_text = " ".join(
            _display_text(concept)
            for name in ("studyDesign", "category", "classifier")
            for concept in study[name]
        ).upper()
        return next(
            (study_type for study_type in ("INTERVENTIONAL", "OBSERVATIONAL") if study_type in design_text),
            "",
        )

    def _enrollment(self) -> dict[str, Any]:
        """Return the enrolment, from the recruitment numbers in R5 or a referenced Group in R4."""
        recruitment = self._study["recruitment"]
        for element_name, count_type in (("actualNumber", ACTUAL), ("targetNumber", ESTIMATED)):
            if recruitment[element_name]:
                return {"count": recruitment[element_name].whole(PEOPLE_MAX), "type": count_type}
        groups = [self._follow(reference) for reference in self._study["enrollment"]]
        group = groups[0] if groups else None
        if group is None or not group["quantity"]:
            return {}
        return {
            "count": group["quantity"].whole(PEOPLE_MAX),
            "type": ACTUAL if group["actual"].truth() else "",
        }

    def _arms(self) -> Iterator[dict[str, str]]:
        for arm in (*self._study["comparisonGroup"], *self._study["arm"]):
            arm_type = code(_display_text(arm["type"]).replace("-", " "))
            yield {"label": _text(arm["name"]), "type": arm_type, "description": _text(arm["description"])}

    def _outcomes(self) -> dict[str, list[dict[str, str]]]:
        outcomes_by_kind: dict[str, list[dict[str, str]]] = {}
        for outcome in [*self._study["outcomeMeasure"]] or [*self._study["objective"]]:
            list_names = [
                OUTCOMES[outcome_type]
                for concept in outcome["type"]
                if (outcome_type := _code(concept)) in OUTCOMES
            ]
            outcome_name = _text(outcome["name"])
            time_frame_match = _TIMED.fullmatch(outcome_name)
            outcome_json = {
                "measure": time_frame_match[1] if time_frame_match else outcome_name,
                "timeFrame": time_frame_match[2] if time_frame_match else "",
                "description": _text(outcome["description"]),
            }
            outcomes_by_kind.setdefault(list_names[0] if list_names else "otherOutcomes", []).append(
                outcome_json
            )
        return outcomes_by_kind


def _text(member: Member) -> str:
    """Return a string element without truncating it. Raises `register.bad_member` if it is not a string."""
    if member.value is not None and not isinstance(member.value, str):
        raise member.refuse("expected a string")
    return (member.value or "").strip()


def _display_text(concept: Member) -> str:
    """Return a CodeableConcept's text, or else its first display name or code."""
    coding = concept["coding"]
    return concept["text"].text() or coding["display"].text() or coding["code"].text()


def _code(concept: Member) -> str:
    """Return a CodeableConcept's code, or else its text in code form."""
    return concept["coding"]["code"].text() or concept["text"].text().casefold().replace(" ", "-")


def _day(member: Member) -> str:
    """Return the date part of a date or date-time."""
    return _text(member).partition("T")[0]
