"""The values that the claims store holds. This module imports no database library."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from consilium.applications.claims.client import Unfinished
from consilium.applications.claims.model.cards import Card, ProviderView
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
    """A stored claim, for payer or provider. `number` is its index among the provider's claims on the coverage.

    `look` gives access to the coverage, so `repr` omits it.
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

    thing: bytes
    act: Unfinished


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
