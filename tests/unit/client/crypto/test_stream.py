"""The padded stream: every length, every cut, and no plaintext but the one that the author made."""

from __future__ import annotations

import math
from itertools import pairwise

import pytest
from hypothesis import given, strategies as st
from nacl import bindings

from consilium.client.crypto import stream
from consilium.ledger.errors import Refused

KEY, ASSOCIATED = bytes(range(32)), b"\x07" * 32
EDGES = [0, 1, 247, 248, 249, 65_527, 65_528, 65_529, 131_064, 200_000]


def sealed(payload: bytes) -> bytes:
    return b"".join(stream.seal_stream(KEY, ASSOCIATED, len(payload), [payload]))


def opened(raw: bytes, associated: bytes = ASSOCIATED) -> bytes:
    return b"".join(stream.open_stream(KEY, associated, [raw]))


def refused(raw: bytes) -> bool:
    with pytest.raises(Refused) as caught:
        opened(raw)
    return caught.value.code == "sealing.damaged"


def twin_padme(length: int) -> int:
    """As the paper's algorithm 1 writes it."""
    e = math.floor(math.log2(length))
    s = math.floor(math.log2(e)) + 1
    last = e - s
    mask = 2**last - 1
    return (length + mask) & ~mask


@given(st.integers(2, 2**40))
def test_padme_matches_the_paper_and_adds_at_most_an_eighth(length: int) -> None:
    assert stream.padme(length) == twin_padme(length)
    assert length <= stream.padme(length) <= length * 1.12 + 1
    assert stream.padme(stream.padme(length)) == stream.padme(length)


def test_padding_yields_few_distinct_sizes() -> None:
    assert len({stream.sealed_size(size) for size in range(249)}) == 1
    assert len({stream.padded_size(size) for size in range(100_000)}) < 150


@pytest.mark.parametrize("length", EDGES)
def test_payloads_of_every_length_round_trip(length: int) -> None:
    payload = bytes(i % 251 for i in range(length))
    raw = sealed(payload)
    assert len(raw) == stream.sealed_size(length)
    assert opened(raw) == payload


@given(
    st.binary(max_size=700),
    st.lists(st.integers(0, 700), max_size=4),
    st.lists(st.integers(0, 2_000), max_size=4),
)
def test_piece_boundaries_do_not_affect_the_result(
    payload: bytes, cuts: list[int], later_cuts: list[int]
) -> None:
    raw = b"".join(stream.seal_stream(KEY, ASSOCIATED, len(payload), split(payload, cuts)))
    assert b"".join(stream.open_stream(KEY, ASSOCIATED, split(raw, later_cuts))) == payload


def split(raw: bytes, cuts: list[int]) -> list[bytes]:
    places = [0, *sorted(cuts), len(raw)]
    return [raw[start:end] for start, end in pairwise(places)]


def test_a_large_payload_is_streamed_in_small_pieces() -> None:
    """Neither side ever holds more than a few chunks: pieces come out while pieces go in."""
    length, held = 1_000_000, 0
    supplied = 0

    def pieces():
        nonlocal supplied
        for _ in range(100):
            supplied += 10_000
            yield b"\xaa" * 10_000

    produced = 0
    for piece in stream.open_stream(KEY, ASSOCIATED, stream.seal_stream(KEY, ASSOCIATED, length, pieces())):
        produced += len(piece)
        held = max(held, supplied - produced)
    assert produced == length
    assert held <= 4 * stream.CHUNK_BYTES


