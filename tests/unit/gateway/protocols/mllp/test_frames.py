"""Messages are found in whatever pieces they come."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given, strategies as st

from consilium.gateway.protocols.mllp import frames
from consilium.gateway.protocols.mllp.frames import Frame, FrameParser
from consilium.ledger.errors import Refused

ONE, TWO = b"MSH|^~\\&|A\rPID|1\r", b"MSH|^~\\&|B\nNTE|1||a\x0bb\n"


@given(cuts=st.lists(st.integers(0, 80)), between=st.sampled_from([b"\r", b"\n", b"\r\n", b"", b" noise "]))
def test_frames_are_parsed_regardless_of_packet_boundaries(cuts, between):
    stream = b"x\x0b" + ONE + b"\x1c" + between + b"\x0b" + TWO + b"\x1c\r"
    places = [0, *sorted(cuts), len(stream)]
    reader = FrameParser()
    found = [one for start, end in pairwise(places) for one in reader.feed(stream[start:end])]
    assert found == [Frame(ONE), Frame(TWO)]
    assert not reader.is_waiting


def test_a_frame_is_marked_as_cut_if_the_next_one_starts_before_it_ends():
    assert [*FrameParser().feed(b"\x0bMSH|1\r\x0bMSH|2\r\x1c\r")] == [
        Frame(b"MSH|1\r", is_cut=True),
        Frame(b"MSH|2\r"),
    ]


def test_oversized_frames_and_too_many_stray_bytes_are_rejected(monkeypatch):
    monkeypatch.setattr(frames, "MESSAGE_BYTES_MAX", 100)
    reader = FrameParser()
    with pytest.raises(Refused, match=r"mllp\.too_large"):
        [*reader.feed(b"\x0bMSH|" + bytes(100))]
    assert reader.partial_frame.startswith(b"MSH|")
    reader = FrameParser()
    assert [*reader.feed(b"\r\n" * 100_000)] == []
    assert not reader.is_waiting
    assert [*reader.feed(b"GET / HTTP/1.1\r\n" * 4_000)] == []
    assert reader.is_waiting
    with pytest.raises(Refused, match=r"mllp\.not_framed"):
        [*reader.feed(b"GET / HTTP/1.1\r\n" * 1_000)]


@pytest.mark.parametrize("empty", [b"", b"\r\n", b"\x06", b"\x15"], ids=["empty", "blank", "ACK", "NAK"])
def test_a_frame_without_a_message_is_skipped(empty):
    parser, keep_alive = FrameParser(), b"\x0b" + empty + b"\x1c\r"
    doubled = b"\x0b\x0b" + ONE + b"\x1c\r\x1c\r"
    assert list(parser.feed(keep_alive + doubled + keep_alive + doubled)) == [Frame(ONE), Frame(ONE)]
    assert not parser.is_waiting
