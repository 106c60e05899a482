"""Let validators learn each other's addresses, which the ledger does not store.

Suppose that North invites Lake, and Harbour invites Ridge. Lake and Ridge know only the founders' addresses, so neither
can dial the other. Each validator therefore signs its own address, and its peers pass that statement on to validators
that lack it. A node saves such an address in its peers file. Only a move (`moves`) replaces one that it has.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Annotated, Final

import msgspec
import structlog

from consilium.client.rpc.values import Hex32
from consilium.config.loader import Config, Peer
from consilium.config.sections.node import PEERS_MAX
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.membership.genesis.ceremony import add_peers, check_address
from consilium.node.membership.invitations.issuing import own_address
from consilium.node.membership.ports import MembershipPorts
from consilium.node.peers.messages import Kind
from consilium.node.peers.requests import UNSENT, PeerRequest, PeerRequests, RequestFormat
from consilium.runtime.jobs import BackgroundJob, Periodic, Service
from consilium.runtime.periodic import Pause

KINDS: Final = (Kind.ADDRESS_REQUEST, Kind.ADDRESS_RESPONSE)
CAPABILITY: Final = "addresses"
"""The capability that a node advertises if it supports these messages."""
WATCH_EVERY_S: Final = 1.0
"""How often a node looks for a change of its peers or of the validators."""
RETRY_S: Final = 3.0
"""The pause after a round that left an address unknown."""
RESPONSE_TIMEOUT_S: Final = 2.0
REQUESTS_MAX: Final = 8
"""The limit of concurrent requests from all peers."""
ADDRESS_CHARS_MAX: Final = 300
STATEMENTS_BYTES_MAX: Final = VALIDATORS_MAX * (ADDRESS_CHARS_MAX + 128)

_ADDRESS_TAG: Final = Tag("consilium/peer-address/1")

_log = structlog.get_logger("consilium.node")


class SignedAddress(codec.Wire, frozen=True):
    """A validator's address, with the signature of its node key."""

    key: codec.Bytes32
    address: Annotated[str, msgspec.Meta(max_length=ADDRESS_CHARS_MAX)]
    signature: codec.Bytes64


class SignedAddresses(codec.Wire, frozen=True):
    """The requested addresses that a node has."""

    statements: Annotated[list[SignedAddress], msgspec.Meta(max_length=VALIDATORS_MAX)]


class AddressRequest(PeerRequest, frozen=True):
    """A request for the signed addresses of these validators."""

    keys: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=VALIDATORS_MAX)]


class AddressResponse(codec.Wire, frozen=True):
    """The response to an `AddressRequest`. `sealed` is an encoded `SignedAddresses`, or None if the node declines."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=STATEMENTS_BYTES_MAX)] | None


LIMITS: Final[dict[int, int]] = {
    Kind.ADDRESS_REQUEST: 34 * VALIDATORS_MAX + 64,
    Kind.ADDRESS_RESPONSE: STATEMENTS_BYTES_MAX + 64,
}
"""The size limit in bytes of each message kind."""
_FORMAT: Final = RequestFormat(
    AddressRequest, Kind.ADDRESS_REQUEST, AddressResponse, Kind.ADDRESS_RESPONSE, LIMITS
)


def sign_address(node_key: SigningKey, chain_id: bytes, address: str) -> SignedAddress:
    """Return a node's statement of its own address."""
    return SignedAddress(node_key.public, address, node_key.sign(_digest(chain_id, address)))


def _digest(chain_id: bytes, address: str) -> Digest:
    return _ADDRESS_TAG.digest(codec.encode((chain_id, address)))


