"""Whom a token stands for, and where."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import PORTAL, Client
from consilium.gateway.protocols.smart.requesters import TokenAskers
from consilium.gateway.protocols.smart.store import ACCESS, Grant, Store
from consilium.ledger.errors import Refused

LEE = b"L" * 16


class FakeShifts:
    async def session(self, practitioner: bytes, session_keys=()) -> SimpleNamespace:
        return SimpleNamespace(identity=practitioner)


async def test_the_portal_only_resolver_rejects_other_applications_tokens(database) -> None:
    clients, store = Clients(database, ["https://portal.example/"]), Store(database, lambda: 0)
    clients.add(Client("app", "App", redirects=("https://app.example/back",)))
    for client in (PORTAL, "app"):
        grant = Grant(client.encode(), client, LEE, "user/*.cruds", None, 1_000, subject="lee")
        store.add_tokens(grant, {ACCESS: (client, grant.scope, 1_000)}, None)
    anywhere, at_portal = (TokenAskers(clients, store, FakeShifts(), only) for only in (None, PORTAL))  # type: ignore[arg-type]
    for askers, token in ((anywhere, "app"), (anywhere, PORTAL), (at_portal, PORTAL)):
        assert (await askers.asker(token)).session.identity == LEE
    with pytest.raises(Refused, match="out_of_scope"):
        await at_portal.asker("app")
