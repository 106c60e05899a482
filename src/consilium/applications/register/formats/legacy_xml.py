"""Read and write the XML format that ClinicalTrials.gov used until 2024, in which archived histories are stored.

People's names and contact details are omitted, as is everything that a registration has no field for. One table
maps elements to fields for both reading and writing.

Source: https://clinicaltrials.gov/ct2/html/images/info/public.xsd, as archived, and records in both formats.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from xml.sax.saxutils import escape, quoteattr

import msgspec

from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats.registry_codes import code, text
from consilium.applications.register.model import registration
from consilium.applications.register.model.dates import in_words, iso
from consilium.applications.register.model.registration import Registration
from consilium.formats import parse_xml as parse, strict, xml_parser_for as parser_for
from consilium.ledger.api import Refused

ROOT: Final = "clinical_study"
ELEMENTS_MAX: Final = 200_000
DEPTH_MAX: Final = 32
PROCESSED: Final = "ClinicalTrials.gov processed this data on "

BLIND: Final = ("NONE", "SINGLE", "DOUBLE", "TRIPLE", "QUADRUPLE")
MASKED: Final = ("PARTICIPANT", "CARE_PROVIDER", "INVESTIGATOR", "OUTCOMES_ASSESSOR")
"""The roles that can be blinded to the treatment."""

_BLINDED: Final = re.compile(r"([^()]+?)\s*(?:\(([^()]*)\))?")
_OPEN: Final = "NONE"


@dataclass(slots=True)
class Element:
    """An XML element."""

    name: str
    attributes: dict[str, str] = field(default_factory=dict)
    children: list[Element] = field(default_factory=list)
    parts: list[str] = field(default_factory=list)

    @property
    def collapsed_text(self) -> str:
        """The element's text with its whitespace collapsed."""
        return " ".join("".join(self.parts).split())

    def all(self, path: str) -> list[Element]:
        """Return all descendants at a path such as `location/facility/name`."""
        elements = [self]
        for name in path.split("/"):
            elements = [child for element in elements for child in element.children if child.name == name]
        return elements

    def add(self, path: str, child: Element) -> None:
        """Append an element at a path, creating missing parents."""
        parents, _, child.name = path.rpartition("/")
        parent = self
        for name in parents.split("/") if parents else ():
            if not parent.children or parent.children[-1].name != name:
                parent.children.append(Element(name))
            parent = parent.children[-1]
        parent.children.append(child)


# --- field converters -------------------------------------------------------------------------------------------------


class Kind(NamedTuple):
    """The functions that convert between XML elements and a field's value."""

    read: Callable[[list[Element]], Any]
    write: Callable[[Any], list[Element]]


def _text_element(content: str, **attributes: str) -> Element:
    return Element(
        "",
        {name: attribute_value for name, attribute_value in attributes.items() if attribute_value},
        [],
        [content],
    )


def _first_text(elements: list[Element]) -> str:
    return elements[0].collapsed_text if elements else ""


def _read_date_struct(elements: list[Element]) -> dict[str, str]:
    date_type = code(elements[0].attributes.get("type", "")) if elements else ""
    return {"date": iso(_first_text(elements)), "type": date_type}


def _block(elements: list[Element]) -> str:
    lines = "".join(elements[0].parts).strip().splitlines() if elements else []
    return "\n".join(line.strip() for line in lines)


def _count(elements: list[Element]) -> dict[str, Any]:
    count_text = _first_text(elements)
    count_type = code(elements[0].attributes.get("type", "")) if elements else ""
    return {"count": int(count_text) if count_text.isdecimal() else None, "type": count_type}


def _masking(elements: list[Element]) -> dict[str, Any]:
    """Parse masking such as `Double (Participant, Investigator)`, or a bare list of roles.

    The level is derived from the roles, because old records say double-blind for any number of them.
    """
    match = _BLINDED.fullmatch(_first_text(elements))
    if match is None or code(match[0]) == _OPEN:
        return {"masking": _OPEN if match else ""}
    masked_roles = [code(role) for role in (match[2] or match[1]).split(",") if code(role) in MASKED]
    return {
        "masking": BLIND[len(masked_roles)] if masked_roles else code(match[1]),
        "whoMasked": masked_roles,
    }


def _masking_elements(masking_info: dict[str, Any]) -> list[Element]:
    roles_text = ", ".join(map(text, masking_info.get("whoMasked", ())))
    return (
        [_text_element(text(masking_info["masking"]) + (f" ({roles_text})" if roles_text else ""))]
        if masking_info.get("masking")
        else []
    )


