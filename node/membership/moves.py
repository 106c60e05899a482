"""Tell the other nodes that this node has moved, and follow their moves.

Suppose that Lake gets a new address. Its node dials the peers that it knows, and sends them a signed statement with a
sequence number. They replace Lake's entry in their peers files and pass the statement on, so Ridge finds Lake even if
it has moved too. A node that has never moved sends nothing, so an address that an operator has chosen for it stays.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Final

import msgspec
import structlog

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import CONFIG_BYTES_MAX, Config, load_config
from consilium.config.sections.node import PEERS_MAX
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused
from consilium.node.membership.addresses import ADDRESS_CHARS_MAX
from consilium.node.membership.genesis.ceremony import add_peers, check_address
from consilium.node.membership.invitations.issuing import own_address
from consilium.node.membership.ports import MembershipPorts
from consilium.node.peers.messages import Kind
from consilium.runtime.clock import wall_s
from consilium.runtime.edited_files import read_toml
from consilium.runtime.files import read_bounded, write_atomically
from consilium.runtime.jobs import BackgroundJob, Periodic

CAPABILITY: Final = "moves"
FILE: Final = "moves.bin"
"""The file, next to the peers file, with this node's last move and those that it has followed."""
WATCH_EVERY_S: Final = 1.0
REPEAT_EVERY_S: Final = 300.0
"""A node repeats its statements, because a message can be lost with its connection."""
MOVES_BYTES_MAX: Final = (PEERS_MAX + 2) * (ADDRESS_CHARS_MAX + 128)
LIMITS: Final[dict[int, int]] = {Kind.MOVES: MOVES_BYTES_MAX}

_MOVE_TAG: Final = Tag("consilium/peer-move/1")

_log = structlog.get_logger("consilium.node")


class Move(codec.Wire, frozen=True):
    """A node's signed new address. `sequence` is the time of the move, so it still grows after a restore."""

    key: codec.Bytes32
    sequence: codec.Uint
    address: Annotated[str, msgspec.Meta(max_length=ADDRESS_CHARS_MAX)]
    signature: codec.Bytes64


class Moves(codec.Wire, frozen=True):
    """The newest move of each node, as a message and in FILE."""

    moves: Annotated[list[Move], msgspec.Meta(max_length=PEERS_MAX + 1)]


class _Saved(codec.Wire, frozen=True):
    own_address: str
    """The address that this node had before or after its last move, or an empty text if it has never moved."""
    known: Moves


def note_former_address(config: Config, address: str) -> None:
    """Make the node announce its new address at its next start. Raises OSError."""
    if not (saved := _load(config)).own_address:
        _store(config, _Saved(address, saved.known))


def note_current_address(folder: Path) -> None:
    """Make a local node announce its port if that changes. Raises Refused `cli.unwritable`.

    A folder without a valid configuration and card has no address that its peers could know.
    """
    try:
        config = load_config(folder / CONFIG_FILE)
        address = own_address(config)
    except Refused:
        return
    try:
        note_former_address(config, address)
    except OSError as error:
        raise Refused("cli.unwritable", f"{_path(config)}: {error.strerror}") from None


def addresses_after_moves(config: Config) -> dict[bytes, str]:
    """Return the addresses that nodes have announced to this one, by their keys."""
    return {move.key: move.address for move in _load(config).known.moves}


def sign_move(node_key: SigningKey, chain_id: bytes, sequence: int, address: str) -> Move:
    """Return a node's statement of its new address."""
    return Move(node_key.public, sequence, address, node_key.sign(_digest(chain_id, sequence, address)))


def _digest(chain_id: bytes, sequence: int, address: str) -> Digest:
    return _MOVE_TAG.digest(codec.encode((chain_id, sequence, address)))


def _path(config: Config) -> Path:
    return config.peers_path.with_name(FILE)


def _load(config: Config) -> _Saved:
    """Return the file's contents. A damaged file counts as missing, because the peers repeat its statements."""
    try:
        return codec.decode(read_bounded(_path(config), MOVES_BYTES_MAX), _Saved, MOVES_BYTES_MAX)
    except Refused:
        return _Saved("", Moves([]))


def _store(config: Config, saved: _Saved) -> None:
    write_atomically(_path(config), codec.encode(saved))


def _store_moves(config: Config, known: Moves) -> _Saved:
    """Store some moves, and keep a former address that a command has noted while the node was running."""
    _store(config, saved := _Saved(_load(config).own_address, known))
    return saved


def _chosen_keys(config: Config) -> set[str]:
    """Return the keys of the peers in the configuration file itself."""
    document = read_toml(config.folder / CONFIG_FILE, CONFIG_BYTES_MAX).document
    return {peer["key"].lower() for peer in document.get("p2p", {}).get("peers", ())}


