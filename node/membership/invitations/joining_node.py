"""The invitee's side: create a node folder from an invitation, and submit its card to the inviting node.

Each step is atomic, so rerunning the command resumes after an interruption. Keys are generated first and only once.
The stores are created before the genesis file, which marks the folder as joined. A resubmission sends the same
card.
"""

from __future__ import annotations

import os
import secrets
import shutil
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from consilium.client import wallet as wallets
from consilium.client.operations.network.governance import admission
from consilium.client.rpc.values import Hex64, decode_json, encode_json
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.addresses import GENESIS_FILE
from consilium.config.layout import CARD_FILE, CONFIG_FILE, PASSPHRASE_FILE
from consilium.config.loader import Config, load_config
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_to_json
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import FoundingCard, NodeEndpoints
from consilium.node.membership.invitations.handler import Answer
from consilium.node.membership.invitations.invitation import Invitation, to_json
from consilium.node.membership.invitations.invitee_store import Arrival
from consilium.node.membership.invitations.progress import Progress
from consilium.node.stores.disk import FOLDERS, RESTORED_FOLDER, init_stores, install_restored, require_stores
from consilium.p2p.dialer import OTHER_NODE, SHUT_OUT
from consilium.p2p.invitees import InviteeRequestFailed, visit
from consilium.p2p.policy import Address
from consilium.runtime import files

PASSPHRASE_BYTES: Final = 32
MAKING: Final = ".making"
"""The staging folder for keys being generated. None has been used, so it is safe to delete."""
MADE: Final = ".made"
"""The staging folder once it is complete. Its files are then moved into place, the card last."""
KEPT_FILE: Final = "joining.invite"
"""The copy of the invitation that stays in the node folder until the network has decided."""
FIRST_GENESIS: Final = ".genesis.json"
STORES: Final = "founding"
ANSWER_BYTES_MAX: Final = 64 * 1024

After = Callable[[str], None]
"""A callback that receives the name of each completed step."""


def prepare(
    folder: Path,
    invitation: Invitation,
    place: NodeEndpoints,
    passphrase: tuple[str, str] | None = None,
    after: After = lambda step: None,
    environment: Mapping[str, str] = os.environ,
) -> Config:
    """Create the invitee's node folder, or resume a partly created one.

    `passphrase` is the wallet's passphrase and its file name; if it is None, one is generated. Raises Refused
    `founding.folder_taken`, `founding.already_joined`, `founding.bad_address`, `store.*`, `config.*`.
    """
    ceremony.check_address(place.address)
    _refuse_founder(folder)
    _make_keys(folder, invitation, place, passphrase, after)
    files.write_atomically(folder / KEPT_FILE, to_json(invitation), files.SECRET_MODE)
    config = load_config(folder / CONFIG_FILE, environment)
    genesis = invitation.document()
    if config.genesis_path.exists():
        require_stores(config)
    else:
        files.write_atomically(folder / FIRST_GENESIS, genesis_to_json(genesis))
        after("genesis")
        _make_stores(config, after)
    config = ceremony.join(folder, genesis, invitation.nodes, environment, newcomer=True)
    (folder / FIRST_GENESIS).unlink(missing_ok=True)
    after("joined")
    return config


@contextmanager
def restore_on_failure(folder: Path) -> Iterator[None]:
    """Restore an existing node's files if joining fails, so that a wrong folder or invitation changes nothing."""
    files_of_it = [folder / name for name in (CARD_FILE, CONFIG_FILE, KEPT_FILE)]
    if not files_of_it[0].exists():
        yield  # In a new folder, keep the partial work for the next attempt.
        return
    before = [(path, path.read_bytes() if path.exists() else None) for path in files_of_it]
    try:
        yield
    except Refused:
        for path, raw in before:
            if raw is None:
                path.unlink(missing_ok=True)
            elif path.read_bytes() != raw:
                files.write_atomically(path, raw, stat.S_IMODE(path.stat().st_mode))
        raise


