"""Network checks: the node's advertised address, and the response of each peer.

The first release (commit `499cb9f`) does not report its time, so no check can warn about the clock of such a node.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from typing import Final

from consilium.appkit import contract_digests
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.host_checks import ed25519
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, genesis, secrets
from consilium.cli.doctor.peer_probe import PeerProbeResult
from consilium.config.addresses import ALL_INTERFACES
from consilium.config.sections.node import Peer
from consilium.ledger.catalogue import CATALOGUE
from consilium.node.membership.invitations.joining_node import KEPT_FILE
from consilium.p2p.dialer import OTHER_NODE, SHUT_OUT
from consilium.p2p.handshake import Verdict
from consilium.runtime.files import exists
from consilium.runtime.net.listener import is_address, is_loopback

FIRST_RELEASE: Final = "the first release"
CHECKED_ELSEWHERE: Final = (
    "storage",
    "rpc",
    "clock",
    "recovery",
    "backup",
    "block_time",
    "licences",
    "repair",
    "witnesses",
)
"""The node components whose failures this module ignores, because other doctor checks report them."""
MEMBERSHIP_CODES: Final = {"removed": "node.removed", "doubled": "key.doubled"}
"""Maps the membership problems that a running node reports to error codes."""
_CODES_BY_ERROR: Final = {OTHER_NODE: "peer.other_node", SHUT_OUT: "peer.shut_out"}


@check(after=(configuration, genesis))
def address(node: ExaminedNode) -> Iterator[Finding]:
    """The node listens on its advertised address, and its peers can reach that address."""
    config, own_peer, disconnected_peers = node.config, node.own_peer, node.disconnected_peers
    if own_peer is None or (node.is_running and not disconnected_peers):
        return  # a node that is connected to all peers needs no incoming connections
    host, advertised_address = own_peer.host, own_peer.address
    if is_loopback(config.p2p.host) and not is_loopback(host):
        fix_command = shell_command(["consilium", "node", "set", node.folder, f"p2p.host={ALL_INTERFACES}"])
        yield Finding(
            "address.closed",
            f"peers connect to {advertised_address}, but the node listens on {config.p2p.host}",
            fix_command,
        )
    elif _is_private(host) and (
        public_peers := [peer for peer in disconnected_peers if _is_public(peer.host)]
    ):
        yield Finding(
            "address.private",
            f"peers connect to the private address {advertised_address}; "
            f"{_peer_name(public_peers[0])} is at {public_peers[0].address}",
        )


@check(after=(configuration, secrets, genesis, ed25519))
def peers(node: ExaminedNode) -> Iterator[Finding]:
    """Each peer responds and belongs to this network."""
    unreachable_probes = [
        probe for probe in node.peer_probes if probe.event and _error_code(probe) == "peer.away"
    ]
    if len(unreachable_probes) == len(node.config.p2p.peers) > 1:
        errors = ", ".join(sorted({_failure_reason(probe) for probe in unreachable_probes}))
        yield Finding(
            "peer.away", f"none of the {len(unreachable_probes)} other nodes is reachable: {errors}"
        )
        return
    for probe in node.peer_probes:
        if probe.event and not (_error_code(probe) == "peer.shut_out" and _is_rejection_expected(node)):
            yield Finding(
                _error_code(probe),
                f"{_peer_name(probe.peer)} ({probe.peer.address}): {_failure_reason(probe)}",
            )


@check(after=(configuration, secrets, genesis, ed25519))
def programs(node: ExaminedNode) -> Iterator[Finding]:
    """All nodes run the same software."""
    own_contracts = contract_digests.about()
    contracts_by_peer = {_peer_name(probe.peer): probe.about for probe in node.peer_probes if not probe.event}
    for peer in (node.status or {}).get("peers", ()):
        if peer["connected"] and peer["program"] != "same":
            contracts_by_peer[peer["name"] or peer["key"][:16]] = peer["program"]
    for name, peer_contracts in contracts_by_peer.items():
        if differences := _describe_differences(own_contracts, peer_contracts):
            yield Finding("peer.other_program", f"{name} has {differences}")


@check(after=(configuration, secrets))
def responsiveness(node: ExaminedNode) -> Iterator[Finding]:
    """The node responds if it is running."""
    if node.process is not None and node.status is None:
        yield Finding("node.failing", f"process {node.process} is running but does not respond")


@check(after=(configuration, secrets, peers))
def components(node: ExaminedNode) -> Iterator[Finding]:
    """All components of a running node are healthy."""
    status = node.status
    if status is None:
        return
    membership = status.get("standing") or {}
    for kind, code in MEMBERSHIP_CODES.items():
        if membership.get(kind):
            yield Finding(code, str(membership["reason"]))
            return
    if reason := str(membership.get("reason") or ""):
        code, _, detail = reason.partition(": ")
        yield Finding(code, detail) if code in CATALOGUE else Finding("node.not_admitted", reason)
        return
    problems = [
        f"{failure['part']}: {failure['reason']}"
        for failure in status.get("failing", ())
        if failure["part"] not in CHECKED_ELSEWHERE
    ]
    halt_reason = status.get("recovery", {}).get("problem")
    if not status["healthy"] and not halt_reason and not str(status["reason"]).startswith("catching up"):
        problems.append(str(status["reason"]))
    for problem in problems:
        yield Finding("node.failing", problem)


def _is_rejection_expected(node: ExaminedNode) -> bool:
    """Return whether it is expected that some peers reject this node.

    A candidate awaiting a vote is known only to its inviter, and an observer only to the nodes that have its
    descriptor.
    """
    if exists(node.config.folder / KEPT_FILE):
        return True
    has_reached_peer = node.connected or any(not probe.event for probe in node.peer_probes)
    return node.config.node.role == "observer" and bool(has_reached_peer)


def _describe_differences(own_contracts: str, peer_contracts: str) -> str:
    """Describe the contracts for which a peer has a different version, or different code under the same version."""
    peer_versions = {
        contract.partition("=")[0]: contract.partition("=")[2]
        for contract in peer_contracts.split()
        if "=" in contract
    }
    if not peer_versions:
        return FIRST_RELEASE
    differences = []
    for contract in own_contracts.split():
        name, _, version_and_digest = contract.partition("=")
        version, _, digest = version_and_digest.partition(":")
        peer_version, _, peer_digest = peer_versions.get(name, "").partition(":")
        if peer_version != version:
            differences.append(f"{name} {peer_version or 'missing'}, this node has {version}")
        elif digest != peer_digest:
            differences.append(f"different code for {name} {version}")
    return "; ".join(differences)


def _error_code(probe: PeerProbeResult) -> str:
    """Return the error code for a peer's failed handshake."""
    if probe.event == "p2p.not_welcome":
        return "peer.other_network" if probe.said["verdict"] == Verdict.WRONG_CHAIN else "peer.other_program"
    if probe.event == "p2p.wrong_key":
        return "peer.other_node"
    return _CODES_BY_ERROR.get(str(probe.said.get("error")), "peer.away")


def _failure_reason(probe: PeerProbeResult) -> str:
    log_fields = probe.said
    if probe.event == "p2p.not_welcome":
        return f"chain {log_fields['chain'][:16]}, protocol {log_fields['version']}"
    return str(log_fields.get("error") or log_fields.get("reason") or probe.event).lower()


def _peer_name(peer: Peer) -> str:
    return peer.name or f"node {peer.key.hex()[:16]}"


def _is_private(host: str) -> bool:
    return is_address(host) and not ipaddress.ip_address(host).is_global


def _is_public(host: str) -> bool:
    return is_address(host) and ipaddress.ip_address(host).is_global
