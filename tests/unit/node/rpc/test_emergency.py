"""Emergencies over the RPC: what goes in and out in JSON, and who may ask."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field

import pytest

from consilium.client.rpc import RpcClient, emergency
from consilium.contracts.access.emergency import (
    OpenReview,
    Reason,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.custody.emergency.api import Alarms, Given, ReviewBacklog, Signer
from consilium.testkit.contracts import ContractHarness
from tests.unit.contracts import summarising
from tests.unit.node.fake_node import TOKEN, FakeNode, served

pytestmark = pytest.mark.integration

ID, KEY, SIGNATURE = bytes([1]) * 16, bytes([2]) * 32, bytes([3]) * 64
SIGNED = emergency.SummarySignature(ID, ID, KEY, SIGNATURE)


@dataclass
class Desk:
    """Implements EmergencyDesk: keeps what it is asked."""

    asked: list[object] = field(default_factory=list)

    async def alarms(self) -> Alarms:
        owed = ReviewBacklog(ID, 3, (OpenReview(KEY[:16], 7),), 1, 1, 2)
        return Alarms(9, (owed,), 4, True, False)

    async def deposit_summary(self, patient: bytes, envelope: bytes) -> None:
        self.asked.append((patient, envelope))

    async def open_summary(
        self, patient: bytes, reason: Reason, opened_ms: int, signers: Sequence[Signer]
    ) -> Given:
        self.asked.append((patient, reason, opened_ms, *signers))
        return Given(b"sealed", summarising.opening(ContractHarness()), KEY, SIGNATURE)


@pytest.fixture
async def desk() -> AsyncIterator[tuple[Desk, str]]:
    made = Desk()
    async with served(FakeNode(desk=made)) as running:
        yield made, running.url


async def test_alarms_are_public(desk: tuple[Desk, str]) -> None:
    async with RpcClient(desk[1]) as rpc:
        found = await emergency.alarms(rpc)
    assert (found.time_ms, found.overdue, found.unreported, found.is_overdue) == (9, 1, 4, True)
    (owed,) = found.institutions
    assert (bytes(owed.institution), owed.open, owed.uncounted, owed.told, owed.late) == (ID, 3, 1, 1, 2)


async def test_a_summary_can_be_deposited_without_a_token(desk: tuple[Desk, str]) -> None:
    async with RpcClient(desk[1]) as rpc:
        await emergency.deposit_summary(rpc, ID, b"sealed")
    assert desk[0].asked == [(ID, b"sealed")]


async def test_opening_a_summary_needs_the_token_and_two_signers(desk: tuple[Desk, str]) -> None:
    async with RpcClient(desk[1]) as stranger:
        with pytest.raises(Refused, match=r"rpc\.unauthorised"):
            await emergency.open_summary(stranger, ID, "danger-to-life", 5, [SIGNED, SIGNED])
    async with RpcClient(desk[1], TOKEN) as rpc:
        found = await emergency.open_summary(rpc, ID, "danger-to-life", 5, [SIGNED, SIGNED])
        assert found.envelope == b"sealed"
        assert found.entry == codec.encode(summarising.opening(ContractHarness()))
        for wrong in ([SIGNED], [SIGNED] * 3):
            with pytest.raises(Refused, match=r"rpc\.invalid_params"):
                await emergency.open_summary(rpc, ID, "danger-to-life", 5, wrong)
    signer = Signer(ID, ID, KEY, SIGNATURE)
    assert desk[0].asked == [(ID, "danger-to-life", 5, signer, signer)]
