"""Batches and proofs, on a network in memory."""

from __future__ import annotations

from hashlib import sha256

import pytest
from msgspec.structs import replace

from consilium.applications.timestamps import client
from consilium.applications.timestamps.formats import files
from consilium.applications.timestamps.formats.proofs import Batch, Proof, Verifier
from consilium.client.rpc.values import Hex32
from consilium.ledger import merkle
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.memory.network import network
from tests.unit.ledger import receipts_world

DIGESTS = [sha256(bytes([number])).digest() for number in range(20)]


def test_a_batch_is_an_rfc_6962_tree_of_distinctly_salted_hashes():
    for size in range(1, len(DIGESTS) + 1):
        batch = Batch(DIGESTS[:size])
        proofs = [batch.proof(index, b"") for index in range(size)]
        leaves = [Tag("consilium/timestamp/1").digest(one.salt, one.sha256) for one in proofs]
        assert batch.root == merkle.merkle_root(leaves)
        assert [tuple(one.path) for one in proofs] == [
            merkle.inclusion_proof(leaves, at).path for at in range(size)
        ]
        assert len({one.salt for one in proofs}) == size
    assert Batch(DIGESTS).root != Batch(DIGESTS).root


async def test_verification_errors_distinguish_bad_data_bad_path_and_bad_receipt():
    async with network() as here:
        batch = Batch(DIGESTS)
        done, receipt = await client.create(here.north, batch)
        _, other_receipt = await client.create(here.north, Batch(DIGESTS))
        genesis = here.north.genesis
    proof, verifier = Proof.decode(batch.proof(3, receipt).encode()), Verifier(genesis)
    assert verifier.verify(DIGESTS[3], proof).height == done.height
    (operation,) = verify_receipt(receipt, genesis).transaction.operations
    assert operation.body == b"\x91\xc4\x20" + batch.root, "the transaction contains only the root"

    def code(digest=DIGESTS[3], verifier=verifier, **changes):
        with pytest.raises(Refused) as refusal:
            verifier.verify(digest, replace(proof, **changes))
        return refusal.value.code

    assert code(DIGESTS[4]) == "timestamps.bad_data"
    assert code(DIGESTS[4], sha256=Hex32(DIGESTS[4])) == "timestamps.bad_path"
    assert code(index=4) == code(path=proof.path[1:]) == code(receipt=other_receipt) == "timestamps.bad_path"
    assert code(receipt=receipt[:-1] + bytes([receipt[-1] ^ 1])) == "receipt.invalid"
    other = receipts_world.quiet()
    assert code(verifier=Verifier(other.genesis)) == "receipt.wrong_chain"
    refused = receipts_world.builder(other).verdict(other.store.transactions(1).ids[1])
    assert code(verifier=Verifier(other.genesis), receipt=refused) == "timestamps.bad_proof"
    assert code(verifier=Verifier()) == "cli.bad_value"


def test_rewriting_proofs_after_an_interruption_leaves_no_temporary_files(tmp_path):
    for name in "abc":
        (tmp_path / name).touch()
    listing = files.find([tmp_path], None)
    proofs = [Batch(DIGESTS).proof(index, b"") for index in range(3)]

    def interrupted():
        yield from proofs[:2]
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        files.write_proofs(listing.targets, interrupted())
    assert files.find([tmp_path], None) == listing
    files.write_proofs(listing.targets, proofs)
    assert [files.read_proof(target) for target in listing.targets] == proofs
    assert len(list(tmp_path.iterdir())) == 6


@pytest.mark.parametrize("raw", [b"", b"\xff", b"[]", b'{"format": "consilium-timestamp/2"}', b"[" * 5_000])
def test_a_malformed_proof_is_refused(raw):
    with pytest.raises(Refused, match=r"timestamps\.bad_proof"):
        Proof.decode(raw)
