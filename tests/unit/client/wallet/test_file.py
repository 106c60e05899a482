"""Wallets: what is kept comes back, hostile files are refused cheaply, and no secret shows."""

from __future__ import annotations

import os
import stat
import traceback
import unicodedata
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, strategies as st
from nacl import bindings

from consilium.client.crypto import boxes, group, sharing
from consilium.client.wallet import Cost, KeptCompartment, Wallet, file as wallet
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import identity_of

PASSPHRASE = "correct horse battery"
CHEAP = Cost(1, wallet.MEMORY_BYTES_MIN)


def code_of(action, *arguments, **options) -> str:
    with pytest.raises(Refused) as refused:
        action(*arguments, **options)
    return refused.value.code


def kept(number: int) -> KeptCompartment:
    return KeptCompartment(number.to_bytes(16, "big"), 0, sharing.make_compartment(2, 3))


@pytest.fixture(scope="module")
def mine() -> Wallet:
    return Wallet.create("Ward 3, Ångström", "institution").keeping(kept(1), kept(2))


@pytest.fixture(scope="module")
def raw(mine: Wallet) -> bytes:
    return mine.sealed(PASSPHRASE, CHEAP)


def same(left: Wallet, right: Wallet) -> bool:
    def parts(w: Wallet):
        secrets = (w.signing.seed, w.encryption, w.point_secret)
        return (*secrets, w.point, w.identity, w.label, w.role, w.compartments)

    return parts(left) == parts(right)


def test_a_saved_wallet_loads_unchanged(mine: Wallet, tmp_path: Path) -> None:
    path = tmp_path / "wallet"
    wallet.save(mine, path, PASSPHRASE, CHEAP)
    assert same(wallet.load(path, PASSPHRASE), mine)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert os.listdir(tmp_path) == ["wallet"]


def test_a_wallet_saved_with_the_standard_cost_opens(mine: Wallet) -> None:
    assert same(Wallet.opened(mine.sealed(PASSPHRASE), PASSPHRASE), mine)
    assert wallet.STANDARD.memory_bytes >= 64 * 1024 * 1024
    assert wallet.STANDARD.passes >= 3


def test_derived_public_and_secret_keys_match(mine: Wallet) -> None:
    assert mine.identity == identity_of(mine.signing.public)
    assert mine.encryption_public == bindings.crypto_scalarmult_base(mine.encryption_secret)
    assert mine.point == group.multiply_base(mine.point_secret)
    assert mine.author_keys == (mine.signing, mine.point)
    assert boxes.open_sealed(mine.encryption, boxes.seal_to(mine.encryption_public, b"x")) == b"x"
    secrets = {mine.signing.seed, mine.encryption_secret, mine.point_secret}
    assert len(secrets) == 3
    assert Wallet.create("a").signing.seed != Wallet.create("a").signing.seed


def test_compartment_secrets_are_stored_and_replaced(mine: Wallet) -> None:
    third = kept(2)
    changed = mine.keeping(third)
    assert len(changed.compartments) == 2
    assert changed.compartment_secret(third.compartment, 0) == third.secret
    assert mine.compartment_secret(third.compartment, 0) != third.secret


def test_a_full_wallet_rejects_more_secrets_and_still_opens(monkeypatch) -> None:
    secret = sharing.make_compartment(16, 16)
    many = tuple(KeptCompartment(i.to_bytes(16, "big"), 0, secret) for i in range(wallet.COMPARTMENTS_MAX))
    full = Wallet.create("x").keeping(*many)
    assert code_of(full.keeping, kept(wallet.COMPARTMENTS_MAX)) == "wallet.full"
    assert same(Wallet.opened(full.sealed(PASSPHRASE, CHEAP), PASSPHRASE), full)


def test_a_wrong_passphrase_is_distinguished_from_a_damaged_file(raw: bytes) -> None:
    assert code_of(Wallet.opened, raw, PASSPHRASE + "!") == "wallet.wrong_passphrase"
    assert code_of(Wallet.opened, raw, "") == "wallet.wrong_passphrase"
    assert code_of(Wallet.opened, raw, "\ud800" * 9) == "wallet.wrong_passphrase"


def test_every_flipped_byte_of_a_wallet_file_is_reported_as_damage(raw: bytes) -> None:
    for place in range(
        len(raw)
    ):  # the digit of the version too: it becomes another that is read, whose checksum differs
        changed = raw[:place] + bytes((raw[place] ^ 1,)) + raw[place + 1 :]
        assert code_of(Wallet.opened, changed, PASSPHRASE) == "wallet.damaged"


