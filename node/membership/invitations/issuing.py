"""Issue an invitation from the inviting node's configuration and a new one-time key."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.rpc import RpcClient
from consilium.client.rpc.values import Hex32
from consilium.client.session import Session
from consilium.client.wallet.key_choice import valid_uses
from consilium.config.addresses import THIS_MACHINE, own_tls, own_token, rpc_url
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import CARD_FILE
from consilium.config.loader import Config, Peer
from consilium.config.sections.values import host_and_port
from consilium.contracts.kernel.key_uses import VOTING
from consilium.contracts.people.identity import Role
from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.invitations.invitation import (
    FORMAT,
    Invitation,
    NodeRole,
    genesis_value,
    with_checksum,
)
from consilium.node.membership.invitations.invitee_store import InvitationStore, Visitor
from consilium.node.membership.invitations.progress import Ledger, Progress, progress
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.ports import LOOPBACK
from consilium.runtime.retry import LOCAL_WAIT

STATUS_S: Final = 5.0


def issue(
    config: Config,
    name: str,
    node_role: NodeRole,
    roles: Sequence[Role],
    ends_ms: int,
    *,
    rules: Mapping[str, int],
    address: str | None = None,
) -> Invitation:
    """Create an invitation, and register it with the node before returning it. `rules` comes from `rules_of`.

    Raises Refused `founding.bad_address`, `config.*`, `invitation.too_many`.
    """
    if not 1 <= len(name) <= ceremony.NAME_CHARS_MAX:
        raise Refused("config.invalid_value", f"a name must have 1 to {ceremony.NAME_CHARS_MAX} characters")
    genesis = ceremony.read_genesis(config.genesis_path)
    own_key = files.load_node_public_key(config.key_path)
    address = address or own_address(config)
    ceremony.check_address(address)
    inviting_peer = Peer(Hex32(own_key), address, config.node.name)
    seed = secrets.token_bytes(SEED_BYTES)
    invitation = with_checksum(
        Invitation(
            format=FORMAT,
            network=genesis.network,
            name=name,
            node=node_role,
            roles=list(roles),
            ends_ms=ends_ms,
            seed=Hex32(seed),
            host=Hex32(own_key),
            nodes=[inviting_peer, *(peer for peer in config.p2p.peers if peer.key != own_key)],
            rules=dict(rules),
            genesis=genesis_value(genesis),
        )
    )
    InvitationStore(config.folder).invite(
        Visitor(Hex32(SigningKey(seed).public), name, node_role, list(roles), ends_ms)
    )
    return invitation


def own_address(config: Config) -> str:
    """Return the node's address from its card. A local node uses its configured port, which may have changed."""
    path = config.folder / CARD_FILE
    if not files.exists(path):
        raise Refused("founding.bad_address", f"{path} does not exist; pass --address")
    address = ceremony.read_card(path).address
    host, _ = host_and_port(address)
    return f"{host}:{config.p2p.port}" if host in (THIS_MACHINE, LOOPBACK) and config.p2p.port else address


async def rules_of(config: Config) -> dict[str, int]:
    """Return the network's active contract versions, or an empty mapping if the node does not respond."""
    status = await _status(config)
    return {str(name): int(version) for name, version in status.get("rules", {}).get("in_force", {}).items()}


async def proposals_of(config: Config) -> dict[str, str]:
    """Return the node's proposal ids by invitee name, or an empty mapping if it does not respond."""
    invitations = (await _status(config)).get("invitations", [])
    return {str(invitation["name"]): str(invitation.get("proposal", "")) for invitation in invitations}


async def can_propose(config: Config) -> bool:
    """Return whether the node has a key for voting. If the node is stopped and its wallet is locked, assume so."""
    uses = (await _status(config)).get("wallet", {}).get("uses")
    if uses is None:
        try:
            uses = valid_uses(await asyncio.to_thread(open_wallet, config), wall_ms())
        except Refused:
            return True
    return VOTING in uses


async def propose(session: Session, invitee: Visitor) -> Progress:
    """Propose an invitee's admission with the session's key, unless that is done, and return the progress.

    Raises Refused as `Session.submit`.
    """

    async def read_progress() -> tuple[Progress, Operation | None]:
        status = await session.rpc.status()
        entries = {bytes.fromhex(entry["key"]): entry for entry in status["validators"]}
        validators = ValidatorSet(
            [Validator(key, bytes.fromhex(entry["institution"])) for key, entry in entries.items()]
        )
        names = {key: entry.get("name", "") for key, entry in entries.items()}
        return await CertifiedState(session.rpc).judge(
            lambda state: progress(invitee, Ledger(state, status["tip_time_ms"], validators, names))
        )

    if (proposal := (await read_progress())[1]) is not None:
        await session.submit([proposal], certified=True)
    return (await read_progress())[0]


async def is_invitation_loaded(config: Config, name: str) -> bool:
    """Return whether the running node has loaded a new invitation. Until then, the invitation cannot be used."""
    return name in await LOCAL_WAIT.poll(lambda: proposals_of(config), lambda proposals: name in proposals)


async def _status(config: Config) -> dict[str, Any]:
    try:
        async with asyncio.timeout(STATUS_S):
            async with RpcClient(rpc_url(config), own_token(config), tls=own_tls(config)) as rpc:
                return await rpc.status()
    except Refused, TimeoutError:
        return {}
