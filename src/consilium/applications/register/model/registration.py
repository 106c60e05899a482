"""The model of a trial registration, in the structure of ClinicalTrials.gov's API v2.

Every input format is converted to this one before publication, so that all readers compare the same data. The types
act as an allowlist: people's names and contact details have no fields and are dropped.

Source: ClinicalTrials.gov API v2, https://clinicaltrials.gov/data-api/about-api/study-data-structure.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

import msgspec

from consilium.applications.register.errors import BAD_FILE, BAD_MEMBER, INCOMPLETE
from consilium.applications.register.model import dates
from consilium.applications.register.model.dates import Span
from consilium.applications.register.model.registry_numbers import numbers_in

REGISTRATION_BYTES_MAX: Final = 1_000_000

STATUSES: Final = {
    "ACTIVE_NOT_RECRUITING": "Active, not recruiting",
    "APPROVED_FOR_MARKETING": "Approved for marketing",
    "AVAILABLE": "Available",
    "COMPLETED": "Completed",
    "ENROLLING_BY_INVITATION": "Enrolling by invitation",
    "NOT_YET_RECRUITING": "Not yet recruiting",
    "NO_LONGER_AVAILABLE": "No longer available",
    "RECRUITING": "Recruiting",
    "SUSPENDED": "Suspended",
    "TEMPORARILY_NOT_AVAILABLE": "Temporarily not available",
    "TERMINATED": "Terminated",
    "UNKNOWN": "Unknown status",
    "WITHDRAWN": "Withdrawn",
    "WITHHELD": "Withheld",
}
"""The registry's status codes and their labels."""
ESTIMATED: Final = "ESTIMATED"
ACTUAL: Final = "ACTUAL"
INDIVIDUAL: Final = "INDIV"
ANONYMOUS_SPONSOR: Final = "A person"
"""The replacement for the name of a sponsor who is an individual."""

_ON_RECORD: Final = re.compile(r"NCT[0-9]{8}")
_NOTHING: Final[tuple[Any, ...]] = (None, "", [], {})


class _Part(
    msgspec.Struct, frozen=True, omit_defaults=True, rename="camel", repr_omit_defaults=True, kw_only=True
):
    """The base class of registration modules, which use the registry's field names and omit empty fields."""


# --- modules ----------------------------------------------------------------------------------------------------------


class Dated(_Part, frozen=True):
    """A date, and whether it is `ACTUAL` or `ESTIMATED`."""

    date: str = ""
    type: str = ""


class Number(_Part, frozen=True):
    """An identifier that a sponsor or registry has assigned to the trial."""

    id: str = ""
    type: str = ""
    domain: str = ""
    link: str = ""


class Organization(_Part, frozen=True):
    full_name: str = ""
    kind: str = msgspec.field(default="", name="class")


class Identification(_Part, frozen=True):
    nct_id: str = ""
    org_study_id_info: Number = Number()
    secondary_id_infos: tuple[Number, ...] = ()
    organization: Organization = Organization()
    brief_title: str = ""
    official_title: str = ""
    acronym: str = ""


class Status(_Part, frozen=True):
    status_verified_date: str = ""
    overall_status: str = ""
    last_known_status: str = ""
    why_stopped: str = ""
    start_date_struct: Dated = Dated()
    primary_completion_date_struct: Dated = Dated()
    completion_date_struct: Dated = Dated()
    study_first_submit_date: str = ""
    study_first_post_date_struct: Dated = Dated()
    results_first_submit_date: str = ""
    results_first_post_date_struct: Dated = Dated()
    last_update_submit_date: str = ""
    last_update_post_date_struct: Dated = Dated()


class Firm(_Part, frozen=True):
    name: str = ""
    kind: str = msgspec.field(default="", name="class")


class Responsible(_Part, frozen=True):
    type: str = ""


class Sponsors(_Part, frozen=True):
    responsible_party: Responsible = Responsible()
    lead_sponsor: Firm = Firm()
    collaborators: tuple[Firm, ...] = ()


