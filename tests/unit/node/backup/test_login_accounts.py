"""A login stays bound to its account at the identity provider through an upgrade and a restore."""

import pytest

from consilium.database import versions
from consilium.database.schema import STORES
from consilium.gateway.protocols.smart import accounts
from consilium.gateway.protocols.smart.schema import ACCOUNTS, LOGIN_CHECKS, SCHEMA
from consilium.gateway.protocols.smart.store import Person, Store
from consilium.ledger.errors import Refused

pytestmark = pytest.mark.integration

GRACE, ALAN = Person("grace", b"g" * 16, "Grace"), Person("alan", b"a" * 16, "Alan")
FIRST, SECOND, SUCCESSOR = (accounts.ProviderAccount("https://login.example", subject) for subject in "123")


@pytest.mark.parametrize("source", ["backup", "journal"])
def test_bindings_after_an_upgrade_are_restored(institution, source):
    institution.schemas.append(SCHEMA)
    store = Store(institution.database, lambda: 0)
    for person in (GRACE, ALAN):
        store.put_person(person)
    with institution.database.write() as transaction:
        for later_table in (ACCOUNTS, LOGIN_CHECKS):
            later_table.drop(transaction.connection)
        transaction.execute(STORES.update().where(STORES.c.name == SCHEMA.name).values(version=1))
    versions.upgrade(institution.database, SCHEMA)
    accounts.bind(store, ALAN, SECOND)
    institution.back_up()

    accounts.bind(store, GRACE, FIRST)
    store.release_account(ALAN.subject)
    (institution.back_up if source == "backup" else institution.ship)()
    institution.lose_and_restore()

    store = Store(institution.database, lambda: 0)
    assert [accounts.bound_person(store, account) for account in (FIRST, SECOND)] == [GRACE, None]
    with pytest.raises(Refused, match=r"smart\.other_account"):
        accounts.bind(store, GRACE, SUCCESSOR)
