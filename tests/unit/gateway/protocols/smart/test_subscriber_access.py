"""Who subscribed stands as long as they are logged in through the same application, and a service while it is known."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.store import ACCESS, Grant, Store
from consilium.gateway.protocols.smart.subscriber_access import SubscriberAccess
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.ledger.errors import Refused

LEE, ADA = b"L" * 16, b"A" * 16
KEYS = {"keys": [{"kty": "EC", "crv": "P-384", "x": "x", "y": "y"}]}


class FakeShifts:
    """Sessions of practitioners, until the ledger refuses them."""

    refusal: Refused | None = None

    async def session(self, practitioner: bytes) -> SimpleNamespace:
        if self.refusal:
            raise self.refusal
        return SimpleNamespace(identity=practitioner)


async def test_a_user_stays_authorised_while_logged_in(database) -> None:
    clients, store, shifts = Clients(database), Store(database, lambda: 0), FakeShifts()
    clients.add(Client("app", "App", redirects=("https://app.example/back",)))
    standing = SubscriberAccess(clients, store, shifts)  # type: ignore[arg-type]
    grant = Grant(b"grant", "app", LEE, "patient/Observation.rs", ADA, 1_000, subject="lee")
    store.add_tokens(grant, {ACCESS: ("token", grant.scope, 1_000)}, None)
    who = Subscriber(LEE, await standing.client_of("token"), ADA, "TREAT")
    found = await standing.reauthorise(who)
    assert found is not None
    assert (found.session.identity, found.patient, found.automated) == (LEE, ADA, True)
    assert found.scopes.may("r", "Observation")
    assert not found.scopes.may("r", "Condition")
    assert not await standing.is_authorised(Subscriber(LEE, "app", None))
    assert not await standing.is_authorised(Subscriber(ADA, "app", ADA))

    shifts.refusal = Refused("identity.suspended")
    assert await standing.reauthorise(who) is None
    shifts.refusal = Refused("rpc.unreachable")
    with pytest.raises(Refused, match="unreachable"):
        await standing.reauthorise(who)

    store.end(grant)
    assert not await standing.is_authorised(who)


async def test_a_service_stays_authorised_while_it_is_registered(database) -> None:
    clients, store = Clients(database), Store(database, lambda: 0)
    clients.add(Client("night", "Night", scope="system/*.rs", jwks=KEYS, answers=LEE.hex()))
    standing = SubscriberAccess(clients, store, FakeShifts())  # type: ignore[arg-type]
    who = Subscriber(LEE, "night")
    assert await standing.reauthorise(who)
    assert not await standing.is_authorised(Subscriber(ADA, "night"))
    clients.remove("night")
    assert await standing.reauthorise(who) is None


async def test_the_granular_scope_of_a_subscription_limits_a_wider_registration(database) -> None:
    clients, store = Clients(database), Store(database, lambda: 0)
    clients.add(Client("night", "Night", scope="system/*.rs", jwks=KEYS, answers=LEE.hex()))
    standing = SubscriberAccess(clients, store, FakeShifts())  # type: ignore[arg-type]
    scope = "system/Observation.rs?category=laboratory"
    found = await standing.reauthorise(Subscriber(LEE, "night", scope=scope))
    assert str(found.scopes) == scope


async def test_another_login_neither_widens_nor_narrows_a_subscription(database) -> None:
    clients, store = Clients(database), Store(database, lambda: 0)
    clients.add(Client("app", "App", redirects=("https://app.example/back",)))
    standing = SubscriberAccess(clients, store, FakeShifts())  # type: ignore[arg-type]
    logins = ("user/Patient.rs", "user/*.rs", "user/Condition.rs")
    for scope in logins:
        grant = Grant(scope.encode(), "app", LEE, scope, None, 1_000, subject="lee")
        store.add_tokens(grant, {ACCESS: (scope, scope, 1_000)}, None)
    for scope in (*logins, "user/Observation.rs"):
        assert str((await standing.reauthorise(Subscriber(LEE, "app", scope=scope))).scopes) == scope
    store.end(store.token("user/*.rs").grant)
    assert not await standing.is_authorised(Subscriber(LEE, "app", scope="user/Observation.rs"))
