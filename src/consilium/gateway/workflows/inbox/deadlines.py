"""Open the items that have become due, and pass on those that their clinician has not acknowledged or cannot see to."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Final

import sqlalchemy as sa
from msgspec.structs import replace

from consilium.database import Database, DatabaseTransaction, inbox
from consilium.database.inbox import ALL_CLINICIANS, ITEMS, Item
from consilium.database.jobs import ItemId
from consilium.gateway.shared.state.listed_work import ListedWork
from consilium.gateway.workflows.inbox import receipts
from consilium.gateway.workflows.inbox.roster import Roster
from consilium.runtime.jobs import Periodic, despite_failures

BATCH_ITEMS: Final = 200
DEADLINES_INTERVAL_S: Final = 5.0
ORDERER_ESCALATIONS: Final = 3
"""The writer of a critical result waits while the orderer's clinician, team and other clinicians each have a turn."""


class Deadlines:
    """The periodic work on stored items. Several gateways may do it concurrently.

    Args:
        escalation_ms: How long a critical item may stay unacknowledged before more people get it.
    """

    def __init__(
        self, database: Database, roster: Roster, clock_ms: Callable[[], int], escalation_ms: int
    ) -> None:
        self._database = database
        self._roster = roster
        self._clock_ms = clock_ms
        self._escalation_ms = escalation_ms
        due_items = ListedWork[Item](
            name="inbox.deadlines",
            database=database,
            clock_ms=clock_ms,
            select=self._due,
            handle=lambda item: database.run(self._advance, item),
            identify=lambda item: ItemId(item.patient + item.name.encode(), item.patient),
        )
        self.job = Periodic(due_items.name, DEADLINES_INTERVAL_S, due_items.run)
        """Handles every item whose time has come."""

    def _due(self, transaction: DatabaseTransaction, limit: int) -> list[Item]:
        now_ms = self._clock_ms()
        # The row of an open item has the time from which its escalation counts.
        is_due = sa.or_(ITEMS.c.state != "open", ITEMS.c.due_ms <= now_ms - self._escalation_ms)
        return inbox.select(transaction, ITEMS.c.due_ms <= now_ms, is_due, limit=limit)

    def _advance(self, item: Item) -> None:
        now_ms = self._clock_ms()
        with self._database.write() as transaction:
            if inbox.find(transaction, item.patient, item.name) != item:
                return
            is_stored = item.state == "waiting" and receipts.take(transaction, receipts.STORED, item)
            is_seen = item.state == "waiting" and receipts.take(transaction, receipts.ACKNOWLEDGED, item)
            if item.state == "done" or is_seen:
                item = replace(item, parts=())
            elif is_stored:
                item = replace(item, due_ms=now_ms + ORDERER_ESCALATIONS * self._escalation_ms)
            elif item.state == "waiting":
                item = replace(item, state="open", due_ms=None, changed_ms=now_ms)
            elif item.clinician and not item.is_with_team:
                item = replace(item, is_with_team=True, changed_ms=now_ms)
            else:
                item = replace(item, team=ALL_CLINICIANS, is_escalated=True)
            inbox.save(transaction, item)

    async def pass_on(self) -> None:
        """Give the open items of those who are absent or have left to their teams, and an empty team's to all."""
        staff_ids, teams, absent_ids = await self._database.query(self._roster.load)
        present_ids = staff_ids - absent_ids
        people_by_key, team_ids = await self._database.query(self._owners, present_ids)

        async def pass_to_team(key: bytes, person: bytes | None) -> None:
            if person is None or await self._roster.clinician(person) is None:
                await self._change_all(
                    (ITEMS.c.clinician == key) & ITEMS.c.team.is_(None),
                    lambda item: replace(item, is_with_team=True),
                )
                team_ids.update((await self._database.query(self._owners, set()))[1])

        async def pass_to_all(team_id: str) -> None:
            for member in present_ids.intersection(teams[team_id].members if team_id in teams else ()):
                if await self._roster.clinician(member) is not None:
                    return
            await self._change_all(ITEMS.c.team == team_id, lambda item: replace(item, team=ALL_CLINICIANS))

        def steps() -> Iterator[Callable[[], Awaitable[None]]]:
            yield from (partial(pass_to_team, *owner) for owner in people_by_key.items())
            yield from (partial(pass_to_all, team_id) for team_id in team_ids - {ALL_CLINICIANS})

        await despite_failures(steps())

    def _owners(self, present_ids: set[bytes]) -> tuple[dict[bytes, bytes | None], set[str]]:
        """Return the clinicians with open items, each with their id if they are present, and the teams with any."""
        with self._database.read() as transaction:
            people_by_key = {inbox.clinician_key(transaction, person): person for person in present_ids}
            keys = inbox.open_values(transaction, ITEMS.c.clinician)
            return {key: people_by_key.get(key) for key in keys}, inbox.open_values(transaction, ITEMS.c.team)

    async def _change_all(self, condition: sa.ColumnElement[bool], change: Callable[[Item], Item]) -> None:
        """Change the open items that meet a condition, which they must not meet afterwards."""

        def matching(limit: int) -> list[Item]:
            with self._database.read() as transaction:
                return inbox.select(transaction, ITEMS.c.state == "open", condition, limit=limit)

        def change_some() -> None:
            with self._database.write() as transaction:
                for item in matching(BATCH_ITEMS):
                    inbox.save(transaction, change(item))

        while await self._database.query(matching, 1):
            await self._database.run(change_some)
