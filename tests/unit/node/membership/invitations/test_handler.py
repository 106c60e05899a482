"""The inviting node: what it takes, what it proposes, and that its end at any moment changes nothing of it."""

from __future__ import annotations

import time
from pathlib import Path

import msgspec
import pytest

from consilium.client.rpc.values import Hex32
from consilium.config.loader import Config
from consilium.contracts.network import ballot, operator_list
from consilium.contracts.network.admission import Admit
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import Overlay
from consilium.node.membership.invitations import invitee_store
from consilium.node.membership.invitations.invitee_store import InvitationStore, Visitor
from consilium.testkit import contracts as w
from tests.unit.contracts.golden_operator_cases import ANNA, BEN, declaring, signing
from tests.unit.contracts.network.governance_fixtures import A, B, C
from tests.unit.node.membership.invitations.conftest import DAY_MS, invited
from tests.unit.node.membership.invitations.handler_fixtures import Killed, Table, said

VOTES = {"one vote": 4, "two votes": 3}


@pytest.mark.parametrize("shared", VOTES.values(), ids=VOTES)
async def test_a_submitted_card_starts_the_vote_that_makes_the_invitee_a_candidate(
    tmp_path: Path, host: Config, shared: int
) -> None:
    table, invitation = Table(host, shared), invited(host)
    desk, arrival, key = table.start(), table.arrival(tmp_path), invitation.key.public
    await desk.check()
    assert table.expected == [key]
    first = await said(desk, key, arrival)
    for votes in range(5 - shared):
        told = (first if votes == 0 else await said(desk, key, arrival)).progress
        assert told is not None
        assert (told.stage, told.needed, told.waiting[:2]) == ("voting", 2, [B.name, C.name])
        for who in (B, C):
            table.council.ok(who, ballot.Vote(bytes(told.proposal or b""), True))
    told = (await said(desk, key, arrival)).progress
    assert told is not None
    assert told.stage == "candidate"
    assert ("St. Anna", arrival.card.address) in [(one.name, one.address) for one in table.host.p2p.peers]


@pytest.mark.integration
@pytest.mark.parametrize("shared", VOTES.values(), ids=VOTES)
@pytest.mark.extended
async def test_an_admission_resumes_after_a_crash_at_any_step(
    tmp_path: Path, host: Config, shared: int
) -> None:
    for last in range(1, 12):
        table, invitation = Table(host, shared), invited(host, f"visitor {last}")
        arrival, key = table.arrival(tmp_path, f"visitor-{last}"), invitation.key.public
        table.die_at = last
        for _ in range(5):
            try:
                desk = table.start()
                await desk.check()
                await said(desk, key, arrival)
                await desk.check()
                for proposal in open_proposals(table):
                    for who in (B, C):
                        table.council.ok(who, ballot.Vote(proposal, True))
            except Killed:
                continue
        (candidate,) = ballot.candidates(table.council.state)
        assert candidate.key == arrival.card.node_key
        assert table.submitted == 5 - shared
        InvitationStore(host.folder).end(key, "joined")


def open_proposals(table: Table) -> list[bytes]:
    known = ballot.OPEN_PROPOSALS.get(table.council.state, A.id)
    found = [] if known is None else known.proposals
    return [
        one
        for one in found
        if (of := ballot.PROPOSALS.get(table.council.state, one)) and of.outcome == "open"
    ]


async def test_an_admission_waits_for_the_inviting_institutions_operators(
    tmp_path: Path, host: Config
) -> None:
    table, invitation = Table(host, 7), invited(host)
    council, desk, arrival = table.council, table.start(), table.arrival(tmp_path)
    council.ok(A, declaring(council, A))
    assert (await said(desk, invitation.key.public, arrival)).progress.detail == "operators.approval_needed"
    (request,) = operator_list.declared(council.state, A.id).requests
    admission = codec.decode(
        operator_list.REQUESTED_OPERATIONS.get(council.state, A.id, request.request).body, Admit, 1024
    )
    council.ok(A, *(signing(council, person, admission, institution=A) for person in (ANNA, BEN)), admission)
    assert (await said(desk, invitation.key.public, arrival)).progress.stage == "voting"


