"""The institution names that a node knows from validator descriptors (cards).

They come from the node's files, which also works while it is stopped. Institutions that joined later come from the
running node. A descriptor's name is self-declared; the operator vouches for it by accepting the descriptor.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final

from consilium.client.rpc import RpcClient
from consilium.config.layout import CARD_FILE
from consilium.config.loader import Config
from consilium.config.staff_names import staff_address_book
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.runtime.display_names import KnownName, sanitise_name

STATUS_TIMEOUT_S: Final = 3.0


def of_folder(config: Config) -> tuple[list[KnownName], bool]:
    """Return the institutions named in a node's files, and whether they include all of its peers."""
    if not config.genesis_path.exists():
        return [], False
    owners = {
        one.key: one.institution
        for one in ceremony.read_genesis(config.genesis_path).validator_set.validators
    }
    known = []
    with suppress(Refused):  # the descriptor file is optional
        own = ceremony.read_card(config.folder / CARD_FILE)
        known.append(KnownName(own.institution, own.name, "its own node"))
    voucher = f"{sanitise_name(config.node.name)}, which has this name on file"
    peers = {bytes(one.key): one.name for one in config.p2p.peers}
    known += [KnownName(owners[key], name, voucher) for key, name in peers.items() if key in owners]
    return known, peers.keys() <= owners.keys()


def staff_of(config: Config) -> list[KnownName]:
    """Return the staff of a node's institution from its local staff list."""
    at = sanitise_name(config.node.name)
    book = staff_address_book(config.folder)
    return [KnownName(one.id, one.name, f"the staff list of {at}", at=at) for one in book.known() if one.name]


def of_node(url: str, tls: ssl.SSLContext | None = None) -> list[KnownName]:
    """Return the institutions that a running node reports. Raises `Refused` (`rpc.*`)."""
    # Use a thread, because the calling command may already be running an event loop.
    with ThreadPoolExecutor(1) as beside:
        return named_in(beside.submit(lambda: asyncio.run(_status(url, tls))).result(), url)


def named_in(status: Mapping[str, Any], url: str) -> list[KnownName]:
    """Return the validators in a node's status. The node's own name has no independent source."""
    own = status.get("institution")
    validators: Sequence[Mapping[str, Any]] = status.get("validators", [])
    return [
        KnownName(
            bytes.fromhex(one["institution"]),
            str(one.get("name") or ""),
            "" if one["institution"] == own else f"the node at {url}",
        )
        for one in validators
    ]


async def _status(url: str, tls: ssl.SSLContext | None) -> Mapping[str, Any]:
    async with (
        asyncio.timeout(STATUS_TIMEOUT_S),
        RpcClient(url, timeout_s=STATUS_TIMEOUT_S, tls=tls) as rpc,
    ):
        return await rpc.status()
