"""The values that the claims store holds. This module imports no database library."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from consilium.applications.claims.model.cards import Card, ProviderView
from consilium.applications.claims.model.outbox import Unfinished
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, SignedReply

BOOK_FILE: Final = "claims.sqlite"
"""The store's path in a node's folder, where an earlier release kept a file."""
NAMED_MAX: Final = 64
"""The maximum number of results from a look-up by name."""
Side = Literal["payer", "provider"]


class KnownCover(NamedTuple):
    """The latest known version of a coverage. `card` is set only if this institution is the payer."""

    card: Card | None
    view: ProviderView
    version: int
    text: CoverText


class KnownClaim(NamedTuple):
    """A claim as a payer or provider stores it. `number` is its index among the provider's claims on the coverage.

    `look` is the member card's provider code. It gives access to the coverage, so `repr` omits it.
    """

    id: bytes
    look: bytes
    provider: bytes
    payer: bytes
    number: int
    text: BillText
    reply: SignedReply | None

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id.hex()})"


class PendingEntry(NamedTuple):
    """An outbox entry whose outcome is unknown, with the id of its coverage, claim or payment."""

    object_id: bytes
    entry: Unfinished


class KnownPayment(NamedTuple):
    """A stored payment, for payer or provider. `claims` has the claim id for each remittance line, in order."""

    id: bytes
    payer: bytes
    provider: bytes
    text: PaymentText
    claims: tuple[bytes, ...]


class ImportedHistory(NamedTuple):
    """A patient's history that was imported from a previous payer, and the time at which that payer exported it."""

    look: bytes
    payer: bytes
    made_ms: int
    bundle: bytes

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


class QueuedClaim(NamedTuple):
    """An accepted X12 claim that is not on the ledger.

    Attributes:
        control: The control number that the 277CA gave it, which is derived from its content.
        look: The provider code of its coverage.
        number: The provider's own number for it (CLM01).
        patient: The patient's name.
        action: Whether it is a new claim, an interim bill that may share its number, a replacement or a void.
        earlier: The control number of that earlier claim, if the claim gives one.
        document: The claim as a FHIR Claim.
        error: The code and detail of the error with which it was rejected, or None if it is still waiting.
    """

    control: str
    look: bytes
    number: str
    patient: str
    action: Literal["interim", "new", "replace", "void"]
    earlier: str
    document: bytes
    error: tuple[str, str] | None = None

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.control})"


class QueueCounts(NamedTuple):
    """The numbers of queued claims that are waiting, and that were rejected after they had been acknowledged."""

    waiting: int
    rejected: int
