"""`consilium node new-key`: rotate a validator's node key."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit.cli.inputs import wall_ms
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, target, wallet_of
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.layout import CARD_FILE
from consilium.ledger.crypto import SigningKey
from consilium.ledger.transaction import identity_of
from consilium.node.membership.genesis.ceremony import card_to_json, make_card, read_card
from consilium.node.membership.keys.node_key import coming_key
from consilium.node.membership.keys.rotation import replace_node_key
from consilium.runtime.files import load_node_key, write_atomically


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium node`."""
    app.command("new-key", epilog=example("consilium node new-key demo/node-0"))(new_key)


@reported
def new_key(folder: Annotated[Path, argument("DIR", "The node's folder.")]) -> Answer:
    """Rotate a running validator's node key, for example after a theft or once a year.

    The key signs its votes and authenticates it to peers. The node switches automatically within seconds while the
    network keeps running. If the command is interrupted, run it again.
    """
    config = node_config(folder)
    chosen, wallet = target(str(folder)), wallet_of(config)
    old, new = load_node_key(config.key_path), coming_key(config)

    async def run() -> None:
        async with chosen.connect() as (rpc, genesis):
            await replace_node_key(Session(rpc, genesis, wallet, clock_ms=wall_ms), old, new)

    asyncio.run(run())
    _renew_card(folder / CARD_FILE, new, wallet)
    value = {"folder": str(folder), "retired": old.public.hex(), "key": new.public.hex()}
    words = f"{folder} votes with {new.public.hex()}: back up {config.key_path}"
    return Answer(value, words)


def _renew_card(path: Path, key: SigningKey, wallet: Wallet) -> None:
    """Update the node's descriptor with the new key.

    An institution that has replaced its first signing key cannot sign a descriptor. Peers then learn the key from
    the ledger.
    """
    if path.exists() and identity_of(wallet.signing.public) == wallet.identity:
        old = read_card(path)
        write_atomically(path, card_to_json(make_card(old.name, old.address, key, wallet)))
