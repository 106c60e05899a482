"""A newcomer's node hands its card in by itself, and takes up another invitation where one came to nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.membership.invitations import admission_poller, joining_node
from consilium.node.membership.invitations.admission_poller import AdmissionPoller
from consilium.node.membership.invitations.invitation import Invitation, to_json
from consilium.node.membership.invitations.progress import Progress
from consilium.runtime.files import write_atomically
from tests.unit.node.membership.invitations.conftest import invited


async def test_the_poller_uses_a_new_invitation_after_the_first_was_revoked(
    tmp_path: Path, host: Config, invitation: Invitation, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = NodeEndpoints("st-anna.example:7100", ("127.0.0.1", 7100))
    config = joining_node.prepare(tmp_path / "node", invitation, place, environment={})
    answers = [
        Refused("invitation.no_answer", "west"),
        Refused("invitation.taken_back"),
        Progress("voting", ["south"], 1),
        Progress("validator"),
    ]
    came: list[bytes] = []

    async def answered(with_it: Invitation, _: object) -> Progress:
        came.append(with_it.seed)
        answer = answers.pop(0)
        if isinstance(answer, Refused):
            raise answer
        return answer

    monkeypatch.setattr(admission_poller, "hand_in", answered)
    wallet = Wallet.create("anna", "institution")
    node = AdmissionPoller(config, wallet)
    for _ in range(4):
        await node.ask(wallet)
    assert node.pending_status().startswith("invitation.taken_back: The inviting institution revoked")
    assert came == [invitation.seed] * 2
    another, kept = invited(host), config.folder / joining_node.KEPT_FILE
    write_atomically(kept, to_json(another))
    await node.ask(wallet)
    assert node.pending_status() == "waits for 1 more vote, of south"
    for _ in range(3):
        await node.ask(wallet)
    assert came[2:] == [another.seed] * 2
    assert (node.status(), node.pending_status()) == ("its node is a validator", "")
    assert not kept.exists()