class Oversight(_Part, frozen=True):
    oversight_has_dmc: bool | None = None
    is_fda_regulated_drug: bool | None = None
    is_fda_regulated_device: bool | None = None


class Description(_Part, frozen=True):
    brief_summary: str = ""
    detailed_description: str = ""


class Conditions(_Part, frozen=True):
    conditions: tuple[str, ...] = ()
    keywords: tuple[str, ...] = ()


class Masking(_Part, frozen=True):
    masking: str = ""
    masking_description: str = ""
    who_masked: tuple[str, ...] = ()


class DesignInfo(_Part, frozen=True):
    allocation: str = ""
    intervention_model: str = ""
    intervention_model_description: str = ""
    primary_purpose: str = ""
    observational_model: str = ""
    time_perspective: str = ""
    masking_info: Masking = Masking()


class Enrolment(_Part, frozen=True):
    count: int | None = None
    type: str = ""


class Design(_Part, frozen=True):
    study_type: str = ""
    phases: tuple[str, ...] = ()
    design_info: DesignInfo = DesignInfo()
    enrollment_info: Enrolment = Enrolment()


class Arm(_Part, frozen=True):
    label: str = ""
    type: str = ""
    description: str = ""
    intervention_names: tuple[str, ...] = ()


class Intervention(_Part, frozen=True):
    type: str = ""
    name: str = ""
    description: str = ""
    arm_group_labels: tuple[str, ...] = ()
    other_names: tuple[str, ...] = ()


class Arms(_Part, frozen=True):
    arm_groups: tuple[Arm, ...] = ()
    interventions: tuple[Intervention, ...] = ()


class Outcome(_Part, frozen=True):
    """An outcome measure and its time frame."""

    measure: str = ""
    description: str = ""
    time_frame: str = ""


class Outcomes(_Part, frozen=True):
    primary_outcomes: tuple[Outcome, ...] = ()
    secondary_outcomes: tuple[Outcome, ...] = ()
    other_outcomes: tuple[Outcome, ...] = ()


class Eligibility(_Part, frozen=True):
    eligibility_criteria: str = ""
    healthy_volunteers: bool | None = None
    sex: str = ""
    minimum_age: str = ""
    maximum_age: str = ""
    study_population: str = ""
    sampling_method: str = ""


class Location(_Part, frozen=True):
    facility: str = ""
    status: str = ""
    city: str = ""
    state: str = ""
    zip: str = ""
    country: str = ""


class Locations(_Part, frozen=True):
    locations: tuple[Location, ...] = ()


class Sharing(_Part, frozen=True):
    ipd_sharing: str = ""
    description: str = ""
    info_types: tuple[str, ...] = ()
    time_frame: str = ""
    access_criteria: str = ""
    url: str = ""


class Protocol(_Part, frozen=True):
    """The modules of `protocolSection`, without personal details."""

    identification_module: Identification = Identification()
    status_module: Status = Status()
    sponsor_collaborators_module: Sponsors = Sponsors()
    oversight_module: Oversight = Oversight()
    description_module: Description = Description()
    conditions_module: Conditions = Conditions()
    design_module: Design = Design()
    arms_interventions_module: Arms = Arms()
    outcomes_module: Outcomes = Outcomes()
    eligibility_module: Eligibility = Eligibility()
    contacts_locations_module: Locations = Locations()
    ipd_sharing_statement_module: Sharing = Sharing()


class Paper(_Part, frozen=True):
    """A protocol, analysis plan or consent form that the registry published, with that version's date."""

    type_abbrev: str = ""
    has_protocol: bool = False
    has_sap: bool = False
    has_icf: bool = False
    label: str = ""
    date: str = ""
    upload_date: str = ""
    filename: str = ""


class Papers(_Part, frozen=True):
    large_docs: tuple[Paper, ...] = ()


class DocumentSection(_Part, frozen=True):
    large_document_module: Papers = Papers()


class Misc(_Part, frozen=True):
    """The `miscInfoModule` of a ClinicalTrials.gov record. `version_holder` is the day on which the registry processed
    the data.
    """

    version_holder: str = ""


