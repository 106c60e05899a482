"""What happened to packs, cases and lots, whichever form of EPCIS told it: a type for each thing to decide.

What a document calls it, and what it is here (`kinds.py` decides, from action, business step and disposition):

    Commissioning     packs exist from here on, under the numbers that their maker gave them
    Packing           something went into a case; whatever happens to the case happens to it
    Unpacking         something came out of a case, or all of it
    Shipping          its holder sends it to somebody, or back
    VoidShipping      what was sent did not leave after all
    Receiving         its receiver takes it over
    Dispensing        a patient got it
    Decommissioning   its number is taken out: the pack is out of trade
    Destroying        it exists no more
    Transformation    it was used up, and something else was made of it
    Recall            its maker calls back a lot, or takes that back
    Hold              it may not be given to anybody, for a reason such as `stolen`, or may be again
    ErrorDeclaration  an event that was sent before did not happen like that
    Observation       somebody saw it: nothing changes

Parties and places are GLNs of 13 digits, whether a document calls them PGLN or SGLN: some partners name a firm by its
warehouse.
"""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Literal, TypeAlias

import msgspec

from consilium.applications.supply.model.gs1_keys import Key


class Amount(msgspec.Struct, frozen=True):
    """So much of a lot or a product, where packs are not told apart."""

    of: Key
    """A lot or a product; a kind of crate is neither."""
    count: int | None = None
    """Packs; None is all that there is."""


class Measured(msgspec.Struct, frozen=True):
    """So much of a lot or a product, in a unit of UN/CEFACT such as `KGM`: no number of packs."""

    of: Key
    quantity: Decimal
    unit: str


class Common(msgspec.Struct, frozen=True, kw_only=True):
    """What every event says."""

    number: int
    """Its place in the document, from 0."""
    id: str
    """As its sender named it; without a name, the hash."""
    hash: str
    """The event hash of CBV 2.0: the same for one event, however it is written."""
    time_ms: int
    """When it happened, in milliseconds since 1970."""
    place: str = ""
    """The GLN of where it happened, which tells who did it."""
    items: tuple[Key, ...] = ()
    """Packs, cases and whatever else has a number of its own."""
    amounts: tuple[Amount, ...] = ()
    """What is counted."""
    measured: tuple[Measured, ...] = ()
    """What is weighed or poured."""
    step: str = ""
    """The business step, in CBV's bare word or a firm's URI."""
    disposition: str = ""
    """The state afterwards, likewise."""


class Commissioning(Common, frozen=True, kw_only=True):
    """See the module."""

    lot: str = ""
    last_day: date | None = None
    by_count: bool = False
    """Whether packs with serial numbers are counted until they are sold. No document says so: their maker does."""


class Packing(Common, frozen=True, kw_only=True):
    """`items` and `amounts` went into `case`."""

    case: Key


class Unpacking(Common, frozen=True, kw_only=True):
    """`items` and `amounts` came out of `case`; without any, everything did."""

    case: Key


class Shipping(Common, frozen=True, kw_only=True):
    """`sender` and `receiver` are GLNs, or nothing where the document does not say."""

    sender: str = ""
    receiver: str = ""
    is_return: bool = False


class VoidShipping(Common, frozen=True, kw_only=True):
    """See the module."""


class Receiving(Common, frozen=True, kw_only=True):
    """`sender` is a GLN, or nothing where the document does not say."""

    sender: str = ""
    is_return: bool = False


class Dispensing(Common, frozen=True, kw_only=True):
    """See the module."""

    is_part: bool = False
    """Whether some of each pack stays."""


class Decommissioning(Common, frozen=True, kw_only=True):
    """See the module."""


class Destroying(Common, frozen=True, kw_only=True):
    """See the module."""


class Transformation(Common, frozen=True, kw_only=True):
    """`items` and `amounts` were used up."""

    made: tuple[Key, ...] = ()
    made_amounts: tuple[Amount, ...] = ()
    made_measured: tuple[Measured, ...] = ()
    lot: str = ""
    last_day: date | None = None


class Recall(Common, frozen=True, kw_only=True):
    """See the module."""

    is_lifted: bool = False


class Hold(Common, frozen=True, kw_only=True):
    """`reason` is a disposition of CBV, such as `stolen`."""

    reason: str
    is_lifted: bool = False


class Correction(Common, frozen=True, kw_only=True):
    """Packs that were never made, or never sold, as somebody says who has them in hand. Documents declare the event
    wrong that said so."""

    of: Literal["making", "selling"]


class Observation(Common, frozen=True, kw_only=True):
    """See the module."""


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
    """`event` is told again as it was sent before, with the same id and hash, and did not happen like that."""

    event: Event
    declared_ms: int
    reason: str = ""
    """`did_not_occur` or `incorrect_data`, or what else was written."""
    instead: tuple[str, ...] = ()
    """The ids of the events that hold in its place."""

    @property
    def number(self) -> int:
        """Its place in the document, from 0."""
        return self.event.number
