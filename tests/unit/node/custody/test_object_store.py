"""A custodian whose envelopes are in an object store: it follows the ledger whatever that does, and attests to an
erasure once the store has done it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest
from msgspec.structs import replace

from consilium.client.crypto.envelope import envelope_hasher
from consilium.node.custody import envelope_transfer
from consilium.node.custody.envelope_transfer import VERIFIED_BYTES_MAX
from consilium.storage.vault import object_client
from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.s3 import S3Vault, name_of
from tests.support.servers.s3_mock import Store, s3_mock
from tests.unit.node.custody.envelope_repair_fixtures import (
    chain as replicated,  # noqa: F401
    durability,
    record,
)
from tests.unit.node.custody.eraser_fixtures import of_patient, of_record
from tests.unit.node.custody.replication_fixtures import COMPARTMENT, ERASURE, Chain, Node, rounds, sealed

pytestmark = [pytest.mark.integration, pytest.mark.extended]

pytest.importorskip("aiobotocore", reason="the s3 extra is not installed")


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    monkeypatch.setattr(object_client, "RETRIES_MAX", 0)
    monkeypatch.setattr(object_client, "WATCH_AWAY_S", 0.05)
    with s3_mock() as made:
        yield made


@pytest.fixture
def chain() -> Chain:
    return Chain()


@pytest.fixture
def author(store: Store, chain: Chain) -> Iterator[Node]:
    bucket = Bucket(BucketAddress(store.url, "us-east-1", "b", "", "key", "secret"))
    yield Node({}, 1, chain, lambda index: S3Vault(index, bucket, envelope_hasher))
    bucket.close()


@pytest.mark.parametrize(
    ("fault", "back"), [("silent", False), ("fails_all", ""), ("keeps", set()), ("locked", set())]
)
async def test_an_erasure_is_not_attested_before_the_object_store_has_deleted_it(
    store: Store,
    chain: Chain,
    author: Node,
    fault: str,
    back: object,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    author.put(sealed(1))
    chain.anchor(1, sealed(1))
    (name,) = store.names()
    setattr(store.dialect, fault, {"silent": True, "fails_all": "SlowDown"}.get(fault, {name}))
    chain.erase(of_record(1, sealed(1)))
    await rounds(author)
    if fault == "silent":
        monkeypatch.setattr(object_client, "SILENCE_MAX_S", 0.5)
    assert author.replicator.current
    for _ in range(2):
        await author.eraser.round()
        assert author.submitter.submitted == []
        assert author.eraser.problem.startswith("vault.unavailable")
        assert store.names() == [name]
    monkeypatch.setattr(object_client, "SILENCE_MAX_S", 20.0)
    setattr(store.dialect, fault, back)
    while author.eraser.problem:
        await author.eraser.round()
    assert [one.name for one in author.submitter.submitted] == ["erasure.attest"]
    assert store.objects == {}


@pytest.mark.parametrize("whole", [False, True])
async def test_a_locked_object_delays_only_its_own_erasure(
    store: Store, chain: Chain, author: Node, whole: bool
) -> None:
    author.put(sealed(1))
    store.dialect.locked = set(store.names())
    author.put(sealed(2))
    for number in (1, 2):
        chain.anchor(number, sealed(number))
    await rounds(author)
    chain.erase(replace(of_record(2, sealed(2)), erasure=b"2" * 16))
    chain.erase(of_patient() if whole else of_record(1, sealed(1)))
    await rounds(author)
    await author.eraser.round()
    assert author.owed.pending_ids() == [ERASURE]
    assert (len(author.submitter.submitted), len(store.names())) == (1, 1)
    assert "not deleted" in author.eraser.problem


@pytest.mark.parametrize(
    ("fault", "read_bytes"),
    [("deleted", VERIFIED_BYTES_MAX), ("altered", VERIFIED_BYTES_MAX), ("deleted", 0), ("truncated", 0)],
)
async def test_an_object_that_the_store_has_lost_does_not_count_as_a_copy(
    store: Store,
    replicated: Chain,  # noqa: F811
    fault: str,
    read_bytes: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(envelope_transfer, "VERIFIED_BYTES_MAX", read_bytes)
    with closing(Bucket(BucketAddress(store.url, "us-east-1", "b", "", "key", "secret"))) as bucket:
        node = Node({}, 1, replicated, lambda index: S3Vault(index, bucket, envelope_hasher))
        node.shares.put_share(COMPARTMENT, 0, b"share")
        for number in (1, 2):
            node.put(sealed(number))
            digest = replicated.anchor(number, sealed(number))
        await rounds(node)

        async def holders() -> list[int]:
            return [one.holders for one in await durability(replicated, node, 1).of([record(1), record(2)])]

        assert await holders() == [1, 1]
        if fault == "deleted":
            bucket.delete([name_of(digest)])
        else:
            bucket.put({name_of(digest): sealed(2)[::-1] if fault == "altered" else sealed(2)[:-1]})
        assert await holders() == [1, 0]
        await rounds(node)
        assert node.replicator.missing == 1
        store.dialect.fails_all = "SlowDown"
        assert await holders() == [0, 0]
