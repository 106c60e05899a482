"""An institution publishes, and everybody finds and checks it."""

from __future__ import annotations

from contextlib import suppress

from consilium.client.operations.network import documents
from consilium.contracts.network.documents import DOCUMENT_BYTES_MAX, PIECES, Piece
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, code_of, network
from consilium.testkit.memory.rpc import MemoryRpcClient

RULES = bytes(range(256)) * 300


class Lying(MemoryRpcClient):
    """A node that changes a byte of every piece."""

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        value, height = await super().state(key)
        if value is not None and key[:1] == PIECES.prefix:
            value = codec.encode(Piece(b"?" + PIECES.decode(value).content[1:]))
        return value, height


async def published(care: MemoryNetwork, content: bytes, version: int = 1) -> bytes:
    digest, _ = await documents.publish(care.north, content, "claims.rules", version, "text/plain")
    await care.tick()
    return digest


async def test_a_document_is_published_found_fetched_and_withdrawn() -> None:
    async with network() as care:
        first = await published(care, RULES)
        second = await published(care, RULES[:-1], version=2)
        await documents.publish(care.south, b"1", "forms", 1, "text/plain")
        await care.tick()
        found = await documents.find(care.west.rpc)
        assert [(one.about.name, one.about.version) for one in found] == [("claims.rules", 2), ("forms", 1)]
        assert (found[0].digest, found[0].about.replaces) == (second, first)
        assert await documents.find(care.west.rpc, care.north.identity) == found[:1]
        assert await documents.find(care.west.rpc, name="forms") == found[1:]
        about, content = await documents.fetch(care.west.rpc, first)
        assert (about.publisher, about.version, content) == (care.north.identity, 1, RULES)
        await documents.withdraw(care.north, first)
        await care.tick()
        assert await code_of(documents.fetch(care.west.rpc, first)) == "documents.withdrawn"
        assert await code_of(documents.withdraw(care.north, first)) == "documents.unknown"
        assert await code_of(documents.fetch(care.west.rpc, bytes(32))) == "documents.unknown"


async def test_content_that_a_node_altered_is_detected() -> None:
    async with network() as care:
        digest = await published(care, RULES)
        lying = Lying(care.service, care.rpc.view)
        assert await code_of(documents.fetch(lying, digest)) == "documents.other_bytes"  # type: ignore[arg-type]


async def test_an_invalid_document_is_refused_before_anything_is_sent() -> None:
    async with network() as care:
        sent = care.rpc.calls.count("submit")
        for content, name, code in (
            (b"", "rules", "documents.bad_size"),
            (bytes(DOCUMENT_BYTES_MAX + 1), "rules", "documents.bad_size"),
            (b"1", "Ada Lovelace", "codec.malformed"),
        ):
            assert await code_of(documents.publish(care.north, content, name, 1, "text/plain")) == code
        assert care.rpc.calls.count("submit") == sent


async def test_an_old_version_is_refused_before_anything_is_sent() -> None:
    async with network() as care:
        await published(care, b"1", version=2)
        sent = care.rpc.calls.count("submit")
        assert await code_of(published(care, b"1", version=2)) == "documents.published_already"
        assert await code_of(published(care, b"2", version=2)) == "documents.not_newer"
        assert care.rpc.calls.count("submit") == sent


async def test_publishing_a_document_again_completes_an_interrupted_upload() -> None:
    async with network() as care:
        long = RULES * 3
        care.rpc.fail["wait"] = [Refused("rpc.unreachable", "")]
        assert await code_of(published(care, long)) == "rpc.unreachable"
        digest = await published(care, long)
        assert (await documents.fetch(care.north.rpc, digest))[1] == long


async def test_a_first_release_network_does_not_support_documents() -> None:
    async with network(by_first_release=True) as care:
        assert await code_of(published(care, b"1")) == "transaction.unknown_operation"
        assert await documents.find(care.north.rpc) == []


async def test_an_adopted_document_is_found_by_its_name() -> None:
    async with network() as care:
        assert await documents.adopted(care.west.rpc) == []
        assert (
            await code_of(documents.fetch_adopted(care.west.rpc, "prescription.de"))
            == "documents.not_adopted"
        )
        digest = await published(care, RULES)
        for who in (care.north, care.south, care.west):
            with suppress(Refused):  # those that run no validator here
                await documents.adopt(who, "prescription.de", digest)
        await care.tick()
        assert [(one.name, one.document) for one in await documents.adopted(care.west.rpc)] == [
            ("prescription.de", digest)
        ]
        assert (await documents.fetch_adopted(care.west.rpc, "prescription.de"))[::2] == (digest, RULES)