class MoveExchange:
    """Announces this node's move, and follows those of the validators and of its configured peers."""

    def __init__(self, ports: MembershipPorts) -> None:
        self._ports = ports
        self._saved: _Saved | None = None
        self._received: dict[bytes, Moves] = {}
        """Each peer's last message, until it has been applied."""
        self._told_at_s: dict[bytes, float] = {}

    def jobs(self) -> list[BackgroundJob]:
        """Declare the job that applies and sends the statements."""
        return [Periodic("moves", WATCH_EVERY_S, self.exchange, wait_first=False)]

    def handle(self, peer: bytes, body: bytes) -> None:
        """Take a peer's statements. Raises Refused if they are malformed."""
        self._received[peer] = codec.decode(body, Moves, MOVES_BYTES_MAX)

    async def exchange(self) -> None:
        """Apply the received statements, and pass them on. Raises Refused `config.*` or `cli.unwritable`."""
        try:
            if self._saved is None:
                self._saved = await asyncio.to_thread(self._with_own_move)
            saved = self._saved
            for peer, message in list(self._received.items()):
                saved = self._saved = await self._follow(saved, message)
                if self._received[peer] is message:
                    del self._received[peer]
        except OSError as error:
            raise Refused(
                "cli.unwritable", f"{self._ports.config().peers_path.parent}: {error.strerror}"
            ) from None
        now_s = asyncio.get_running_loop().time()
        peers = self._ports.capable_peers(CAPABILITY) if saved.known.moves else []
        self._told_at_s = {
            peer: told_s
            for peer, told_s in self._told_at_s.items()
            if peer in peers and now_s < told_s + REPEAT_EVERY_S
        }
        for peer in peers:
            if peer not in self._told_at_s and self._ports.peers.send(
                peer, Kind.MOVES, codec.encode(saved.known)
            ):
                self._told_at_s[peer] = now_s

    def _with_own_move(self, heard_move: Move | None = None) -> _Saved:
        """Sign a move if the address has changed, or if a restore has undone a move that the peers still repeat."""
        config, own_key = self._ports.config(), self._ports.node_key.public
        saved = _load(config)
        try:
            address = own_address(config)
            check_address(address)
        except Refused:
            return saved  # A node without a card has no address to offer, but can still pass on others.
        moves = {move.key: move for move in saved.known.moves}
        if heard_move.address == address if heard_move else saved.own_address in ("", address):
            return saved
        earlier_move = heard_move or moves.get(own_key)
        sequence = max(int(wall_s() * 1_000), earlier_move.sequence + 1 if earlier_move else 0)
        moves[own_key] = sign_move(self._ports.node_key, self._ports.chain_id, sequence, address)
        _store(config, saved := _Saved(address, Moves(list(moves.values())[-PEERS_MAX:])))
        return saved

    async def _follow(self, saved: _Saved, message: Moves) -> _Saved:
        peer_keys = {self._ports.newest_key(bytes(peer.key)) for peer in self._ports.config().p2p.peers}
        own_key = self._ports.node_key.public
        wanted_keys = {*self._ports.validator_keys(), *peer_keys, own_key}
        sequences = {move.key: move.sequence for move in saved.known.moves}
        newer_moves = [
            move
            for move in sorted(message.moves, key=lambda move: move.sequence)
            if move.key in wanted_keys and move.sequence > sequences.get(move.key, 0)
        ]
        if not newer_moves or not (new_moves := await asyncio.to_thread(self._verified, newer_moves)):
            return saved
        heard_move, known_before = new_moves.pop(own_key, None), saved.known
        config = await self._ports.reload()
        await self._replace_addresses(config, new_moves)
        moves = {move.key: move for move in saved.known.moves if move.key in wanted_keys} | new_moves
        saved = await asyncio.to_thread(_store_moves, config, Moves(list(moves.values())[: PEERS_MAX + 1]))
        if heard_move is not None:
            saved = await asyncio.to_thread(self._with_own_move, heard_move)
        if saved.known != known_before:
            self._told_at_s.clear()
        return saved

    def _verified(self, moves: list[Move]) -> dict[bytes, Move]:
        try:
            for move in moves:
                check_address(move.address)
        except Refused:
            return {}  # An honest node passes on only what it has checked.
        return {
            move.key: move
            for move in moves
            if verify(move.key, _digest(self._ports.chain_id, move.sequence, move.address), move.signature)
        }

    async def _replace_addresses(self, config: Config, moves: Mapping[bytes, Move]) -> None:
        """Change the peers file. An entry in the configuration file is the operator's choice, and stays."""
        chosen_keys, changed_peers = await asyncio.to_thread(_chosen_keys, config), []
        for peer in config.p2p.peers:
            move = moves.get(self._ports.newest_key(bytes(peer.key)))
            if move is None or move.address == peer.address:
                continue
            if peer.key.hex() not in chosen_keys:
                changed_peers.append(msgspec.structs.replace(peer, address=move.address))
                _log.info("node.peer_moved", peer=move.key.hex(), address=move.address)
            else:
                _log.warning("node.peer_move_ignored", peer=move.key.hex(), address=move.address)
        if changed_peers:
            await asyncio.to_thread(add_peers, config, changed_peers)
            await self._ports.reload()