def _phases(elements: list[Element]) -> list[str]:
    phase_text = _first_text(elements)
    return (
        [code(phase_text)]
        if phase_text == "N/A"
        else [code(phase_label) for phase_label in phase_text.split("/") if phase_label]
    )


def _type_of(field_json: dict[str, str]) -> str:
    """Return the legacy spelling of an actual or estimated value."""
    return {"ACTUAL": "Actual", "ESTIMATED": "Anticipated"}.get(field_json.get("type", ""), "")


TEXT: Final = Kind(_first_text, lambda value: [_text_element(value)])
TEXTS: Final = Kind(
    lambda elements: [element.collapsed_text for element in elements],
    lambda value: list(map(_text_element, value)),
)
CODE: Final = Kind(lambda elements: code(_first_text(elements)), lambda value: [_text_element(text(value))])
TRUTH: Final = Kind(
    lambda elements: {"YES": True, "NO": False}.get(code(_first_text(elements))),
    lambda value: [_text_element("Yes" if value else "No")],
)
DAY: Final = Kind(lambda elements: iso(_first_text(elements)), lambda value: [_text_element(in_words(value))])
DATED: Final = Kind(
    _read_date_struct,
    lambda value: [_text_element(in_words(value["date"]), type=_type_of(value))] if value.get("date") else [],
)
BLOCK: Final = Kind(_block, lambda value: [_text_element(value)])
AGE: Final = Kind(
    lambda elements: "" if _first_text(elements) == "N/A" else _first_text(elements),
    lambda value: [_text_element(value)],
)
COUNT: Final = Kind(
    _count,
    lambda value: (
        [_text_element(str(value["count"]), type=_type_of(value))] if value.get("count") is not None else []
    ),
)
MASKING: Final = Kind(_masking, _masking_elements)
PHASES: Final = Kind(
    _phases, lambda value: [_text_element("/".join(text(phase) for phase in value))] if value else []
)
NUMBERS: Final = Kind(
    lambda elements: [{"id": element.collapsed_text} for element in elements],
    lambda value: [_text_element(id_info["id"]) for id_info in value if id_info.get("id")],
)
STATUS: Final = Kind(_first_text, lambda value: [_text_element(registration.STATUSES[value])])
HEADER: Final = Kind(
    lambda elements: iso(_first_text(elements).partition(PROCESSED)[2]),
    lambda value: [_text_element(PROCESSED + in_words(value))],
)

Rows = Sequence[tuple[str, str, "Kind | Rows"]]


# --- element mapping --------------------------------------------------------------------------------------------------


_FIRM: Final[Rows] = (("agency", "name", TEXT), ("agency_class", "class", CODE))
_OUTCOME: Final[Rows] = (
    ("measure", "measure", TEXT),
    ("time_frame", "timeFrame", TEXT),
    ("description", "description", TEXT),
)
_ARM: Final[Rows] = (
    ("arm_group_label", "label", TEXT),
    ("arm_group_type", "type", CODE),
    ("description", "description", TEXT),
)
_INTERVENTION: Final[Rows] = (
    ("intervention_type", "type", CODE),
    ("intervention_name", "name", TEXT),
    ("description", "description", TEXT),
    ("arm_group_label", "armGroupLabels", TEXTS),
    ("other_name", "otherNames", TEXTS),
)
_LOCATION: Final[Rows] = (
    ("facility/name", "facility", TEXT),
    ("facility/address/city", "city", TEXT),
    ("facility/address/state", "state", TEXT),
    ("facility/address/zip", "zip", TEXT),
    ("facility/address/country", "country", TEXT),
    ("status", "status", CODE),
)
_PAPER: Final[Rows] = (
    ("document_type", "label", TEXT),
    ("document_has_protocol", "hasProtocol", TRUTH),
    ("document_has_icf", "hasIcf", TRUTH),
    ("document_has_sap", "hasSap", TRUTH),
    ("document_date", "date", DAY),
    ("document_url", "filename", TEXT),
)

_IDENTITY: Final = "protocolSection.identificationModule"
_STATUS: Final = "protocolSection.statusModule"
_SPONSORS: Final = "protocolSection.sponsorCollaboratorsModule"
_OVERSIGHT: Final = "protocolSection.oversightModule"
_DESIGN: Final = "protocolSection.designModule"
_ARMS: Final = "protocolSection.armsInterventionsModule"
_OUTCOMES: Final = "protocolSection.outcomesModule"
_ELIGIBILITY: Final = "protocolSection.eligibilityModule"

