"""The segments and loops that several kinds of transaction share."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, ClassVar, Final, Self

from consilium.applications.claims.formats.x12.model.base import Loop, Segment

DIAGNOSIS_QUALIFIERS: Final = frozenset({"ABK", "ABF", "BK", "BF"})
"""The principal and the other diagnoses, in ICD-10-CM and in ICD-9-CM."""


def day_of(text: str) -> date | None:
    """Parse a date in the form CCYYMMDD, or return None if it is invalid."""
    if len(text) != 8 or not (text.isascii() and text.isdigit()):
        return None
    try:
        return date(int(text[:4]), int(text[4:6]), int(text[6:]))
    except ValueError:
        return None


def day_text(day: date) -> str:
    """Return a date as CCYYMMDD."""
    return f"{day.year:04}{day.month:02}{day.day:02}"


class Header(Loop, frozen=True, kw_only=True):
    """The beginning of a hierarchical transaction (BHT)."""

    ORDER = "BHT"
    structure: Annotated[str, "BHT01"]
    purpose: Annotated[str, "BHT02"]
    """00 original, 18 reissue, 13 request, 11 response, 08 status, 01 cancellation or 36 authority to deduct."""
    reference: Annotated[str, "BHT03"] = ""
    day: Annotated[date, "BHT04"]
    time: Annotated[str, "BHT05"] = ""
    type: Annotated[str, "BHT06"] = ""
    """In a claim: CH asks for payment, RP only reports an encounter, and 31 is a subrogation demand."""

    @classmethod
    def of(cls, kind: str, reference: str, now: datetime) -> Self:
        """Return the usual BHT header for a transaction type. For a 278, `kind` is `278` or `278 response`."""
        structure, purpose, type_code = _HEADERS[kind]
        return cls(
            structure=structure,
            purpose=purpose,
            reference=reference,
            day=now.date(),
            time=f"{now:%H%M}",
            type=type_code,
        )


_HEADERS: Final = {
    **dict.fromkeys(("837P", "837I", "837D"), ("0019", "00", "CH")),
    "270": ("0022", "13", ""),
    "271": ("0022", "11", ""),
    "276": ("0010", "13", ""),
    "277": ("0010", "08", "DG"),
    "277CA": ("0085", "08", "TH"),
    "278": ("0007", "13", ""),
    "278 response": ("0007", "11", "18"),
}


class Reference(Loop, frozen=True):
    """An identifier (REF)."""

    ORDER = "REF"
    qualifier: Annotated[str, "REF01"]
    value: Annotated[str, "REF02"] = ""
    description: Annotated[str, "REF03"] = ""
    qualified_by: Annotated[tuple[str, ...], "REF04.1-6"] = ()


class Period(Loop, frozen=True):
    """A date, a time or a range of dates, as written (DTP)."""

    ORDER = "DTP"
    DERIVED = ("start", "end")
    qualifier: Annotated[str, "DTP01"]
    format: Annotated[str, "DTP02"]
    value: Annotated[str, "DTP03"]

    @classmethod
    def of(cls, qualifier: str, start: date, end: date | None = None) -> Self:
        """Return a single date (D8), or a range (RD8) if there is an end."""
        if end is None:
            return cls(qualifier, "D8", day_text(start))
        return cls(qualifier, "RD8", f"{day_text(start)}-{day_text(end)}")

    @property
    def start(self) -> date | None:
        """The first day, or None if the value is a time of day."""
        return day_of(self.value[:8])

    @property
    def end(self) -> date | None:
        """The last day. For a single date, it is that date."""
        return day_of(self.value[9:]) if self.format == "RD8" else self.start


class Amount(Loop, frozen=True):
    """An amount in major units (AMT)."""

    ORDER = "AMT"
    qualifier: Annotated[str, "AMT01"]
    value: Annotated[Decimal, "AMT02"]


class Quantity(Loop, frozen=True):
    """A count (QTY)."""

    ORDER = "QTY"
    qualifier: Annotated[str, "QTY01"]
    value: Annotated[Decimal, "QTY02"]


class Trace(Loop, frozen=True):
    """A number that links a response to its request (TRN). Type 1 is the sender's own, and type 2 is an echo."""

    ORDER = "TRN"
    type: Annotated[str, "TRN01"]
    number: Annotated[str, "TRN02"]
    originator: Annotated[str, "TRN03"] = ""
    division: Annotated[str, "TRN04"] = ""


class Rejection(Loop, frozen=True):
    """The reason why a request was not answered (AAA)."""

    ORDER = "AAA"
    valid_request: Annotated[str, "AAA01"]
    reason: Annotated[str, "AAA03"] = ""
    follow_up: Annotated[str, "AAA04"] = ""


class Contact(Loop, frozen=True):
    """A contact (PER). `numbers` holds pairs of a type and a number, such as `("TE", "5551234567")`."""

    ORDER = "PER"
    function: Annotated[str, "PER01"]
    name: Annotated[str, "PER02"] = ""
    numbers: Annotated[tuple[str, ...], "PER03-08"] = ()


class Code(Loop, frozen=True):
    """A diagnosis, procedure, occurrence, value or condition code (one element of HI)."""

    ORDER = "HI"
    PACKED = (1, 1, 12)
    qualifier: Annotated[str, "HI01.1"]
    code: Annotated[str, "HI01.2"]
    date_format: Annotated[str, "HI01.3"] = ""
    date: Annotated[str, "HI01.4"] = ""
    amount: Annotated[Decimal | None, "HI01.5"] = None
    present_on_admission: Annotated[str, "HI01.9"] = ""


