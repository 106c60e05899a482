"""`consilium node new-key` and `new-token`: replace a node's key and its RPC token."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import digits, wall_ms
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import Target, node_config, target, wallet_of
from consilium.cli.context.voting_wallet import VotingPassphrase, VotingWallet, with_voting_keys
from consilium.client.rpc import RpcClient
from consilium.client.rpc.portal_client import PortalClient
from consilium.client.session import Session
from consilium.client.user_files import read_given, write_json
from consilium.client.wallet import Wallet
from consilium.config.layout import CARD_FILE
from consilium.config.loader import Config
from consilium.config.node_key_file import open_node_key
from consilium.contracts.network.ballot import ReplaceValidator
from consilium.contracts.network.operators import OperatorStatement
from consilium.ledger import codec
from consilium.ledger.crypto import KEY_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, identity_of
from consilium.node.membership.genesis.ceremony import card_to_json, make_card, read_card, read_genesis
from consilium.node.membership.keys.node_key import pending_key
from consilium.node.membership.keys.rotation import replace_node_key
from consilium.runtime.files import SECRET_MODE, TOKEN_BYTES, exists, write_atomically
from consilium.runtime.net.listener import is_loopback


def add_to(app: typer.Typer) -> None:
    """Add the commands to `consilium node`."""
    examples = example(
        "consilium node new-key demo/node-0", "consilium node new-key demo/node-0 --lost --via demo/node-1"
    )
    app.command("new-key", epilog=examples)(new_key)
    app.command("new-token", epilog=example("consilium node new-token demo/node-0"))(new_token)


@reported
def new_token(folder: Annotated[Path, argument("DIR", "The node's folder.")]) -> Answer:
    """Replace a node's RPC token. Then restart the node, which also disconnects everyone who has the old token."""
    path = node_config(folder).token_path
    write_atomically(path, f"{secrets.token_hex(TOKEN_BYTES)}\n".encode(), SECRET_MODE)
    return Answer(
        {"file": str(path)}, f"{path} has a new token: restart the node and the programs that use it"
    )


@reported
def new_key(
    folder: Annotated[Path, argument("DIR", "The node's folder.")],
    is_lost: Annotated[bool, option("--lost", "Replace the key by vote, without the old one.")] = False,
    via: Annotated[
        str | None,
        option("--via NODE", "With --lost, the address of another member's portal listener or RPC."),
    ] = None,
    lost_key: Annotated[
        bytes | None,
        option(
            "--old-key KEY",
            "With --lost, the key, if the institution has several validators.",
            parser=digits(KEY_BYTES, "a key"),
        ),
    ] = None,
    out: Annotated[
        Path | None, variant(options.OutFile, "With --lost, write the proposal to a file for the console.")
    ] = None,
    approval_files: Annotated[
        list[Path] | None,
        option("--approval FILE", "With --lost, an operator's file from `operators sign`. Repeatable."),
    ] = None,
    voting_file: VotingWallet = None,
    voting_passphrase_file: VotingPassphrase = None,
) -> Answer:
    """Rotate a running validator's node key, for example after a theft or once a year.

    The key signs its votes and authenticates it to peers. The node switches automatically within seconds while the
    network keeps running. If the command is interrupted, run it again.

    With --lost, the command proposes a vote. Stop the node, run the command again after the vote, and start the node.
    """
    config = node_config(folder)
    if is_lost != (via is not None) or ((lost_key, out) != (None, None) and not is_lost):
        raise typer.BadParameter("--lost and --via must be given together, and --old-key and --out need them")
    if approval_files and (not is_lost or out is not None):
        raise typer.BadParameter("--approval needs --lost, and cannot be combined with --out")
    if via is not None and out is not None:
        return _write_lost_key_request(config, via, lost_key, out)
    node_target = target(via or str(folder))
    wallet = with_voting_keys(wallet_of(config), voting_file, voting_passphrase_file)
    if via is not None:
        return _replace_lost_key(config, wallet, node_target, lost_key, approval_files or [])
    old_key, replacement_key = open_node_key(config, wallet), pending_key(config, wallet)

    async def run() -> None:
        async with node_target.connect() as (rpc, genesis):
            await replace_node_key(Session(rpc, genesis, wallet, clock_ms=wall_ms), old_key, replacement_key)

    asyncio.run(run())
    _renew_card(folder / CARD_FILE, replacement_key, wallet)
    json_output = {
        "folder": str(folder),
        "retired": old_key.public.hex(),
        "key": replacement_key.public.hex(),
    }
    message = f"{folder} votes with {replacement_key.public.hex()}: back up {config.key_path}"
    return Answer(json_output, message)


