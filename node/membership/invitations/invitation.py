"""The invitation file, which holds everything that an institution needs to join a network.

It contains the genesis, peer addresses and keys, and the seed of a one-time key. That key only allows submitting
one founding card to the inviting node; the institutions then vote. Keep the file confidential, because any holder
can use it.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec

from consilium.appkit import plugins
from consilium.client.format_version import refuse_newer
from consilium.client.rpc.values import Hex32, decode_json, encode_json
from consilium.config.loader import Peer
from consilium.config.sections.node import PEERS_MAX
from consilium.contracts.people.identity import Role
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis, genesis_from_json, genesis_to_json
from consilium.node.membership.genesis.ceremony import NAME_CHARS_MAX
from consilium.runtime.clock import wall_ms
from consilium.runtime.edited_files import read_edited

FORMAT: Final = "consilium-invitation/1"
INVITATION_BYTES_MAX: Final = 2 * GENESIS_BYTES_MAX + 256 * 1024
RULES_MAX: Final = 256

_KIND: Final = FORMAT.partition("/")[0]
_TAG: Final = Tag("consilium/invitation/1")

NodeRole = Literal["validator", "observer"]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]


class _Formatted(msgspec.Struct):
    format: str


class Invitation(msgspec.Struct, frozen=True):
    """An invitation. `name`, `node` and `roles` give the invitee's name, node type and roles.

    `host` is the inviting node's key, `rules` holds the active contract versions, and `check` is a checksum over
    everything.
    """

    format: str
    network: str
    name: Name
    node: NodeRole
    roles: Annotated[list[Role], msgspec.Meta(max_length=8)]
    ends_ms: int
    seed: Hex32
    host: Hex32
    nodes: Annotated[list[Peer], msgspec.Meta(min_length=1, max_length=PEERS_MAX)]
    rules: Annotated[dict[str, int], msgspec.Meta(max_length=RULES_MAX)]
    genesis: dict[str, Any]
    check: Hex32 = Hex32(bytes(32))

    @property
    def key(self) -> SigningKey:
        """The one-time key that authenticates the invitee to the inviting node."""
        return SigningKey(bytes(self.seed))

    @property
    def inviting(self) -> Peer:
        """The inviting node."""
        return next(peer for peer in self.nodes if peer.key == self.host)

    def document(self) -> Genesis:
        """Return the network's genesis. Raises Refused `genesis.malformed`."""
        return genesis_from_json(msgspec.json.encode(self.genesis))


def with_checksum(invitation: Invitation) -> Invitation:
    """Return the invitation with its checksum filled in."""
    return msgspec.structs.replace(invitation, check=Hex32(_checksum(invitation)))


def to_json(invitation: Invitation) -> bytes:
    """Encode an invitation as JSON."""
    return msgspec.json.format(encode_json(invitation), indent=2) + b"\n"


def genesis_value(genesis: Genesis) -> dict[str, Any]:
    """Convert a genesis document to the JSON value stored in an invitation."""
    genesis_json: dict[str, Any] = msgspec.json.decode(genesis_to_json(genesis))
    return genesis_json


def read_invitation(path: Path, now_ms: int | None = None) -> Invitation:
    """Read and validate an invitation file.

    Raises Refused `config.*`, `invitation.damaged`, `invitation.over`, `codec.newer_version`, `rules.missing`, or
    `cli.bad_value` for another Consilium file type.
    """
    raw = read_edited(path, INVITATION_BYTES_MAX)
    if (other_format := _other_format(raw)) is not None:
        raise Refused("cli.bad_value", f"{path}: expected an invitation, and this is a {other_format}")
    refuse_newer(raw, f"{path}: the invitation", FORMAT)
    try:
        invitation = decode_json(raw, Invitation)
        is_intact = invitation.format == FORMAT and _checksum(invitation) == invitation.check
        is_intact = is_intact and any(peer.key == invitation.host for peer in invitation.nodes)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, ValueError, Refused:
        is_intact = False
    if not is_intact:
        raise Refused("invitation.damaged", f"{path}: {len(raw)} bytes")
    if invitation.ends_ms <= (wall_ms() if now_ms is None else now_ms):
        expiry_text = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(invitation.ends_ms // 1_000))
        raise Refused("invitation.over", f"the invitation expired at {expiry_text}")
    rulebook = plugins.rulebook()
    if missing_versions := [
        f"{name}, version {version}"
        for name, version in invitation.rules.items()
        if not rulebook.has(name, version)
    ]:
        raise Refused("rules.missing", "; ".join(missing_versions))
    return invitation


def _other_format(raw: bytes) -> str | None:
    """Return the file's format if it is another Consilium type, such as `consilium-card/1`."""
    try:
        file_format = msgspec.json.decode(raw, type=_Formatted).format
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return None if file_format.startswith(_KIND) or not file_format.startswith("consilium-") else file_format


def _checksum(invitation: Invitation) -> bytes:
    nodes = [(bytes(peer.key), peer.address, peer.name) for peer in invitation.nodes]
    parts = (
        (invitation.network, invitation.name, invitation.node, list(invitation.roles), invitation.ends_ms),
        (bytes(invitation.seed), bytes(invitation.host), nodes),
        sorted(invitation.rules.items()),
        invitation.document().chain_id,
    )
    return _TAG.digest(codec.encode(parts))