async def test_an_invitation_accepts_only_one_card(tmp_path: Path, host: Config) -> None:
    table, invitation = Table(host), invited(host)
    desk, key = table.start(), invitation.key.public
    one, other = table.arrival(tmp_path, "one"), table.arrival(tmp_path, "other")
    forged = msgspec.structs.replace(one, proof=other.proof)
    assert (await said(desk, key, forged)).code == "founding.bad_card"
    assert (await said(desk, key, {"card": 1})).code == "codec.malformed"
    assert (await said(desk, key, one)).code == ""
    assert (await said(desk, key, other)).code == "invitation.used"
    assert (await said(desk, bytes(32), other)).code == "invitation.unknown"


async def test_an_invitation_can_be_revoked(tmp_path: Path, host: Config) -> None:
    table, invitation = Table(host), invited(host)
    desk, book = table.start(), InvitationStore(host.folder)
    assert [one.name for one in book.revoke("St. Anna")] == ["St. Anna"]
    await desk.check()
    assert (await said(desk, invitation.key.public, table.arrival(tmp_path))).code == "invitation.taken_back"
    assert table.submitted == 0
    with pytest.raises(Refused, match=r"invitation\.unknown"):
        book.revoke("St. Anna")


async def test_the_status_shows_each_invitees_progress(tmp_path: Path, host: Config) -> None:
    table, invitation = Table(host), invited(host)
    desk = table.start()
    await desk.check()
    (before,) = desk.status()
    assert (before["arrived"], before["reason"]) == (False, "its card has not come yet")
    told = (await said(desk, invitation.key.public, table.arrival(tmp_path))).progress
    assert told is not None
    await desk.check()
    (after,) = desk.status()
    assert after["proposal"] == bytes(told.proposal or b"").hex()
    assert after["reason"].startswith(f"waits for 2 more votes, of {B.name}, {C.name}")


async def test_a_withdrawn_proposal_closes_the_invitation(tmp_path: Path, host: Config) -> None:
    table, invitation = Table(host), invited(host)
    desk, arrival, key = table.start(), table.arrival(tmp_path), invitation.key.public
    told = (await said(desk, key, arrival)).progress
    assert told is not None
    table.council.ok(A, w.WithdrawProposal(bytes(told.proposal or b"")))
    told = (await said(desk, key, arrival)).progress
    assert told is not None
    assert (told.stage, told.detail) == ("refused", "the proposal was withdrawn")
    await desk.check()
    assert desk.status() == []


def test_the_number_of_open_invitations_is_limited(host: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(invitee_store, "OPEN_MAX", 2)
    for name in ("one", "two", "two"):
        invited(host, name)
    with pytest.raises(Refused, match=r"invitation\.too_many"):
        invited(host, "three")
    book = InvitationStore(host.folder)
    book.revoke("one")
    invited(host, "three")
    assert sorted(one.name for one in book.visitors() if not one.ending) == ["three", "two"]


def test_revoking_an_invitation_matches_a_name_before_a_key_prefix(host: Config) -> None:
    name = invited(host).key.public.hex()[:3]
    invited(host, name)
    assert [one.name for one in InvitationStore(host.folder).revoke(name)] == [name]


def test_issuing_an_invitation_removes_expired_unused_invitations(host: Config) -> None:
    past = Visitor(Hex32(bytes(32)), "late", "validator", [], time.time_ns() // 1_000_000 - DAY_MS)
    book = InvitationStore(host.folder)
    book.invite(past)
    invited(host)
    assert [one.name for one in book.visitors()] == ["St. Anna"]


async def test_an_invitee_with_a_previously_replaced_key_becomes_a_candidate_with_that_key(
    tmp_path: Path, host: Config
) -> None:
    """An institution that has only an old backup left joins with the key of that, and not with the one it lost."""
    table, invitation = Table(host), invited(host)
    arrival = table.arrival(tmp_path)
    key, lost = bytes(arrival.card.node_key), w.actor("a lost key").key.public
    overlay = Overlay(table.council.state)
    for retired in (key, lost):
        ballot.RETIRED.put(overlay, ballot.Retired(A.id, 1), retired)
        ballot.REPLACED.put(overlay, ballot.Replaced(key, lost), retired)
    table.council.state.apply(overlay.changes())
    desk = table.start()
    told = (await said(desk, invitation.key.public, arrival)).progress
    assert told is not None
    for who in (B, C):
        table.council.ok(who, ballot.Vote(bytes(told.proposal or b""), True))
    assert [one.key for one in ballot.candidates(table.council.state)] == [key]
