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
from collections.abc import Callable, Iterator, Mapping, Sequence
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
from consilium.config.loader import Config, Peer, load_config
from consilium.config.node_key_file import open_node_key
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis, genesis_to_json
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
STAGING_FOLDER: Final = ".making"
"""The staging folder for keys being generated. None has been used, so it is safe to delete."""
STAGED_FOLDER: Final = ".made"
"""The staging folder once it is complete. Its files are then moved into place, the card last."""
KEPT_FILE: Final = "joining.invite"
"""The copy of the invitation that stays in the node folder until the network has decided."""
FIRST_GENESIS: Final = ".genesis.json"
STORES: Final = "founding"
ANSWER_BYTES_MAX: Final = 64 * 1024

StepCallback = Callable[[str], None]
"""A callback that receives the name of each completed step."""


def prepare(
    folder: Path,
    invitation: Invitation,
    endpoints: NodeEndpoints,
    passphrase: tuple[str, str] | None = None,
    on_step: StepCallback = lambda step: None,
    environment: Mapping[str, str] = os.environ,
) -> Config:
    """Create the invitee's node folder, or resume a partly created one.

    `passphrase` is the wallet's passphrase and its file name; if it is None, one is generated. Raises Refused
    `founding.folder_taken`, `founding.already_joined`, `founding.bad_address`, `store.*`, `config.*`.
    """
    ceremony.check_address(endpoints.address)
    _refuse_founder(folder)
    make_keys(folder, invitation.name, endpoints, passphrase, on_step)
    files.write_atomically(folder / KEPT_FILE, to_json(invitation), files.SECRET_MODE)
    config = load_config(folder / CONFIG_FILE, environment)
    return install_genesis(config, invitation.document(), invitation.nodes, on_step, environment)


def install_genesis(
    config: Config,
    genesis: Genesis,
    peers: Sequence[Peer],
    on_step: StepCallback = lambda step: None,
    environment: Mapping[str, str] = os.environ,
) -> Config:
    """Create a node's stores, and add the genesis file and the peers' addresses, or resume doing so."""
    folder = config.folder
    if files.exists(config.genesis_path):
        require_stores(config)
    else:
        files.write_atomically(folder / FIRST_GENESIS, genesis_to_json(genesis))
        on_step("genesis")
        _make_stores(config, on_step)
    config = ceremony.join(folder, genesis, peers, environment, newcomer=True)
    (folder / FIRST_GENESIS).unlink(missing_ok=True)
    on_step("joined")
    return config


@contextmanager
def restore_on_failure(folder: Path) -> Iterator[None]:
    """Restore an existing node's files if joining fails, so that a wrong folder or invitation changes nothing."""
    node_files = [folder / name for name in (CARD_FILE, CONFIG_FILE, KEPT_FILE)]
    if not files.exists(node_files[0]):
        yield  # In a new folder, keep the partial work for the next attempt.
        return
    original_contents = [(path, path.read_bytes() if files.exists(path) else None) for path in node_files]
    try:
        yield
    except Refused:
        for path, raw in original_contents:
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
        card = ceremony.make_card(card.name, address, open_node_key(config, wallet), wallet)
        files.write_atomically(path, ceremony.card_to_json(card))
    return card


def arrival_of(card: FoundingCard, wallet: Wallet, invitation: Invitation) -> Arrival:
    """Build the invitee's submission."""
    signed_admission = admission(invitation.document().chain_id, wallet, invitation.roles)
    return Arrival(card, Hex64(signed_admission.proof))


async def hand_in(invitation: Invitation, arrival: Arrival) -> Progress:
    """Submit the card to the inviting node and return the progress. Call it again to poll.

    Raises Refused `invitation.no_answer` if the node is unreachable, or the error that the node returns.
    """
    inviting_peer = invitation.inviting
    chain_id, address = invitation.document().chain_id, Address(inviting_peer.host, inviting_peer.port)
    try:
        raw = await visit(invitation.key, chain_id, bytes(inviting_peer.key), address, encode_json(arrival))
        response = decode_json(raw[:ANSWER_BYTES_MAX], Answer)
    except InviteeRequestFailed as request_failure:
        if str(request_failure) == SHUT_OUT:
            raise Refused(
                "invitation.unknown", f"{inviting_peer.name or inviting_peer.address} closed the connection"
            ) from None
        reason = (
            f"another node answers at {inviting_peer.address}"
            if str(request_failure) == OTHER_NODE
            else str(request_failure)
        )
        raise Refused(
            "invitation.no_answer", f"{inviting_peer.name}, {inviting_peer.address}: {reason}"
        ) from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused(
            "invitation.no_answer", f"{inviting_peer.name}, {inviting_peer.address}: {error}"
        ) from None
    if response.progress is None:
        raise Refused(response.code, response.detail)
    return response.progress


def _refuse_founder(folder: Path) -> None:
    genesis_path, card_path = folder / GENESIS_FILE, folder / CARD_FILE
    if files.exists(genesis_path) and files.exists(card_path):
        own_card = ceremony.read_card(card_path)
        if own_card.node_key in ceremony.read_genesis(genesis_path).validator_set:
            raise Refused("founding.already_joined", f"{folder} is the node of {own_card.name}, a founder")


def make_keys(
    folder: Path,
    institution_name: str,
    endpoints: NodeEndpoints,
    passphrase: tuple[str, str] | None,
    on_step: StepCallback = lambda step: None,
) -> None:
    """Create a node's folder with its keys and card, or resume doing so. The arguments are those of `prepare`."""
    staging_folder, staged_folder = folder / STAGING_FOLDER, folder / STAGED_FOLDER
    shutil.rmtree(staging_folder, ignore_errors=True)
    if not files.exists(staged_folder):
        if files.exists(folder / CARD_FILE):
            return
        ceremony.make_empty(folder)
        secret, passphrase_file = passphrase or (secrets.token_hex(PASSPHRASE_BYTES), PASSPHRASE_FILE)
        cost = wallets.STANDARD if passphrase else LOCAL_COST
        ceremony.make_folder(
            staging_folder, institution_name, endpoints, secret, passphrase_file=passphrase_file, cost=cost
        )
        if passphrase is None:
            files.create_secret(staging_folder / PASSPHRASE_FILE, secret)
        on_step("keys")
        staging_folder.rename(staged_folder)
        files.sync_folder(folder)
        on_step("keys whole")
    names = sorted(files.names_in(staged_folder), key=lambda name: name == CARD_FILE)
    for name in names:
        (staged_folder / name).rename(folder / name)
        on_step(f"{name} in its place")
    files.sync_folder(folder)
    staged_folder.rmdir()
    on_step("keys in their places")


def _make_stores(config: Config, on_step: StepCallback) -> None:
    """Create the stores in a staging folder, then install them like a restored backup."""
    if not {*files.names_in(config.data_dir)} & {*FOLDERS, RESTORED_FOLDER}:
        staging_folder = config.data_dir / STORES
        shutil.rmtree(staging_folder, ignore_errors=True)
        staging_node_config = msgspec.structs.replace(
            config.node, data_dir=str(staging_folder), genesis_file=str(config.folder / FIRST_GENESIS)
        )
        init_stores(msgspec.structs.replace(config, node=staging_node_config), is_first_join=True)
        on_step("stores")
        staging_folder.rename(config.data_dir / RESTORED_FOLDER)
        files.sync_folder(config.data_dir)
        on_step("stores whole")
    install_restored(config)
    on_step("stores in their places")
