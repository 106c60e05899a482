"""Eligibility inquiries (270) and responses (271)."""

from __future__ import annotations

from decimal import Decimal
from typing import Annotated, ClassVar

from consilium.applications.claims.formats.x12.model.base import Level, Loop, Segment
from consilium.applications.claims.formats.x12.model.segments import (
    Amount,
    Header,
    Message,
    Party,
    Period,
    Reference,
    Rejection,
    Trace,
)


class Inquiry(Loop, frozen=True, kw_only=True):
    """A question about types of service or a procedure (EQ). Service type 30 is the plan as a whole."""

    ORDER = "EQ AMT III REF DTP"
    services: Annotated[tuple[str, ...], "EQ01^"] = ()
    procedure: Annotated[tuple[str, ...], "EQ02.1-8"] = ()
    coverage_level: Annotated[str, "EQ03"] = ""
    diagnosis_pointers: Annotated[tuple[str, ...], "EQ05.1-4"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    details: Annotated[tuple[Segment, ...], "III"] = ()


class Benefit(Loop, frozen=True, kw_only=True):
    """A statement about coverage (EB)."""

    ORDER = "EB HSD REF DTP AAA MSG III LS NM1 LE"
    FIXED: ClassVar = {"LS01": "2120", "LE01": "2120"}
    code: Annotated[str, "EB01"]
    """1 active, 6 inactive, A coinsurance, B copayment, C deductible, G out-of-pocket limit or I not covered."""
    coverage_level: Annotated[str, "EB02"] = ""
    services: Annotated[tuple[str, ...], "EB03^"] = ()
    insurance_type: Annotated[str, "EB04"] = ""
    plan: Annotated[str, "EB05"] = ""
    period: Annotated[str, "EB06"] = ""
    """23 calendar year, 27 visit or 29 remaining."""
    amount: Annotated[Decimal | None, "EB07"] = None
    share: Annotated[Decimal | None, "EB08"] = None
    """The patient's share, from 0 to 1."""
    quantity_type: Annotated[str, "EB09"] = ""
    quantity: Annotated[Decimal | None, "EB10"] = None
    needs_authorisation: Annotated[str, "EB11"] = ""
    in_network: Annotated[str, "EB12"] = ""
    procedure: Annotated[tuple[str, ...], "EB13.1-8"] = ()
    diagnosis_pointers: Annotated[tuple[str, ...], "EB14.1-4"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    rejections: Annotated[tuple[Rejection, ...], "AAA"] = ()
    messages: Annotated[tuple[Message, ...], "MSG"] = ()
    parties: Annotated[tuple[Party, ...], "NM1"] = ()
    details: Annotated[tuple[Segment, ...], "HSD III"] = ()


class EligibilityLevel(Level, frozen=True, kw_only=True):
    """A payer (20), a provider (21), a subscriber (22) or a dependent (23).

    The date of service (291) and the rejections that concern a person are in `party`.
    """

    ORDER = "HL TRN AAA NM1 EQ EB"
    traces: Annotated[tuple[Trace, ...], "TRN"] = ()
    rejections: Annotated[tuple[Rejection, ...], "AAA"] = ()
    party: Annotated[Party, "NM1"]
    inquiries: Annotated[tuple[Inquiry, ...], "EQ"] = ()
    benefits: Annotated[tuple[Benefit, ...], "EB"] = ()


class Eligibility(Loop, frozen=True, kw_only=True):
    """The content of a 270 or a 271."""

    ORDER = "ST BHT HL"
    header: Annotated[Header, "BHT"]
    levels: Annotated[tuple[EligibilityLevel, ...], "HL"]
