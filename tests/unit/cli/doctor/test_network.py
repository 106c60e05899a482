"""What other nodes answer, and where they look for this one. All of them listen on this machine's loopback."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.appkit import contract_digests
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.network import address, components
from consilium.cli.doctor.peer_probe import clock_offset_ms
from consilium.config.loader import write_peers
from consilium.config.sections.node import Peer
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.crypto import SigningKey
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.membership.invitations.joining_node import KEPT_FILE
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import load_node_key
from consilium.runtime.net.ports import Reservation
from consilium.testkit.cluster.folder import NodeFolder, create_cluster
from tests.unit.cli.doctor.conftest import call_nobody
from tests.unit.cli.doctor.peers import HOST, answering

pytestmark = pytest.mark.integration


class Two:
    """The sick node, and another founder of its network."""

    def __init__(self, sick: Any, folder: Path, ports: Sequence[int]) -> None:
        own, self.other = create_cluster(folder, 2, ports=ports)
        sick.folder = own.path
        self.sick = sick
        self.key = load_node_key(self.other.config().key_path)
        self.chain_id = ExaminedNode(own.path).genesis.chain_id
        self.own = ExaminedNode(own.path).public_key

    def answers(self, *, knows: Sequence[bytes] | None = None, **other: Any) -> Any:
        """The other node runs."""
        given = {"key": self.key, "chain_id": self.chain_id, "port": self.other.config().p2p.port, **other}
        return answering(knows=[self.own] if knows is None else knows, **given)


@pytest.fixture
def two(sick: Any, tmp_path: Path) -> Iterator[Two]:
    with Reservation(4) as held:
        yield Two(sick, tmp_path / "two", held.ports)


def joining(node: Path, peer: Path) -> str:
    """The command with which an operator takes in a peer's card."""
    return f"consilium node join {node} --genesis {node / 'genesis.json'} {peer / 'card.json'}"


def test_a_reachable_peer_has_no_findings(two: Two) -> None:
    with two.answers():
        assert two.sick.findings() == []


def test_doctor_reports_a_peer_that_is_not_running(two: Two) -> None:
    (finding,) = two.sick.findings()
    assert finding.code == "peer.away"
    assert finding.command == ""  # the other node's operator must act, even if its folder is next to this one
    assert "node-1" in finding.detail
    assert "connection refused" in finding.detail


def test_doctor_reports_another_node_at_a_peers_address(two: Two) -> None:
    """Its old port is somebody else's."""
    stranger = SigningKey(bytes([7]) * 32)
    with two.answers(), answering(stranger, two.chain_id, []) as old:
        write_peers(two.sick.config.peers_path, [Peer(key=two.key.public, address=old.address, name="west")])
        assert [one.code for one in two.sick.findings()] == ["peer.other_node"]
        two.sick.type(joining(two.sick.folder, two.other.path))
        assert two.sick.findings() == []


def test_doctor_reports_a_peer_of_another_network(two: Two) -> None:
    with two.answers(chain_id=bytes(32)):
        (finding,) = two.sick.findings()
    assert finding.code == "peer.other_network"
    assert "chain 0000000000000000" in finding.detail


def test_doctor_reports_a_peer_that_rejects_this_nodes_key(two: Two) -> None:
    with two.answers(knows=[]):
        (finding,) = two.sick.findings()
    assert finding.code == "peer.shut_out"
    two.other.config().peers_path.unlink()
    two.sick.type(joining(two.other.path, two.sick.folder))
    knows = [bytes(one.key) for one in two.other.config().p2p.peers]
    with two.answers(knows=knows):
        assert two.sick.findings() == []


def test_rejection_by_peers_is_not_reported_while_a_node_awaits_admission(two: Two) -> None:
    """The others hang up until they have voted, and on an observer always."""
    kept = two.sick.folder / KEPT_FILE
    kept.write_text("{}")
    with two.answers(knows=[]):
        assert two.sick.findings() == []
        kept.unlink()
        assert [one.code for one in two.sick.findings()] == ["peer.shut_out"]


