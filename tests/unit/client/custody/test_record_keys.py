"""A streamed record continues at another source, and a wrong one never looks complete."""

from types import SimpleNamespace

import pytest

from consilium.client.crypto.envelope import Context, HeaderFields, parse
from consilium.client.crypto.records import data_key_as_author, seal
from consilium.client.custody.record_keys import RecordKey
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

PAYLOAD = bytes(range(256)) * 1_000


def sealed(anchor=None):
    author, context = (
        Wallet.create("North", "institution"),
        Context(bytes(32), bytes(16), bytes(16), 0, bytes(16)),
    )
    keys = author.author_keys
    record = seal(PAYLOAD, context, keys.point, keys, (), HeaderFields("Binary", "", "video/mp4"))
    data_key = data_key_as_author(parse(record.envelope).head, context, author.point_secret)
    return RecordKey.of(
        context, SimpleNamespace(anchor=anchor or record.anchor), data_key, record.envelope
    ), record.envelope


def source_of(envelope):
    async def read_range(start, end):
        if envelope is None:
            raise Refused("rpc.unreachable")
        return envelope[start:end]

    return read_range


async def test_a_download_continues_after_a_damaged_and_an_unreachable_source():
    key, envelope = sealed()
    sources = [source_of(copy) for copy in (envelope[:150_000].ljust(len(envelope)), None, envelope)]
    assert b"".join([piece async for piece in key.plaintext(sources)]) == PAYLOAD


@pytest.mark.parametrize("code", ["sealing.wrong_anchor", "rpc.unreachable"])
async def test_a_failed_download_never_yields_its_last_piece(code):
    key, envelope = sealed(anchor=bytes(32))
    with pytest.raises(Refused, match=code):
        await anext(key.plaintext([source_of(None if code == "rpc.unreachable" else envelope)]))
