"""Requests for prior authorisation, and their responses (278)."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated

from consilium.applications.claims.formats.x12.model.base import Level, Loop, Segment
from consilium.applications.claims.formats.x12.model.segments import (
    Code,
    Header,
    Message,
    Party,
    Period,
    Reference,
    Rejection,
    Service,
    Trace,
)


class Request(Loop, frozen=True, kw_only=True):
    """What is to be reviewed (UM)."""

    ORDER = "UM"
    category: Annotated[str, "UM01"]
    """AR admission, HS health services, SC specialty care or IN a reservation."""
    certification: Annotated[str, "UM02"] = ""
    """I initial, 3 cancellation, 4 extension, R renewal or S revision."""
    service: Annotated[str, "UM03"] = ""
    facility: Annotated[str, "UM04.1"] = ""
    facility_type: Annotated[str, "UM04.2"] = ""
    related_causes: Annotated[tuple[str, ...], "UM05.1-5"] = ()
    urgency: Annotated[str, "UM06"] = ""
    """03 emergency, U urgent or E elective."""
    condition: Annotated[str, "UM07"] = ""
    prognosis: Annotated[str, "UM08"] = ""
    release: Annotated[str, "UM09"] = ""
    delay_reason: Annotated[str, "UM10"] = ""


class Decision(Loop, frozen=True, kw_only=True):
    """The reviewer's decision (HCR)."""

    ORDER = "HCR"
    action: Annotated[str, "HCR01"]
    """A1 certified, A2 partly certified, A3 denied, A4 pended, A6 modified, C cancelled or NA not required."""
    number: Annotated[str, "HCR02"] = ""
    reasons: Annotated[tuple[str, ...], "HCR03^"] = ()
    second_opinion: Annotated[str, "HCR04"] = ""


class Delivery(Loop, frozen=True, kw_only=True):
    """How much care is requested or approved (HSD), such as 3 visits (VS) or 7 days (DY)."""

    ORDER = "HSD"
    quantity_type: Annotated[str, "HSD01"] = ""
    quantity: Annotated[Decimal | None, "HSD02"] = None
    pattern: Annotated[tuple[str, ...], "HSD03-08"] = ()


class ReviewLevel(Level, frozen=True, kw_only=True):
    """A payer (20), a requester (21), a subscriber (22), a dependent (23), an event (EV) or a service (SS)."""

    ORDER = "HL TRN AAA UM HCR REF DTP HI SV1 SV2 SV3 HSD CRC CL1 CR1 CR2 CR5 CR6 PWK MSG NM1"
    traces: Annotated[tuple[Trace, ...], "TRN"] = ()
    rejections: Annotated[tuple[Rejection, ...], "AAA"] = ()
    request: Annotated[Request | None, "UM"] = None
    decision: Annotated[Decision | None, "HCR"] = None
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    codes: Annotated[tuple[Code, ...], "HI"] = ()
    service: Annotated[Service | None, "SV1 SV2 SV3"] = None
    delivery: Annotated[Delivery | None, "HSD"] = None
    messages: Annotated[tuple[Message, ...], "MSG"] = ()
    parties: Annotated[tuple[Party, ...], "NM1"] = ()
    details: Annotated[tuple[Segment, ...], "CRC CL1 CR1 CR2 CR5 CR6 PWK"] = ()


class Review(Loop, frozen=True, kw_only=True):
    """The content of a 278."""

    ORDER = "ST BHT HL"
    DERIVED = ("direction",)
    header: Annotated[Header, "BHT"]
    levels: Annotated[tuple[ReviewLevel, ...], "HL"]

    @property
    def direction(self) -> str:
        """Either `request` or `response`."""
        return "response" if self.header and self.header.purpose == "11" else "request"