ROWS: Final[Rows] = (
    ("required_header/download_date", "derivedSection.miscInfoModule.versionHolder", HEADER),
    ("id_info/org_study_id", f"{_IDENTITY}.orgStudyIdInfo.id", TEXT),
    ("id_info/secondary_id", f"{_IDENTITY}.secondaryIdInfos", NUMBERS),
    ("id_info/nct_id", f"{_IDENTITY}.nctId", TEXT),
    ("brief_title", f"{_IDENTITY}.briefTitle", TEXT),
    ("acronym", f"{_IDENTITY}.acronym", TEXT),
    ("official_title", f"{_IDENTITY}.officialTitle", TEXT),
    ("sponsors/lead_sponsor", f"{_SPONSORS}.leadSponsor", _FIRM),
    ("sponsors/collaborator", f"{_SPONSORS}.collaborators[]", _FIRM),
    ("source", f"{_IDENTITY}.organization.fullName", TEXT),
    ("oversight_info/has_dmc", f"{_OVERSIGHT}.oversightHasDmc", TRUTH),
    ("oversight_info/is_fda_regulated_drug", f"{_OVERSIGHT}.isFdaRegulatedDrug", TRUTH),
    ("oversight_info/is_fda_regulated_device", f"{_OVERSIGHT}.isFdaRegulatedDevice", TRUTH),
    ("brief_summary/textblock", "protocolSection.descriptionModule.briefSummary", BLOCK),
    ("detailed_description/textblock", "protocolSection.descriptionModule.detailedDescription", BLOCK),
    ("overall_status", f"{_STATUS}.overallStatus", STATUS),
    ("last_known_status", f"{_STATUS}.lastKnownStatus", CODE),
    ("why_stopped", f"{_STATUS}.whyStopped", TEXT),
    ("start_date", f"{_STATUS}.startDateStruct", DATED),
    ("completion_date", f"{_STATUS}.completionDateStruct", DATED),
    ("primary_completion_date", f"{_STATUS}.primaryCompletionDateStruct", DATED),
    ("phase", f"{_DESIGN}.phases", PHASES),
    ("study_type", f"{_DESIGN}.studyType", CODE),
    ("study_design_info/allocation", f"{_DESIGN}.designInfo.allocation", CODE),
    ("study_design_info/intervention_model", f"{_DESIGN}.designInfo.interventionModel", CODE),
    (
        "study_design_info/intervention_model_description",
        f"{_DESIGN}.designInfo.interventionModelDescription",
        TEXT,
    ),
    ("study_design_info/primary_purpose", f"{_DESIGN}.designInfo.primaryPurpose", CODE),
    ("study_design_info/observational_model", f"{_DESIGN}.designInfo.observationalModel", CODE),
    ("study_design_info/time_perspective", f"{_DESIGN}.designInfo.timePerspective", CODE),
    ("study_design_info/masking", f"{_DESIGN}.designInfo.maskingInfo", MASKING),
    (
        "study_design_info/masking_description",
        f"{_DESIGN}.designInfo.maskingInfo.maskingDescription",
        TEXT,
    ),
    ("primary_outcome", f"{_OUTCOMES}.primaryOutcomes[]", _OUTCOME),
    ("secondary_outcome", f"{_OUTCOMES}.secondaryOutcomes[]", _OUTCOME),
    ("other_outcome", f"{_OUTCOMES}.otherOutcomes[]", _OUTCOME),
    ("enrollment", f"{_DESIGN}.enrollmentInfo", COUNT),
    ("condition", "protocolSection.conditionsModule.conditions", TEXTS),
    ("arm_group", f"{_ARMS}.armGroups[]", _ARM),
    ("intervention", f"{_ARMS}.interventions[]", _INTERVENTION),
    ("eligibility/study_pop/textblock", f"{_ELIGIBILITY}.studyPopulation", BLOCK),
    ("eligibility/sampling_method", f"{_ELIGIBILITY}.samplingMethod", CODE),
    ("eligibility/criteria/textblock", f"{_ELIGIBILITY}.eligibilityCriteria", BLOCK),
    ("eligibility/gender", f"{_ELIGIBILITY}.sex", CODE),
    ("eligibility/minimum_age", f"{_ELIGIBILITY}.minimumAge", AGE),
    ("eligibility/maximum_age", f"{_ELIGIBILITY}.maximumAge", AGE),
    ("eligibility/healthy_volunteers", f"{_ELIGIBILITY}.healthyVolunteers", TRUTH),
    ("location", "protocolSection.contactsLocationsModule.locations[]", _LOCATION),
    ("verification_date", f"{_STATUS}.statusVerifiedDate", DAY),
    ("study_first_submitted", f"{_STATUS}.studyFirstSubmitDate", DAY),
    ("study_first_posted", f"{_STATUS}.studyFirstPostDateStruct", DATED),
    ("results_first_submitted", f"{_STATUS}.resultsFirstSubmitDate", DAY),
    ("results_first_posted", f"{_STATUS}.resultsFirstPostDateStruct", DATED),
    ("last_update_submitted", f"{_STATUS}.lastUpdateSubmitDate", DAY),
    ("last_update_posted", f"{_STATUS}.lastUpdatePostDateStruct", DATED),
    ("responsible_party/responsible_party_type", f"{_SPONSORS}.responsibleParty.type", CODE),
    ("keyword", "protocolSection.conditionsModule.keywords", TEXTS),
    ("patient_data/sharing_ipd", "protocolSection.ipdSharingStatementModule.ipdSharing", CODE),
    ("patient_data/ipd_description", "protocolSection.ipdSharingStatementModule.description", TEXT),
    (
        "provided_document_section/provided_document",
        "documentSection.largeDocumentModule.largeDocs[]",
        _PAPER,
    ),
)
"""Each element's path, its field and its converter, in schema order. `[]` marks a list."""
RENAMED: Final = {
    "study_first_submitted": "firstreceived_date",
    "results_first_submitted": "firstreceived_results_date",
    "last_update_submitted": "lastchanged_date",
}
"""The element names that were used until 2018."""
PEOPLE: Final = (
    *("overall_official/last_name", "overall_contact/last_name", "overall_contact_backup/last_name"),
    *("location/contact/last_name", "location/investigator/last_name"),
    *("responsible_party/investigator_full_name", "responsible_party/name_title"),
)
"""The paths of elements that name people."""
IGNORED_ELEMENTS: Final = (
    *(
        "required_header",
        "overall_official",
        "overall_contact",
        "overall_contact_backup",
        "responsible_party",
    ),
    *("location/contact", "location/contact_backup", "location/investigator", "location_countries"),
    *("condition_browse", "intervention_browse", "number_of_arms", "number_of_groups", "study_design"),
)
"""Elements that are skipped without a warning: personal details, derived values and the old `study_design` line."""
LEGACY_DESIGN_LABELS: Final = {
    "allocation": "Allocation",
    "intervention_model": "Intervention Model",
    "masking": "Masking",
    "observational_model": "Observational Model",
    "primary_purpose": "Primary Purpose",
    "time_perspective": "Time Perspective",
}
"""The design fields that shared one line until 2016, as in `Allocation: Randomized, Masking: Double-Blind`."""


