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
from consilium.runtime.files import exists

STATUS_TIMEOUT_S: Final = 3.0


def of_folder(config: Config) -> tuple[list[KnownName], bool]:
    """Return the institutions named in a node's files, and whether they include all of its peers."""
    if not exists(config.genesis_path):
        return [], False
    institutions_by_key = {
        validator.key: validator.institution
        for validator in ceremony.read_genesis(config.genesis_path).validator_set.validators
    }
    known_names = []
    with suppress(Refused):  # the descriptor file is optional
        own_card = ceremony.read_card(config.folder / CARD_FILE)
        known_names.append(KnownName(own_card.institution, own_card.name, "its own node"))
    voucher = f"{sanitise_name(config.node.name)}, which has this name on file"
    peer_names_by_key = {bytes(peer.key): peer.name for peer in config.p2p.peers}
    known_names += [
        KnownName(institutions_by_key[key], name, voucher)
        for key, name in peer_names_by_key.items()
        if key in institutions_by_key
    ]
    return known_names, peer_names_by_key.keys() <= institutions_by_key.keys()


def staff_of(config: Config) -> list[KnownName]:
    """Return the staff of a node's institution from its local staff list."""
    institution_name = sanitise_name(config.node.name)
    address_book = staff_address_book(config.folder)
    return [
        KnownName(member.id, member.name, f"the staff list of {institution_name}", at=institution_name)
        for member in address_book.entries()
        if member.name
    ]


def of_node(url: str, tls: ssl.SSLContext | None = None, token: str | None = None) -> list[KnownName]:
    """Return the institutions that a running node reports. Raises `Refused` (`rpc.*`)."""
    # Use a thread, because the calling command may already be running an event loop.
    with ThreadPoolExecutor(1) as executor:
        return named_in(executor.submit(lambda: asyncio.run(_status(url, tls, token))).result(), url)


def named_in(status: Mapping[str, Any], url: str) -> list[KnownName]:
    """Return the institution names of the validators in a node's status.

    The node counts as vouching for each name except that of its own institution.
    """
    own_institution = status.get("institution")
    validators: Sequence[Mapping[str, Any]] = status.get("validators", [])
    return [
        KnownName(
            bytes.fromhex(validator["institution"]),
            str(validator.get("name") or ""),
            "" if validator["institution"] == own_institution else f"the node at {url}",
        )
        for validator in validators
    ]


async def _status(url: str, tls: ssl.SSLContext | None, token: str | None) -> Mapping[str, Any]:
    async with (
        asyncio.timeout(STATUS_TIMEOUT_S),
        RpcClient(url, token, timeout_s=STATUS_TIMEOUT_S, tls=tls) as rpc,
    ):
        return await rpc.status()
