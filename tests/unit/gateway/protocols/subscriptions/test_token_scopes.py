"""A subscription keeps the scopes of the token that wrote it."""

import json
from dataclasses import replace

import pytest

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.subscriptions.store import Store
from tests.unit.gateway.protocols.subscriptions.desk import desk

pytestmark = pytest.mark.integration

FHIR = {"Content-Type": "application/fhir+json"}


async def test_a_narrower_token_cannot_redirect_or_read_a_subscription(database, monkeypatch):
    async with desk(database, monkeypatch) as one:
        askers = one.endpoint.askers

        def use(scope):
            askers.one = replace(askers.one, scopes=scopes.read(scope))

        async def statuses():
            update = await one.endpoint.ask("PUT", path, FHIR, json.dumps(made))
            reads = [await one.endpoint.ask("GET", f"{path}/{name}") for name in operations]
            return {response.status for response, _ in (update, *reads)}

        def stored_scope():
            return Store(database).find(made["id"]).who.scope

        use("system/Observation.rs")
        await one.subscribe(status=403, filters=("Condition?code=1",))
        made = await one.subscribe()
        path, operations = f"Subscription/{made['id']}", ("$events", "$get-ws-binding-token")
        assert stored_scope() == "system/Observation.rs"
        for scope in ("system/Condition.rs", "system/Observation.rs?category=laboratory"):
            use(scope)
            assert await statuses() == {403}
            await one.endpoint.get(path)
        use("system/*.read")
        assert await statuses() == {200}
        assert stored_scope() == "system/*.read"