def test_every_truncated_wallet_file_is_reported_as_damaged(raw: bytes) -> None:
    for end in range(len(raw)):
        assert code_of(Wallet.opened, raw[:end], PASSPHRASE) == "wallet.damaged"


@given(st.binary(max_size=200))
def test_a_wallet_file_with_garbage_is_reported_as_damaged(garbage: bytes) -> None:
    assert code_of(Wallet.opened, garbage, PASSPHRASE) == "wallet.damaged"
    assert code_of(Wallet.opened, wallet.MAGIC + garbage, PASSPHRASE) == "wallet.damaged"


@pytest.mark.parametrize(
    "cost", [Cost(2**40, 8192), Cost(1, 2**50), Cost(0, 8192), Cost(1, 0), Cost(9, 8192)]
)
def test_a_file_with_an_excessive_cost_is_refused_before_key_derivation(
    raw: bytes, cost: Cost, mine: Wallet
) -> None:
    file = codec.decode(raw[len(wallet.MAGIC) :], wallet._File, len(raw))
    checksum = wallet._checksum(wallet.MAGIC, cost, file.salt, file.nonce, file.sealed)
    hostile = msgspec.structs.replace(
        file, passes=cost.passes, memory_bytes=cost.memory_bytes, checksum=checksum
    )
    assert code_of(Wallet.opened, wallet.MAGIC + codec.encode(hostile), PASSPHRASE) == "wallet.too_costly"
    assert code_of(mine.sealed, PASSPHRASE, cost) == "wallet.too_costly"


def test_weaker_parameters_in_a_forged_file_do_not_open(raw: bytes) -> None:
    """Parameters are bound: a forger who mends the checksum is stopped by the tag."""
    file = codec.decode(raw[len(wallet.MAGIC) :], wallet._File, len(raw))
    cost = Cost(2, file.memory_bytes)
    checksum = wallet._checksum(wallet.MAGIC, cost, file.salt, file.nonce, file.sealed)
    forged = codec.encode(msgspec.structs.replace(file, passes=2, checksum=checksum))
    assert code_of(Wallet.opened, wallet.MAGIC + forged, PASSPHRASE) == "wallet.wrong_passphrase"


def test_a_newer_wallet_is_distinguished_from_a_damaged_one() -> None:
    with pytest.raises(
        Refused,
        match=r"^wallet\.wrong_version: the wallet has format version 7; this program supports 1 to 6$",
    ):
        Wallet.opened(b"consilium wallet 7\nxyz", PASSPHRASE)
    assert code_of(Wallet.opened, b"consilium wallet x\nxyz", PASSPHRASE) == "wallet.damaged"
    assert code_of(Wallet.opened, bytes(wallet.WALLET_BYTES_MAX + 1), PASSPHRASE) == "wallet.too_large"


def test_contents_with_the_wrong_structure_are_reported_as_damage() -> None:
    salt, nonce = bytes(16), bytes(24)
    key = wallet._stretch(PASSPHRASE.encode(), salt, CHEAP)
    sealed = boxes.encrypt(
        key, nonce, codec.encode(["label"]), wallet._associated_data(wallet.MAGIC, CHEAP, salt)
    )
    checksum = wallet._checksum(wallet.MAGIC, CHEAP, salt, nonce, sealed)
    file = codec.encode(wallet._File(*CHEAP, salt, nonce, sealed, checksum))
    assert code_of(Wallet.opened, wallet.MAGIC + file, PASSPHRASE) == "wallet.damaged"


@pytest.mark.parametrize("passphrase", ["", "short", "x" * 1_025, "é" * 600, "\ud800" * 9])
def test_weak_passphrases_are_refused(mine: Wallet, passphrase: str) -> None:
    assert code_of(mine.sealed, passphrase, CHEAP) == "wallet.weak_passphrase"


def test_a_passphrase_works_in_any_unicode_normalisation_form() -> None:
    composed, decomposed = (unicodedata.normalize(form, "Blåbærgrød é") for form in ("NFC", "NFD"))
    assert composed != decomposed
    mine = Wallet.create("x")
    assert same(Wallet.opened(mine.sealed(composed, CHEAP), decomposed), mine)


def test_an_existing_file_is_not_overwritten_unless_asked(mine: Wallet, tmp_path: Path) -> None:
    path = tmp_path / "wallet"
    path.write_bytes(b"precious")
    assert code_of(wallet.save, mine, path, PASSPHRASE, CHEAP) == "wallet.exists"
    assert path.read_bytes() == b"precious"
    wallet.save(mine, path, PASSPHRASE, CHEAP, replace=True)
    assert same(wallet.load(path, PASSPHRASE), mine)
    assert os.listdir(tmp_path) == ["wallet"]