class Adjustment(Loop, frozen=True):
    """A part of a charge that was not paid, with its group and reason code (one item of CAS)."""

    ORDER = "CAS"
    PACKED = (2, 3, 6)
    group: Annotated[str, "CAS01"]
    reason: Annotated[str, "CAS02"]
    amount: Annotated[Decimal, "CAS03"]
    quantity: Annotated[Decimal | None, "CAS04"] = None


class Note(Loop, frozen=True):
    """Free text in a claim (NTE)."""

    ORDER = "NTE"
    type: Annotated[str, "NTE01"]
    text: Annotated[str, "NTE02"]


class Message(Loop, frozen=True):
    """Free text in an eligibility response or a review (MSG)."""

    ORDER = "MSG"
    text: Annotated[str, "MSG01"]


class Tooth(Loop, frozen=True):
    """A tooth and its surfaces (TOO)."""

    ORDER = "TOO"
    number: Annotated[str, "TOO02"] = ""
    surfaces: Annotated[tuple[str, ...], "TOO03.1-5"] = ()
    system: Annotated[str, "TOO01"] = "JP"


class Name(Loop, frozen=True, kw_only=True):
    """A person or an organisation (NM1)."""

    ORDER = "NM1"
    role: Annotated[str, "NM101"]
    entity: Annotated[str, "NM102"] = "2"
    """1 is a person, and 2 is an organisation."""
    name: Annotated[str, "NM103"] = ""
    """The family name, or the name of the organisation."""
    given: Annotated[str, "NM104"] = ""
    middle: Annotated[str, "NM105"] = ""
    prefix: Annotated[str, "NM106"] = ""
    suffix: Annotated[str, "NM107"] = ""
    id_type: Annotated[str, "NM108"] = ""
    id: Annotated[str, "NM109"] = ""


class Party(Name, frozen=True, kw_only=True):
    """A person or an organisation with an address and other details (an NM1 loop)."""

    ORDER = "NM1 REF N2 N3 N4 PER AAA PRV DMG INS HI DTP MPI"
    ORDER_837 = "NM1 PRV N3 N4 DMG DTP REF PER"
    FIXED: ClassVar = {"DMG01": "D8"}
    street: Annotated[tuple[str, ...], "N301-02"] = ()
    city: Annotated[str, "N401"] = ""
    state: Annotated[str, "N402"] = ""
    postal_code: Annotated[str, "N403"] = ""
    country: Annotated[str, "N404"] = ""
    subdivision: Annotated[str, "N407"] = ""
    birth_date: Annotated[date | None, "DMG02"] = None
    gender: Annotated[str, "DMG03"] = ""
    provider_role: Annotated[str, "PRV01"] = ""
    taxonomy_type: Annotated[str, "PRV02"] = ""
    taxonomy: Annotated[str, "PRV03"] = ""
    is_subscriber: Annotated[str, "INS01"] = ""
    relationship: Annotated[str, "INS02"] = ""
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    contacts: Annotated[tuple[Contact, ...], "PER"] = ()
    rejections: Annotated[tuple[Rejection, ...], "AAA"] = ()
    codes: Annotated[tuple[Code, ...], "HI"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    details: Annotated[tuple[Segment, ...], "N2 MPI"] = ()


class Service(Loop, frozen=True, kw_only=True):
    """A professional (SV1), institutional (SV2) or dental (SV3) service."""

    ORDER = "SV1 SV2 SV3 TOO"
    form: str = ""
    """SV1, SV2 or SV3. If it is empty, the writer chooses by the kind of transaction."""
    revenue_code: Annotated[str, "SV201"] = ""
    code_type: Annotated[str, "SV101.1 SV202.1 SV301.1"] = ""
    """HC for CPT and HCPCS, or AD for CDT."""
    code: Annotated[str, "SV101.2 SV202.2 SV301.2"] = ""
    modifiers: Annotated[tuple[str, ...], "SV101.3-6 SV202.3-6 SV301.3-6"] = ()
    description: Annotated[str, "SV101.7 SV202.7 SV301.7"] = ""
    charge: Annotated[Decimal | None, "SV102 SV203 SV302"] = None
    unit: Annotated[str, "SV103 SV204"] = ""
    units: Annotated[Decimal | None, "SV104 SV205 SV306"] = None
    """A dental service without a count is one service."""
    place: Annotated[str, "SV105 SV303"] = ""
    diagnosis_pointers: Annotated[tuple[str, ...], "SV107.1-4 SV311.1-4"] = ()
    emergency: Annotated[str, "SV109"] = ""
    early_screening: Annotated[str, "SV111"] = ""
    family_planning: Annotated[str, "SV112"] = ""
    copayment_status: Annotated[str, "SV115"] = ""
    non_covered: Annotated[Decimal | None, "SV207"] = None
    oral_cavity: Annotated[tuple[str, ...], "SV304.1-5"] = ()
    prosthesis: Annotated[str, "SV305"] = ""
    teeth: Annotated[tuple[Tooth, ...], "TOO"] = ()


def find[Qualified: (Reference, Period, Amount, Quantity, Code)](
    items: Iterable[Qualified], *qualifiers: str
) -> Qualified | None:
    """Return the first reference, period, amount, quantity or code that has one of the qualifiers."""
    return next((item for item in items if item.qualifier in qualifiers), None)


def reference(references: Iterable[Reference], qualifier: str) -> str:
    """Return the value of the reference with a qualifier, or an empty string."""
    return next(
        (
            listed_reference.value
            for listed_reference in references
            if listed_reference.qualifier == qualifier
        ),
        "",
    )


def party[Named: Name](parties: Iterable[Named], *roles: str) -> Named | None:
    """Return the first party that has one of the roles."""
    return next((listed_party for listed_party in parties if listed_party.role in roles), None)
