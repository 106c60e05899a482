"""The login store: what one process changes applies at once in the others."""

import pytest

from consilium.database import suspensions
from consilium.gateway.protocols.smart import store as logins
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.schema import CLIENT_ACCESS, SCHEMA, TOKENS
from consilium.gateway.protocols.smart.signing_key import load_signing_key, replace_signing_key
from consilium.gateway.protocols.smart.store import ACCESS, Grant, Person, Store
from consilium.ledger.errors import Refused
from tests.unit.gateway.stored import count

UNTIL_MS = 1_000
ADA = b"A" * 16
APP = Client("app", "App", ("https://app.example/back",))


def log_in(store, token, patient=None, until_ms=UNTIL_MS, **fields):
    grant = Grant(token.encode(), "app", b"lee", "user/*.rs", patient, UNTIL_MS, subject="lee", **fields)
    store.add_tokens(grant, {ACCESS: (token, grant.scope, until_ms)}, None)


def test_replacing_a_staff_member_revokes_only_that_persons_tokens(database):
    gateway, command = Store(database, lambda: 0), Store(database, lambda: 0)
    log_in(gateway, "token")
    command.put_person(Person("kim", b"kim", "Kim"))
    assert gateway.token("token") is not None
    command.put_person(Person("lee", b"lee", "Lee"))
    assert gateway.token("token") is None


def test_registering_a_removed_client_again_does_not_revive_its_tokens(database):
    store, clients = Store(database, lambda: 0), Clients(database)
    clients.add(APP)
    log_in(store, "token")
    clients.remove("app")
    clients.add(APP)
    assert store.token("token") is None


def test_a_grant_ends_with_its_last_token_and_the_oldest_grant_is_evicted(database, monkeypatch):
    monkeypatch.setattr(logins, "GRANTS_PER_PERSON_MAX", 2)
    now = [0]
    store = Store(database, lambda: now[0])
    for token in ("c", "b", "a"):
        log_in(store, token, until_ms=500)
    assert [one.id for one in store.grants_of(b"lee")] == [b"b", b"a"]
    assert store.sweep() == set()
    now[0] = 500
    assert store.grants_of(b"lee") == []
    assert (store.sweep(), store.sweep(), count(database, TOKENS)) == ({b"lee"}, set(), 0)


def test_an_erasure_ends_the_logins_for_that_patient(database):
    store = Store(database, lambda: 0)
    log_in(store, "launched", ADA)
    log_in(store, "general")
    database.erase(ADA, [SCHEMA])
    assert [store.token(one) is None for one in ("launched", "general")] == [True, False]


@pytest.mark.parametrize("has_journal", [True, False])
def test_a_restore_without_the_journal_suspends_all_clients_until_they_are_confirmed(database, has_journal):
    clients = Clients(database, ["https://portal.example/"])
    clients.add(APP)
    with database.write() as transaction:
        notices = [sentence for hook in SCHEMA.restore_hooks for sentence in hook(transaction, has_journal)]
    assert len(notices) == (not has_journal)
    if not has_journal:
        for identifier in clients.all():
            with pytest.raises(Refused, match=r"smart\.suspended"):
                clients.find(identifier)
        with database.write() as transaction:
            assert suspensions.confirm(transaction, CLIENT_ACCESS)
    assert clients.find("app") == APP


def test_all_gateways_sign_with_one_key_until_it_is_replaced(database):
    first = load_signing_key(database)
    assert load_signing_key(database).as_dict(private=True) == first.as_dict(private=True)
    assert replace_signing_key(database).kid == load_signing_key(database).kid != first.kid


def test_offline_grants_and_logins_do_not_evict_each_other(database, monkeypatch) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.smart.store.GRANTS_PER_PERSON_MAX", 1)
    store = Store(database, lambda: 0)
    lifetimes_ms = {"old offline": 10**10, "old login": 1_000, "offline": 10**10, "login": 1_000}
    for name, until_ms in lifetimes_ms.items():
        grant = Grant(name.encode(), "app", bytes(16), "user/*.rs", None, until_ms)
        store.add_tokens(grant, {ACCESS: (name, grant.scope, until_ms)}, None)
    assert [name for name in lifetimes_ms if store.token(name)] == ["offline", "login"]
