"""What a running node answers about finding patients: the part of `node.rpc.api` that is theirs.

Who asks without being of the node's institution signs each question (`client.rpc.patients`). Every method raises
Refused `patients.*`; those that take a question, `identity.*` too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from consilium.client.crypto.release import Partial
from consilium.client.rpc.patients import Agreed
from consilium.node.services.patient_index.directory import Line


class Question(NamedTuple):
    """Who asks, with which key, when by their clock, and what they signed."""

    asker: bytes
    key: bytes
    time_ms: int
    signature: bytes


class FindingDesk(Protocol):
    """See the module."""

    async def key(self) -> list[bytes]:
        """The deals that make the tag key; none where there is no key."""
        ...

    async def install_key(self, deals: Sequence[bytes], replace: bool) -> None:
        """Take a tag key, with this institution's share, if it has one. One with another secret is only taken to
        `replace` the present one: then the directory is emptied. For the node's own institution only."""
        ...

    async def part(self, question: Question, key: bytes, point: bytes) -> Partial:
        """This institution's part of a tag, with the key of that digest."""
        ...

    async def look(self, question: Question, locator: bytes) -> bytes | None:
        """Whom a locator finds, sealed for who knows the tag."""
        ...

    async def register(self, patient: bytes, locator: bytes, sealed: bytes, agreed: Agreed) -> None:
        """Find a patient by a number from now on. For the node's own institution only."""
        ...

    async def forget(self, patient: bytes) -> int:
        """Find a patient by no number any more. For the node's own institution only."""
        ...

    async def seen(self, question: Question) -> tuple[int, list[Line]]:
        """By how many numbers the asker is found here, and who looked for them."""
        ...

    async def withdraw(self, question: Question) -> int:
        """The asker wants to be found here by no number any more."""
        ...

    async def leave_card(self, place: bytes, card: str) -> None:
        """Keep a patient's card for who brings its one-time key."""
        ...

    async def take_card(self, question: Question, place: bytes) -> str | None:
        """Give a card out, once."""
        ...
