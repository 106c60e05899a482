"""What an institution calls those who work for it: the question, which whoever asks signs, and the answer, which the
institution signs. Node and client share these forms; the chain has no names.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

PRACTITIONERS_MAX: Final = 64
"""That one question is about."""
PATIENTS_MAX: Final = 8
"""For whom one question is asked."""

_ASKED: Final = Tag("consilium/staff-names-question/1")
_SAID: Final = Tag("consilium/staff-names/1")


@dataclass(frozen=True, slots=True)
class Question:
    """Who these practitioners are. `asker` is one of the `patients`, or speaks for them, and signs `digest` with
    `key`."""

    asker: bytes
    key: bytes
    patients: tuple[bytes, ...]
    practitioners: tuple[bytes, ...]
    asked_ms: int
    signature: bytes = b""

    def digest(self, chain_id: bytes, institution: bytes) -> Digest:
        """What whoever asks signs (32 bytes)."""
        said = (self.asker, list(self.patients), list(self.practitioners), self.asked_ms)
        return _ASKED.digest(codec.encode((chain_id, institution, *said)))


class StaffName(NamedTuple):
    """A practitioner, and what the institution calls them."""

    practitioner: bytes
    name: str


@dataclass(frozen=True, slots=True)
class SignedNames:
    """The institution's answer. Whom it does not name to whoever asks is missing. `signature` is over `names_digest`,
    with its `key`."""

    institution: bytes
    names: tuple[StaffName, ...]
    key: bytes
    signature: bytes


def names_digest(question: Digest, names: Sequence[StaffName]) -> Digest:
    """What the institution signs (32 bytes): the names, as the answer to this question."""
    return _SAID.digest(codec.encode((question, [[one.practitioner, one.name] for one in names])))