def _write_lost_key_request(
    config: Config, member_node_url: str, lost_key: bytes | None, out: Path
) -> Answer:
    from consilium.node.membership.keys.lost_key import replacement_request

    node_target, wallet = target(member_node_url), wallet_of(config)

    async def run() -> ReplaceValidator:
        async with _peer_session(config, wallet, node_target) as session:
            return await replacement_request(session, config, lost_key)

    change = asyncio.run(run())
    write_json(out, {name: value.hex() for name, value in msgspec.structs.asdict(change).items()})
    message = f"{out}: propose it in the console, and run this again without --out after the vote"
    return Answer({"file": str(out), "key": change.new.hex()}, message)


def _replace_lost_key(
    config: Config, wallet: Wallet, node_target: Target, lost_key: bytes | None, approval_files: list[Path]
) -> Answer:
    from consilium.node.membership.keys.lost_key import replace_lost_key
    from consilium.runtime.logging.setup import configure_logging

    # Installing the key would otherwise log into the command's output.
    configure_logging("error", config.log.format)
    approvals = [
        codec.decode(read_given(file, OPERATION_BODY_BYTES_MAX), OperatorStatement, OPERATION_BODY_BYTES_MAX)
        for file in approval_files
    ]

    async def run() -> tuple[SigningKey, bytes | None]:
        async with _peer_session(config, wallet, node_target) as session:
            return await replace_lost_key(session, config, lost_key, approvals)

    replacement_key, proposal_id = asyncio.run(run())
    json_output = {
        "folder": str(config.folder),
        "key": replacement_key.public.hex(),
        "proposal": proposal_id.hex() if proposal_id else None,
    }
    if proposal_id is not None:
        return Answer(
            json_output,
            f"the members must run `consilium governance vote {proposal_id.hex()}`; then run this again",
        )
    _renew_card(config.folder / CARD_FILE, replacement_key, wallet)
    return Answer(
        json_output,
        f"{config.folder} has the key {replacement_key.public.hex()}: start the node, and make a backup",
    )


@asynccontextmanager
async def _peer_session(config: Config, wallet: Wallet, peer: Target) -> AsyncIterator[Session]:
    """Yield the institution's session on another member's node, through its RPC or its portal listener.

    A strict node admits other members only at its portal listener, which shows proposals to a caller with a portal
    token. An eavesdropper could use that token for an hour, so it never crosses a network without TLS.
    """
    genesis, url_parts = read_genesis(config.genesis_path), urlsplit(peer.url)
    is_protected = url_parts.scheme == "https" or is_loopback(url_parts.hostname or "")
    client: RpcClient = (
        PortalClient([peer.url], genesis.chain_id, wallet.signing, wall_ms)
        if peer.config is None and is_protected
        else peer.client()
    )
    try:
        async with client as rpc:
            yield Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True)
    except Refused as refusal:
        if refusal.code == "rpc.unauthorised" or (refusal.code == "portal.unauthorised" and not is_protected):
            raise Refused(
                "cli.bad_value",
                f"--via {peer.url} refused the call ({refusal.code}); "
                "give the https address of that member's portal listener",
            ) from None
        raise


def _renew_card(path: Path, key: SigningKey, wallet: Wallet) -> None:
    """Update the node's descriptor with the new key.

    An institution that has replaced its first signing key cannot sign a descriptor. Peers then learn the key from
    the ledger.
    """
    if exists(path) and identity_of(wallet.signing.public) == wallet.identity:
        old_card = read_card(path)
        write_atomically(path, card_to_json(make_card(old_card.name, old_card.address, key, wallet)))
