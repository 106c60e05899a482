"""Concurrent writers share requests, but neither transactions nor errors."""

import asyncio
import contextvars

import pytest

from consilium.client.events import wait_until_visible
from consilium.client.operations.records import records
from consilium.client.rpc import Committed, snapshots
from consilium.client.rpc.batching import batching_client
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import empty_network


async def test_a_rejected_transaction_does_not_affect_the_others_in_its_call():
    async with empty_network() as network:
        own = network.north
        session = Session(batching_client(own.rpc), own.genesis, own.wallet, clock_ms=lambda: own.clock_ms)
        wallets = [Wallet.create("", "patient") for _ in range(3)]
        await records.enrol(own, "patient", wallets[1])
        network.rpc.calls.clear()
        calls = [session.submit([records.enrolment(own, "patient", one)]) for one in wallets]
        first, second, third = await asyncio.gather(*calls, return_exceptions=True)
        assert second.code == "identity.key_taken"
        assert first.id != third.id
        assert [len(one.leaf.results) for one in (first, third)] == [1, 1]
        assert (network.rpc.calls.count("submit"), network.rpc.calls.count("status")) == (1, 1)


@pytest.mark.parametrize("ending", ["transaction", "wait", "expiry", "end"])
async def test_a_snapshot_serves_only_its_own_task_until_it_ends(ending, monkeypatch):
    async with empty_network() as network:
        own, newcomer = network.north, Wallet.create("", "patient")
        session = Session(batching_client(own.rpc), own.genesis, own.wallet, clock_ms=lambda: own.clock_ms)
        # Another program enrols the newcomer after the snapshot.
        await snapshots.take_snapshot(session.rpc, [IDENTITIES.key(newcomer.identity)])
        await asyncio.create_task(records.enrol(own, "patient", newcomer), context=contextvars.Context())
        assert await session.state(IDENTITIES, newcomer.identity) is None
        assert await asyncio.create_task(session.state(IDENTITIES, newcomer.identity)) is not None
        if ending == "transaction":
            await records.enrol(own, "patient", Wallet.create("", "patient"))
        elif ending == "wait":
            await wait_until_visible(session.rpc)
        elif ending == "expiry":
            expires_s = snapshots.current_snapshot().expires_s
            monkeypatch.setattr(snapshots, "monotonic_s", lambda: expires_s)
        else:
            snapshots.end_snapshot()
        assert await session.state(IDENTITIES, newcomer.identity) is not None


async def test_a_refused_envelope_fails_only_its_own_caller():
    class Vault:
        async def put_envelopes(self, envelopes):
            if b"bad" in envelopes:
                raise Refused("vault.oversized")
            return [one.upper() for one in envelopes]

    client = batching_client(Vault())
    calls = [client.put_envelopes(one) for one in ([b"a", b"b"], [b"bad"], [b"c"])]
    first, second, third = await asyncio.gather(*calls, return_exceptions=True)
    assert (first, second.code, third) == ([b"A", b"B"], "vault.oversized", [b"C"])


async def test_the_transactions_of_a_batch_wait_once_for_the_certification_of_each_block():
    def outcome(raw, *, certified):
        return Committed(raw, int(raw[:1]), 0, 0, None, certified)

    class Node:
        def __init__(self):
            self.awaited = []

        async def commit(self, transactions, timeout_s):
            return [(None, outcome(one, certified=False)) for one in transactions]

        async def wait(self, transaction, timeout_s, certified):
            self.awaited.append(transaction)
            return outcome(transaction, certified=certified)

    node, transactions = Node(), [b"1a", b"1b", b"2a", b"2b", b"1c"]
    client = batching_client(node)
    await client.submit(transactions)
    found = await asyncio.gather(*(client.wait(one, certified=True) for one in transactions))
    assert found == [outcome(one, certified=True) for one in transactions]
    assert node.awaited == [b"1a", b"2a"]
