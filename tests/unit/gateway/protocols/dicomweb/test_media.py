"""A multipart body gives the same parts however the network divides it."""

import pytest

from consilium.gateway.protocols.dicomweb.media import MultipartReader
from consilium.ledger.errors import Refused

BODY = b"preamble\r\n--edge \r\nContent-ID: 1\r\n\r\nfirst\r\n--edg\r\n--edge\r\n\r\n\r\nsecond\r\n--edge--"


async def parts_of(body, piece_bytes):
    async def pieces():
        for start in range(0, len(body), piece_bytes):
            yield body[start : start + piece_bytes]

    return [
        b"".join([piece async for piece in part]) async for part in MultipartReader(pieces(), "edge").parts()
    ]


async def test_pieces_of_any_size_give_the_same_parts():
    for piece_bytes in range(1, len(BODY) + 1):
        assert await parts_of(BODY, piece_bytes) == [b"first\r\n--edg", b"\r\nsecond"]


async def test_a_body_that_is_cut_anywhere_is_refused():
    for size in range(len(BODY)):
        with pytest.raises(Refused, match="no closing boundary"):
            await parts_of(BODY[:size], 7)
