"""A custodian whose envelopes are in an object store: it follows the ledger whatever that does, and attests to an
erasure once the store has done it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from consilium.client.crypto.envelope import envelope_hasher
from consilium.storage.vault import object_client
from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.s3 import S3Vault
from tests.s3_mock import Store, s3_mock
from tests.unit.node.custody.test_eraser import of_patient, of_record, rounds
from tests.unit.node.custody.test_replication import ERASURE, Chain, Node, sealed

pytestmark = pytest.mark.integration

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
async def test_nothing_is_attested_before_the_store_has_deleted_it(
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
    assert author.owed.some() == [ERASURE]
    assert (len(author.submitter.submitted), len(store.names())) == (1, 1)
    assert "not deleted" in author.eraser.problem