@pytest.mark.parametrize(
    ("passphrase", "cost", "expected_cost"),
    [
        ("5f" * 32, wallet.LOCAL_COST, wallet.LOCAL_COST),
        (PASSPHRASE, wallet.LOCAL_COST, wallet.STANDARD),
        ("5f" * 32, CHEAP, wallet.STANDARD),
    ],
)
def test_saving_a_change_keeps_the_low_cost_only_for_a_generated_passphrase(
    mine: Wallet, tmp_path: Path, passphrase: str, cost: Cost, expected_cost: Cost
) -> None:
    path = tmp_path / "mine.wallet"
    wallet.save(mine, path, passphrase, cost)
    wallet.save_change(mine, mine.keeping(kept(3)), path, passphrase)
    _, file = wallet._parse(path.read_bytes())
    assert Cost(file.passes, file.memory_bytes) == expected_cost


def test_saving_a_change_with_an_explicit_cost_replaces_the_low_cost(mine: Wallet, tmp_path: Path) -> None:
    path, passphrase = tmp_path / "mine.wallet", "5f" * 32
    higher_cost = Cost(2, wallet.MEMORY_BYTES_MIN)
    wallet.save(mine, path, passphrase, wallet.LOCAL_COST)
    wallet.save_change(mine, mine.keeping(kept(3)), path, passphrase, higher_cost)
    _, file = wallet._parse(path.read_bytes())
    assert Cost(file.passes, file.memory_bytes) == higher_cost


def test_saving_a_change_preserves_another_commands_concurrent_change(mine: Wallet, tmp_path: Path) -> None:
    """Two commands open the wallet, and each keeps the secret of another compartment; the second takes its own back."""
    path = tmp_path / "mine.wallet"
    wallet.save(mine, path, PASSPHRASE, CHEAP)
    third, fourth, fifth = kept(3), kept(4), kept(5)
    wallet.save_change(mine, mine.keeping(third), path, PASSPHRASE, CHEAP)
    wallet.save_change(mine, mine.keeping(fourth), path, PASSPHRASE, CHEAP)
    assert wallet.load(path, PASSPHRASE).compartments == (*mine.compartments, third, fourth)
    wallet.save_change(mine, mine.keeping(fifth), path, PASSPHRASE, CHEAP)
    found = wallet.save_change(mine.keeping(fourth), mine, path, PASSPHRASE, CHEAP)
    assert found.compartments == (*mine.compartments, third, fifth)
    assert same(found, wallet.load(path, PASSPHRASE))
    other = Wallet.create("another", "patient")
    assert code_of(wallet.save_change, other, other, path, PASSPHRASE, CHEAP) == "wallet.changed"
    # The same epoch twice: only one of the two secrets can be the ledger's.
    again = KeptCompartment(third.compartment, third.epoch, fourth.secret)
    assert code_of(wallet.save_change, mine, mine.keeping(again), path, PASSPHRASE, CHEAP) == "wallet.changed"
    wallet.save_change(mine.keeping(again), mine, path, PASSPHRASE, CHEAP)
    assert third in wallet.load(path, PASSPHRASE).compartments


def test_a_file_created_during_a_save_is_not_overwritten(mine: Wallet, tmp_path: Path, monkeypatch) -> None:
    path = tmp_path / "wallet"
    monkeypatch.setattr(os.path, "lexists", lambda _: False)
    path.write_bytes(b"precious")
    assert code_of(wallet.save, mine, path, PASSPHRASE, CHEAP) == "wallet.exists"
    assert path.read_bytes() == b"precious"
    assert os.listdir(tmp_path) == ["wallet"]


