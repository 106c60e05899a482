"""One turn of one account: what its steps share, and what they leave for later."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Concatenate

from consilium.client.certified_state import judge_in_rounds
from consilium.client.discovery.calls import Members
from consilium.client.session import Session
from consilium.contracts.people.choices import ChangeSharing
from consilium.database import Database, DatabaseTransaction
from consilium.database.exchange import registrations
from consilium.database.exchange.registrations import Registration
from consilium.database.people import People
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader


@dataclass(slots=True)
class Turn:
    """The work on one account. Methods raise Refused `database.*` or `rpc.*`.

    Attributes:
        registration: The account's registration, as this turn last read or changed it.
        is_part2: Whether the institution is a Part 2 programme.
        names: The members' names by id.
        errors: The failures that concern one other provider. The turn continues, and is repeated later.
        next_ms: When the account needs its next turn, if nothing happens before.
    """

    session: Session
    database: Database
    people: People
    members: Members
    rule: ChangeSharing
    registration: Registration
    is_part2: bool
    names: Mapping[bytes, str]
    errors: list[Refused] = field(default_factory=list)
    next_ms: int | None = None

    @property
    def account(self) -> bytes:
        """The account's id."""
        return self.registration.account

    @property
    def now_ms(self) -> int:
        """The network's time."""
        return self.session.clock_ms

    @property
    def other_providers(self) -> list[bytes]:
        """The other providers that have a validator, and can therefore be asked."""
        own_id = self.session.identity
        return [member for member in self.members.nodes if member in self.rule.providers and member != own_id]

    def name_of(self, member: bytes) -> str:
        """Return a member's name, or else its id."""
        return self.names.get(member) or member.hex()

    def return_at(self, time_ms: int) -> None:
        """Ask for another turn no later than this."""
        self.next_ms = time_ms if self.next_ms is None else min(self.next_ms, time_ms)

    async def judge[T](self, rule: Callable[[StateReader], T]) -> T:
        """Evaluate a function of the ledger's certified state."""
        return await judge_in_rounds(self.session.rpc.states, rule, {})

    async def attempt(self, step: Awaitable[object]) -> None:
        """Await a step whose failure must not keep the later steps from running."""
        try:
            await step
        except Refused as refusal:
            self.errors.append(refusal)

    async def read[**P, T](
        self, work: Callable[Concatenate[DatabaseTransaction, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Call a function in a read transaction."""

        def run() -> T:
            with self.database.read() as transaction:
                return work(transaction, *args, **kwargs)

        return await self.database.query(run)

    async def write[**P, T](
        self, work: Callable[Concatenate[DatabaseTransaction, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Call a function in a write transaction."""

        def run() -> T:
            with self.database.write() as transaction:
                return work(transaction, *args, **kwargs)

        return await self.database.run(run)

    async def change(self, changed: Callable[[Registration], Registration]) -> None:
        """Store a change to the registration. An import may have changed it too, so apply it to the stored one."""
        if (registration := await self.write(registrations.change, self.account, changed)) is None:
            raise Refused("database.erased")
        self.registration = registration
