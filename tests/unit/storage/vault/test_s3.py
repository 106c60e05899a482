"""The object store behind the vault's port, against a real S3 server in a process of its own."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator

import pytest

from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import MemoryKV
from consilium.storage.vault import object_store
from consilium.storage.vault.cipher import StorageCipher
from consilium.storage.vault.disk import Totals
from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore
from consilium.storage.vault.s3 import RESTORED_SCAN_MS, S3Vault, name_of
from tests.support.servers.object_server import make_bucket, object_server

pytestmark = pytest.mark.integration

pytest.importorskip("aiobotocore", reason="the s3 extra is not installed")
pytest.importorskip("moto", reason="moto's server is not installed")

SMALL, OTHER, EMPTY = b"a small envelope", b"another", b""
LARGE = os.urandom(1 << 20) * 18 + b"and a tail"  # two parts and a half, eighteen pieces and a bit


class Hasher:
    def __init__(self) -> None:
        self._inner = hashlib.sha256(b"test envelope")

    def update(self, piece: bytes, /) -> None:
        self._inner.update(piece)

    def digest(self) -> bytes:
        return self._inner.digest()


def digest_of(envelope: bytes) -> bytes:
    return hashlib.sha256(b"test envelope" + envelope).digest()


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with object_server() as url:
        yield url


@pytest.fixture
def address(endpoint: str, request: pytest.FixtureRequest) -> BucketAddress:
    name = "bucket-" + hashlib.sha256(request.node.nodeid.encode()).hexdigest()[:20]
    make_bucket(endpoint, name)
    return BucketAddress(endpoint, "us-east-1", name, "clinic/", "key", "secret")


@pytest.fixture
def bucket(address: BucketAddress) -> Iterator[Bucket]:
    opened = Bucket(address)
    yield opened
    opened.close()


@pytest.fixture
def index() -> MemoryKV:
    return MemoryKV({schema.FORMAT: schema.format_bytes(schema.VAULT_FORMAT)})


@pytest.fixture
def vault(index: MemoryKV, bucket: Bucket) -> S3Vault:
    return S3Vault(index, bucket, Hasher, clock_ms=lambda: 77)


def ask(bucket: Bucket, operation: str, **parameters: object) -> dict[str, list[dict[str, str]]]:
    return bucket._client.wait(getattr(bucket._client._s3, operation)(**parameters))


def uploads(bucket: Bucket) -> list[str]:
    """Names of what began to come in parts."""
    listed = ask(bucket, "list_multipart_uploads", Bucket=bucket._address.bucket)
    return [one["Key"].removeprefix("clinic/") for one in listed.get("Uploads", [])]


def keep_versions(bucket: Bucket, address: BucketAddress) -> None:
    enabled = {"Status": "Enabled"}
    ask(bucket, "put_bucket_versioning", Bucket=address.bucket, VersioningConfiguration=enabled)


def versions(bucket: Bucket, address: BucketAddress) -> list[str]:
    """Of what the bucket keeps versions or delete markers."""
    listed = ask(bucket, "list_object_versions", Bucket=address.bucket)
    return [one["Key"] for one in (*listed.get("Versions", []), *listed.get("DeleteMarkers", []))]


def code_of(refused: pytest.ExceptionInfo[Refused]) -> str:
    return refused.value.code


def pour(into: EnvelopeStore, envelope: bytes, digest: bytes | None = None) -> int:
    with into.receive(digest or digest_of(envelope)) as incoming:
        for at in range(0, len(envelope), 700_000):
            incoming.write(envelope[at : at + 700_000])
        return incoming.finish()


def test_storing_an_envelope_again_renews_its_time(vault: S3Vault, index: MemoryKV, bucket: Bucket) -> None:
    entries = [(digest_of(SMALL), SMALL)]
    vault.put_many(entries)
    later = S3Vault(index, bucket, Hasher, clock_ms=lambda: 99)
    later.put_many(entries)
    assert (later.came_ms(digest_of(SMALL)), later.totals()) == (99, Totals(1, len(SMALL)))


def test_stored_envelopes_are_read_back_and_counted(vault: S3Vault, index: MemoryKV, bucket: Bucket) -> None:
    entries = [(digest_of(one), one) for one in (SMALL, OTHER, EMPTY)]
    vault.put_many(entries)
    vault.put_many(entries[:1])
    again = S3Vault(index.crash(), bucket, Hasher)
    for digest, envelope in entries:
        assert again.get(digest) == envelope
        assert (again.size(digest), again.came_ms(digest)) == (len(envelope), 77)
    assert again.totals() == Totals(3, len(SMALL) + len(OTHER))
    assert again.digests() == sorted((digest, len(envelope)) for digest, envelope in entries)
    assert [again.get(bytes(32)), again.read(bytes(32)), again.piece(bytes(32), 0)] == [None] * 3
    assert list(index.iterate(schema.RECEIVING)) == []


def test_a_stream_is_uploaded_in_parts_and_read_in_pieces(vault: S3Vault) -> None:
    digest = digest_of(LARGE)
    assert pour(vault, LARGE) == len(LARGE)
    pieces = vault.read(digest)
    assert pieces is not None
    found = list(pieces)
    assert b"".join(found) == LARGE
    assert {len(piece) for piece in found[:-1]} == {PIECE_BYTES}
    assert vault.piece(digest, 18) == b"and a tail"
    assert vault.piece(digest, 19) is None
    assert pour(vault, SMALL) == len(SMALL)
    assert pour(vault, LARGE[: 2 * object_store.PART_BYTES]) == 2 * object_store.PART_BYTES
    assert vault.totals().envelopes == 3


@pytest.mark.parametrize("envelope", [SMALL, LARGE])
def test_a_stream_that_does_not_match_its_digest_stores_nothing(
    vault: S3Vault, bucket: Bucket, envelope: bytes
) -> None:
    with pytest.raises(Refused) as refused:
        pour(vault, envelope, digest_of(OTHER))
    assert code_of(refused) == "vault.damaged"
    with vault.receive(digest_of(envelope)) as incoming:
        incoming.write(envelope)
    assert list(bucket.names()) == []
    assert uploads(bucket) == []
    assert vault.totals() == Totals(0, 0)
    pour(vault, envelope)
    with pytest.raises(Refused):
        pour(vault, envelope + b"!", digest_of(envelope))
    assert vault.get(digest_of(envelope)) == envelope


@pytest.mark.extended
def test_an_object_modified_in_the_bucket_is_detected(vault: S3Vault, bucket: Bucket) -> None:
    for envelope in (SMALL, LARGE):
        digest = digest_of(envelope)
        pour(vault, envelope)
        for altered in (
            envelope[:-1],
            envelope + b"!",
            envelope[:-1] + bytes([envelope[-1] ^ 1]),
            bytes([envelope[0] ^ 1]) + envelope[1:],
            b"",
        ):
            bucket.put({name_of(digest): altered})
            with pytest.raises(Refused) as refused:
                vault.get(digest)
            assert code_of(refused) == "vault.damaged"
        bucket.delete([name_of(digest)])
        with pytest.raises(Refused) as refused:
            vault.get(digest)
        assert code_of(refused) == "vault.damaged"
        vault.put_many([(digest, envelope)])
        assert vault.get(digest) == envelope
    bucket.put({name_of(digest_of(OTHER)): OTHER})
    assert not vault.has(digest_of(OTHER))  # it never came through here


def test_an_erased_envelope_is_deleted_from_the_bucket_and_cannot_be_stored_again(
    vault: S3Vault, index: MemoryKV, bucket: Bucket
) -> None:
    digest = digest_of(SMALL)
    vault.put_many([(digest, SMALL), (digest_of(OTHER), OTHER)])
    assert vault.forget([digest_of(OTHER)]) == 1
    assert vault.erase([digest, digest_of(LARGE)]) == 1
    assert vault.scrub()
    assert list(bucket.names()) == []
    again = S3Vault(index.crash(), bucket, Hasher)
    for erased in (SMALL, LARGE):
        with pytest.raises(Refused) as refused:
            again.put_many([(digest_of(erased), erased)])
        assert code_of(refused) == "vault.deleted"
        with pytest.raises(Refused) as refused:
            again.receive(digest_of(erased))
        assert code_of(refused) == "vault.deleted"
    again.put_many([(digest_of(OTHER), OTHER)])
    assert again.totals() == Totals(1, len(OTHER))


def test_an_envelope_erased_during_its_upload_is_not_stored(vault: S3Vault, bucket: Bucket) -> None:
    with vault.receive(digest_of(SMALL)) as incoming:
        incoming.write(SMALL)
        vault.erase([digest_of(SMALL)])
        with pytest.raises(Refused) as refused:
            incoming.finish()
    assert code_of(refused) == "vault.deleted"
    assert vault.scrub()
    assert list(bucket.names()) == []


def test_objects_left_in_the_bucket_by_a_crash_are_swept(
    vault: S3Vault, index: MemoryKV, bucket: Bucket
) -> None:
    vault.put_many([(digest_of(SMALL), SMALL)])
    vault.announce([digest_of(OTHER), digest_of(SMALL)])
    bucket.put({name_of(digest_of(OTHER)): OTHER})
    vault.receive(digest_of(LARGE)).write(LARGE)  # and then the power went
    assert uploads(bucket) == [name_of(digest_of(LARGE))]
    again = S3Vault(index.crash(), bucket, Hasher)
    assert again.scrub()
    assert list(bucket.names()) == [name_of(digest_of(SMALL))]
    assert again.get(digest_of(SMALL)) == SMALL
    assert uploads(bucket) == []


def test_an_erasure_deletes_all_object_versions(
    address: BucketAddress, vault: S3Vault, bucket: Bucket
) -> None:
    """Though the bucket should keep none."""
    keep_versions(bucket, address)
    for _ in range(2):
        vault.put_many([(digest_of(SMALL), SMALL), (digest_of(OTHER), OTHER)])
    vault.erase([digest_of(SMALL)])
    assert vault.scrub()
    assert vault.scrub()
    listed = ask(bucket, "list_object_versions", Bucket=address.bucket)
    assert listed.get("DeleteMarkers", []) == []
    names = [address.prefix + name_of(digest_of(OTHER))] * 2
    assert [one["Key"] for one in listed["Versions"]] == names
    assert vault.get(digest_of(OTHER)) == OTHER
    assert vault.erased(digest_of(SMALL))


def test_an_erasure_deletes_objects_stored_before_versioning_was_enabled(
    address: BucketAddress, vault: S3Vault, bucket: Bucket
) -> None:
    """Its version is called "null", and a plain deletion only hides it."""
    vault.put_many([(digest_of(SMALL), SMALL)])
    keep_versions(bucket, address)
    vault.erase([digest_of(SMALL)])
    assert vault.scrub()
    assert versions(bucket, address) == []


def test_object_versions_are_still_deleted_after_a_crash_during_erasure(
    address: BucketAddress, vault: S3Vault, index: MemoryKV, bucket: Bucket
) -> None:
    keep_versions(bucket, address)
    vault.put_many([(digest_of(SMALL), SMALL)])
    vault.erase([digest_of(SMALL)])
    again = S3Vault(index.crash(), bucket, Hasher)
    assert again.scrub()
    assert versions(bucket, address) == []


def test_an_erasure_aborts_unfinished_uploads(vault: S3Vault, bucket: Bucket) -> None:
    """One that broke while the store did not answer cannot be given up at once."""
    for digest in (digest_of(LARGE), digest_of(OTHER)):
        upload = bucket.begin(name_of(digest))
        bucket.part(name_of(digest), upload, 1, LARGE[: object_store.PART_BYTES])
    vault.erase([digest_of(LARGE)])
    assert vault.scrub()
    assert uploads(bucket) == [name_of(digest_of(OTHER))]


def test_an_erased_object_restored_to_the_bucket_is_not_served_and_is_deleted(
    index: MemoryKV, bucket: Bucket
) -> None:
    """Somebody restored the bucket from a backup of before."""
    now = [0]
    vault = S3Vault(index, bucket, Hasher, clock_ms=lambda: now[0])
    vault.put_many([(digest_of(SMALL), SMALL), (digest_of(OTHER), OTHER)])
    vault.erase([digest_of(SMALL)])
    assert vault.scrub()
    foreign = ("envelopes/readme", "elsewhere", name_of(digest_of(EMPTY)))
    for name in (name_of(digest_of(SMALL)), *foreign):
        bucket.put({name: SMALL})
    assert vault.get(digest_of(SMALL)) is None
    assert not vault.has(digest_of(SMALL))
    assert vault.scrub()
    assert name_of(digest_of(SMALL)) in bucket.names(), "not looked for each time: listing costs"
    now[0] += RESTORED_SCAN_MS
    assert vault.scrub()
    assert sorted(bucket.names()) == sorted([name_of(digest_of(OTHER)), *foreign])
    bucket.put({name_of(digest_of(SMALL)): SMALL})
    again = S3Vault(index.crash(), bucket, Hasher)
    assert again.scrub(), "and at every start"
    assert sorted(bucket.names()) == sorted([name_of(digest_of(OTHER)), *foreign])


def test_prefixes_separate_nodes_that_share_a_bucket(address: BucketAddress, vault: S3Vault) -> None:
    vault.put_many([(digest_of(SMALL), SMALL)])
    other = Bucket(BucketAddress(address.endpoint, address.region, address.bucket, "other/", "key", "secret"))
    assert list(other.names()) == []
    other.close()


@pytest.mark.extended
def test_an_unreachable_store_is_reported_as_unavailable(address: BucketAddress) -> None:
    for broken in (
        BucketAddress("http://127.0.0.1:9", "us-east-1", address.bucket, "", "key", "secret"),
        BucketAddress(address.endpoint, "us-east-1", "no-such-bucket", "", "key", "secret"),
    ):
        away = Bucket(broken)
        with pytest.raises(Refused) as refused:
            away.put({"name": b""})
        away.close()
        assert code_of(refused) == "vault.unavailable"
        assert "secret" not in str(refused.value)
        assert "secret" not in repr(broken).replace("secret_access_key", "")


def test_a_closed_bucket_is_reported_as_unavailable(address: BucketAddress) -> None:
    closed = Bucket(address)
    closed.close()
    closed.close()
    with pytest.raises(Refused) as refused:
        closed.put({"name": b""})
    assert code_of(refused) == "vault.unavailable"


def encrypting(index: MemoryKV, bucket: Bucket) -> S3Vault:
    return S3Vault(index, bucket, Hasher, cipher=StorageCipher(lambda: [b"s" * 32]))


@pytest.mark.extended
def test_objects_migrate_in_place_and_an_index_from_before_still_reads_them(
    vault: S3Vault, index: MemoryKV, bucket: Bucket
) -> None:
    envelopes = [SMALL, EMPTY, LARGE[:PIECE_BYTES], LARGE[: 9 * PIECE_BYTES + 3]]
    vault.put_many([(digest_of(envelope), envelope) for envelope in envelopes])
    restored_vault, vault = encrypting(index.crash(), bucket), encrypting(index, bucket)
    assert vault.piece(digest_of(envelopes[-1]), 9) == envelopes[-1][-3:]
    assert [vault.migrate_step(), vault.migrate_step()] == [False, True]
    assert [restored_vault.migrate_step(), restored_vault.migrate_step()] == [False, True]
    assert restored_vault.piece(digest_of(envelopes[-1]), 9) == envelopes[-1][-3:]
    for envelope in envelopes:
        assert restored_vault.get(digest := digest_of(envelope)) == envelope
        assert restored_vault.is_present(digest)
        assert not envelope or envelope[:16] not in (bucket.get(name_of(digest), 0, len(LARGE)) or envelope)
    assert (vault.retry_skipped(), vault.count_exposed_versions()) == (0, 0)


def test_old_versions_and_damaged_objects_are_reported_after_the_migration(
    vault: S3Vault, index: MemoryKV, bucket: Bucket, address: BucketAddress
) -> None:
    vault.put_many([(digest_of(SMALL), SMALL), (digest_of(OTHER), OTHER)])
    bucket.put({name_of(digest_of(OTHER)): OTHER.upper()})
    keep_versions(bucket, address)
    vault = encrypting(index, bucket)
    vault.migrate_step()
    assert (vault.retry_skipped(), vault.count_exposed_versions()) == (1, 1)
    vault.put_many([(digest_of(SMALL), SMALL), (digest_of(OTHER), OTHER)])
    assert (vault.retry_skipped(), vault.count_exposed_versions()) == (0, 2)
    bucket.delete_old_versions("")
    assert vault.count_exposed_versions() == 0


@pytest.mark.parametrize("deletion", ["erase", "forget"])
def test_the_migration_does_not_bring_back_an_object_that_is_deleted_meanwhile(
    deletion: str, vault: S3Vault, index: MemoryKV, bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    vault.put_many([(digest_of(SMALL), SMALL)])
    vault, put = encrypting(index, bucket), bucket.put

    def delete_and_put(objects: dict[str, bytes]) -> None:
        getattr(vault, deletion)([digest_of(SMALL)])
        put(objects)

    monkeypatch.setattr(bucket, "put", delete_and_put)
    vault.migrate_step()
    assert vault.scrub()
    assert (vault.digests(), list(bucket.names())) == ([], [])
