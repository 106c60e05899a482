"""Assign a chart's resources to the sections of a patient summary.

Summaries are read in a hurry and processed by software. Refuted and entered-in-error resources are therefore
omitted, unconfirmed ones have their own section, and a statement such as "no known allergies" is dropped if a
positive entry exists.

Source: HL7 IPS 2.0.0, Composition (IPS); SNOMED CT for known-absent codes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.formats.fhir.values import Resource, code, codes, text
from consilium.gateway.bulk.summary.narrative_text import kind, time_ms
from consilium.gateway.charts.chart import Entry, OpenChart

SHOWN_MAX: Final = 100
"""The default limit of entries per section. Allergies, medications, problems and alerts are never truncated."""

_SNOMED: Final = "http://snomed.info/sct"
_LOINC: Final = "http://loinc.org"
_ABSENT: Final = "http://hl7.org/fhir/uv/ips/CodeSystem/absent-unknown-uv-ips"
_OVER: Final = frozenset({"inactive", "remission", "resolved"})
_MADE: Final = frozenset({"final", "amended", "corrected", "preliminary", "registered"})
"""The Observation statuses that indicate a usable result."""
_WRONG: Final = frozenset({"entered-in-error", "refuted"})
_PREGNANCY: Final = frozenset(
    (_LOINC, one) for one in ("82810-3", "11778-8", "11779-6", "11780-4", "11636-8", "11640-0")
)
"""Pregnancy status, expected dates of delivery, and numbers of births."""

_SAYS_NONE: Final = frozenset(
    {
        *((_SNOMED, one) for one in ("716186003", "787481004", "160245001")),
        *((_ABSENT, f"no-known-{one}") for one in ("allergies", "medications", "problems")),
    }
)
"""Codes that negate a whole section. "No known drug allergy" is not one, because a food allergy may coexist."""
_SAYS_NOTHING: Final = frozenset(
    {
        (_SNOMED, "1287211007"),
        *((_ABSENT, f"no-{one}-info") for one in ("allergy", "medication", "problem")),
    }
)
"""Codes for "no information available". Such resources are omitted."""


@dataclass(frozen=True, slots=True)
class Section:
    """A summary section with its LOINC code.

    An empty one appears only if `required`. `newest` keeps one entry per code.
    """

    code: str
    title: str
    takes: Callable[[Resource], bool]
    required: bool = False
    newest: bool = False
    shown_max: int | None = SHOWN_MAX


@dataclass(frozen=True, slots=True)
class PopulatedSection:
    """A section's entries, newest first, and the number omitted."""

    section: Section
    entries: Sequence[Entry]
    left_out: int = 0


def _is_allergy(one: Resource) -> bool:
    return text(one.get("resourceType")) == "AllergyIntolerance"


def _is_medicine(one: Resource) -> bool:
    named, state = text(one.get("resourceType")), code(one.get("status"))
    if named == "MedicationRequest":
        is_meant = "proposal" not in code(one.get("intent")) and not one.get("doNotPerform")
        return is_meant and state <= {"active", "on-hold", "unknown"}
    return named == "MedicationStatement" and state <= {"active", "on-hold", "intended", "unknown"}


def _is_problem(one: Resource) -> bool:
    return text(one.get("resourceType")) == "Condition" and not code(one.get("clinicalStatus")) & _OVER


def _is_past(one: Resource) -> bool:
    return text(one.get("resourceType")) == "Condition" and bool(code(one.get("clinicalStatus")) & _OVER)


def _is_alert(one: Resource) -> bool:
    named, is_active = text(one.get("resourceType")), code(one.get("status")) <= {"active"}
    return is_active and (named == "Flag" or (named == "MedicationRequest" and bool(one.get("doNotPerform"))))


def _is_device(one: Resource) -> bool:
    named, state = text(one.get("resourceType")), code(one.get("status"))
    return (named == "DeviceUseStatement" and state <= {"active"}) or (
        named == "Device" and "patient" in one and state <= {"active", "unknown"}
    )