@pytest.mark.parametrize(
    ("reason", "code", "detail"),
    [
        ("waits for 1 more vote, of west", "node.not_admitted", "waits for 1 more vote, of west"),
        ("invitation.taken_back: ask for another", "invitation.taken_back", "ask for another"),
    ],
)
def test_doctor_reports_why_a_joining_node_is_not_admitted_yet(reason: str, code: str, detail: str) -> None:
    status = {"standing": {"removed": False, "doubled": False, "reason": reason}, "healthy": False}
    (finding,) = components(SimpleNamespace(status=status))  # type: ignore[arg-type]
    assert (finding.code, finding.detail) == (code, detail)


def test_doctor_reports_a_peer_with_other_contract_versions(two: Two) -> None:
    older = contract_digests.about().replace("shared=", "shared=1:00 once=")
    with two.answers(about=older):
        (finding,) = two.sick.findings()
    assert finding.code == "peer.other_program"
    assert "node-1 has shared 1, this node has " in finding.detail


def test_doctor_explains_that_different_contract_code_is_expected_in_a_rolling_upgrade(two: Two) -> None:
    peer_contracts = re.sub(r":\w+", ":00", contract_digests.about())
    with two.answers(about=peer_contracts):
        (finding,) = two.sick.findings()
    assert finding.code == "peer.other_program"
    assert finding.detail.count("different code for ") == len(peer_contracts.split())
    assert "this node has" not in finding.detail
    remedy = CATALOGUE[finding.code].remedy
    assert "expected during a rolling upgrade" in remedy
    assert "a fault only if `consilium --version` is the same on both nodes" in remedy


def test_doctor_suggests_ntp_for_a_wrong_clock(two: Two) -> None:
    used = two.sick.tool("timedatectl")
    two.sick.reads(user=0, clock_ms=lambda: wall_ms() + (0 if used.exists() else 60_000))
    with two.answers():
        finding = two.sick.is_healed("clock.wrong", types="timedatectl set-ntp true")
    assert re.fullmatch(r"this clock is (59|6\d) s ahead of 1 of 2 validators", finding.detail)


@pytest.mark.parametrize(
    ("told_ms", "ahead_ms"),
    [(9_000, 0), (10_000, 0), (13_000, 0), (8_000, 3_000), (14_000, -3_000)],
)
def test_network_delay_is_not_mistaken_for_a_clock_offset(told_ms: int, ahead_ms: int) -> None:
    """Asked at 9.5 s, answered at 13.5 s, by somebody who tells whole seconds."""
    assert clock_offset_ms(9_500, 13_500, told_ms) == ahead_ms


def test_doctor_reports_a_node_with_the_same_key_at_the_advertised_address(two: Two) -> None:
    """Its old machine still runs, and this one is to take its place."""
    own = load_node_key(two.sick.config.key_path)
    with two.answers(), two.answers(key=own, knows=[two.key.public], port=two.sick.config.p2p.port):
        (finding,) = two.sick.findings()
    assert finding.code == "key.doubled"


def test_doctor_reports_a_node_that_listens_only_on_loopback(sick: Any, tmp_path: Path) -> None:
    """The card names a host, and the node listens on loopback."""
    with Reservation(1) as held:
        sick.folder = _founded(tmp_path, f"node.st-anna.example:{held.ports[0]}").path
        sick.reads(call=call_nobody)
        sick.is_healed("address.closed", types="p2p.host=::")


def test_doctor_reports_a_private_address_if_a_peer_is_public(sick: Any, tmp_path: Path) -> None:
    """Nobody is called here either."""
    sick.folder = _founded(tmp_path, "192.168.1.5:7100").path
    sick.type(f"consilium node set {sick.folder} p2p.host=::")
    peer = Peer(key=bytes(32), address="8.8.8.8:7100", name="west")
    write_peers(sick.config.peers_path, [peer])
    sick.reads(call=call_nobody)
    (finding,) = address(ExaminedNode(sick.folder, sick.machine))
    assert finding.code == "address.private"


def _founded(tmp_path: Path, told: str) -> NodeFolder:
    _, port = told.split(":")
    (node,) = create_cluster(tmp_path / "told", 1, places=[NodeEndpoints(told, (HOST, int(port)))])
    return node


def test_a_hanging_node_is_reported_together_with_unreachable_peers(two: Two) -> None:
    own = two.sick.folder
    two.sick.monkeypatch.setattr("consilium.cli.doctor.examined.node_processes", lambda: iter([(812, own)]))
    assert {one.code for one in two.sick.findings()} == {"node.failing", "peer.away"}