class AddressExchange:
    """Collects the addresses that this validator lacks, and answers the validators that do the same.

    `names` maps the validators' keys to the names that the members voted for.
    """

    def __init__(self, ports: MembershipPorts, names: Mapping[bytes, str]) -> None:
        self._ports = ports
        self._names = names
        self._requests = PeerRequests(
            _FORMAT, ports.peers, self._answer, total_max=REQUESTS_MAX, per_peer_max=1
        )
        self._statements: dict[bytes, SignedAddress] = {}
        """The statements of connected validators. One that disconnects may return with another address."""

    def jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that answer peers and collect addresses."""
        return [
            Service("address requests", self._requests.run),
            Periodic("address exchange", WATCH_EVERY_S, self.collect, wait_first=False),
        ]

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer message whose kind is in KINDS. Raises Refused if it is malformed."""
        self._requests.handle(peer, kind, body)

    async def collect(self) -> Pause | None:
        """Ask each connected validator for its own address, and for those that this node lacks.

        Raises Refused `config.*` if the node cannot read its configuration or save an address.
        """
        if self._ports.node_key.public not in (validator_keys := self._ports.validator_keys()):
            return None
        peers = [peer for peer in self._ports.capable_peers(CAPABILITY) if peer in validator_keys]
        self._statements = {peer: self._statements[peer] for peer in peers if peer in self._statements}
        missing_keys = self._missing_keys(self._ports.config())
        if not missing_keys and len(self._statements) == len(peers):
            return None
        responses = await asyncio.gather(*(self._ask(peer, missing_keys) for peer in peers))
        statements: dict[bytes, SignedAddress] = {}
        for peer, response in zip(peers, responses, strict=True):
            statements |= response
            if peer in response:
                self._statements[peer] = response[peer]
        statements |= self._statements  # A validator's own answer is newer than one that a peer passed on.
        if missing_keys & statements.keys():
            await self._save(statements)
        is_complete = missing_keys <= statements.keys() and len(self._statements) == len(peers)
        return None if is_complete else Pause(RETRY_S)

    def _missing_keys(self, config: Config) -> set[bytes]:
        missing_keys = {*self._ports.validator_keys()} - {self._ports.node_key.public}
        missing_keys -= {bytes(peer.key) for peer in config.p2p.peers}
        if missing_keys:  # The configuration can name a validator by a key that it has since replaced.
            missing_keys -= {self._ports.newest_key(bytes(peer.key)) for peer in config.p2p.peers}
        return missing_keys

    async def _ask(self, peer: bytes, missing_keys: set[bytes]) -> dict[bytes, SignedAddress]:
        """Return the valid statements with which a peer answers, by key."""
        wanted_keys = missing_keys if peer in self._statements else missing_keys | {peer}
        if not wanted_keys:
            return {}
        request = AddressRequest(UNSENT, sorted(wanted_keys))
        response = await self._requests.put(peer, request, RESPONSE_TIMEOUT_S)
        return {} if response is None else await asyncio.to_thread(self._verified, response, wanted_keys)

    def _verified(self, response: bytes, wanted_keys: set[bytes]) -> dict[bytes, SignedAddress]:
        try:
            statements = codec.decode(response, SignedAddresses, STATEMENTS_BYTES_MAX).statements
            for statement in statements:
                check_address(statement.address)
        except Refused:
            return {}  # An honest node passes on only what it has checked, and other peers can answer instead.
        return {
            statement.key: statement
            for statement in statements
            if statement.key in wanted_keys
            and verify(statement.key, _digest(self._ports.chain_id, statement.address), statement.signature)
        }

    async def _save(self, statements: Mapping[bytes, SignedAddress]) -> None:
        # The operator may have added an address to the files, and two different ones would keep the node from starting.
        config = await self._ports.reload()
        new_peers = [
            Peer(Hex32(key), statements[key].address, self._names.get(key, ""))
            for key in sorted(self._missing_keys(config) & statements.keys())
        ]
        if not new_peers:
            return
        if len(config.p2p.peers) + len(new_peers) > PEERS_MAX:
            raise Refused(
                "config.invalid_value", f"{config.peers_path}: a node has at most {PEERS_MAX} peers"
            )
        try:
            await asyncio.to_thread(add_peers, config, new_peers)
        except OSError as error:
            raise Refused("cli.unwritable", f"{config.peers_path}: {error.strerror}") from None
        await self._ports.reload()
        for peer in new_peers:
            _log.info("node.address_learned", peer=peer.key.hex(), address=peer.address)

    async def _answer(self, peer: bytes, request: AddressRequest) -> bytes | None:
        if peer not in self._ports.validator_keys():
            return None
        statements = [self._statements[key] for key in dict.fromkeys(request.keys) if key in self._statements]
        if self._ports.node_key.public in request.keys and (
            own := await asyncio.to_thread(self._own_statement)
        ):
            statements.append(own)
        return codec.encode(SignedAddresses(statements))

    def _own_statement(self) -> SignedAddress | None:
        try:
            address = own_address(self._ports.config())
            check_address(address)
        except Refused:
            return None  # A node without a card has no address to offer, but can still pass on others.
        return sign_address(self._ports.node_key, self._ports.chain_id, address)