def test_a_failed_write_leaves_the_old_file(mine: Wallet, tmp_path: Path, monkeypatch) -> None:
    path = tmp_path / "wallet"
    wallet.save(mine, path, PASSPHRASE, CHEAP)
    before = path.read_bytes()

    def failing(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", failing)
    assert (
        code_of(wallet.save, Wallet.create("y"), path, PASSPHRASE, CHEAP, replace=True) == "wallet.unwritable"
    )
    assert path.read_bytes() == before
    assert os.listdir(tmp_path) == ["wallet"]


def test_paths_that_are_not_wallet_files_are_refused(mine: Wallet, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    for path in (tmp_path / "none", tmp_path, pipe):
        assert code_of(wallet.load, path, PASSPHRASE) == "wallet.missing"
    assert code_of(wallet.save, mine, tmp_path / "no" / "wallet", PASSPHRASE, CHEAP) == "wallet.unwritable"
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(10 * wallet.WALLET_BYTES_MAX)
    assert code_of(wallet.load, large, PASSPHRASE) == "wallet.too_large"


def test_no_secret_appears_in_reprs_or_errors(mine: Wallet, raw: bytes) -> None:
    secrets = (mine.signing.seed, mine.encryption_secret, mine.point_secret, mine._contents.root)
    shown = [
        repr(mine),
        str(mine),
        repr(mine._contents),
        repr(mine._contents.__rich_repr__()),
        repr(mine.encryption),
    ]
    try:
        Wallet.opened(raw, PASSPHRASE + "!")
    except Refused:
        shown.append(traceback.format_exc())
    assert len(shown) == 6
    for text in shown:
        assert PASSPHRASE not in text
        for secret in secrets:
            assert secret.hex() not in text
            assert repr(secret)[2:-1] not in text
    for secret in (*secrets, b"Ward 3"):
        assert secret not in raw


def test_wallet_labels_have_a_length_limit() -> None:
    with pytest.raises(ValueError, match="label"):
        Wallet.create("x" * (wallet.LABEL_CHARS_MAX + 1))
    with pytest.raises(ValueError, match="role"):
        Wallet.create("x", "y" * (wallet.ROLE_CHARS_MAX + 1))


def replaced(
    mine: Wallet, seed: bytes | None, coming: bytes | None = None, former: bytes | None = None
) -> Wallet:
    return mine.with_signing(wallet.Signing(seed, coming, former))


def test_replacing_the_signing_key_keeps_the_identity_and_other_keys(tmp_path: Path) -> None:
    mine = Wallet.create("St. Anna").keeping(kept(1))
    path = tmp_path / "one.wallet"
    wallet.save(replaced(mine, b"s" * 32, former=mine.signing.public), path, PASSPHRASE, CHEAP)
    again = wallet.load(path, PASSPHRASE)
    assert again.signing.public != mine.signing.public
    assert (again.identity, again.encryption_public, again.point) == (
        mine.identity,
        mine.encryption_public,
        mine.point,
    )
    assert again.compartments == mine.compartments
    assert again.replacing.former == mine.signing.public
    assert path.read_bytes().startswith(wallet.MAGIC_4)
    assert replaced(mine, None).sealed(PASSPHRASE, CHEAP).startswith(wallet.MAGIC)


def test_concurrent_key_replacements_conflict(tmp_path: Path) -> None:
    mine = Wallet.create("St. Anna")
    path = tmp_path / "one.wallet"
    wallet.save(mine, path, PASSPHRASE, CHEAP)
    wallet.save_change(mine, mine.keeping(kept(1)), path, PASSPHRASE, CHEAP)
    first = wallet.save_change(mine, replaced(mine, None, b"c" * 32), path, PASSPHRASE, CHEAP)
    assert (first.compartments, first.replacing.coming) == ((kept_in(first, 1),), b"c" * 32)
    second = replaced(mine, None, b"d" * 32)
    assert code_of(wallet.save_change, mine, second, path, PASSPHRASE, CHEAP) == "wallet.changed"


def kept_in(mine: Wallet, number: int) -> KeptCompartment:
    return next(one for one in mine.compartments if one.compartment == number.to_bytes(16, "big"))


def test_a_held_wallet_adopts_a_new_key_only_for_the_same_identity() -> None:
    mine = Wallet.create("St. Anna")
    held = wallet.HeldWallet(mine)
    held.adopt_keys(replaced(mine, b"s" * 32))
    assert held.signing.public == replaced(mine, b"s" * 32).signing.public
    assert held.identity == mine.identity
    assert code_of(held.adopt_keys, Wallet.create("another")) == "wallet.changed"


def test_changing_the_passphrase_twice_succeeds(tmp_path: Path) -> None:
    mine, path, new = Wallet.create("St. Anna"), tmp_path / "one.wallet", "another passphrase"
    wallet.save(mine, path, PASSPHRASE, CHEAP)
    for _ in range(2):
        wallet.change_passphrase(path, PASSPHRASE, new, CHEAP)
        assert wallet.load(path, new).root == mine.root
    assert (
        code_of(wallet.change_passphrase, path, PASSPHRASE, "a third one", CHEAP) == "wallet.wrong_passphrase"
    )
    assert code_of(wallet.change_passphrase, path, new, "short", CHEAP) == "wallet.weak_passphrase"
