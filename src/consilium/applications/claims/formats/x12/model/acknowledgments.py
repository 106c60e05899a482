"""Implementation acknowledgments (999) and interchange acknowledgments (TA1)."""

from __future__ import annotations

from typing import Annotated

from consilium.applications.claims.formats.x12.model.base import Loop, Segment


class ElementError(Loop, frozen=True, kw_only=True):
    """An error in an element (IK4)."""

    ORDER = "IK4 CTX"
    element: Annotated[int, "IK401.1"]
    component: Annotated[int | None, "IK401.2"] = None
    repetition: Annotated[int | None, "IK401.3"] = None
    data_element: Annotated[str, "IK402"] = ""
    code: Annotated[str, "IK403"]
    value: Annotated[str, "IK404"] = ""
    details: Annotated[tuple[Segment, ...], "CTX"] = ()


class SegmentError(Loop, frozen=True, kw_only=True):
    """An error in a segment (IK3)."""

    ORDER = "IK3 CTX IK4"
    segment: Annotated[str, "IK301"]
    position: Annotated[int, "IK302"]
    loop: Annotated[str, "IK303"] = ""
    code: Annotated[str, "IK304"] = ""
    elements: Annotated[tuple[ElementError, ...], "IK4"] = ()
    details: Annotated[tuple[Segment, ...], "CTX"] = ()


class TransactionResult(Loop, frozen=True, kw_only=True):
    """The verdict on one transaction (AK2 to IK5)."""

    ORDER = "AK2 IK3 IK5"
    type: Annotated[str, "AK201"]
    control: Annotated[str, "AK202"]
    version: Annotated[str, "AK203"] = ""
    errors: Annotated[tuple[SegmentError, ...], "IK3"] = ()
    verdict: Annotated[str, "IK501"]
    """A accepted, E accepted with errors, or R rejected."""
    codes: Annotated[tuple[str, ...], "IK502-06"] = ()


class Acknowledgment(Loop, frozen=True, kw_only=True):
    """The content of a 999: the verdict on one functional group."""

    ORDER = "ST AK1 AK2 AK9"
    function: Annotated[str, "AK101"]
    control: Annotated[str, "AK102"]
    version: Annotated[str, "AK103"] = ""
    results: Annotated[tuple[TransactionResult, ...], "AK2"] = ()
    verdict: Annotated[str, "AK901"]
    """A accepted, E accepted with errors, P partly accepted, or R rejected."""
    included: Annotated[int, "AK902"]
    received: Annotated[int, "AK903"]
    accepted: Annotated[int, "AK904"]
    codes: Annotated[tuple[str, ...], "AK905-09"] = ()


class InterchangeResult(Loop, frozen=True, kw_only=True):
    """The verdict on an interchange's envelope (TA1)."""

    ORDER = "TA1"
    control: Annotated[str, "TA101"]
    date: Annotated[str, "TA102"]
    time: Annotated[str, "TA103"]
    verdict: Annotated[str, "TA104"]
    code: Annotated[str, "TA105"]
