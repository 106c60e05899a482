"""Applications are registered once, soundly, and for a running endpoint too."""

from __future__ import annotations

import pytest
from joserfc.jwk import ECKey, OctKey

from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.keysets import key_set
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.ledger.errors import Refused
from tests.support.tables import for_each

BACK = ("https://growth.example/back",)
KEYS = {"keys": [ECKey.generate_key("P-384", auto_kid=True).as_dict(private=False)]}
ADA = "9f" * 16


def code_of(call, *given) -> str:
    with pytest.raises(Refused) as caught:
        call(*given)
    return caught.value.code


def test_client_changes_are_visible_to_another_registry_instance(database) -> None:
    running, command = Clients(database), Clients(database)
    assert running.all() == {}
    command.add(Client("growth", "Growth chart", BACK))
    assert running.find("growth") == Client("growth", "Growth chart", BACK)
    assert code_of(command.add, Client("growth", "Another", BACK)) == "smart.client_exists"
    command.remove("growth")
    assert running.find("growth") is None
    assert code_of(command.remove, "growth") == "smart.unknown_client"


async def test_the_origins_of_redirect_uris_are_allowed_while_their_client_exists(database) -> None:
    clients = Clients(database, ["https://portal.example/"])
    clients.add(Client("growth", "Growth chart", BACK))
    origins = ("https://growth.example", "https://portal.example", "https://other.example", "\udcff")
    assert [await clients.allows_origin(one) for one in origins] == [True, True, False, False]
    clients.remove("growth")
    assert not await clients.allows_origin(origins[0])


@for_each(
    "client",
    [
        Client("a b", "A", BACK),
        Client("a", "", BACK),
        Client("a", "A" * 200, BACK),
        Client("a", "A"),
        Client("a", "A", ("http://growth.example/back",)),
        Client("a", "A", ("https://growth.example/back#x",)),
        Client("a", "A", ("https://growth.example@elsewhere.example/",)),
        Client("a", "A", ("javascript:alert(1)",)),
        Client("a", "A", BACK, answers=ADA, jwks=KEYS),
        Client("a", "A", answers=ADA),
        Client("a", "A", answers="ada", jwks=KEYS),
        Client("a", "A", BACK, jwks=KEYS, jwks_url="https://growth.example/jwks"),
        Client("a", "A", BACK, starts=True),
        Client("a", "A", BACK, scope="patient/*.reads"),
    ],
)
def test_an_invalid_client_is_not_registered(database, client) -> None:
    assert code_of(Clients(database).add, client) == "smart.bad_client"
    assert Clients(database).all() == {}


@pytest.mark.parametrize(
    ("address", "safe"),
    [
        ("https://a.example", True),
        ("http://127.0.0.1:9/a", True),
        ("http://[::1]/a", True),
        ("http://localhost/a", True),
        ("http://localhost.example/a", False),
        ("http://a.example", False),
        ("https://", False),
        ("https://[", False),
        ("", False),
    ],
)
def test_a_url_is_safe_only_with_https_or_a_loopback_host(address: str, safe: bool) -> None:
    assert is_safe(address) is safe


@pytest.mark.parametrize(
    "found",
    [
        {},
        {"keys": []},
        {"keys": ["a"]},
        {"keys": [{}]},
        {"keys": [{"kty": "EC"}]},
        {"keys": KEYS["keys"] * 17},
        {"keys": [OctKey.generate_key(256).as_dict(private=True)]},
        {"keys": [ECKey.generate_key("P-384").as_dict(private=True)]},
    ],
    # not by what they are: keys are made anew in each process that runs tests
    ids=(
        "nothing",
        "no keys",
        "a text",
        "an empty key",
        "half a key",
        "too many",
        "a shared secret",
        "a private key",
    ),
)
def test_a_key_set_may_contain_only_public_keys(found) -> None:
    assert code_of(key_set, found, "here") == "smart.bad_keys"


@pytest.mark.parametrize(
    "changed",
    [
        {"scope": "user/Observation.rs?date=1999"},
        {"secret_digest": "a", "jwks_url": "https://app.example/keys"},
        {"secret_digest": "a", "redirects": (), "answers": "a" * 32},
    ],
)
def test_unenforceable_scopes_and_unsuitable_secrets_are_not_registered(database, changed) -> None:
    client = Client(**{"id": "app", "name": "App", "redirects": ("https://app.example/back",), **changed})
    assert code_of(Clients(database).add, client) == "smart.bad_client"
