"""Who was voted in has the name in the proposal, from the vote that decided on."""

from __future__ import annotations

from pathlib import Path

from consilium.config.loader import Config
from consilium.contracts.network import ballot
from consilium.node.consensus.member_names import names_from_events, names_from_state
from tests.unit.contracts.network.governance_fixtures import B, C
from tests.unit.node.membership.invitations.conftest import host as host, invited
from tests.unit.node.membership.invitations.handler_fixtures import Table, said


async def test_a_new_member_gets_the_name_from_its_accepted_proposal(tmp_path: Path, host: Config) -> None:
    table = Table(host)
    arrival, key = table.arrival(tmp_path), invited(host).key.public
    told = (await said(table.start(), key, arrival)).progress
    assert told is not None
    proposal, state = bytes(told.proposal or b""), table.council.state
    names = {bytes(arrival.card.node_key): "St. Anna"}
    for who, expected in ((B, {}), (C, names)):
        table.council.ok(who, ballot.Vote(proposal, True))
        assert names_from_events(table.council.events, state) == expected
        at = ballot.PROPOSALS.key(proposal)
        assert names_from_state(iter([(b"", b"z", b""), (b"", at, state.get(at) or b"")])) == expected
