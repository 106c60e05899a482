"""`consilium node join` with an invitation: create the node's folder and submit its descriptor (card)."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from consilium.appkit.cli.inputs import passphrase
from consilium.appkit.cli.output import Answer
from consilium.cli.context.nodes import wallet_of
from consilium.client.rpc.values import encode_json
from consilium.config.addresses import ALL_INTERFACES, HOST_RPC_PORT, THIS_MACHINE
from consilium.config.editor import change_config
from consilium.config.layout import CARD_FILE, CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.config.sections.values import host_and_port
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.stores.disk import CHAIN_FOLDER
from consilium.runtime.files import exists
from consilium.runtime.locks import folder_lock
from consilium.runtime.net.ports import first_free

if TYPE_CHECKING:
    from consilium.node.membership.invitations.invitation import Invitation

NODE_FOLDER: Final = "node"


def join_by_invitation(
    invitation_file: Path,
    folder: Path,
    address: str | None,
    passphrase_file: Path | None,
    *,
    will_start: bool,
) -> Answer:
    """Create or reuse the node's folder, and submit its descriptor to the inviter.

    Raises `Refused` if a step fails.
    """
    from consilium.node.membership.invitations import joining_node
    from consilium.node.membership.invitations.invitation import read_invitation

    invitation = read_invitation(invitation_file)
    if address is None:
        card_path = folder / CARD_FILE
        if not exists(card_path):
            raise Refused(
                "founding.bad_address",
                "give --address HOST:PORT, the address at which other nodes reach this one",
            )
        address = ceremony.read_card(card_path).address
    ceremony.check_address(address)
    with joining_node.restore_on_failure(folder):
        return _join(invitation, folder, address, passphrase_file, will_start=will_start)


def _join(
    invitation: Invitation, folder: Path, address: str, passphrase_file: Path | None, *, will_start: bool
) -> Answer:
    from consilium.node.membership.invitations import joining_node
    from consilium.node.membership.invitations.progress import describe_progress

    port = host_and_port(address)[1]
    endpoints = NodeEndpoints(
        address, (ALL_INTERFACES, port), (THIS_MACHINE, rpc_port(folder)), role=invitation.node
    )
    custom_passphrase = None
    if passphrase_file is not None and not exists(folder / CARD_FILE):
        wallet_secret = passphrase(passphrase_file, "the institution's wallet", confirm=True)
        custom_passphrase = wallet_secret, str(passphrase_file.resolve())
    config = joining_node.prepare(folder, invitation, endpoints, custom_passphrase)
    wallet = wallet_of(config)
    previous_address = ceremony.read_card(folder / CARD_FILE).address
    card = joining_node.renew_card(config, wallet, address)
    if address != previous_address:
        change_config(folder / CONFIG_FILE, {"p2p.port": str(port)})
    json_output: dict[str, Any] = {
        "folder": str(folder),
        "network": invitation.network,
        "chain_id": invitation.document().chain_id.hex(),
        "institution": wallet.identity.hex(),
        "progress": None,
    }
    lines = [
        f"{folder} belongs to {invitation.network}, chain {json_output['chain_id']}",
        f"{card.name} is institution {json_output['institution']}",
    ]
    try:
        progress = asyncio.run(
            joining_node.hand_in(invitation, joining_node.arrival_of(card, wallet, invitation))
        )
    except Refused as refusal:
        if refusal.code != "invitation.no_answer":
            raise
        lines.append(
            f"the card is not submitted yet: {refusal.detail}; the node will submit it automatically once it "
            "runs"
        )
    else:
        json_output["progress"] = msgspec.json.decode(encode_json(progress))
        lines.append(describe_progress(progress))
        if progress.proposal is not None and progress.stage == "voting":
            lines.append(
                f"members approve with: consilium governance vote {progress.proposal.hex()} --node DIR"
            )
        if progress.is_over:
            (folder / joining_node.KEPT_FILE).unlink(missing_ok=True)
    if not will_start and not is_running(config):
        lines.append(f"next: consilium node start {shlex.quote(str(folder))}")
    return Answer(json_output, "\n".join(lines))


def is_running(config: Config) -> bool:
    """Return whether a running node holds the lock on the folder's stores."""
    try:
        with folder_lock(config.data_dir / CHAIN_FOLDER):
            return False
    except Refused:
        return True


def rpc_port(folder: Path) -> int:
    """Return the first free RPC port from the default upwards, skipping those configured in sibling node folders."""
    sibling_ports: set[int] = set()
    for path in sorted(folder.absolute().parent.glob(f"*/{CONFIG_FILE}")):
        with suppress(Refused):  # another user's folder, or an invalid configuration
            sibling_ports.add(load_config(path, {}).rpc.port)
    return first_free(THIS_MACHINE, HOST_RPC_PORT, sibling_ports)
