"""Claim status requests (276), their responses (277) and claim acknowledgments (277CA)."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Annotated, ClassVar

from consilium.applications.claims.formats.x12.model.base import Level, Loop, Segment
from consilium.applications.claims.formats.x12.model.segments import (
    Amount,
    Header,
    Party,
    Period,
    Quantity,
    Reference,
    Trace,
)


class Status(Loop, frozen=True, kw_only=True):
    """The status of a claim, a line or a batch (STC)."""

    ORDER = "STC"
    DERIVED = ("full_code",)
    category: Annotated[str, "STC01.1"]
    code: Annotated[str, "STC01.2"]
    entity: Annotated[str, "STC01.3"] = ""
    code_list: Annotated[str, "STC01.4"] = ""
    day: Annotated[date | None, "STC02"] = None
    action: Annotated[str, "STC03"] = ""
    """In a 277CA, WQ accepts and U rejects."""
    charge: Annotated[Decimal | None, "STC04"] = None
    paid: Annotated[Decimal | None, "STC05"] = None
    adjudicated_on: Annotated[date | None, "STC06"] = None
    method: Annotated[str, "STC07"] = ""
    paid_on: Annotated[date | None, "STC08"] = None
    payment_number: Annotated[str, "STC09"] = ""
    second: Annotated[tuple[str, ...], "STC10.1-4"] = ()
    third: Annotated[tuple[str, ...], "STC11.1-4"] = ()
    message: Annotated[str, "STC12"] = ""

    @property
    def full_code(self) -> str:
        """The category, the code and the entity in their usual notation, such as `A7:562:85`."""
        return ":".join((self.category, self.code, self.entity, self.code_list)).rstrip(":")


class LineStatus(Loop, frozen=True, kw_only=True):
    """A service line whose status is requested or reported (SVC)."""

    ORDER = "SVC STC REF DTP"
    code_type: Annotated[str, "SVC01.1"] = "HC"
    code: Annotated[str, "SVC01.2"]
    modifiers: Annotated[tuple[str, ...], "SVC01.3-6"] = ()
    charge: Annotated[Decimal, "SVC02"]
    paid: Annotated[Decimal | None, "SVC03"] = None
    revenue_code: Annotated[str, "SVC04"] = ""
    units: Annotated[Decimal | None, "SVC07"] = None
    statuses: Annotated[tuple[Status, ...], "STC"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()


class Tracking(Trace, frozen=True, kw_only=True):
    """A claim or a batch whose status is requested or reported (a TRN loop).

    Reference 1K is the payer's claim number, and EJ is the provider's. Amount T3 is the charge.
    """

    ORDER = "TRN STC REF QTY AMT DTP PWK SVC"
    statuses: Annotated[tuple[Status, ...], "STC"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    quantities: Annotated[tuple[Quantity, ...], "QTY"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    lines: Annotated[tuple[LineStatus, ...], "SVC"] = ()
    details: Annotated[tuple[Segment, ...], "PWK"] = ()


class StatusLevel(Level, frozen=True, kw_only=True):
    """A payer (20), a submitter (21), a provider (19), a subscriber (22), a dependent (23) or a patient (PT)."""

    ORDER = "HL DMG NM1 TRN"
    FIXED: ClassVar = {"DMG01": "D8"}
    birth_date: Annotated[date | None, "DMG02"] = None
    """Only a 276 has the birth date and the gender."""
    gender: Annotated[str, "DMG03"] = ""
    party: Annotated[Party, "NM1"]
    tracking: Annotated[tuple[Tracking, ...], "TRN"] = ()


class ClaimStatus(Loop, frozen=True, kw_only=True):
    """The content of a 276, a 277 or a 277CA."""

    ORDER = "ST BHT HL"
    header: Annotated[Header, "BHT"]
    levels: Annotated[tuple[StatusLevel, ...], "HL"]
