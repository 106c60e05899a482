"""What a node tells of proposals: page after page, with where each stands in certified state."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from consilium.client import events
from consilium.client.operations.network import governance
from consilium.client.rpc import Cursor
from consilium.client.rpc.results import EventAt
from consilium.contracts.kernel import settings
from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import (
    Proposal,
    SuspendInstitution,
    VoteCounted,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.testkit.memory.network import empty_network

ANNA, BERT = bytes([1]) * 16, bytes([2]) * 16


class Told:
    """A node's events and state."""

    def __init__(self, count: int) -> None:
        self.items: list[EventAt] = []
        self.entries: dict[bytes, bytes] = {}
        for number in range(count):
            proposal = bytes([number]) * 16
            counted = VoteCounted(proposal, 1, 3, "open")
            event = Event(ballot.PROPOSED.name, [ANNA], bytes(32), 0, number, codec.encode(counted))
            self.items.append(EventAt(Cursor(number, 0), event))
            value = Proposal(SuspendInstitution(BERT), ANNA, 10, [ANNA], [], "open")
            self.entries[ballot.PROPOSALS.key(proposal)] = codec.encode(value)

    async def events(self, after: Cursor, limit: int, kinds: Sequence[str], subject: None) -> list[EventAt]:
        assert kinds == [ballot.PROPOSED.name]
        return [one for one in self.items if one.cursor > after][:limit]

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        return self.entries.get(key), 0


async def test_proposals_are_read_from_all_event_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "EVENTS_PER_CALL", 2)
    for count in range(6):
        told: Any = Told(count)
        found = await governance.proposals(told)
        assert [one.proposal for one in found] == [bytes([number]) * 16 for number in range(count)]


async def test_an_uncertified_proposal_is_omitted() -> None:
    told: Any = Told(2)
    del told.entries[ballot.PROPOSALS.key(bytes(16))]
    assert [one.proposal for one in await governance.proposals(told)] == [bytes([1]) * 16]


async def test_an_open_proposal_lapses() -> None:
    told: Any = Told(1)
    (line,) = await governance.proposals(told)
    assert [line.standing(time_ms) for time_ms in (9, 10)] == ["open", "lapsed"]


async def test_proposing_to_admit_an_existing_member_is_rejected() -> None:
    async with empty_network() as care:
        member = governance.admission(care.harness.chain_id, care.harness.wallets[1], ["author"])
        with pytest.raises(Refused, match=r"governance\.already_member"):
            await governance.propose(care.north, member)
        assert "submit" not in care.rpc.calls


async def test_a_decided_proposal_cannot_be_withdrawn() -> None:
    async with empty_network() as care:
        proposal, counted = await governance.propose(care.north, SuspendInstitution(care.south.identity))
        assert counted.outcome == "accepted"
        with pytest.raises(Refused, match=r"governance\.proposal_closed"):
            await governance.withdraw(care.north, proposal)


class Submitted(Exception):
    """The vote was handed in."""


class Voter:
    """A session of a network where a proposal is open, and settings were changed at these block times."""

    def __init__(self, change: ballot.Change, changed_ms: Sequence[int]) -> None:
        self.rpc = self
        self._proposal = Proposal(change, ANNA, ballot.PROPOSAL_LIFETIME_MS + 1_000, [ANNA], [], "open")
        self._changed_ms = changed_ms

    async def state(self, slot: Any, proposal: bytes) -> Proposal:
        return self._proposal

    async def events(self, after: Cursor, limit: int, kinds: Sequence[str], subject: None) -> list[EventAt]:
        changed = enumerate(self._changed_ms if kinds == ("settings.changed",) else ())
        return [EventAt(Cursor(n, 0), Event(kinds[0], [ANNA], bytes(32), 0, ms, b"")) for n, ms in changed]

    async def submit(self, operations: object, keep: object) -> None:
        raise Submitted


async def test_a_proposal_that_would_undo_a_later_change_is_not_approved() -> None:
    """Two proposals change one setting each, and state all: the second would undo the first."""
    change = ballot.ChangeSettings(settings.DEFAULTS)
    for approve, changed_ms in ((True, [999]), (True, []), (False, [1_001])):
        with pytest.raises(Submitted):
            await governance.vote(Voter(change, changed_ms), bytes(16), approve=approve)  # type: ignore[arg-type]
    with pytest.raises(Refused, match=r"governance\.outdated"):
        await governance.vote(Voter(change, [999, 1_001]), bytes(16))  # type: ignore[arg-type]
    with pytest.raises(Submitted):
        await governance.vote(Voter(SuspendInstitution(BERT), [1_001]), bytes(16))  # type: ignore[arg-type]