def _observed(*categories: str) -> Callable[[Resource], bool]:
    def takes(one: Resource) -> bool:
        if text(one.get("resourceType")) != "Observation" or not code(one.get("status")) <= _MADE:
            return False
        found = any(category in categories for _, category in codes(one.get("category")))
        return found and not _is_pregnancy(one)

    return takes


def _is_pregnancy(one: Resource) -> bool:
    is_observation = text(one.get("resourceType")) == "Observation"
    return is_observation and not _PREGNANCY.isdisjoint(codes(one.get("code")))


_is_finding: Final = _observed("laboratory", "imaging")


def _is_result(one: Resource) -> bool:
    is_report = text(one.get("resourceType")) == "DiagnosticReport"
    return (is_report and "cancelled" not in code(one.get("status"))) or _is_finding(one)


def _of(named: str, *states: str) -> Callable[[Resource], bool]:
    return lambda one: text(one.get("resourceType")) == named and code(one.get("status")) <= set(states)


SECTIONS: Final = (
    Section("48765-2", "Allergies and intolerances", _is_allergy, required=True, shown_max=None),
    Section("10160-0", "Medicines", _is_medicine, required=True, shown_max=None),
    Section("11450-4", "Problems", _is_problem, required=True, shown_max=None),
    Section("104605-1", "Alerts", _is_alert, shown_max=None),
    Section("11369-6", "Immunizations", _of("Immunization", "completed")),
    Section("47519-4", "Procedures", _of("Procedure", "completed", "in-progress")),
    Section("46264-8", "Devices", _is_device),
    Section("30954-2", "Results", _is_result, newest=True),
    Section("8716-3", "Vital signs", _observed("vital-signs"), newest=True),
    Section("11348-0", "Past problems", _is_past),
    Section("10162-6", "Pregnancy", _is_pregnancy, newest=True),
    Section("29762-2", "Social history", _observed("social-history"), newest=True),
    Section("18776-5", "Plan of care", _of("CarePlan", "active")),
)
"""The sections in display order."""


def asserts_absence(entry: Entry) -> bool:
    """Return whether an entry asserts a known absence, such as "no known allergies"."""
    return bool(codes(_named(entry.resource)) & _SAYS_NONE)


def fill(
    chart: OpenChart, may_read: Callable[[str], bool]
) -> tuple[list[PopulatedSection], PopulatedSection]:
    """Return the populated sections, and a separate section of unconfirmed entries."""
    told = [one for one in chart if may_read(one.type) and _counts(one.resource)]
    confirmed = [one for one in told if one.confirmed]
    apart = [
        one for one in told if not one.confirmed and any(section.takes(one.resource) for section in SECTIONS)
    ]
    return [_filled(section, confirmed, chart) for section in SECTIONS], _newest_first(_APART, apart)


_APART: Final = Section("unconfirmed", "Not confirmed", lambda one: True)


def _filled(section: Section, entries: Sequence[Entry], chart: OpenChart) -> PopulatedSection:
    found = [one for one in entries if section.takes(one.resource)]
    if not all(asserts_absence(one) for one in found):
        found = [one for one in found if not asserts_absence(one)]
    if section.newest:
        of_each: dict[object, Entry] = {}
        for one in sorted(found, key=time_ms):
            of_each[frozenset(codes(one.resource.get("code"))) or kind(one, chart)] = one
        found = list(of_each.values())
    return _newest_first(section, found)


def _newest_first(section: Section, entries: Sequence[Entry]) -> PopulatedSection:
    ordered = sorted(entries, key=lambda one: (-time_ms(one), one.type, one.id))
    shown = ordered[: section.shown_max]
    return PopulatedSection(section, shown, len(ordered) - len(shown))


def _counts(one: Resource) -> bool:
    states = code(one.get("status")) | code(one.get("verificationStatus"))
    return not states & _WRONG and not codes(_named(one)) & _SAYS_NOTHING


def _named(one: Resource) -> object:
    return one.get("medicationCodeableConcept") or one.get("code")
