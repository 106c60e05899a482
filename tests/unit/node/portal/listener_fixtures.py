"""North's portal listener on a ledger in memory. West wrote a sensitive record about Petra, and North a general one."""

from unittest.mock import AsyncMock

import msgspec

from consilium.appkit.policy.access import UNLIMITED
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import Cursor, from_json_value
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.portal import access
from consilium.node.portal.listener import Host, portal_methods
from consilium.node.portal.lookups import LookupLog
from consilium.node.rpc.dispatch import Caller, Context
from consilium.runtime.clock import NodeClock
from consilium.testkit import contracts as kit
from consilium.testkit.contracts import NORTH, PETRA, WEST, ContractHarness

GENERAL, SENSITIVE = kit.compartment_of(PETRA), kit.compartment_of(PETRA, 1)


class LedgerWithHistory(ContractHarness):
    history = ()

    def _apply(self, outcome):
        super()._apply(outcome)
        self.history = (*self.history, *self.events)


class Listener:
    def __init__(self):
        self.world = world = LedgerWithHistory().populate()
        self.api = AsyncMock(genesis=world, events=self._events, state=self._state)
        self.api.staff_access.return_value = UNLIMITED
        self.subscriber = AsyncMock()
        self.logged, self.graph, self.database_error = [], AccountGraph(), None
        host = Host(NORTH.id, lambda: world.state, self._graph_of, LookupLog(self._save))
        self.methods = portal_methods(NodeClock(lambda: world.time_ms), host)
        self.pages = []
        west = identity.require(world.state, WEST.id)
        author = msgspec.structs.replace(west, roles=sorted([*west.roles, "author"]))
        world.state.apply([(identity.IDENTITIES.key(WEST.id), codec.encode(author))])
        self.write(WEST, "addiction", SENSITIVE)
        self.write(NORTH, "pressure", GENERAL)

    def _graph_of(self, account):
        if self.database_error:
            raise self.database_error
        return self.graph

    def _save(self, reads):
        if self.database_error:
            raise self.database_error
        self.logged += reads

    def write(self, author, label, compartment):
        body = kit.anchoring(label, PETRA, bundle=label)
        self.world.ok(author, msgspec.structs.replace(body, compartment=compartment))

    @property
    def rows(self):
        return [EventAt(Cursor(height, 0), event) for height, event in enumerate(self.world.history, 1)]

    async def _state(self, key):
        return self.world.state.get(key), 1

    async def _events(self, after, limit, kinds, subject):
        rows = [row for row in self.rows if row.cursor > after and subject in (None, *row.event.subjects)]
        self.pages.append([row for row in rows if kinds is None or row.event.kind in kinds][:limit])
        return self.pages[-1]

    async def call(self, caller, name, **params):
        world, methods = self.world, self.methods
        if caller is not None:
            signature = caller.key.sign(access.token_digest(world.chain_id, caller.key.public, world.time_ms))
            params["token"] = f"{caller.key.public.hex()}.{world.time_ms}.{signature.hex()}"
        context = Context(self.api, Caller(False, self.subscriber), methods)
        return await methods[name].handler(context, from_json_value(params, methods[name].params))

    async def allows(self, caller, name, **params):
        try:
            await self.call(caller, name, **params)
        except Refused as refusal:
            if refusal.code != "portal.unauthorised":
                raise
            return False
        return True

    async def events(self, caller, subject, **params):
        page = await self.call(caller, "events.list", subject=subject.id.hex(), **params)
        return [row.event for row in page.events]


def named_in(events):
    return {bytes(subject) for event in events for subject in event.subjects}
