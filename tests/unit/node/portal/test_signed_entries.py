"""Validators sign a state entry in place of its Merkle proof, and an outage does not stop care."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from consilium.contracts.access.treatment import TREATING
from consilium.contracts.kernel import keys
from consilium.contracts.network import rules
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.receipt_format import SignedStateStatement, decode_receipt
from consilium.node.portal.listener import Host, portal_methods
from consilium.node.portal.signed_entries import KEYS_PER_REQUEST_MAX, SignedEntries, Unsigned
from consilium.runtime.clock import NodeClock
from consilium.testkit.contracts import DAN, DORA, NORTH, PETRA, SOUTH, WEST
from tests.unit.ledger.receipts_world import ABSENT, KEY, builder, quiet
from tests.unit.ledger.world import SIGNERS, key_of
from tests.unit.node.portal.listener_fixtures import Listener

ABSENT_KEY = keys.RECORD + bytes(16)


@asynccontextmanager
async def first_of_four(*, absent=0, silent=0, lying=0):
    """Yield one validator. The others are disconnected, silent or lying in the given numbers."""
    world, nodes = quiet(), {}
    node_keys = world.genesis.validator_set.keys[: 4 - absent]
    silent_keys, lying_keys = node_keys[1 : 1 + silent], node_keys[len(node_keys) - lying :]

    def peers_of(own_key):
        def send(peer, kind, body):
            if peer not in silent_keys:
                nodes[peer].requests.handle(own_key, kind, body)
            return True

        return SimpleNamespace(connected=lambda: frozenset(node_keys) - {own_key}, send=send)

    for node_key in node_keys:
        signing_key = key_of("stranger") if node_key in lying_keys else SIGNERS[node_key]
        nodes[node_key] = SignedEntries(signing_key, world.store, peers_of(node_key), asyncio.Event)
    tasks = [asyncio.create_task(node.requests.run()) for node in nodes.values()]
    try:
        yield nodes[node_keys[0]]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("fault", ["absent", "silent", "lying"])
async def test_one_faulty_validator_does_not_prevent_signed_entries(fault):
    queries = [(KEY, 3), (KEY, 6), (ABSENT, 3)]
    async with first_of_four(**{fault: 1}) as node:
        receipts = await asyncio.gather(
            *(node.without_neighbours(builder(quiet()).state(*query)) for query in queries)
        )
    assert [verify_receipt(raw, quiet().genesis).value for raw in receipts] == [b"granted", b"revoked", None]
    assert {type(decode_receipt(raw).statement) for raw in receipts} == {SignedStateStatement}


async def test_the_longest_keys_fit_into_a_full_request():
    state_keys = [bytes([number]) * 128 for number in range(KEYS_PER_REQUEST_MAX + 1)]
    async with first_of_four() as node:
        receipts = await asyncio.gather(
            *(node.without_neighbours(builder(quiet()).state(key, 3)) for key in state_keys)
        )
    assert [decode_receipt(raw).statement.key for raw in receipts] == state_keys


@pytest.mark.parametrize(
    ("fault", "code"), [("absent", "rpc.no_quorum"), ("silent", "rpc.busy"), ("lying", "rpc.busy")]
)
async def test_two_faulty_validators_give_an_error_and_no_false_receipt(fault, code):
    async with first_of_four(**{fault: 2}) as node:
        with pytest.raises(Refused) as raised:
            await node.without_neighbours(builder(quiet()).state(KEY, 3))
    assert raised.value.code == code


async def proof_for(caller, key, failure=None, version=10, **params):
    """Return "signed", "merkle" or the error with which North's listener answers."""
    listener = Listener()
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    listener.world.state.values[keys.RULES] = rules.SWITCHES.encode(switches)

    async def without_neighbours(receipt):
        if failure:
            raise failure
        return b"signed"

    host = Host(NORTH.id, lambda: listener.world.state, without_neighbours=without_neighbours)
    listener.methods = portal_methods(NodeClock(lambda: listener.world.time_ms), host)
    listener.api.state_receipt.return_value = b"merkle"
    try:
        answer = await listener.call(caller, "receipt.get", kind="state", key=key.hex(), **params)
    except Refused as refusal:
        return refusal.code
    return answer.receipt.decode()


@pytest.mark.parametrize("caller", [None, PETRA, DAN, DORA, SOUTH])
async def test_nobody_can_choose_a_merkle_proof_except_that_of_the_protocol_version(caller):
    assert await proof_for(caller, ABSENT_KEY) == await proof_for(caller, ABSENT_KEY, since=1) == "signed"
    assert await proof_for(caller, keys.RULES) == "signed"
    assert await proof_for(caller, keys.RULES, since=1) == "merkle"


async def test_proofs_stay_as_they_were_until_the_vote():
    assert await proof_for(None, ABSENT_KEY, version=9) == "merkle"


@pytest.mark.parametrize(
    ("caller", "key", "when_provoked", "in_outage"),
    [
        (DAN, ABSENT_KEY, "merkle", "merkle"),
        (PETRA, ABSENT_KEY, "rpc.busy", "merkle"),
        (PETRA, TREATING.key(PETRA.id, WEST.id), "rpc.busy", "merkle"),
        (DORA, ABSENT_KEY, "rpc.busy", "rpc.no_quorum"),
        (SOUTH, identity.IDENTITIES.key(DORA.id), "rpc.busy", "rpc.no_quorum"),
        (None, b"\xff", "portal.unauthorised", "portal.unauthorised"),
        (None, identity.IDENTITIES.key(SOUTH.id), "portal.unauthorised", "merkle"),
    ],
)
async def test_without_signatures_only_the_hosts_staff_and_patients_can_aim(
    caller, key, when_provoked, in_outage
):
    assert await proof_for(caller, key, Refused("rpc.busy")) == when_provoked
    assert await proof_for(caller, key, Unsigned("rpc.busy"), height=1) == when_provoked
    assert await proof_for(caller, key, Unsigned("rpc.no_quorum")) == in_outage