class Derived(_Part, frozen=True):
    misc_info_module: Misc = Misc()


class Registration(_Part, frozen=True):
    """A trial registration. `source` gives the data's origin, date and omissions, as the registry's terms require.

    If `is_partial` is set, a missing field is unknown and not removed, unless `stated_empty` has its path.
    """

    source: str = ""
    is_partial: bool = False
    stated_empty: tuple[str, ...] = ()
    protocol_section: Protocol = Protocol()
    document_section: DocumentSection = DocumentSection()
    derived_section: Derived = Derived()
    has_results: bool = False

    @property
    def status(self) -> Status:
        return self.protocol_section.status_module

    @property
    def outcomes(self) -> Outcomes:
        return self.protocol_section.outcomes_module

    @property
    def title(self) -> str:
        """The brief title, or else the official title."""
        identification = self.protocol_section.identification_module
        return identification.brief_title or identification.official_title

    @property
    def numbers(self) -> list[str]:
        """The trial's registry numbers, with that of ClinicalTrials.gov first."""
        identification = self.protocol_section.identification_module
        return numbers_in(
            (
                identification.nct_id,
                identification.org_study_id_info.id,
                *(secondary_id.id for secondary_id in identification.secondary_id_infos),
            )
        )

    @property
    def is_on_record(self) -> bool:
        """Whether it has a ClinicalTrials.gov number, so that its dates can be checked independently of its owner."""
        return _ON_RECORD.fullmatch(self.protocol_section.identification_module.nct_id) is not None

    @property
    def start(self) -> Span | None:
        """The trial's actual or planned start date."""
        return dates.span(self.status.start_date_struct.date)

    @property
    def day(self) -> Span | None:
        """The date on which this version was submitted to the registry."""
        return dates.span(self.status.last_update_submit_date)

    @property
    def target(self) -> int | None:
        """The actual or planned number of participants."""
        return self.protocol_section.design_module.enrollment_info.count

    def is_same(self, other: Registration) -> bool:
        """Return whether two registrations have the same content, ignoring where and when they were fetched."""
        return self._content() == other._content()

    def _content(self) -> Registration:
        return msgspec.structs.replace(
            self, source="", is_partial=False, stated_empty=(), derived_section=Derived()
        )


# --- reading and writing ----------------------------------------------------------------------------------------------


def build_registration(
    registration_json: Any, location: str = "", people: Collection[str] = ()
) -> Registration:
    """Build a validated registration from JSON values. `location` is a prefix for error messages.

    A sponsor's name is removed if it matches one of the `people` that the original names.

    Raises:
        Refused: `register.bad_member`.
    """
    try:
        registration = msgspec.convert(lean(registration_json), Registration)
    except msgspec.ValidationError as error:
        raise BAD_MEMBER(f"{location}{str(error).replace('`$.', '`')}") from None
    return _anonymise_sponsors(people, validate_registration(registration, location))


def validate_registration(registration: Registration, location: str = "") -> Registration:
    """Validate the dates, enrolment and status, and normalise the status to a code. Raises `register.bad_member`."""
    for field_name, date_text in _dates(registration):
        if date_text and dates.span(date_text) is None:
            raise BAD_MEMBER(
                f"{location}{field_name}: {date_text[:40]!r} is not a date: write 2026-03-30 or 2026-03"
            )
    count = registration.target
    if count is not None and count < 0:
        raise BAD_MEMBER(f"{location}enrollmentInfo.count: {count} is negative")
    stated_status = registration.status.overall_status
    code = status_code(stated_status)
    if code is None:
        raise BAD_MEMBER(
            f"{location}overallStatus: {stated_status[:40]!r} is not one of {', '.join(STATUSES)}"
        )
    if code == stated_status:
        return registration
    status = msgspec.structs.replace(registration.status, overall_status=code)
    protocol = msgspec.structs.replace(registration.protocol_section, status_module=status)
    return msgspec.structs.replace(registration, protocol_section=protocol)


