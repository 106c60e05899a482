"""List the patients for whom an institution once held a compartment's complete current secret, so that the key must be
rotated (`contracts.records.exposure`).
"""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import Hex16, Hex32


class ExposedPage(msgspec.Struct, frozen=True):
    """The result of `keys.exposed`: one page of the patients whose compartment secrets an institution once held, and
    the cursor for the next page.
    """

    patients: list[Hex16]
    next: Hex32 | None


async def exposed_patients(rpc: RpcClient, institution: bytes, until_ms: int) -> AsyncIterator[list[bytes]]:
    """Yield, in pages, the patients with a compartment key whose complete secret the institution once held, if the
    key's epoch began by `until_ms`. The call needs the node's token.
    """
    after: str | None = None
    while True:
        params = {"institution": institution.hex(), "until_ms": until_ms, "after": after}
        page = await rpc.ask("keys.exposed", params, ExposedPage, privileged=True)
        yield [bytes(patient) for patient in page.patients]
        if page.next is None:
            return
        after = page.next.hex()
