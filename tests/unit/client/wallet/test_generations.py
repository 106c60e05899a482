"""A wallet with replaced keys opens old and new data, and a copy of the earlier wallet opens only the old data."""

import os

import pytest

from consilium.client.crypto import boxes, records
from consilium.client.crypto.envelope import Context, HeaderFields, open_header_as_custodian, parse
from consilium.client.rpc import encrypted_calls
from consilium.client.wallet import HeldWallet, Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.client.wallet.generations import Generations, database_secret
from consilium.client.wallet.recovery_words import wallet_of, words_of
from consilium.ledger.errors import Refused

FIRST = Wallet.create("hospital", "institution")
SEEDS = (os.urandom(32), os.urandom(32))
PENDING = FIRST.with_generations(Generations((), SEEDS[0]))
SECOND = FIRST.with_generations(Generations(SEEDS[:1]))
THIRD = FIRST.with_generations(Generations(SEEDS))
CONTEXT = Context(bytes(32), bytes(16), bytes(16), 0, FIRST.identity)


def record_by(author):
    header = HeaderFields("Condition", "1", "application/fhir+json", "", None, None, (), (), (), False)
    point = Wallet.create("compartment").point
    return records.seal(
        b"text", CONTEXT, point, author.author_keys, (author.encryption_public,), header
    ).envelope


def openers(author):
    envelope, box = record_by(author), boxes.seal_to(author.encryption_public, b"share")
    return [
        lambda wallet: records.open_as_author(envelope, CONTEXT, wallet.point_secret).payload == b"text",
        lambda wallet: (
            open_header_as_custodian(parse(envelope).head, CONTEXT, wallet.encryption).payload_bytes == 4
        ),
        lambda wallet: boxes.open_sealed(wallet.encryption, box) == b"share",
    ]


def test_a_wallet_decrypts_data_for_all_its_earlier_keys_after_key_rotations():
    assert all(opens(THIRD) for author in (FIRST, SECOND, THIRD) for opens in openers(author))


@pytest.mark.parametrize(("copy", "author"), [(FIRST, SECOND), (FIRST, THIRD), (SECOND, THIRD)])
def test_an_earlier_wallet_cannot_decrypt_data_of_a_later_generation(copy, author):
    for opens in openers(author):
        with pytest.raises(Refused, match=r"sealing\."):
            opens(copy)


def test_the_keys_of_a_pending_rotation_decrypt_but_are_not_used_to_encrypt():
    assert (PENDING.encryption_public, PENDING.point) == (FIRST.encryption_public, FIRST.point)
    assert all(opens(PENDING) for opens in openers(SECOND))


def test_each_generation_has_distinct_keys_and_the_same_identity():
    keys = [key for one in (FIRST, SECOND, THIRD) for key in (one.encryption_secret, one.point_secret)]
    keys += map(database_secret, SEEDS)
    assert len(set(keys)) == 8
    assert THIRD.identity == FIRST.identity
    assert THIRD.first_generation.encryption == FIRST.encryption


def test_files_and_recovery_phrases_keep_all_generations():
    raw = THIRD.sealed("a passphrase", LOCAL_COST)
    assert raw.startswith(b"consilium wallet 5\n")
    assert FIRST.sealed("a passphrase", LOCAL_COST).startswith(b"consilium wallet 3\n")
    for copy in (
        Wallet.opened(raw, "a passphrase"),
        Wallet.decoded(THIRD.encoded()),
        wallet_of(words_of(THIRD)),
    ):
        assert (copy.generations, copy.signing.public) == (THIRD.generations, FIRST.signing.public)
        assert copy.identity == FIRST.identity


def test_a_running_wallet_adopts_rotated_keys_and_two_concurrent_rotations_conflict():
    held = HeldWallet(FIRST)
    held.adopt_keys(FIRST.with_change(FIRST, SECOND))
    assert (held.encryption_public, held.point) == (SECOND.encryption_public, SECOND.point)
    with pytest.raises(Refused, match=r"wallet\.changed"):
        SECOND.with_change(FIRST, THIRD)


@pytest.mark.parametrize("known", [FIRST, THIRD])
def test_a_relayed_call_is_answered_with_the_key_that_its_caller_knows(known):
    call = encrypted_calls.seal_call(known.encryption_public, b"question")
    own = encrypted_calls.addressed_key(THIRD.encryption, call.sealed)
    answer = encrypted_calls.seal_answer(own, encrypted_calls.open_call(own, call.sealed)[0], b"answer")
    assert encrypted_calls.open_answer(call.reply, known.encryption_public, answer) == b"answer"