# --- reading ----------------------------------------------------------------------------------------------------------


def read(raw: bytes) -> Registration:
    """Parse a UTF-8 XML registration. Raises `register.bad_file`, `register.bad_member` or `bundle.*`."""
    root = _Tree().root(raw)
    if root.name != ROOT:
        raise BAD_FILE(f"the root element is {root.name:.40}, but must be {ROOT}")
    _modernise(root)
    registration_json = _read_fields(root, ROWS)
    _report_unread(root, "", {*_paths(ROWS, ""), *PEOPLE, *IGNORED_ELEMENTS})
    registration_json["hasResults"] = bool(root.all("clinical_results"))
    return registration.build_registration(
        registration_json, people=[element.collapsed_text for path in PEOPLE for element in root.all(path)]
    )


def _paths(field_mappings: Rows, prefix: str) -> Iterator[str]:
    for path, _, converter in field_mappings:
        yield from [prefix + path] if isinstance(converter, Kind) else _paths(converter, f"{prefix}{path}/")


def _report_unread(element: Element, prefix: str, known_paths: Collection[str]) -> None:
    """Warn about the XML elements that the reader skips. For a skipped subtree, only its root is reported."""
    for child_element in {child.name: child for child in element.children}.values():
        path = prefix + child_element.name
        if path in known_paths:
            continue
        if any(known_path.startswith(f"{path}/") for known_path in known_paths):
            grandchildren = [
                child for sibling in element.all(child_element.name) for child in sibling.children
            ]
            _report_unread(Element(child_element.name, children=grandchildren), f"{path}/", known_paths)
        else:
            strict.skipped(path)


