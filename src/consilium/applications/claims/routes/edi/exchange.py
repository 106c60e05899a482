"""The context in which X12 is read and answered."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import NOT_PERMITTED
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.workflows.members import Member, current_cards
from consilium.ledger.api import Refused


@dataclass(frozen=True, slots=True)
class Exchange:
    """One request's access to the workflows.

    Attributes:
        visible: Returns those of the given patients whom the caller may see.
        disclosed: The patients whose stored data the response contains.
        directory: The payers' ids, against which a claim's addressee is checked.
    """

    service: ClaimsService
    visible: Callable[[Collection[bytes]], Awaitable[set[bytes]]]
    disclosed: set[bytes]
    directory: Directory | None = None

    @property
    def office(self) -> ClaimsContext:
        """The institution's workflows and store."""
        return self.service.office

    async def cards(self, members: Sequence[Member]) -> dict[Member, list[KnownCover] | Refused]:
        """Return each member's registered cards, or why the caller cannot use any."""
        found = await current_cards(self.office.billing, members)
        usable = {member: cards for member, cards in found.items() if not isinstance(cards, Refused)}
        shown = await self.visible({cards[0].text.person for cards in usable.values()})
        for member, cards in usable.items():
            if cards[0].text.person not in shown:
                found[member] = NOT_PERMITTED("the patient is erased, or has denied you access")
        return found

    async def stamp(self, subject: bytes, count: int = 1) -> tuple[int, datetime]:
        """Return the first of `count` control numbers, and a local time. A repeated subject gets the same ones."""
        now_ms = self.office.session.clock_ms
        control, time_ms = await self.office.book.change(
            lambda tables: tables.queue.stamp(subject, now_ms, count)
        )
        return control, datetime.fromtimestamp(time_ms / 1000, UTC).astimezone()
