"""Network checks: the node's advertised address, and the response of each peer."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from typing import Final

from consilium.appkit import contract_digests
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.host_checks import ed25519
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, genesis, secrets
from consilium.cli.doctor.peer_probe import PeerProbeResult
from consilium.config.addresses import ALL_INTERFACES
from consilium.config.sections import Peer
from consilium.ledger.catalogue import CATALOGUE
from consilium.node.membership.invitations.joining_node import KEPT_FILE
from consilium.p2p.dialer import OTHER_NODE, SHUT_OUT
from consilium.p2p.handshake import Verdict
from consilium.runtime.net.listener import is_address, is_loopback

FIRST_RELEASE: Final = "the first release"
TOLD_ELSEWHERE: Final = (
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
"""The status components that other checks cover."""
STANDINGS: Final = {"removed": "node.removed", "doubled": "key.doubled"}
"""Maps the membership problems that a running node reports to error codes."""
_BY_ERROR: Final = {OTHER_NODE: "peer.other_node", SHUT_OUT: "peer.shut_out"}


@check(after=(configuration, genesis))
def address(node: Examined) -> Iterator[Finding]:
    """The node listens on its advertised address, and its peers can reach that address."""
    config, itself = node.config, node.itself
    away = [one for one in config.p2p.peers if one.key.hex() not in node.connected]
    if itself is None or (node.runs and not away):
        return  # a node that is connected to all peers needs no incoming connections
    host, told = itself.host, itself.address
    if is_loopback(config.p2p.host) and not is_loopback(host):
        mend = shell_command(["consilium", "node", "set", node.folder, f"p2p.host={ALL_INTERFACES}"])
        yield Finding(
            "address.closed", f"peers connect to {told}, but the node listens on {config.p2p.host}", mend
        )
    elif _is_private(host) and (public := [one for one in away if _is_public(one.host)]):
        yield Finding(
            "address.private",
            f"peers connect to the private address {told}; {_name(public[0])} is at {public[0].address}",
        )


@check(after=(configuration, secrets, genesis, ed25519))
def peers(node: Examined) -> Iterator[Finding]:
    """Each peer responds and belongs to this network."""
    away = [one for one in node.answers if one.event and _code(one) == "peer.away"]
    if len(away) == len(node.config.p2p.peers) > 1:
        errors = ", ".join(sorted({_reason(one) for one in away}))
        yield Finding("peer.away", f"none of the {len(away)} other nodes is reachable: {errors}")
        return
    for one in node.answers:
        if one.event and not (_code(one) == "peer.shut_out" and _is_let_in(node)):
            yield Finding(_code(one), f"{_name(one.peer)} ({one.peer.address}): {_reason(one)}")


@check(after=(configuration, secrets, genesis, ed25519))
def programs(node: Examined) -> Iterator[Finding]:
    """All nodes run the same software."""
    own = contract_digests.about()
    told = {_name(one.peer): one.about for one in node.answers if not one.event}
    for peer in (node.status or {}).get("peers", ()):
        if peer["connected"] and peer["program"] != "same":
            told[peer["name"] or peer["key"][:16]] = peer["program"]
    for name, about in told.items():
        if rules := _differing(own, about):
            yield Finding("peer.other_program", f"{name} has {rules}")


@check(after=(configuration, secrets))
def answers(node: Examined) -> Iterator[Finding]:
    """The node responds if it is running."""
    if node.process is not None and node.status is None:
        yield Finding("node.failing", f"process {node.process} is running but does not respond")


@check(after=(configuration, secrets, peers))
def parts(node: Examined) -> Iterator[Finding]:
    """All components of a running node are healthy."""
    said = node.status
    if said is None:
        return
    standing = said.get("standing") or {}
    for kind, code in STANDINGS.items():
        if standing.get(kind):
            yield Finding(code, str(standing["reason"]))
            return
    if reason := str(standing.get("reason") or ""):
        code, _, detail = reason.partition(": ")
        yield Finding(code, detail) if code in CATALOGUE else Finding("node.not_admitted", reason)
        return
    told = [
        f"{one['part']}: {one['reason']}"
        for one in said.get("failing", ())
        if one["part"] not in TOLD_ELSEWHERE
    ]
    is_halted = said.get("recovery", {}).get("problem")
    if not said["healthy"] and not is_halted and not str(said["reason"]).startswith("catching up"):
        told.append(str(said["reason"]))
    for one in told:
        yield Finding("node.failing", one)


def _is_let_in(node: Examined) -> bool:
    """Return whether it is expected that some peers reject this node.

    A candidate awaiting a vote is known only to its inviter, and an observer only to the nodes that have its
    descriptor.
    """
    if (node.config.folder / KEPT_FILE).exists():
        return True
    reached = node.connected or any(not one.event for one in node.answers)
    return node.config.node.role == "observer" and bool(reached)


def _differing(own: str, about: str) -> str:
    """Describe the contracts for which a peer has a different version, or different code under the same version."""
    theirs = {rule.partition("=")[0]: rule.partition("=")[2] for rule in about.split() if "=" in rule}
    if not theirs:
        return FIRST_RELEASE
    found = []
    for rule in own.split():
        name, _, what = rule.partition("=")
        version, _, digest = what.partition(":")
        known, _, other = theirs.get(name, "").partition(":")
        if known != version:
            found.append(f"{name} {known or 'missing'}, this node has {version}")
        elif digest != other:
            found.append(f"different code for {name} {version}")
    return "; ".join(found)


def _code(answer: PeerProbeResult) -> str:
    """Return the error code for a peer's failed handshake."""
    if answer.event == "p2p.not_welcome":
        return "peer.other_network" if answer.said["verdict"] == Verdict.WRONG_CHAIN else "peer.other_program"
    if answer.event == "p2p.wrong_key":
        return "peer.other_node"
    return _BY_ERROR.get(str(answer.said.get("error")), "peer.away")


def _reason(answer: PeerProbeResult) -> str:
    said = answer.said
    if answer.event == "p2p.not_welcome":
        return f"chain {said['chain'][:16]}, protocol {said['version']}"
    return str(said.get("error") or said.get("reason") or answer.event).lower()


def _name(peer: Peer) -> str:
    return peer.name or f"node {peer.key.hex()[:16]}"


def _is_private(host: str) -> bool:
    return is_address(host) and not ipaddress.ip_address(host).is_global


def _is_public(host: str) -> bool:
    return is_address(host) and ipaddress.ip_address(host).is_global
