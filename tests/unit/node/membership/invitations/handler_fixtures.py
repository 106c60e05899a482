"""Fixtures and sample data that `test_handler.py` shares with other test modules."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consilium.client.rpc.values import Hex64, decode_json, encode_json
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.contracts.network import ballot, rules
from consilium.contracts.registry import default_registry
from consilium.ledger import codec
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.membership.invitations.handler import Answer, InvitationHandler
from consilium.node.membership.invitations.invitee_store import Arrival
from consilium.node.membership.invitations.progress import Ledger
from tests.unit.contracts.network.governance_fixtures import A, B, C, Council


class Killed(BaseException):
    """The node ends here."""


class Table:
    """A network whose first institution runs the inviting node; `die_at` is how many of its steps that has left."""

    def __init__(self, host: Config, shared: int = 4) -> None:
        self.council = Council()
        self.host = host
        self.die_at = 1_000
        overlay = Overlay(self.council.state)
        found = [rules.Switched(rules.SHARED, shared, 0, True)]
        rules.SWITCHES.put(overlay, rules.Switches(found, []))
        self.council.state.apply(overlay.changes())
        self.submitted = 0
        self.expected: list[bytes] = []

    def step(self) -> None:
        self.die_at -= 1
        if not self.die_at:
            raise Killed

    async def submit(self, operation: Operation) -> str:
        self.step()
        spec = default_registry().operations[operation.name]
        code = self.council.leaf(A, codec.decode(operation.body, spec.body, OPERATION_BODY_BYTES_MAX)).code
        self.submitted += 1
        self.step()
        return code

    async def reload(self) -> Config:
        self.step()
        self.host = load_config(self.host.folder / CONFIG_FILE, {})
        return self.host

    def start(self) -> InvitationHandler:
        names = {self.council.node(one).key.public: one.name for one in (A, B, C)}
        council = self.council
        return InvitationHandler(
            config=load_config(self.host.folder / CONFIG_FILE, {}),
            chain_id=council.chain_id,
            ledger=lambda: Ledger(council.state, council.time_ms, council.validators, names),
            submitter=self,
            expect=lambda keys, attend: self.expected.__setitem__(slice(None), keys),
            reload=self.reload,
        )

    def arrival(self, tmp_path: Path, name: str = "anna") -> Arrival:
        """A newcomer's card, signed for this network."""
        place = NodeEndpoints(f"{name}.example:7100", ("127.0.0.1", 7100))
        card = ceremony.make_folder(tmp_path / name, name, place, "a passphrase", cost=LOCAL_COST)
        wallet = Wallet.create(name, ceremony.INSTITUTION_ROLE)
        key = ceremony.files.load_node_key(tmp_path / name / "node.key")
        card = ceremony.make_card(name, card.address, key, wallet)
        digest = ballot.admission_digest(
            chain_id=self.council.chain_id,
            key=wallet.signing.public,
            encryption_key=wallet.encryption_public,
            author_point=wallet.point,
            roles=["author", "custodian"],
        )
        return Arrival(card, Hex64(wallet.signing.sign(digest)))


async def said(desk: InvitationHandler, key: bytes, arrival: Any) -> Answer:
    return decode_json(await desk.attend(key, encode_json(arrival)), Answer)
