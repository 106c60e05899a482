"""Fixtures and sample data that `test_idempotency.py` shares with other test modules."""

from __future__ import annotations

import os

from consilium.appkit import LazyStore
from consilium.appkit.cli import idempotency, idempotency_table
from consilium.appkit.cli.idempotency import IdempotentRunner, Keep
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.contracts import registry
from consilium.contracts.people import teams
from consilium.database import StoreSchema
from consilium.testkit.memory.network import MemoryNetwork

SCHEMA = StoreSchema("clerk")
idempotency_table.declare(SCHEMA)
(COMMANDS,) = SCHEMA.tables


class Storage:
    """Holds the entries in a folder, or in a database if one is given."""

    def __init__(self, folder, database=None):
        self.folder, self.store = folder, database and LazyStore(database, __name__)

    def retyped(self, when_told=lambda act: act()):
        return IdempotentRunner(self.folder, when_told, self.store)

    def entries(self):
        if self.store is None:
            return list(self.folder.iterdir())
        return self.store.transact(lambda transaction: transaction.execute(COMMANDS.select()).all())

    def make_old(self):
        if self.store is None:
            os.utime(*self.entries(), (0, 0))
        else:
            self.store.transact(lambda one: one.execute(COMMANDS.update().values(reported_s=0)), write=True)


class Clerk:
    """Forms a team, each time another one."""

    def __init__(self, care: MemoryNetwork, storage) -> None:
        self.care = care
        self.session: Session = care.north
        self.retyped = storage.retyped()
        self.formed: list[bytes] = []

    async def type(self, typed: str = "form a team", **options: bool) -> idempotency.Once:
        beside = [f"number {len(self.formed)}"]
        return await self.retyped.once(self.session, typed, self._form, beside, **options)

    async def _form(self, keep: Keep) -> Committed:
        team = new_id()
        self.formed.append(team)
        body = teams.FormTeam(team, "role")
        return await self.session.submit([registry.operation("teams.form", body)], certified=True, keep=keep)

    async def standing(self) -> int:
        found = await self.session.states(teams.TEAMS, self.formed)
        return sum(one is not None for one in found)
