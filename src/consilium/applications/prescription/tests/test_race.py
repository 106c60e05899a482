"""A hundred pharmacies press at once for one slip, on real nodes, while one of these is killed.

Each is an institution of its own, admitted by vote, with its own keys. They share the nodes of four founders, as small
pharmacies do, and all of them run on one machine: what this shows is who wins, not how fast.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence

import pytest
from nacl.utils import random

from consilium.applications.prescription import client, contract
from consilium.applications.prescription.model import slip
from consilium.client.operations.identity import carried
from consilium.client.operations.network import governance
from consilium.client.session import RefusedByLedger
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, Transaction, Verified
from consilium.testkit.local_cluster import LocalCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

PHARMACIES = 100
NODES = 4
CLINIC, KILLED, ISSUER = 0, 1, 3
KILLED_AFTER = 30
"""So many have signed when the node is killed."""


async def admitted(cluster: LocalCluster, wallets: Sequence[Wallet]) -> None:
    """By three of the four founders, each of whom has as many proposals open at a time as it may."""
    at_once = NODES * ballot.PROPOSALS_OPEN_MAX
    for start in range(0, len(wallets), at_once):
        proposals = [
            (random(16), governance.admission(cluster.genesis.chain_id, one, ["author"]))
            for one in wallets[start : start + at_once]
        ]
        proposing: list[list[Operation]] = [[] for _ in range(NODES)]
        voting: list[list[Operation]] = [[] for _ in range(NODES)]
        for number, (named, change) in enumerate(proposals):
            proposing[number % NODES].append(operation("governance.propose", ballot.Propose(named, change)))
            for further in (1, 2):
                vote = operation("governance.vote", ballot.Vote(named, approve=True))
                voting[(number + further) % NODES].append(vote)
        for acts in (proposing, voting):
            sent = [cluster.session(node).submit(mine) for node, mine in enumerate(acts) if mine]
            await asyncio.gather(*sent)


async def accredited(cluster: LocalCluster, wallets: Sequence[Wallet], end_ms: int) -> None:
    acts = [contract.Accredit(one.identity, "dispense", end_ms) for one in wallets]
    acts.append(contract.Accredit(cluster.institution(CLINIC).identity, "prescribe", end_ms))
    operations = [operation("prescription.accredit", one) for one in acts]
    await cluster.session(ISSUER).submit(operations, certified=True)


class Race:
    """One slip, and what each pharmacy is told."""

    def __init__(self, cluster: LocalCluster, now_ms: int) -> None:
        self.cluster = cluster
        self.slip = slip.new()
        self.end_ms = now_ms + DAY_MS
        self.signed: dict[bytes, Verified[Transaction]] = {}
        self.are_under_way = asyncio.Event()

    async def press(self, node: int, pharmacy: Wallet) -> str:
        """Claim and fill. Whose node dies sends the very same by way of another: it may have counted already."""
        try:
            return await self._sent(node, pharmacy)
        except Refused:
            return await self._sent((node + 1) % NODES, pharmacy)

    async def _sent(self, node: int, pharmacy: Wallet) -> str:
        async def keep(signed: Verified[Transaction]) -> None:
            self.signed[pharmacy.identity] = signed
            if len(self.signed) == KILLED_AFTER:
                self.are_under_way.set()

        session = self.cluster.session(node, pharmacy)
        try:
            if pharmacy.identity in self.signed:
                await session.submit_again(self.signed[pharmacy.identity])
            else:
                await session.submit(self._claim_and_fill(pharmacy), keep=keep)
        except RefusedByLedger as refusal:
            return refusal.code
        return "ok"

    def _claim_and_fill(self, pharmacy: Wallet) -> list[Operation]:
        claim = carried.sign(
            self.slip.signing,
            self.cluster.genesis.chain_id,
            "prescription.claim",
            contract.Claim(self.slip.name(0), self.slip.place(1), carried.UNSIGNED),
            not_after_ms=self.end_ms,
            carrier=pharmacy.identity,
        ).body
        fill = contract.Fill(self.slip.name(1), self.slip.place(2), contract.WHOLE, random(32), None)
        return [operation("prescription.claim", claim), operation("prescription.fill", fill)]


def issuing(made: slip.Slip, now_ms: int) -> contract.Issue:
    return contract.Issue(
        place=made.place(0),
        key=made.signing.public,
        from_ms=0,
        until_ms=now_ms // DAY_MS * DAY_MS + 92 * DAY_MS,
        most=contract.WHOLE,
        every_ms=0,
        fills=1,
        transfers=0,
        text=random(32),
    )


async def test_only_one_of_a_hundred_concurrent_pharmacies_fills_a_prescription() -> None:
    pharmacies = [Wallet.create(f"pharmacy {number}", "institution") for number in range(PHARMACIES)]
    async with LocalCluster(NODES) as cluster:
        now_ms = await cluster.session(0).tip_ms()
        await admitted(cluster, pharmacies)
        await accredited(cluster, pharmacies, now_ms + 300 * DAY_MS)
        race = Race(cluster, now_ms)
        issue = issuing(race.slip, now_ms)
        await cluster.session(CLINIC).act("prescription.issue", issue, certified=True)

        async def power_cut() -> None:
            await race.are_under_way.wait()
            await cluster.kill(KILLED)

        pressing = [race.press(number % NODES, one) for number, one in enumerate(pharmacies)]
        *told, _ = await asyncio.gather(*pressing, power_cut())
        assert Counter(told) == {"ok": 1, "prescription.unknown": PHARMACIES - 1}

        # Who was late looks again, and is told why not. The winner is the one that the slip names, on every node left.
        winner = pharmacies[told.index("ok")].identity
        await cluster.commit(CLINIC)
        for node in (0, 2, 3):
            found = await client.look(cluster.session(node), slip.read(race.slip.code))
            assert (found.number, found.state.state, found.state.left) == (2, "filled", 0)
            assert found.state.last is not None
            assert found.state.last.pharmacy == winner
            late = next(one for one in pharmacies[node::NODES] if one.identity != winner)
            with pytest.raises(Refused) as refused:
                await client.claim(cluster.session(node, late), race.slip)
            assert refused.value.code == "prescription.used_up"