@pytest.mark.parametrize("length", [0, 100, 70_000])
def test_every_truncation_is_detected(length: int) -> None:
    raw = sealed(bytes(length))
    step = max(1, len(raw) // 400)
    for end in (*range(0, len(raw), step), len(raw) - 1):
        assert refused(raw[:end])


def test_truncation_at_a_chunk_boundary_is_detected() -> None:
    raw = sealed(bytes(200_000))
    chunk = stream.CHUNK_BYTES + stream.CHUNK_OVERHEAD_BYTES
    for count in range(4):
        assert refused(raw[: stream.STREAM_HEADER_BYTES + count * chunk])


def test_reordered_repeated_or_appended_chunks_are_detected() -> None:
    raw = sealed(bytes(300_000))
    size = stream.CHUNK_BYTES + stream.CHUNK_OVERHEAD_BYTES
    header, body = raw[: stream.STREAM_HEADER_BYTES], raw[stream.STREAM_HEADER_BYTES :]
    chunks = [body[i : i + size] for i in range(0, len(body), size)]
    assert opened(header + b"".join(chunks)) == bytes(300_000)
    swapped = [chunks[1], chunks[0], *chunks[2:]]
    doubled = [chunks[0], *chunks]
    dropped = chunks[1:]
    for bad in (swapped, doubled, dropped, [*chunks, chunks[-1]], [*chunks, b"\x00"]):
        assert refused(header + b"".join(bad))


def test_every_flipped_byte_is_detected() -> None:
    raw = sealed(b"short")
    for place in range(len(raw)):
        assert refused(raw[:place] + bytes((raw[place] ^ 0x40,)) + raw[place + 1 :])


def test_a_wrong_key_or_associated_data_is_rejected() -> None:
    raw = sealed(b"payload")
    for key, associated in ((KEY, bytes(32)), (KEY[::-1], ASSOCIATED)):
        with pytest.raises(Refused):
            b"".join(stream.open_stream(key, associated, [raw]))


def by_hand(plain: bytes, tags: list[int], size: int = stream.CHUNK_BYTES) -> bytes:
    """A stream as only a dishonest author makes it."""
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    out = bindings.crypto_secretstream_xchacha20poly1305_init_push(state, KEY)
    for place, tag in enumerate(tags):
        part = plain[place * size : (place + 1) * size]
        out += bindings.crypto_secretstream_xchacha20poly1305_push(state, part, ASSOCIATED, tag)
    return out


FINAL = bindings.crypto_secretstream_xchacha20poly1305_TAG_FINAL
MESSAGE = bindings.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE
REKEY = bindings.crypto_secretstream_xchacha20poly1305_TAG_REKEY
PLAIN = (5).to_bytes(8, "big") + b"hello" + bytes(243)


def test_a_manually_built_valid_plaintext_is_accepted() -> None:
    assert opened(by_hand(PLAIN, [FINAL])) == b"hello"


@pytest.mark.parametrize(
    ("plain", "tags", "size"),
    [
        (PLAIN, [MESSAGE], 65_536),
        (PLAIN, [REKEY], 65_536),
        (PLAIN + b"\x00", [FINAL], 65_536),
        (PLAIN[:-1], [FINAL], 65_536),
        (PLAIN[:-1] + b"\x01", [FINAL], 65_536),
        (PLAIN, [MESSAGE, FINAL], 128),
        (PLAIN[:7], [FINAL], 65_536),
        ((2**63).to_bytes(8, "big") + bytes(248), [FINAL], 65_536),
        ((300).to_bytes(8, "big") + bytes(248), [FINAL], 65_536),
        (b"", [FINAL], 65_536),
    ],
    ids=[
        "no final tag", "rekeyed", "longer padding", "shorter padding", "padding not zero", "small chunks",
        "no length", "absurd length", "length beyond the plaintext", "empty",
    ],
)  # fmt: skip
def test_non_canonical_plaintexts_are_rejected(plain: bytes, tags: list[int], size: int) -> None:
    assert refused(by_hand(plain, tags, size))


def test_a_wrong_declared_length_raises_value_error() -> None:
    for length in (4, 6):
        with pytest.raises(ValueError, match="were declared"):
            list(stream.seal_stream(KEY, ASSOCIATED, length, [b"hello"]))
    with pytest.raises(Refused) as caught:
        list(stream.seal_stream(KEY, ASSOCIATED, stream.PAYLOAD_BYTES_MAX + 1, []))
    assert caught.value.code == "sealing.too_large"


def opening(length: int, raw: bytes) -> stream.StreamDecryptor:
    return stream.StreamDecryptor(KEY, ASSOCIATED, length, raw[: stream.STREAM_HEADER_BYTES])


@given(st.sampled_from(EDGES), st.integers(0, 200_000), st.integers(1, 150_000))
def test_the_decryptor_resumes_from_any_downloaded_prefix(length: int, there: int, step: int) -> None:
    payload = bytes(i % 251 for i in range(length))
    raw = sealed(payload)
    again = opening(length, raw)
    found, sealed_again = b"", raw[: stream.STREAM_HEADER_BYTES]
    while (wanted := again.replay_bytes) and len(found) + wanted <= min(there, length):
        sealed_again += again.replay(payload[len(found) :]) or b""
        found += payload[len(found) :][:wanted]
    assert sealed_again == raw[: again.consumed_bytes], "sealing again gives the bytes that came"
    for at in range(again.consumed_bytes, len(raw), step):
        more, _ = again.feed(raw[at : at + step])
        found += more
    assert again.is_complete
    assert found == payload


def drain(begun: stream.StreamDecryptor, sealed_bytes: bytes) -> None:
    """What was right before the damage is given first, and the damage told with the next piece."""
    begun.feed(sealed_bytes)
    begun.feed(b"")


def test_the_decryptor_rejects_the_same_streams_as_open_stream() -> None:
    payload = bytes(200_000)
    raw = sealed(payload)
    for damaged in (raw[:-1] + bytes([raw[-1] ^ 1]), raw + b"?", raw[:30] + bytes([raw[30] ^ 1]) + raw[31:]):
        begun = opening(len(payload), raw)
        with pytest.raises(Refused):
            drain(begun, damaged[stream.STREAM_HEADER_BYTES :])
    other = opening(len(payload), raw)
    other.replay(b"?" * 100_000)
    with pytest.raises(Refused):
        other.feed(raw[other.consumed_bytes :])
    with pytest.raises(Refused):  # as long when padded, and not as long as its author's header says
        opening(len(payload) - 1, raw).feed(raw[stream.STREAM_HEADER_BYTES :])
