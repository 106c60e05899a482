"""Validators learn the addresses that they lack, but only from statements that their owners signed."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from consilium.client.rpc.values import Hex32
from consilium.client.wallet import Wallet
from consilium.config.layout import CARD_FILE, CONFIG_FILE
from consilium.config.loader import Peer, load_config, write_config
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import VALIDATORS_MAX
from consilium.node.membership import addresses, moves
from consilium.node.membership.addresses import AddressExchange, SignedAddress, SignedAddresses, sign_address
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.ports import MembershipPorts
from consilium.node.peers.messages import Kind
from consilium.runtime import files
from consilium.runtime.jobs import JobRunner

CHAIN_ID = bytes(range(32))
SETTLE_S = 3 * addresses.RETRY_S


class Node:
    def __init__(self, network, name):
        self.network, self.folder = network, network.folder / name
        self.folder.mkdir()
        write_config(self.folder / CONFIG_FILE, {})
        self.node_key = files.create_node_key(self.folder / "node.key")
        self.key, self.capabilities = self.node_key.public, f"{addresses.CAPABILITY} {moves.CAPABILITY}"
        self.move_to(f"{name}.example:7100")
        self.config = load_config(self.folder / CONFIG_FILE, {})
        ports = {
            "node_key": self.node_key,
            "chain_id": CHAIN_ID,
            "peers": SimpleNamespace(connected=self.connected, send=self.send),
            "capabilities_of": lambda key: network.by_key(key).capabilities,
            "validator_keys": lambda: network.validator_keys,
            "newest_key": lambda key: network.replaced_keys.get(key, key),
            "config": lambda: self.config,
            "reload": self.reload,
        }
        self.exchange = AddressExchange(MembershipPorts(**ports), network.voted_names)
        self.new_move_exchange = lambda: moves.MoveExchange(MembershipPorts(**ports))

    def move_to(self, address):
        card = ceremony.make_card("North", address, self.node_key, Wallet.create("North", "institution"))
        (self.folder / CARD_FILE).write_bytes(ceremony.card_to_json(card))

    async def reload(self):
        self.config = load_config(self.folder / CONFIG_FILE, {})
        return self.config

    def address_of(self, other):
        return next((peer.address for peer in self.config.p2p.peers if peer.key == other.key), None)

    def connected(self):
        """Two nodes are connected if both are online, and either can dial the other."""
        return frozenset(
            other.key
            for other in self.network.nodes
            if {self, other} <= self.network.online and (self.address_of(other) or other.address_of(self))
        )

    def send(self, key, kind, body):
        assert len(body) <= (addresses.LIMITS | moves.LIMITS)[kind]
        self.network.messages.append((self, recipient := self.network.by_key(key), kind))
        if kind == Kind.MOVES:
            recipient.moves.handle(self.key, body)
        else:
            asyncio.get_running_loop().call_soon(recipient.exchange.handle, self.key, kind, body)
        return True


class Network:
    """Lake and Ridge know only the address of the founder North, and North knows neither of theirs."""

    def __init__(self, folder):
        self.folder, self.messages, self.replaced_keys, self.voted_names = folder, [], {}, {}
        self.nodes = self.north, self.lake, self.ridge = [
            Node(self, name) for name in ("north", "lake", "ridge")
        ]
        self.validator_keys = [node.key for node in self.nodes]
        self.online = set(self.nodes)
        for node in (self.lake, self.ridge):
            ceremony.add_peers(node.config, [Peer(Hex32(self.north.key), "north.example:7100")])

    def by_key(self, key):
        return next(node for node in self.nodes if node.key == key)

    @asynccontextmanager
    async def running(self):
        for node in self.nodes:
            await node.reload()
            node.moves = node.new_move_exchange()
        runners = [JobRunner([*node.exchange.jobs(), *node.moves.jobs()]) for node in self.nodes]
        tasks = [asyncio.create_task(runner.run()) for runner in runners]
        try:
            await asyncio.sleep(SETTLE_S)
            yield
            assert not any(task.done() for task in tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture
def network(tmp_path):
    return Network(tmp_path)


async def test_two_invited_members_learn_each_other_through_a_founder_and_then_stop_asking(network):
    async with network.running():
        assert network.lake.address_of(network.ridge) == "ridge.example:7100"
        assert network.ridge.address_of(network.lake) == "lake.example:7100"
        assert network.north.address_of(network.lake) == "lake.example:7100"
        network.messages.clear()
        await asyncio.sleep(SETTLE_S)
        assert network.messages == []


async def test_a_founder_passes_on_addresses_that_it_already_has(network):
    known_peers = [Peer(Hex32(node.key), "proxy.example:1") for node in (network.lake, network.ridge)]
    ceremony.add_peers(network.north.config, known_peers)
    async with network.running():
        assert network.ridge.address_of(network.lake) == "lake.example:7100"
        assert network.north.config.p2p.peers == known_peers


async def test_a_member_has_the_name_of_the_vote_and_not_that_of_its_card(network):
    network.voted_names[network.lake.key] = "Lake"
    async with network.running():
        assert {peer.key: peer.name for peer in network.north.config.p2p.peers} == {
            network.lake.key: "Lake",
            network.ridge.key: "",
        }


async def test_a_member_that_was_offline_is_learned_at_its_new_address(network):
    network.online.remove(network.ridge)
    async with network.running():
        network.online.remove(network.lake)
        await asyncio.sleep(SETTLE_S)
        network.lake.move_to("[2001:db8::1]:7101")
        network.online = set(network.nodes)
        await asyncio.sleep(SETTLE_S)
        assert network.ridge.address_of(network.lake) == "[2001:db8::1]:7101"


async def test_an_address_that_the_operator_has_added_but_not_reloaded_is_kept(network):
    network.online.remove(network.lake)
    async with network.running():
        with (network.ridge.folder / CONFIG_FILE).open("a") as file:
            file.write(f'[[p2p.peers]]\nkey = "{network.lake.key.hex()}"\naddress = "vpn.example:1"\n')
        network.online.add(network.lake)
        await asyncio.sleep(SETTLE_S)
        await network.ridge.reload()
        assert network.ridge.address_of(network.lake) == "vpn.example:1"


async def test_an_address_under_a_replaced_key_is_kept(network):
    network.replaced_keys[bytes(32)] = network.lake.key
    ceremony.add_peers(network.ridge.config, [Peer(Hex32(bytes(32)), "vpn.example:1")])
    async with network.running():
        assert network.ridge.address_of(network.lake) is None


async def test_a_node_that_is_no_validator_is_neither_saved_nor_told(network):
    """A saved peer may connect, so a candidate that never becomes a validator must not stay in the file."""
    network.validator_keys.remove(network.lake.key)
    async with network.running():
        assert network.north.address_of(network.lake) is None
        request = addresses.AddressRequest(bytes(16), [network.ridge.key])
        assert await network.north.exchange._answer(network.lake.key, request) is None


async def test_an_earlier_release_gets_no_request(network):
    network.lake.capabilities = "letters calls"
    async with network.running():
        assert not any(
            recipient is network.lake and kind == Kind.ADDRESS_REQUEST
            for _, recipient, kind in network.messages
        )
        assert network.north.address_of(network.ridge) == "ridge.example:7100"


async def test_a_node_without_a_card_still_passes_on_addresses(network):
    (network.north.folder / CARD_FILE).unlink()
    async with network.running():
        assert network.ridge.address_of(network.lake) == "lake.example:7100"


def move(node, address):
    moves.note_former_address(node.config, ceremony.read_card(node.folder / CARD_FILE).address)
    node.move_to(address)


async def test_two_members_that_move_at_once_find_each_other_and_an_old_statement_changes_nothing(network):
    async with network.running():
        assert not (network.lake.folder / moves.FILE).exists()
    for port in (2, 3):
        move(network.lake, f"lake.example:{port}")
        move(network.ridge, f"ridge.example:{port}")
        async with network.running():
            network.ridge.moves.handle(
                network.north.key,
                codec.encode(
                    moves.Moves([moves.sign_move(network.lake.node_key, CHAIN_ID, 1, "old.example:1")])
                ),
            )
            network.messages.clear()
            await asyncio.sleep(SETTLE_S)
            assert network.ridge.address_of(network.lake) == f"lake.example:{port}"
            assert network.lake.address_of(network.ridge) == f"ridge.example:{port}"
            assert network.north.address_of(network.lake) == f"lake.example:{port}"
            assert network.messages == []
    assert moves.addresses_after_moves(network.north.config)[network.lake.key] == "lake.example:3"


async def test_a_member_that_restores_a_backup_from_before_its_move_is_found_again(network):
    async with network.running():
        move(network.lake, "lake.example:2")
        network.lake.moves.handle(
            network.north.key,
            codec.encode(
                moves.Moves([moves.sign_move(network.ridge.node_key, CHAIN_ID, 1, "ridge.example:7100")])
            ),
        )
        await asyncio.sleep(SETTLE_S)
    async with network.running():
        assert network.ridge.address_of(network.lake) == "lake.example:2"
    (network.lake.folder / moves.FILE).unlink()
    network.lake.move_to("lake.example:7100")
    async with network.running():
        assert network.ridge.address_of(network.lake) == "lake.example:7100"


async def test_a_move_leaves_an_address_in_the_configuration_file(network):
    with (network.ridge.folder / CONFIG_FILE).open("a") as file:
        file.write(f'[[p2p.peers]]\nkey = "{network.lake.key.hex()}"\naddress = "vpn.example:1"\n')
    move(network.lake, "lake.example:2")
    async with network.running():
        assert network.ridge.address_of(network.lake) == "vpn.example:1"


@pytest.mark.parametrize(
    ("signer", "chain_id", "address"),
    [
        ("north", CHAIN_ID, "evil.example:1"),
        ("lake", bytes(32), "evil.example:1"),
        ("lake", CHAIN_ID, "lake:0"),
    ],
)
async def test_an_invalid_move_is_not_followed(network, signer, chain_id, address):
    signature = moves.sign_move(getattr(network, signer).node_key, chain_id, 5, address).signature
    async with network.running():
        forged_move = moves.Move(network.lake.key, 5, address, signature)
        network.ridge.moves.handle(network.north.key, codec.encode(moves.Moves([forged_move])))
        await asyncio.sleep(SETTLE_S)
        assert network.ridge.address_of(network.lake) == "lake.example:7100"


FORGERIES = {
    "another signer": lambda network: SignedAddress(
        network.lake.key,
        "evil.example:1",
        sign_address(network.north.node_key, CHAIN_ID, "evil.example:1").signature,
    ),
    "another address": lambda network: SignedAddress(
        network.lake.key,
        "evil.example:1",
        sign_address(network.lake.node_key, CHAIN_ID, "lake.example:1").signature,
    ),
    "another chain": lambda network: sign_address(network.lake.node_key, bytes(32), "lake.example:1"),
    "no address": lambda network: sign_address(network.lake.node_key, CHAIN_ID, 'lake"\n[p2p]'),
    "empty label": lambda network: sign_address(network.lake.node_key, CHAIN_ID, "lake..example:1"),
    "no IPv6 address": lambda network: sign_address(network.lake.node_key, CHAIN_ID, "[1:2]:1"),
    "port 0": lambda network: sign_address(network.lake.node_key, CHAIN_ID, "lake.example:0"),
}


@pytest.mark.parametrize("forge", FORGERIES.values(), ids=FORGERIES)
async def test_an_invalid_statement_is_not_saved(network, forge):
    network.online.remove(network.lake)

    async def answer(peer, request):
        return codec.encode(SignedAddresses([forge(network)]))

    network.north.exchange._requests._handler = answer
    async with network.running():
        assert (network.north, network.ridge, Kind.ADDRESS_RESPONSE) in network.messages
        assert network.ridge.address_of(network.lake) is None


async def test_an_address_is_saved_once_the_folder_is_writable_again(network, monkeypatch):
    def fail(config, peers):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(addresses, "add_peers", fail)
    async with network.running():
        with pytest.raises(Refused, match="No space left"):
            await network.north.exchange.collect()
        monkeypatch.undo()
        await asyncio.sleep(SETTLE_S)
        assert network.ridge.address_of(network.lake) == "lake.example:7100"


def test_the_largest_messages_fit_their_limits():
    statement = SignedAddress(bytes(32), "a" * addresses.ADDRESS_CHARS_MAX, bytes(64))
    response = addresses.AddressResponse(
        bytes(16), codec.encode(SignedAddresses([statement] * VALIDATORS_MAX))
    )
    request = addresses.AddressRequest(bytes(16), [bytes(32)] * VALIDATORS_MAX)
    assert len(codec.encode(response)) <= addresses.LIMITS[Kind.ADDRESS_RESPONSE]
    assert len(codec.encode(request)) <= addresses.LIMITS[Kind.ADDRESS_REQUEST]


async def test_a_failure_to_note_the_former_address_is_reported(network, monkeypatch):
    def fail(path, raw):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(moves, "write_atomically", fail)
    with pytest.raises(Refused, match=r"cli\.unwritable.*No space left"):
        moves.note_current_address(network.lake.folder)
