"""The tree of expected failures, and the one catalogue of codes behind it.

Three readers need three answers. `Refused` answers the client: a stable code, a sentence. `PeerFault` scores a
peer: it is never shown to a client. `InvariantBroken` means that this node contradicts itself or the network, and
must halt rather than continue. Everything else that is raised is a bug.

`CATALOGUE` in `ledger.catalogue` holds the cause and remedy of every code that has been declared.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from consilium.ledger.catalogue import CATALOGUE, CatalogueEntry, declare, entry_of

DETAIL_CHARS_MAX: Final = 2_000
_FOREIGN: Final = CatalogueEntry(
    "This program does not know the code: it belongs to an application or a version that it does not have.",
    "Ask `consilium error` of the program that the node runs, or install its version here.",
)
_ID: Final = re.compile(r"[0-9a-f]{32}(?:[0-9a-f]{32})?", re.ASCII)


class ConsiliumError(Exception):
    """Root of what Consilium raises on purpose."""


class Refused(ConsiliumError):
    """A request, transaction, operation or input that is refused, with a code from the catalogue.

    The code is agreed on (it is part of receipts); the detail is for people, and never is.
    """

    def __init__(self, code: str, detail: str = "", entry: CatalogueEntry | None = None) -> None:
        """`entry` is for what others say, who may know codes that this program does not. Raises KeyError without it."""
        self.entry: CatalogueEntry = entry_of(code) if entry is None else entry
        self.code: str = code
        self.detail: str = detail[:DETAIL_CHARS_MAX]
        super().__init__(code, self.detail)

    @property
    def words(self) -> str:
        """What to tell a person: the detail; where that is an id alone or nothing, the cause with it."""
        if _ID.fullmatch(self.detail):
            return f"{self.detail}: {self.entry.cause}"
        return self.detail or self.entry.cause

    def __str__(self) -> str:
        return f"{self.code}: {self.detail or self.entry.cause}"


def refused_by_others(code: str, detail: str) -> Refused:
    """A refusal that the ledger or a node decided, whether or not this program has its code."""
    return Refused(code, detail, CATALOGUE.get(code, _FOREIGN))


class PeerFault(ConsiliumError):
    """A peer sent what no honest peer sends. `weight` is how much its score suffers."""

    def __init__(self, reason: str, weight: int = 10) -> None:
        self.reason: str = reason
        self.weight: int = weight
        super().__init__(reason, weight)


class InvariantBroken(ConsiliumError):
    """This node contradicts itself or a certified header: it halts, and says what it saw."""

    code = "cli.internal"
    """What the catalogue tells whoever finds the node halted."""


class Contradicted(InvariantBroken):
    """A quorum certified another chain or state than this node computed: most often by another program's rules."""

    code = "chain.contradicted"


class StoreFailed(InvariantBroken):
    """The disk below a store does not do as it is told, or has lost something: `code` says which of them it is."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(detail)
        self.code = code


def sole_error(error: BaseException) -> BaseException:
    """What a task group wrapped, where that is one error: whoever reports it wants the error, not the group."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


class Refusal(NamedTuple):
    """Why an application says no: a code that never changes its meaning, the cause, and what its reader can do.

    `raise NOT_READY(detail)`; the detail is for people and is not agreed on.
    """

    code: str
    cause: str
    remedy: str

    def __call__(self, detail: str = "") -> Refused:
        """The refusal, to be raised."""
        return Refused(self.code, detail)


def declared(*refusals: Refusal) -> tuple[Refusal, ...]:
    """Those that an application's clients raise beside its contract. The catalogue has their texts from then on."""
    for refusal in refusals:
        declare(*refusal)
    return refusals