def _anonymise_sponsors(person_names: Collection[str], registration: Registration) -> Registration:
    """Replace the names of sponsors who are individuals."""
    names = {bare_name(person_name) for person_name in person_names} - {""}
    protocol = registration.protocol_section
    identification, sponsors = protocol.identification_module, protocol.sponsor_collaborators_module

    def is_person(name: str, sponsor_class: str) -> bool:
        return sponsor_class == INDIVIDUAL or bare_name(name) in names

    def anonymise(firm: Firm) -> Firm:
        return (
            msgspec.structs.replace(firm, name=ANONYMOUS_SPONSOR) if is_person(firm.name, firm.kind) else firm
        )

    if is_person(identification.organization.full_name, identification.organization.kind):
        organization = msgspec.structs.replace(identification.organization, full_name=ANONYMOUS_SPONSOR)
        identification = msgspec.structs.replace(identification, organization=organization)
    sponsors = msgspec.structs.replace(
        sponsors,
        lead_sponsor=anonymise(sponsors.lead_sponsor),
        collaborators=tuple(map(anonymise, sponsors.collaborators)),
    )
    protocol = msgspec.structs.replace(
        protocol, identification_module=identification, sponsor_collaborators_module=sponsors
    )
    return msgspec.structs.replace(registration, protocol_section=protocol)


def bare_name(name: str) -> str:
    """Normalise a person's name and drop trailing titles, as in `Ada Mispel, MD`."""
    return " ".join(name.partition(",")[0].casefold().split())


def status_code(status_text: str) -> str | None:
    """Return the registry's code for a status code or label, or None if it is unknown."""
    code = "_".join(status_text.replace(",", " ").replace("_", " ").upper().split())
    code = "UNKNOWN" if code == "UNKNOWN_STATUS" else code
    return code if code in STATUSES or not code else None


def to_json(registration: Registration) -> bytes:
    """Serialise a registration as canonical, readable JSON. Raises `register.bad_file` if it is too large."""
    raw = msgspec.json.format(msgspec.json.encode(lean(msgspec.to_builtins(registration))), indent=1) + b"\n"
    if len(raw) > REGISTRATION_BYTES_MAX:
        raise BAD_FILE(f"the registration would have {len(raw)} bytes; the limit is {REGISTRATION_BYTES_MAX}")
    return raw


def require_complete(registration: Registration) -> None:
    """Raise `register.incomplete` if the title, sponsor or primary outcome is missing.

    A registration with a ClinicalTrials.gov number is accepted as it is, because the registry is responsible for
    its content.
    """
    protocol = registration.protocol_section
    if protocol.identification_module.nct_id:
        return
    missing_fields = [
        f"no {field_label}"
        for field_label, field_value in (
            ("title", registration.title),
            ("primary outcome", any(outcome.measure for outcome in registration.outcomes.primary_outcomes)),
            ("sponsor", protocol.sponsor_collaborators_module.lead_sponsor.name),
        )
        if not field_value
    ]
    if missing_fields:
        raise INCOMPLETE(", ".join(missing_fields))


def _dates(registration: Registration) -> Iterator[tuple[str, str]]:
    """Yield every date with the registry's name for its field."""
    for part in (registration.status, *registration.document_section.large_document_module.large_docs):
        for field in msgspec.structs.fields(part):
            if field.name.removesuffix("_struct").endswith("date"):
                date_value = getattr(part, field.name)
                yield (
                    (f"{field.encode_name}.date", date_value.date)
                    if isinstance(date_value, Dated)
                    else (field.encode_name, date_value)
                )


def lean(json_value: Any) -> Any:
    """Recursively remove empty values."""
    if isinstance(json_value, dict):
        cleaned_members = {name: lean(member) for name, member in json_value.items()}
        return {name: member for name, member in cleaned_members.items() if member not in _NOTHING}
    if isinstance(json_value, list | tuple):
        return [member for member in map(lean, json_value) if member not in _NOTHING]
    return json_value
