"""Other nodes for a node to call: meshes on loopback, on a loop of their own."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from consilium.appkit import contract_digests
from consilium.config.sections.node import Peer
from consilium.ledger.crypto import SigningKey
from consilium.p2p.mesh import Address, Mesh

HOST = "127.0.0.1"


async def _ignore(*_: object) -> None:
    pass


@contextmanager
def answering(
    key: SigningKey, chain_id: bytes, knows: Sequence[bytes], port: int = 0, about: str | None = None
) -> Iterator[Peer]:
    """A node with this key, which lets in whom it knows."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start() -> Mesh:
        mesh = Mesh(
            key=key,
            chain_id=chain_id,
            members=dict.fromkeys(knows),
            listen=Address(HOST, port),
            limits={1: 100},
            handler=_ignore,
            about=contract_digests.about() if about is None else about,
        )
        await mesh.start()
        return mesh

    mesh = asyncio.run_coroutine_threadsafe(start(), loop).result()
    try:
        yield Peer(key=key.public, address=f"{HOST}:{mesh.port}", name="west")
    finally:
        asyncio.run_coroutine_threadsafe(mesh.stop(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