def _modernise(root: Element) -> None:
    """Rewrite older element names and forms to the latest schema."""
    for name, old_name in RENAMED.items():
        if not root.all(name):
            for element in root.all(old_name):
                element.name = name
    if code(_first_text(root.all("study_type"))) != "INTERVENTIONAL":
        root.children = [
            element for element in root.children if element.name != "phase"
        ]  # older records have N/A where newer ones omit the phase
    (design_line,) = root.all("study_design")[:1] or [Element("")]
    for name, label in LEGACY_DESIGN_LABELS.items():
        match = re.search(rf"\b{label}: (.+?)(?=, [A-Z][A-Za-z ]+: |$)", design_line.collapsed_text)
        if match is not None:
            root.add(f"study_design_info/{name}", _text_element(match[1]))


def _read_fields(element: Element, field_mappings: Rows) -> dict[str, Any]:
    fields_json: dict[str, Any] = {}
    for path, field_path, converter in field_mappings:
        elements = element.all(path)
        if not elements:
            continue
        *parents, field_name = field_path.removesuffix("[]").split(".")
        section = fields_json
        for parent in parents:
            section = section.setdefault(parent, {})
        if isinstance(converter, Kind):
            field_value = converter.read(elements)
            section[field_name] = (
                {**section[field_name], **field_value}
                if isinstance(section.get(field_name), dict)
                else field_value
            )
        else:
            nested_fields = [_read_fields(child, converter) for child in elements]
            section[field_name] = nested_fields if field_path.endswith("[]") else nested_fields[0]
    return fields_json


class _Tree:
    """An XML tree builder with size and depth limits."""

    def __init__(self) -> None:
        self._count = 0
        self._open_elements: list[Element] = []
        self._root: Element | None = None

    def root(self, raw: bytes) -> Element:
        """Parse a document and return its root. Raises `bundle.not_xml`, `bundle.too_deep` or `bundle.oversized`."""
        parser = parser_for(self._begin, self._end)
        parser.buffer_text = True
        parser.CharacterDataHandler = self._append_text
        parse(parser, raw)
        if self._root is None:
            raise Refused("bundle.not_xml", "the document has no element")
        return self._root

    def _begin(self, name: str, attributes: dict[str, str]) -> None:
        self._count += 1
        if self._count > ELEMENTS_MAX:
            raise Refused("bundle.oversized", f"the document has more than {ELEMENTS_MAX} elements")
        if len(self._open_elements) >= DEPTH_MAX:
            raise Refused("bundle.too_deep", f"the document nests more than {DEPTH_MAX} levels deep")
        element = Element(name.rpartition("|")[2], attributes)
        if self._open_elements:
            self._open_elements[-1].children.append(element)
        else:
            self._root = element
        self._open_elements.append(element)

    def _end(self, name: str) -> None:
        self._open_elements.pop()

    def _append_text(self, characters: str) -> None:
        self._open_elements[-1].parts.append(characters)


# --- writing ----------------------------------------------------------------------------------------------------------


def to_xml(trial_registration: Registration) -> bytes:
    """Serialise a registration as legacy XML. It round-trips, except for fields that the format lacks."""
    root = Element(ROOT)
    _add_members(root, msgspec.to_builtins(trial_registration), ROWS)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{_xml(root, "")}\n'.encode()


def _add_members(element: Element, fields_json: dict[str, Any], field_mappings: Rows) -> None:
    for path, field_path, converter in field_mappings:
        field_value: Any = fields_json
        for key in field_path.removesuffix("[]").split("."):
            field_value = field_value.get(key) if isinstance(field_value, dict) else None
        if field_value in (None, "", [], {}):
            continue
        if isinstance(converter, Kind):
            for child in converter.write(field_value):
                element.add(path, child)
            continue
        for nested_value in field_value if field_path.endswith("[]") else [field_value]:
            nested_element = Element("")
            _add_members(nested_element, nested_value, converter)
            element.add(path, nested_element)


def _xml(element: Element, indent: str) -> str:
    opening_tag = element.name + "".join(
        f" {name}={quoteattr(attribute_value)}" for name, attribute_value in element.attributes.items()
    )
    if not element.children:
        return f"{indent}<{opening_tag}>{escape(''.join(element.parts))}</{element.name}>"
    children_xml = "\n".join(_xml(child, indent + "  ") for child in element.children)
    return f"{indent}<{opening_tag}>\n{children_xml}\n{indent}</{element.name}>"