def renew_card(config: Config, wallet: Wallet, address: str) -> FoundingCard:
    """Return the folder's card, re-signed if the node's address has changed."""
    path = config.folder / CARD_FILE
    card = ceremony.read_card(path)
    if card.address != address:
        card = ceremony.make_card(card.name, address, files.load_node_key(config.key_path), wallet)
        files.write_atomically(path, ceremony.card_to_json(card))
    return card


def arrival_of(card: FoundingCard, wallet: Wallet, invitation: Invitation) -> Arrival:
    """Build the invitee's submission."""
    admitted = admission(invitation.document().chain_id, wallet, invitation.roles)
    return Arrival(card, Hex64(admitted.proof))


async def hand_in(invitation: Invitation, arrival: Arrival) -> Progress:
    """Submit the card to the inviting node and return the progress. Call it again to poll.

    Raises Refused `invitation.no_answer` if the node is unreachable, or the error that the node returns.
    """
    host = invitation.inviting
    chain_id, address = invitation.document().chain_id, Address(host.host, host.port)
    try:
        raw = await visit(invitation.key, chain_id, bytes(host.key), address, encode_json(arrival))
        answer = decode_json(raw[:ANSWER_BYTES_MAX], Answer)
    except InviteeRequestFailed as refused:
        if str(refused) == SHUT_OUT:
            raise Refused(
                "invitation.unknown", f"{host.name or host.address} closed the connection"
            ) from None
        told = f"another node answers at {host.address}" if str(refused) == OTHER_NODE else str(refused)
        raise Refused("invitation.no_answer", f"{host.name}, {host.address}: {told}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("invitation.no_answer", f"{host.name}, {host.address}: {error}") from None
    if answer.progress is None:
        raise Refused(answer.code, answer.detail)
    return answer.progress


def _refuse_founder(folder: Path) -> None:
    genesis, card = folder / GENESIS_FILE, folder / CARD_FILE
    if genesis.exists() and card.exists():
        own = ceremony.read_card(card)
        if own.node_key in ceremony.read_genesis(genesis).validator_set:
            raise Refused("founding.already_joined", f"{folder} is the node of {own.name}, a founder")


def _make_keys(
    folder: Path,
    invitation: Invitation,
    place: NodeEndpoints,
    passphrase: tuple[str, str] | None,
    after: After,
) -> None:
    making, made = folder / MAKING, folder / MADE
    shutil.rmtree(making, ignore_errors=True)
    if not made.exists():
        if (folder / CARD_FILE).exists():
            return
        ceremony.make_empty(folder)
        secret, kept = passphrase or (secrets.token_hex(PASSPHRASE_BYTES), PASSPHRASE_FILE)
        cost = wallets.STANDARD if passphrase else LOCAL_COST
        ceremony.make_folder(making, invitation.name, place, secret, passphrase_file=kept, cost=cost)
        if passphrase is None:
            files.create_secret(making / PASSPHRASE_FILE, secret)
        after("keys")
        making.rename(made)
        files.sync_folder(folder)
        after("keys whole")
    names = sorted(files.names_in(made), key=lambda name: name == CARD_FILE)
    for name in names:
        (made / name).rename(folder / name)
        after(f"{name} in its place")
    files.sync_folder(folder)
    made.rmdir()
    after("keys in their places")


def _make_stores(config: Config, after: After) -> None:
    """Create the stores in a staging folder, then install them like a restored backup."""
    if not {*files.names_in(config.data_dir)} & {*FOLDERS, RESTORED_FOLDER}:
        fresh = config.data_dir / STORES
        shutil.rmtree(fresh, ignore_errors=True)
        aside = msgspec.structs.replace(
            config.node, data_dir=str(fresh), genesis_file=str(config.folder / FIRST_GENESIS)
        )
        init_stores(msgspec.structs.replace(config, node=aside))
        after("stores")
        fresh.rename(config.data_dir / RESTORED_FOLDER)
        files.sync_folder(config.data_dir)
        after("stores whole")
    install_restored(config)
    after("stores in their places")
