"""A prescription that another system has drafted. It has no effect until the prescriber's own key signs it."""

from __future__ import annotations

from typing import Literal

import msgspec

from consilium.applications.prescription.model.document import Text


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A stored draft, which afterwards links its Task to the issued prescription.

    Attributes:
        id: The id of its Task.
        code: The slip's code. A day after the signature, the code of its read-only view replaces it.
        text: The prescription without the prescriber's key and signature.
        patient: The patient's account, if the institution knows it.
        is_for_chart: Whether the patient has agreed to an entry in their chart.
        message: The id of the thread with the refill request that the signed prescription answers.
        siblings: The public keys of the slips that were drafted from the same document.
        until_ms: The time at which the draft expires or, once it is issued, at which it is reduced or deleted.
    """

    id: str
    code: str
    text: Text
    state: Literal["draft", "issued", "cancelled"] = "draft"
    patient: bytes | None = None
    is_for_chart: bool = False
    message: str | None = None
    siblings: tuple[bytes, ...] = ()
    until_ms: int
