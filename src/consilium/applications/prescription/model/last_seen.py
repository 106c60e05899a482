"""The summary of a prescription's last known state, which is saved with its slip."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

State = Literal["cancelled", "claimed", "deleted", "filled", "issued", "on_hold", "over", "replaced"]
CHARS_MAX: Final = 400
Word = Annotated[str, msgspec.Meta(max_length=CHARS_MAX)]


class Seen(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A summary of a prescription's last known state, which outlives its removal from the ledger. Ids are hexadecimal.

    The clinical fields are empty if the encrypted text was unavailable. `given` and `total` are in `unit`.
    """

    state: State
    clinic: Word
    pharmacy: Word | None = None
    """The pharmacy that holds the prescription."""
    gave_last: Word | None = None
    from_ms: int
    until_ms: int
    """The time at which the prescription expires."""
    last_day: Word
    seen_ms: int
    medicine: Word = ""
    request: Word = ""
    """The id of the MedicationRequest."""
    products: tuple[Word, ...] = ()
    patient: Word = ""
    doctor: Word | None = None
    total: Word = ""
    given: Word = ""
    left: Word = ""
    ready: Word = ""
    """The part of the remainder that can be dispensed now."""
    reported: Word = ""
    """The quantity that the holding pharmacy has reported as pending."""
    again_day: Word = ""
    """The date of the next portion if it is not yet due."""
    portion: Word = ""
    """The quantity for each fill."""
    every_days: int = 0
    unit: Word = ""
    born: Word = ""
    """The patient's date of birth."""
    product: str = ""
    """The medication with its strength, form and pack, if that says more than `medicine`."""
    directions: str = ""
    notes: tuple[str, ...] = ()
    """The prescriber's notes, including the reason for issuing a suspected duplicate."""
    substitutes: tuple[Word, ...] = ()
    """The names of the dispensed products, if any of them differs from `medicine`."""
    filled_ms: int = 0
    refill_ms: int = 0
    """The time of the last fill, and the time at which its refill is due. Both are 0 unless the prescription says how
    long a fill lasts.
    """

    @property
    def is_open(self) -> bool:
        """Whether more can still be dispensed."""
        return self.state in ("claimed", "issued", "on_hold")

    @property
    def was_given(self) -> bool:
        """Whether anything has been dispensed. If the text is unavailable, this relies on the ledger's count."""
        return self.given not in ("", "0")
