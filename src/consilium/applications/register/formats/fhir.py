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
from consilium.formats import Document, Found, Member, read_resource, strict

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
R5_ALONE: Final = frozenset(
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
WHOLE: Final = "overall-study"
"""The progress status that gives the whole study's period instead of a state."""
SPONSORS: Final = ("lead-sponsor", "sponsor")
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
HARMLESS: Final = (
    "contact",
    "principalInvestigator",
    "*.coding",
    "identifier.use",
    "identifier.type",
    "*.reference",
)
"""People, whom a registration omits on purpose, and other ways to state a concept or reference that was read."""
PEOPLE_MAX: Final = 100_000_000

_TIMED: Final = re.compile(r"(.*?)\s*\[\s*Time Frame:\s*(.*?)\s*\]\s*", re.DOTALL | re.IGNORECASE)


def read(raw: bytes) -> list[Registration]:
    """Read the studies in a JSON or XML document: one resource, a Bundle or a list.

    Raises:
        Refused: `register.bad_file`, `register.bad_member` or `bundle.*`.
    """
    document = Document(raw, BAD_FILE)
    # Skip contained studies, which describe the sites of their parent study.
    found = [one for one in document.require(KIND) if one.container is None]
    return [_read(document, one) for one in found]


def _read(document: Document, found: Found) -> Registration:
    with read_resource(found.value, BAD_MEMBER, HARMLESS) as study:
        if study["status"].word({*STATES, *PUBLICATION_STATES}) in NOT_PUBLISHED:
            raise study["status"].refuse(
                f"it is {study['status'].text()}, and a registration cannot be withdrawn"
            )
        made = _Study(document, found, study).registration()
        if any(one["code"].text() == "SUBSETTED" for one in study["meta"]["tag"]):
            return partial.marked(made)
        # The resource has no place for many of the registry's fields.
        return partial.with_all_outcomes(made) if made.is_on_record else made


class _Study:
    """Converts one ResearchStudy and the resources that it refers to."""

    def __init__(self, document: Document, found: Found, study: Member) -> None:
        self._document = document
        self._found = found
        self._study = study
        self._is_r5 = not R5_ALONE.isdisjoint(found.value)

    def registration(self) -> Registration:
        study = self._study
        value = {
            "identificationModule": self._identification(),
            "statusModule": self._status(),
            "sponsorCollaboratorsModule": {"leadSponsor": {"name": self._sponsor()}},
            "descriptionModule": {
                "briefSummary": _text(study["descriptionSummary"]),
                "detailedDescription": _text(study["description"]),
            },
            "conditionsModule": {
                "conditions": [_display_text(one) for one in study["condition"]],
                "keywords": [_display_text(one) for one in study["keyword"]],
            },
            "designModule": {
                "studyType": self._type(),
                "phases": PHASES.get(_code(study["phase"]), []),
                "designInfo": {"primaryPurpose": code(_code(study["primaryPurposeType"]).replace("-", " "))},
                "enrollmentInfo": self._enrolled(),
            },
            "armsInterventionsModule": {"armGroups": list(self._arms())},
            "outcomesModule": self._outcomes(),
        }
        where = f"{KIND}/{self._found.id}: " if self._found.id else ""
        return registration.build_registration({"protocolSection": value}, where)

    def _identification(self) -> dict[str, Any]:
        """Build the identification module. An identifier without a type or system is normally the sponsor's own."""
        listed = [
            (one["value"].text(), bool(one["type"] or one["system"])) for one in self._study["identifier"]
        ]
        numbers = numbers_in(said for said, _ in listed)
        nct = next((one for one in numbers if one.startswith("NCT")), "")
        own = sorted(
            (is_typed, place) for place, (said, is_typed) in enumerate(listed) if number_of(said) is None
        )
        labels = [one for one in self._study["label"] if "official" in _display_text(one["type"]).casefold()]
        return {
            "nctId": nct,
            "orgStudyIdInfo": {"id": listed[own[0][1]][0] if own else ""},
            "secondaryIdInfos": [{"id": one, "type": "REGISTRY"} for one in numbers if one != nct],
            "briefTitle": _text(self._study["title"]),
            "officialTitle": _text(labels[0]["value"]) if labels else "",
        }

    def _status(self) -> dict[str, Any]:
        """Build the status module, from `status` in R4 or from `progressStatus` in R5."""
        study = self._study
        progress = {_code(one["state"]): one for one in study["progressStatus"]}
        whole = progress.pop(WHOLE, None)
        going_on = [name for name, one in progress.items() if name in STATES and not one["period"]["end"]]
        said = next(iter(going_on), "") if self._is_r5 else study["status"].text()
        state = STATES.get(said, "")
        period = study["period"] if whole is None else whole["period"]
        is_actual = None if whole is None else whole["actual"].truth()
        kind = "" if is_actual is None else ACTUAL if is_actual else ESTIMATED
        # One `actual` flag covers both dates, so False says nothing about the start of a study that has begun.
        begun = kind if is_actual or state == "NOT_YET_RECRUITING" else ""
        return {
            "overallStatus": state,
            "whyStopped": _display_text(study["whyStopped"]) or _display_text(study["reasonStopped"]),
            "startDateStruct": {"date": _day(period["start"]), "type": begun},
            "completionDateStruct": {"date": _day(period["end"]), "type": kind},
            "lastUpdateSubmitDate": _day(study["date"]) or _day(study["meta"]["lastUpdated"]),
        }

    def _sponsor(self) -> str:
        """Return the sponsor's name, from an organisation reference in R4 or the associated parties in R5."""
        parties = {_code(one["role"]): one for one in self._study["associatedParty"]}
        for role in SPONSORS:
            if role in parties:
                if self._is_person(parties[role]["party"]):
                    strict.use(parties[role].value)
                    return registration.ANONYMOUS_SPONSOR
                return _text(parties[role]["name"]) or self._named(parties[role]["party"])
        return self._named(self._study["sponsor"])

    def _is_person(self, reference: Member) -> bool:
        target = self._document.follow(reference.value, self._found)
        kinds = (
            reference["type"].text(),
            *reference["reference"].text().split("/")[-2:-1],
            target and target.kind,
        )
        return any(kind in ("Practitioner", "PractitionerRole") for kind in kinds)

    def _named(self, reference: Member) -> str:
        target = self._follow(reference)
        return _text(reference["display"]) or (_text(target["name"]) if target is not None else "")

    def _follow(self, reference: Member) -> Member | None:
        found = self._document.follow(reference.value, self._found)
        return None if found is None else Member(found.value, found.kind, BAD_MEMBER)

    def _type(self) -> str:
        study = self._study
        said = " ".join(
            _display_text(one) for name in ("studyDesign", "category", "classifier") for one in study[name]
        ).upper()
        return next((one for one in ("INTERVENTIONAL", "OBSERVATIONAL") if one in said), "")

    def _enrolled(self) -> dict[str, Any]:
        """Return the enrolment, from the recruitment numbers in R5 or a referenced Group in R4."""
        recruitment = self._study["recruitment"]
        for name, kind in (("actualNumber", ACTUAL), ("targetNumber", ESTIMATED)):
            if recruitment[name]:
                return {"count": recruitment[name].whole(PEOPLE_MAX), "type": kind}
        groups = [self._follow(one) for one in self._study["enrollment"]]
        group = groups[0] if groups else None
        if group is None or not group["quantity"]:
            return {}
        return {
            "count": group["quantity"].whole(PEOPLE_MAX),
            "type": ACTUAL if group["actual"].truth() else "",
        }

    def _arms(self) -> Iterator[dict[str, str]]:
        for one in (*self._study["comparisonGroup"], *self._study["arm"]):
            kind = code(_display_text(one["type"]).replace("-", " "))
            yield {"label": _text(one["name"]), "type": kind, "description": _text(one["description"])}

    def _outcomes(self) -> dict[str, list[dict[str, str]]]:
        found: dict[str, list[dict[str, str]]] = {}
        for one in [*self._study["outcomeMeasure"]] or [*self._study["objective"]]:
            kinds = [OUTCOMES[kind] for each in one["type"] if (kind := _code(each)) in OUTCOMES]
            name = _text(one["name"])
            timed = _TIMED.fullmatch(name)
            said = {
                "measure": timed[1] if timed else name,
                "timeFrame": timed[2] if timed else "",
                "description": _text(one["description"]),
            }
            found.setdefault(kinds[0] if kinds else "otherOutcomes", []).append(said)
        return found


def _text(member: Member) -> str:
    """Return a string element without truncating it. Raises `register.bad_member` if it is not a string."""
    if member.value is not None and not isinstance(member.value, str):
        raise member.refuse("not a string")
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
