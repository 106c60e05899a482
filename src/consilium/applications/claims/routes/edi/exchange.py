"""The per-request context that the X12 handlers share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from consilium.appkit import Context, sensitivity
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import NOT_PERMITTED
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.service import ClaimsService
from consilium.applications.claims.workflows.members import Member, current_cards
from consilium.ledger.api import Refused


@dataclass(frozen=True, slots=True)
class Exchange:
    """The claims service and the caller's access rights for one X12 request.

    Attributes:
        visible: Returns those of the given patients whom the caller may see.
        disclosed: The patients whose stored data the response contains.
        directory: The payers' ids, against which a claim's addressee is checked.
        context: The request, if its caller's sensitivity categories apply.
    """

    service: ClaimsService
    visible: Callable[[Collection[bytes]], Awaitable[set[bytes]]]
    disclosed: set[bytes]
    directory: Directory | None = None
    context: Context | None = None

    @property
    def office(self) -> ClaimsContext:
        """The institution's workflows and store."""
        return self.service.office

    async def cards(self, members: Sequence[Member]) -> dict[Member, list[KnownCover] | Refused]:
        """Return each member's registered cards, or the error that explains why the caller cannot use any of them."""
        cards_by_member = await current_cards(self.office.billing, members)
        usable_cards = {
            member: cards for member, cards in cards_by_member.items() if not isinstance(cards, Refused)
        }
        visible_patients = await self.visible({cards[0].text.person for cards in usable_cards.values()})
        for member, cards in usable_cards.items():
            if cards[0].text.person not in visible_patients:
                cards_by_member[member] = NOT_PERMITTED("the patient is erased, or has denied you access")
        return cards_by_member

    async def readable[T](
        self, patient: bytes, claims: Sequence[T], categorize: Callable[[T], Collection[int]]
    ) -> Sequence[T]:
        """Return those of a patient's claims that the caller may see."""
        if self.context is None:
            return claims
        return await sensitivity.readable(self.context, claims, lambda _: patient, categorize, "Claim")

    async def stamp(self, subject: bytes, count: int = 1) -> tuple[int, datetime]:
        """Reserve `count` X12 control numbers, and return the first one with a local timestamp.

        `subject` is an idempotency key: a second call with the same value returns the same number and timestamp.
        """
        now_ms = self.office.session.clock_ms
        control_number, time_ms = await self.office.book.change(
            lambda tables: tables.queue.stamp(subject, now_ms, count)
        )
        return control_number, datetime.fromtimestamp(time_ms / 1000, UTC).astimezone()
