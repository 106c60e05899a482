"""Object stores as people run them: each differs from Amazon's in its own way, and each is away at times."""

from __future__ import annotations

import hashlib
import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import MemoryKV
from consilium.storage.vault import object_client
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.port import PIECE_BYTES, EnvelopeStore
from consilium.storage.vault.s3 import S3Vault, name_of
from tests.support.servers.certificates import self_signed
from tests.support.servers.s3_mock import Dialect, Store, s3_mock

pytestmark = [pytest.mark.integration, pytest.mark.extended]

pytest.importorskip("aiobotocore", reason="the s3 extra is not installed")

SMALL, OTHER = b"a small envelope", b"another"


def address_of(store: Store, **changed: str) -> BucketAddress:
    given = {"endpoint": store.url, "region": "garage", "bucket": "b", "prefix": "clinic/", **changed}
    return BucketAddress(access_key_id="key", secret_access_key="secret", **given)


class World:
    """A vault on a store that speaks a dialect."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.bucket = Bucket(address_of(store))
        self.index = MemoryKV({schema.FORMAT: schema.format_bytes(schema.VAULT_FORMAT)})
        self.vault = S3Vault(self.index, self.bucket, hashlib.sha256)

    def restarted(self) -> S3Vault:
        return S3Vault(self.index.crash(), self.bucket, hashlib.sha256)

    def left(self) -> int:
        return len(list(self.index.iterate(schema.RECEIVING)))


@contextmanager
def world(**dialect: object) -> Iterator[World]:
    with s3_mock(Dialect(**dialect)) as store:
        made = World(store)
        try:
            yield made
        finally:
            made.bucket.close()


@pytest.fixture(autouse=True)
def tried_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_client, "RETRIES_MAX", 1)


@pytest.fixture
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.storage.vault.s3.PART_BYTES", 10)


def digest_of(envelope: bytes) -> bytes:
    return hashlib.sha256(envelope).digest()


def key_of(envelope: bytes) -> str:
    return "clinic/" + name_of(digest_of(envelope))


def pour(vault: EnvelopeStore, envelope: bytes) -> int:
    with vault.receive(digest_of(envelope)) as incoming:
        incoming.write(envelope)
        return incoming.finish()


def refusal(call: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        call()
    assert refused.value.code == "vault.unavailable"
    return str(refused.value)


def until(true: Callable[[], object]) -> None:
    end = time.monotonic() + 10
    while not true():
        assert time.monotonic() < end
        time.sleep(0.01)


DIALECTS = {
    "Amazon": {"versions": "Enabled", "forgets_completed": False},
    "Ceph": {"versions": "Enabled", "empty_pages": True},
    "Garage": {"lists_versions": False, "refuses_checksums": True},
    "SeaweedFS": {"refuses_checksums": True, "page": 2},
    "MinIO": {"demands_md5": True, "versions": "Enabled"},
    "versitygw": {"demands_md5": True, "lists_uploads": False, "lists_versions": False},
}


@pytest.mark.parametrize("dialect", DIALECTS.values(), ids=DIALECTS)
@pytest.mark.usefixtures("small_parts")
def test_every_store_variant_supports_put_get_and_erase(dialect: dict[str, object]) -> None:
    with world(**dialect) as at:
        envelopes = [b"%d" % number * 9 for number in range(7)]
        at.vault.put_many([(digest_of(one), one) for one in envelopes[:5]])
        for one in envelopes[5:]:
            assert pour(at.vault, one) == len(one)
        assert [at.vault.get(digest_of(one)) for one in envelopes] == envelopes
        at.vault.erase([digest_of(one) for one in envelopes[1:]])
        assert at.vault.scrub()
        assert list(at.store.objects) == [key_of(envelopes[0])]
        assert at.store.uploads == {}
        assert at.left() == 0
        assert at.bucket.problem == ""


# ---- erasing


@pytest.mark.parametrize("fault", ["locked", "keeps"])
@pytest.mark.parametrize("versions", ["", "Enabled"])
def test_an_erasure_is_incomplete_until_the_store_has_deleted_the_object(fault: str, versions: str) -> None:
    """An object lock; and a success that is none, as in an answer to a request for many."""
    with world(versions=versions, **{fault: {key_of(SMALL)}}) as at:
        at.vault.put_many([(digest_of(SMALL), SMALL), (digest_of(OTHER), OTHER)])
        assert at.vault.erase([digest_of(SMALL), digest_of(OTHER)]) == 2
        for vault in (at.vault, at.vault, at.restarted()):
            assert "not deleted" in refusal(vault.scrub)
            assert vault.get(digest_of(SMALL)) is None
        assert list(at.store.objects) == [key_of(SMALL)], "the other one does not wait for it"
        getattr(at.store.dialect, fault).clear()
        assert at.vault.scrub()
        assert at.store.objects == {}


def test_scrubbing_fails_if_the_store_cannot_list_versions() -> None:
    with world(versions="Enabled", lists_versions=False) as at:
        at.vault.put_many([(digest_of(SMALL), SMALL)])
        at.vault.erase([digest_of(SMALL)])
        assert "the store does not list versions" in refusal(at.vault.scrub)


def test_an_erasure_waits_for_an_upload_in_progress() -> None:
    """It could arrive behind the deletion."""
    with world() as at:
        with at.vault._in_use.putting([digest_of(SMALL)]):
            at.vault.erase([digest_of(SMALL)])
            assert not at.vault.scrub()
            at.bucket.put({name_of(digest_of(SMALL)): SMALL})
        assert at.vault.scrub()
        assert at.store.objects == {}


def test_a_deletion_does_not_race_with_a_new_upload(monkeypatch: pytest.MonkeyPatch) -> None:
    with world() as at:
        at.vault.put_many([(digest_of(SMALL), SMALL)])
        at.vault.forget([digest_of(SMALL)])
        delete, putting = (
            at.bucket.delete,
            threading.Thread(target=at.vault.put_many, args=([(digest_of(SMALL), SMALL)],)),
        )

        def slowly(names: list[str]) -> dict[str, Refused]:
            putting.start()
            putting.join(0.1)
            return delete(names)

        monkeypatch.setattr(at.bucket, "delete", slowly)
        assert at.vault.scrub()
        putting.join()
        assert at.vault.get(digest_of(SMALL)) == SMALL


@pytest.mark.parametrize("size", [100, 2 * PIECE_BYTES + 5])
def test_envelopes_stored_on_disk_before_the_bucket_are_readable_and_erasable(size: int) -> None:
    old, again = b"a" * size, b"b" * size
    with world() as at:
        disk = Vault(at.index, digest_of, hasher=hashlib.sha256)
        for envelope in (old, again):
            pour(disk, envelope)
        disk.put_many([(digest_of(SMALL), SMALL)])
        vault = at.restarted()
        assert [vault.get(digest_of(one)) for one in (old, again, SMALL)] == [old, again, SMALL]
        assert vault.piece(digest_of(old), 0) == old[:PIECE_BYTES]
        assert vault.totals() == disk.totals()
        pour(vault, again)
        assert vault.scrub()
        assert at.store.names() == [key_of(again)]
        assert vault.get(digest_of(again)) == again
        assert vault.erase([digest_of(one) for one in (old, again, SMALL)]) == 3
        assert vault.scrub()
        assert at.store.objects == {}
        kinds = (schema.ENVELOPE, schema.PIECE, schema.DELETED, schema.RECEIVING)
        assert [list(vault._index.iterate(kind)) for kind in kinds] == [[]] * 4


# ---- lists


def test_an_empty_page_does_not_end_a_bucket_listing() -> None:
    with world(empty_pages=True, page=1) as at:
        at.bucket.put({f"{number}": b"" for number in range(4)})
        assert list(at.bucket.names()) == ["0", "1", "2", "3"]


def test_a_truncated_listing_without_a_continuation_marker_fails() -> None:
    with world(ends_lists=False) as at:
        at.bucket.put({"0": b""})
        assert "no continuation marker" in refusal(lambda: list(at.bucket.names()))


# ---- uploads in parts


@pytest.mark.usefixtures("small_parts")
def test_an_upload_succeeds_if_its_completion_must_be_repeated() -> None:
    with world(loses_completions=1) as at:
        assert pour(at.vault, b"a" * 35) == 35
        assert at.vault.get(digest_of(b"a" * 35)) == b"a" * 35


@pytest.mark.usefixtures("small_parts")
def test_an_upload_that_the_store_lost_is_not_treated_as_complete() -> None:
    with world() as at, at.vault.receive(digest_of(b"a" * 35)) as incoming:
        incoming.write(b"a" * 35)
        at.store.uploads.clear()
        at.store.put(key_of(b"a" * 35), b"b" * 35)
        refusal(incoming.finish)
        assert not at.vault.has(digest_of(b"a" * 35))


@pytest.mark.usefixtures("small_parts")
def test_an_error_body_with_a_success_status_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    with world(fails_completions=1) as at:
        assert pour(at.vault, b"a" * 35) == 35, "it is tried again"
        at.store.dialect.fails_completions = 100
        assert "InternalError" in refusal(lambda: pour(at.vault, b"b" * 35))
        assert not at.vault.has(digest_of(b"b" * 35))


@pytest.mark.usefixtures("small_parts")
@pytest.mark.parametrize("method", ["PUT", "POST"])
def test_a_proxy_page_is_not_mistaken_for_a_store_response(method: str) -> None:
    with world(maintained=frozenset({method})) as at:
        assert "a proxy" in refusal(lambda: pour(at.vault, b"a" * 35))
        if method == "PUT":
            refusal(lambda: at.vault.put_many([(digest_of(SMALL), SMALL)]))
            assert "a proxy" in at.vault.problem
        assert at.vault.totals().envelopes == 0


def test_a_proxy_page_is_not_mistaken_for_an_empty_listing() -> None:
    with world(versions="Enabled") as at:
        at.vault.put_many([(digest_of(SMALL), SMALL)])
        at.vault.erase([digest_of(SMALL)])
        at.store.dialect.maintained = frozenset({"GET"})
        assert "a proxy" in refusal(at.vault.scrub)
        at.store.dialect.maintained = frozenset()
        assert at.vault.scrub()
        assert not at.store.objects


@pytest.mark.usefixtures("small_parts")
def test_a_proxy_page_is_not_mistaken_for_a_completed_upload() -> None:
    with world() as at, at.vault.receive(digest_of(b"a" * 35)) as incoming:
        incoming.write(b"a" * 35)
        at.store.dialect.maintained = frozenset({"POST"})
        refusal(incoming.finish)
        assert not at.vault.has(digest_of(b"a" * 35))


@pytest.mark.usefixtures("small_parts")
def test_other_clients_uploads_are_not_aborted() -> None:
    with world() as at:
        foreign = {"theirs": ("elsewhere/x", {1: b"x"}), "beside": (key_of(OTHER), {1: b"x"})}
        at.store.uploads.update(foreign)
        at.vault.receive(digest_of(SMALL)).write(SMALL)  # and then the power went
        assert len(at.store.uploads) == 3
        assert at.restarted().scrub()
        assert at.store.uploads == foreign


# ---- away


def test_a_vault_opens_while_its_store_is_unreachable() -> None:
    nowhere = BucketAddress("http://127.0.0.1:9", "garage", "b", "", "key", "secret")
    bucket = Bucket(nowhere)
    try:
        vault = S3Vault(
            MemoryKV({schema.FORMAT: schema.format_bytes(schema.VAULT_FORMAT)}), bucket, hashlib.sha256
        )
        assert vault.erase([digest_of(SMALL)]) == 0
        until(lambda: vault.problem)
        refusal(vault.scrub)
    finally:
        bucket.close()


@pytest.mark.parametrize("fault", ["silent", "dribbles"])
def test_calls_to_an_unresponsive_store_time_out(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_client, "WATCH_AWAY_S", 0.05)
    # Probe only after a failure. The probe at the start could arrive late, and wait for the long timeout.
    monkeypatch.setattr(object_client, "WATCH_S", math.inf)
    with world() as at:
        at.vault.put_many([(digest_of(SMALL), SMALL)])
        monkeypatch.setattr(object_client, "SILENCE_MAX_S", 0.5)
        setattr(at.store.dialect, fault, True)
        assert "no answer" in refusal(lambda: at.vault.get(digest_of(SMALL)))
        began = time.monotonic()
        for _ in range(100):
            refusal(lambda: at.vault.get(digest_of(SMALL)))
        assert time.monotonic() - began < 10, "who comes later does not wait"
        assert "no answer" in at.vault.problem
        setattr(at.store.dialect, fault, False)  # First, or a health check could wait for the long timeout.
        monkeypatch.setattr(object_client, "SILENCE_MAX_S", 20.0)
        until(lambda: not at.vault.problem)
        assert at.vault.get(digest_of(SMALL)) == SMALL


def test_interrupting_the_vault_ends_a_call_to_an_unresponsive_store() -> None:
    with world(silent=True) as at:
        said: list[str] = []
        at.index.write([(schema.ENVELOPE_SIZE + digest_of(SMALL), bytes(16))], sync=True)
        waiting = threading.Thread(target=lambda: said.append(refusal(at.vault.scrub)))
        waiting.start()
        until(lambda: at.store.requests)
        began = time.monotonic()
        at.vault.interrupt()
        waiting.join(5)
        assert time.monotonic() - began < 5
        assert "closed" in said[0]


@pytest.mark.parametrize("code", sorted(object_client.HINTS.keys() - {"SSLError"}))
def test_a_store_error_includes_a_troubleshooting_hint(code: str) -> None:
    with world(fails_all=code) as at:
        assert object_client.HINTS[code] in refusal(lambda: at.bucket.put({"x": b""}))


# ---- the way there


def test_a_store_with_a_private_certificate_authority_needs_ca_file(tmp_path) -> None:
    certificate, key = self_signed(tmp_path)
    with s3_mock(certificate=(certificate, key)) as store:
        known, unknown = Bucket(address_of(store, ca_file=certificate)), Bucket(address_of(store))
        try:
            known.put({"x": b"y"})
            assert store.names() == ["clinic/x"]
            assert "ca_file" in refusal(lambda: unknown.put({"x": b"z"}))
        finally:
            known.close()
            unknown.close()


def test_path_style_and_virtual_host_addressing_are_supported(monkeypatch: pytest.MonkeyPatch) -> None:
    async def nobody_asks(client: object) -> None:
        pass

    monkeypatch.setattr(object_client.ObjectClient, "_watch", nobody_asks)
    for addressing, url in (("path", "http://localhost/bucket/"), ("virtual", "http://bucket.localhost/")):
        address = BucketAddress("http://localhost", "garage", "bucket", "", "key", "secret", addressing)
        bucket = Bucket(address)
        signing = bucket._client._s3.generate_presigned_url("get_object", {"Bucket": "bucket", "Key": "x"})
        try:
            assert bucket._client.wait(signing).startswith(url + "x")
        finally:
            bucket.close()


def test_a_store_that_ignores_ranges_is_not_reported_as_damaged_data() -> None:
    with world(ignores_ranges=True) as at:
        at.bucket.put({"x": b"0123456789"})
        assert at.bucket.get("x", 0, 4) == b"0123"
        assert "whole object" in refusal(lambda: at.bucket.get("x", 4, 4))
