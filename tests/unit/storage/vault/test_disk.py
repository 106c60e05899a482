"""The vault: durable, checked both ways, and what is erased stays erased."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.storage import schema
from consilium.storage.kv import MemoryKV
from consilium.storage.leveldb import LevelKV
from consilium.storage.vault import disk, port, streams
from consilium.storage.vault.disk import EnvelopeStore, Totals, Vault
from consilium.storage.vault.port import PIECE_BYTES, check_all, is_intact
from consilium.storage.vault.salvage import make_consistent, open_vault
from tests.support.folders import contents_of
from tests.unit.storage.vault.disk_fixtures import digest_of, entry

FIRST, SECOND, THIRD = entry(b"first"), entry(b"the second"), entry(b"")


@pytest.fixture
def store() -> MemoryKV:
    return MemoryKV()


@pytest.fixture
def opened(store: MemoryKV) -> Vault:
    return Vault(store, digest_of, create=True)


def code_of(error: pytest.ExceptionInfo[Refused]) -> str:
    return error.value.code


def test_stored_envelopes_survive_a_crash(store: MemoryKV, opened: Vault) -> None:
    as_port: EnvelopeStore = opened
    as_port.put_many([FIRST, SECOND, THIRD])
    again = Vault(store.crash(), digest_of)
    for digest, envelope in (FIRST, SECOND, THIRD):
        assert again.has(digest)
        assert again.get(digest) == envelope
    assert again.totals() == Totals(3, 15)
    assert again.get(bytes(32)) is None
    assert not again.has(bytes(32))


def test_storing_an_envelope_twice_counts_once_and_repairs_damage(store: MemoryKV, opened: Vault) -> None:
    opened.put_many([FIRST, FIRST])
    store.write([(schema.ENVELOPE + FIRST[0], b"damaged")], sync=True)
    with pytest.raises(Refused) as refused:
        opened.get(FIRST[0])
    assert code_of(refused) == "vault.damaged"
    opened.put_many([FIRST])
    assert opened.get(FIRST[0]) == FIRST[1]
    assert opened.totals() == Totals(1, 5)


def test_a_put_with_a_wrong_digest_stores_nothing(opened: Vault) -> None:
    with pytest.raises(Refused) as refused:
        opened.put_many([FIRST, (SECOND[0], b"something else")])
    assert code_of(refused) == "vault.damaged"
    assert not opened.has(FIRST[0])
    assert opened.totals() == Totals(0, 0)


def test_an_erased_envelope_cannot_be_stored_again(store: MemoryKV, opened: Vault) -> None:
    opened.put_many([FIRST, SECOND])
    assert opened.erase([FIRST[0], THIRD[0]]) == 1
    opened.scrub()
    again = Vault(store.crash(), digest_of)
    assert again.get(FIRST[0]) is None
    assert again.erased(FIRST[0])
    assert again.erased(THIRD[0])  # it was never here, and may not come later
    assert again.totals() == Totals(1, 10)
    for returning in (FIRST, THIRD):
        with pytest.raises(Refused) as refused:
            again.put_many([entry(b"new"), returning])
        assert code_of(refused) == "vault.deleted"
    assert not again.has(digest_of(b"new"))
    assert again.erase([FIRST[0]]) == 0
    assert again.totals() == Totals(1, 10)


def test_oversized_envelopes_and_batches_are_rejected(opened: Vault, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port, "ENVELOPE_BYTES_MAX", 10)
    monkeypatch.setattr(port, "PUT_BYTES_MAX", 14)
    opened.put_many([SECOND])
    for too_much in ([entry(bytes(11))], [SECOND, FIRST]):
        with pytest.raises(Refused) as refused:
            opened.put_many(too_much)
        assert code_of(refused) == "vault.oversized"


def test_listing_resumes_where_it_stopped(opened: Vault) -> None:
    entries = dict(entry(b"x" * number) for number in range(1, 30))
    opened.put_many(list(entries.items()))
    listed: list[tuple[bytes, int]] = []
    while page := opened.digests(after=listed[-1][0] if listed else b"", limit=7):
        listed += page
    assert listed == sorted((digest, len(envelope)) for digest, envelope in entries.items())


@pytest.mark.parametrize(("number", "code"), [(3, "store.newer_format"), (0, "store.older_format")])
def test_a_vault_of_another_format_is_rejected(
    store: MemoryKV, opened: Vault, number: int, code: str
) -> None:
    store.write([(schema.FORMAT, schema.format_bytes(number))], sync=True)
    with pytest.raises(Refused) as refused:
        Vault(store, digest_of)
    assert code_of(refused) == code
    with pytest.raises(Refused) as refused:
        Vault(MemoryKV(), digest_of)
    assert code_of(refused) == "store.corrupt"


def test_a_disk_failure_halts_the_node(store: MemoryKV, opened: Vault) -> None:
    store.fail_next_write = True
    with pytest.raises(InvariantBroken):
        opened.put_many([FIRST])


def test_erased_bytes_are_removed_from_disk(tmp_path: Path) -> None:
    marker = b"a sealed record that must go" * 20
    opened = Vault(LevelKV(tmp_path / "vault", create=True), digest_of, create=True)
    opened.put_many([entry(marker), SECOND])
    opened.scrub()
    assert any(marker in raw for raw in contents_of(tmp_path / "vault").values())
    opened.erase([digest_of(marker)])
    opened.scrub()
    opened.close()
    reopened = Vault(LevelKV(tmp_path / "vault"), digest_of)
    assert not any(marker in raw for raw in contents_of(tmp_path / "vault").values())
    assert reopened.get(SECOND[0]) == SECOND[1]
    reopened.close()


# Streams


LARGE = bytes(range(256)) * 10_000  # two and a half pieces


class Hasher:
    def __init__(self) -> None:
        self._inner = hashlib.sha256(b"test envelope")

    def update(self, piece: bytes, /) -> None:
        self._inner.update(piece)

    def digest(self) -> bytes:
        return self._inner.digest()


@pytest.fixture(params=["memory", "leveldb"])
def streaming(request: pytest.FixtureRequest, tmp_path: Path) -> Vault:
    backing = MemoryKV() if request.param == "memory" else LevelKV(tmp_path / "vault", create=True)
    return Vault(backing, digest_of, create=True, hasher=Hasher, clock_ms=lambda: 77)


def pour(into: Vault, envelope: bytes, digest: bytes | None = None, step: int = 70_000) -> int:
    with into.receive(digest or digest_of(envelope)) as incoming:
        for at in range(0, len(envelope), step):
            incoming.write(envelope[at : at + step])
        return incoming.finish()


def pieces_kept(opened: Vault) -> int:
    return len(list(opened._store.iterate(schema.PIECE)))


@pytest.mark.parametrize(
    "size", [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, len(LARGE)]
)
def test_a_streamed_envelope_is_read_back_unchanged(streaming: Vault, size: int) -> None:
    envelope = LARGE[:size]
    digest = digest_of(envelope)
    assert pour(streaming, envelope) == size
    assert streaming.has(digest)
    assert (streaming.size(digest), streaming.came_ms(digest)) == (size, 77)
    assert streaming.digests() == [(digest, size)]
    assert streaming.totals() == Totals(1, size)
    assert streaming.get(digest) == envelope
    read = streaming.read(digest)
    assert read is not None
    found = list(read)
    assert b"".join(found) == envelope
    assert all(len(piece) <= PIECE_BYTES for piece in found)
    assert check_all(streaming) == []
    assert streaming.read(bytes(32)) is None
    assert streaming.size(bytes(32)) is None


def test_a_stream_that_does_not_match_its_digest_stores_nothing(streaming: Vault) -> None:
    with pytest.raises(Refused) as refused:
        pour(streaming, LARGE, FIRST[0])
    assert code_of(refused) == "vault.damaged"
    with streaming.receive(digest_of(LARGE)) as incoming:
        incoming.write(LARGE)
    assert pieces_kept(streaming) == 0
    assert list(streaming._store.iterate(schema.RECEIVING)) == []
    assert streaming.totals() == Totals(0, 0)
    assert streaming.read(FIRST[0]) is None


def test_a_corrupt_upload_keeps_the_stored_envelope_and_a_valid_upload_repairs_it(streaming: Vault) -> None:
    digest = digest_of(LARGE)
    pour(streaming, LARGE)
    with pytest.raises(Refused):
        pour(streaming, LARGE[:-1] + bytes([LARGE[-1] ^ 1]), digest)
    assert streaming.get(digest) == LARGE
    key, _ = list(streaming._store.iterate(schema.PIECE))[1]
    streaming._store.write([(key, b"damaged")], sync=True)
    read = streaming.read(digest)
    assert read is not None
    with pytest.raises(Refused) as refused:
        list(read)
    assert code_of(refused) == "vault.damaged"
    assert check_all(streaming) == [digest]
    assert not is_intact(streaming, digest)
    pour(streaming, LARGE)
    assert streaming.get(digest) == LARGE
    assert pieces_kept(streaming) == 3
    assert streaming.totals() == Totals(1, len(LARGE))


def test_the_last_piece_of_a_damaged_stream_is_never_served(streaming: Vault) -> None:
    digest = digest_of(LARGE)
    pour(streaming, LARGE)
    key, piece = next(iter(streaming._store.iterate(schema.PIECE)))
    streaming._store.write([(key, b"?" + piece[1:])], sync=True)
    read = streaming.read(digest)
    assert read is not None
    got: list[bytes] = []
    with pytest.raises(Refused):
        got.extend(read)
    assert len(b"".join(got)) < len(LARGE)


def test_a_stream_interrupted_by_a_crash_is_swept_at_startup() -> None:
    store = MemoryKV()
    opened = Vault(store, digest_of, create=True, hasher=Hasher)
    pour(opened, LARGE)
    incoming = opened.receive(digest_of(b"other"))
    incoming.write(LARGE)
    assert pieces_kept(opened) == 5
    for surviving in range(store.unsynced_writes + 1):
        again = Vault(store.crash(surviving), digest_of, hasher=Hasher)
        assert pieces_kept(again) == 3
        assert again.get(digest_of(LARGE)) == LARGE
        assert list(again._store.iterate(schema.RECEIVING)) == []


def test_erasing_or_forgetting_a_stream_deletes_its_pieces(streaming: Vault) -> None:
    digest = digest_of(LARGE)
    pour(streaming, LARGE)
    assert streaming.forget([digest, FIRST[0]]) == 1
    assert (streaming.has(digest), streaming.erased(digest), pieces_kept(streaming)) == (False, False, 0)
    pour(streaming, LARGE)
    incoming = streaming.receive(digest)
    incoming.write(LARGE)
    assert streaming.erase([digest]) == 1
    assert streaming.totals() == Totals(0, 0)
    with pytest.raises(Refused) as refused:  # it was erased while it came
        incoming.finish()
    assert code_of(refused) == "vault.deleted"
    with pytest.raises(Refused) as refused:
        streaming.receive(digest)
    assert code_of(refused) == "vault.deleted"


def test_single_row_and_streamed_copies_of_an_envelope_replace_each_other(streaming: Vault) -> None:
    digest = digest_of(LARGE)
    streaming.put_many([(digest, LARGE)])
    assert pieces_kept(streaming) == 0
    pour(streaming, LARGE)
    assert streaming._store.get(schema.ENVELOPE + digest) is None
    streaming.put_many([(digest, LARGE)])
    assert pieces_kept(streaming) == 0
    assert streaming.get(digest) == LARGE
    assert streaming.totals() == Totals(1, len(LARGE))


def test_oversized_streams_and_whole_reads_are_rejected(
    streaming: Vault, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk, "ENVELOPE_BYTES_MAX", 10)
    pour(streaming, b"longer than ten")
    with pytest.raises(Refused) as refused:
        streaming.get(digest_of(b"longer than ten"))
    assert code_of(refused) == "vault.oversized"
    monkeypatch.setattr(streams, "STREAM_BYTES_MAX", 10)
    with pytest.raises(Refused) as refused:
        pour(streaming, b"longer still")
    assert code_of(refused) == "vault.oversized"


def left(into: Vault, envelope: bytes, size: int) -> None:
    """What a sender has sent when it is killed."""
    with into.resume(digest_of(envelope)) as incoming:
        incoming.write(envelope[incoming.size : size])


def go_on(into: Vault, envelope: bytes) -> int:
    """Send the rest. Returns how much was here."""
    with into.resume(digest_of(envelope)) as incoming:
        here = incoming.size
        incoming.write(envelope[here:])
        incoming.finish()
    return here


@pytest.mark.parametrize("sent", [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, len(LARGE)])
def test_an_interrupted_upload_resumes_where_it_stopped(streaming: Vault, sent: int) -> None:
    whole_pieces = sent // PIECE_BYTES * PIECE_BYTES
    left(streaming, LARGE, sent)
    assert not streaming.has(digest_of(LARGE))
    again = Vault(streaming._store, digest_of, hasher=Hasher, clock_ms=lambda: 78)
    assert again.received(digest_of(LARGE)) == whole_pieces
    assert go_on(again, LARGE) == whole_pieces
    assert again.get(digest_of(LARGE)) == LARGE
    assert pieces_kept(again) == 3
    assert list(again._store.iterate(schema.RECEIVING)) == []


def test_two_concurrent_uploads_do_not_corrupt_each_other(streaming: Vault) -> None:
    with streaming.resume(digest_of(LARGE)) as incoming:
        incoming.write(LARGE[: 2 * PIECE_BYTES])
        assert streaming.received(digest_of(LARGE)) == 0
        assert go_on(streaming, LARGE) == 0
    assert streaming.get(digest_of(LARGE)) == LARGE


def test_a_resumed_upload_with_a_wrong_prefix_is_discarded(streaming: Vault) -> None:
    with streaming.resume(digest_of(LARGE)) as incoming:
        incoming.write(bytes(2 * PIECE_BYTES))
    with pytest.raises(Refused) as refused:
        go_on(streaming, LARGE)
    assert code_of(refused) == "vault.damaged"
    assert pieces_kept(streaming) == 0
    assert go_on(streaming, LARGE) == 0


def test_partial_uploads_are_deleted_on_erasure_or_expiry(streaming: Vault) -> None:
    left(streaming, LARGE, 2 * PIECE_BYTES)
    streaming.erase([digest_of(LARGE)])
    assert pieces_kept(streaming) == 0
    other = LARGE[1:]
    with streaming.resume(digest_of(other)) as incoming:
        incoming.write(other[: 2 * PIECE_BYTES])
        streaming.erase([digest_of(other)])
    assert pieces_kept(streaming) == 0
    with pytest.raises(Refused) as refused:
        streaming.resume(digest_of(other))
    assert code_of(refused) == "vault.deleted"
    third = LARGE[2:]
    left(streaming, third, 2 * PIECE_BYTES)
    late = 78 + disk.RESUMED_WITHIN_MS
    again = Vault(streaming._store, digest_of, hasher=Hasher, clock_ms=lambda: late)
    assert (pieces_kept(again), again.received(digest_of(third))) == (0, 0)


BULK = [entry(b"bulk envelope %03d." % number) for number in range(disk.BULK_ENVELOPES_MIN)]


def test_bulk_envelopes_are_stored_in_arrival_order(store: MemoryKV, opened: Vault) -> None:
    others = [entry(b""), entry(bytes(PIECE_BYTES + 1))]
    opened.put_many([*BULK, *others])
    assert [value for _, value in store.iterate(schema.PIECE)] == [envelope for _, envelope in BULK]
    again = Vault(store.crash(), digest_of)
    later = [entry(envelope + b" later") for _, envelope in BULK]
    again.put_many(later)
    for digest, envelope in (*BULK, *others, *later):
        assert again.get(digest) == b"".join(again.read(digest)) == envelope
    assert again.totals().envelopes == 2 * len(BULK) + 2


def test_a_damaged_bulk_envelope_is_repaired_in_place(store: MemoryKV) -> None:
    opened = Vault(store, digest_of, create=True, clock_ms=lambda: 77)
    opened.put_many(BULK)
    rows = list(store.iterate(b""))
    key, _ = next(iter(store.iterate(schema.PIECE)))
    store.write([(key, b"damaged")], sync=True)
    with pytest.raises(Refused) as refused:
        opened.get(BULK[0][0])
    assert code_of(refused) == "vault.damaged"
    assert not is_intact(opened, BULK[0][0])
    opened.put_many(BULK[:1])
    assert list(store.iterate(b"")) == rows


@pytest.mark.parametrize("is_salvaged", [False, True])
def test_an_erased_bulk_envelope_is_removed_from_disk(tmp_path: Path, is_salvaged: bool) -> None:
    level = LevelKV(tmp_path / "vault", create=True)
    vault = Vault(level, digest_of, create=True)
    vault.put_many(BULK)
    digest, envelope = BULK[3]
    if is_salvaged:  # Only the tombstone of the erasure survived.
        level.write([(schema.TOMBSTONE + digest, b"")], sync=True)
        make_consistent(level)
        vault = Vault(level, digest_of)
    else:
        vault.erase([digest])
    assert vault.scrub()
    assert vault.get(digest) is None
    assert vault.totals().envelopes == len(BULK) - 1
    vault.close()
    on_disk = b"".join(path.read_bytes() for path in (tmp_path / "vault").iterdir())
    assert envelope not in on_disk
    assert BULK[4][1] in on_disk


def test_a_stream_is_stored_in_small_tables_although_the_write_buffer_is_large(tmp_path: Path) -> None:
    Vault(LevelKV(tmp_path / "vault", create=True), digest_of, create=True).close()
    vault = Vault(open_vault(tmp_path / "vault", write_buffer_bytes=8 * streams.TABLE_BYTES), digest_of)
    digest, envelope = entry(bytes(2 * streams.TABLE_BYTES + 1))
    with vault.receive(digest) as upload:
        upload.write(envelope)
        upload.finish()
    assert b"".join(vault.read(digest) or ()) == envelope
    vault.close()
    table_sizes = [table.stat().st_size for table in (tmp_path / "vault").glob("*.ldb")]
    assert sum(table_sizes) > 2 * streams.TABLE_BYTES
    assert max(table_sizes) < streams.TABLE_BYTES + 2 * PIECE_BYTES
