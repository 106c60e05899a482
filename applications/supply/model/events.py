"""Supply chain events for packs, cases and lots, independent of the EPCIS version that reported them.

There is one type for each distinct effect. `event_kinds.py` chooses it from the action, business step and
disposition.

Parties and locations are 13-digit GLNs, whether a document gives them as PGLN or SGLN, because some partners
identify a company by its warehouse.
"""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Literal, TypeAlias

import msgspec

from consilium.applications.supply.model.gs1_keys import Key


class Amount(msgspec.Struct, frozen=True):
    """A quantity of a lot or product whose packs are not identified individually."""

    of: Key
    """The lot or product. It can also be another class of object, such as a type of crate."""
    count: int | None = None
    """The number of packs, or None for all that are available."""


class Measured(msgspec.Struct, frozen=True):
    """A quantity of a lot or product in a UN/CEFACT unit such as `KGM`, as opposed to a number of packs."""

    of: Key
    quantity: Decimal
    unit: str


class Common(msgspec.Struct, frozen=True, kw_only=True):
    """The fields that all events share."""

    number: int
    """The event's zero-based index in its document."""
    id: str
    """The sender's event id, or else the event hash."""
    hash: str
    """The CBV 2.0 event hash, which is the same for every notation of the event."""
    time_ms: int
    """The event time in milliseconds since 1970."""
    place: str = ""
    """The GLN of the event's location, which identifies the acting institution."""
    items: tuple[Key, ...] = ()
    """The packs, cases and other individually identified objects."""
    amounts: tuple[Amount, ...] = ()
    """The quantities that are counted in packs."""
    measured: tuple[Measured, ...] = ()
    """The quantities that are measured by weight or volume."""
    step: str = ""
    """The business step, as a bare CBV term or a custom URI."""
    disposition: str = ""
    """The resulting disposition, as a bare CBV term or a custom URI."""


class Commissioning(Common, frozen=True, kw_only=True):
    """Packs were created with the serial numbers that their manufacturer assigned."""

    lot: str = ""
    last_day: date | None = None
    by_count: bool = False
    """Whether serialised packs are tracked by quantity until sale. The manufacturer chooses this outside of EPCIS."""


class Packing(Common, frozen=True, kw_only=True):
    """`items` and `amounts` were packed into `case`. Later events for the case apply to its contents."""

    case: Key


class Unpacking(Common, frozen=True, kw_only=True):
    """`items` and `amounts` were unpacked from `case`. If both are empty, everything was unpacked."""

    case: Key


class Shipping(Common, frozen=True, kw_only=True):
    """The holder shipped or returned goods. `sender` and `receiver` are GLNs, or empty if they are not stated."""

    sender: str = ""
    receiver: str = ""
    is_return: bool = False


class VoidShipping(Common, frozen=True, kw_only=True):
    """A shipment was cancelled, and the goods did not leave."""


class Receiving(Common, frozen=True, kw_only=True):
    """The receiver accepted shipped goods. `sender` is a GLN, or empty if it is not stated."""

    sender: str = ""
    is_return: bool = False


class Dispensing(Common, frozen=True, kw_only=True):
    """Packs were dispensed or sold to a patient."""

    is_part: bool = False
    """Whether only part of each pack was dispensed."""


class Decommissioning(Common, frozen=True, kw_only=True):
    """Packs were taken out of circulation, and their serial numbers are no longer active."""


class Destroying(Common, frozen=True, kw_only=True):
    """Packs were destroyed."""


class Transformation(Common, frozen=True, kw_only=True):
    """`items` and `amounts` were consumed to make other goods."""

    made: tuple[Key, ...] = ()
    made_amounts: tuple[Amount, ...] = ()
    made_measured: tuple[Measured, ...] = ()
    lot: str = ""
    last_day: date | None = None


class Recall(Common, frozen=True, kw_only=True):
    """The manufacturer recalled a lot, or withdrew the recall (`is_lifted`)."""

    is_lifted: bool = False


class Hold(Common, frozen=True, kw_only=True):
    """Packs were blocked, or unblocked (`is_lifted`). `reason` is a CBV disposition such as `stolen`."""

    reason: str
    is_lifted: bool = False


class Correction(Common, frozen=True, kw_only=True):
    """A manual correction which says that packs were never made or never sold.

    EPCIS uses error declarations for this.
    """

    of: Literal["making", "selling"]


class Observation(Common, frozen=True, kw_only=True):
    """An event that changes nothing, such as a sighting of goods."""


Event: TypeAlias = (
    Commissioning
    | Packing
    | Unpacking
    | Shipping
    | VoidShipping
    | Receiving
    | Dispensing
    | Decommissioning
    | Destroying
    | Transformation
    | Recall
    | Hold
    | Correction
    | Observation
)


class ErrorDeclaration(msgspec.Struct, frozen=True, kw_only=True):
    """A retraction of an earlier event. `event` repeats that event with the same id and hash."""

    event: Event
    declared_ms: int
    reason: str = ""
    """`did_not_occur`, `incorrect_data` or a custom reason."""
    instead: tuple[str, ...] = ()
    """The ids of the corrective events."""

    @property
    def number(self) -> int:
        """The declaration's zero-based index in its document."""
        return self.event.number
