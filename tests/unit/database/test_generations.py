"""After the institution has replaced its keys, its earlier wallet decrypts no new value of the database."""

import os

import pytest

from consilium.client.wallet import HeldWallet, Wallet
from consilium.client.wallet.generations import Generations
from consilium.database.backends import SqliteBackend
from consilium.database.keys import KeyStore, create_key_store, key_id_of, owner_secret_of
from consilium.ledger.errors import Refused

ADA = b"a" * 16


def test_only_the_new_wallet_decrypts_new_values_and_an_erasure_covers_all_generations(tmp_path):
    stolen = Wallet.create("hospital")
    wallet, backend = HeldWallet(stolen), SqliteBackend(tmp_path / "keys.sqlite")
    create_key_store(backend, owner_secret_of(wallet))
    running = KeyStore(backend, owner_secret_of(wallet), wallet)
    keys = [running.require(ADA), running.institution_key]
    old = [key.encrypt(b"old") for key in keys]
    wallet.adopt_keys(stolen.with_generations(Generations((os.urandom(32),))))
    new = [key.encrypt(b"new") for key in keys]

    restarted = KeyStore(backend, owner_secret_of(wallet), wallet)
    assert [restarted.by_id(key_id_of(one)).decrypt(one) for one in old + new] == [b"old"] * 2 + [b"new"] * 2
    guessing = stolen.with_generations(Generations((os.urandom(32),)))
    for copy, code in ((stolen, "database.wallet_outdated"), (guessing, "database.damaged")):
        thief = KeyStore(backend, owner_secret_of(copy), copy)
        for value in new:
            with pytest.raises(Refused, match=code):
                thief.by_id(key_id_of(value)).decrypt(value)

    running.destroy(ADA)
    assert restarted.by_id(key_id_of(new[0])) is None
    backend.close()
