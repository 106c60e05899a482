"""The exception hierarchy for expected failures.

`Refused` reports an error to a client, with a stable code and a message. `PeerFault` lowers a peer's score and is
never shown to a client. `InvariantBroken` means that this node is inconsistent with itself or the network and must
halt. Any other exception is a bug.

`CATALOGUE` in `ledger.catalogue` holds the cause and remedy of every declared code.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from consilium.ledger.catalogue import CATALOGUE, CatalogueEntry, declare, entry_of

DETAIL_CHARS_MAX: Final = 2_000
_FOREIGN: Final = CatalogueEntry(
    "This program does not know the error code. It comes from an application or version that is not "
    "installed here.",
    "Run `consilium error` with the node's version of the program, or install that version here.",
)
_ID: Final = re.compile(r"[0-9a-f]{32}(?:[0-9a-f]{32})?", re.ASCII)


class ConsiliumError(Exception):
    """Base class of all exceptions that Consilium raises intentionally."""


class Refused(ConsiliumError):
    """An expected error in a request, transaction, operation or input, identified by a code from the catalogue.

    The code is part of receipts and therefore of consensus. The human-readable detail is not.
    """

    def __init__(self, code: str, detail: str = "", entry: CatalogueEntry | None = None) -> None:
        """Pass `entry` for a remote error whose code may be unknown here.

        Without it, an unknown code raises KeyError.
        """
        self.entry: CatalogueEntry = entry_of(code) if entry is None else entry
        self.code: str = code
        self.detail: str = detail[:DETAIL_CHARS_MAX]
        super().__init__(code, self.detail)

    @property
    def words(self) -> str:
        """The message to show a user: the detail, or the catalogue's cause if the detail is empty or only an id."""
        if _ID.fullmatch(self.detail):
            return f"{self.detail}: {self.entry.cause}"
        return self.detail or self.entry.cause

    def __str__(self) -> str:
        return f"{self.code}: {self.detail or self.entry.cause}"


def refused_by_others(code: str, detail: str) -> Refused:
    """Build a Refused for an error from the ledger or a node, even if this program does not know its code."""
    return Refused(code, detail, CATALOGUE.get(code, _FOREIGN))


class PeerFault(ConsiliumError):
    """A peer sent a message that no honest peer would send. `weight` is the penalty to its score."""

    def __init__(self, reason: str, weight: int = 10) -> None:
        self.reason: str = reason
        self.weight: int = weight
        super().__init__(reason, weight)


class InvariantBroken(ConsiliumError):
    """This node's state is inconsistent with itself or with a certified header, so the node must halt."""

    code = "cli.internal"
    """The catalogue code that explains the halt to the operator."""


class Contradicted(InvariantBroken):
    """A quorum certified a different chain or state than this node computed, usually because of a version mismatch."""

    code = "chain.contradicted"


class StoreFailed(InvariantBroken):
    """A store's disk failed or lost data. `code` identifies the kind of failure."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(detail)
        self.code = code


def sole_error(error: BaseException) -> BaseException:
    """Unwrap an exception group that contains exactly one error."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


class Refusal(NamedTuple):
    """An application's error definition: a stable code, its cause and its remedy.

    Call it to create the exception: `raise NOT_READY(detail)`. The detail is not part of consensus.
    """

    code: str
    cause: str
    remedy: str

    def __call__(self, detail: str = "") -> Refused:
        """Return a Refused exception with this code."""
        return Refused(self.code, detail)


def declared(*refusals: Refusal) -> tuple[Refusal, ...]:
    """Register errors that an application's client code raises outside its contract, and return them."""
    for refusal in refusals:
        declare(*refusal)
    return refusals
