"""Checks of the way between nodes: at which address others look for this one, and what each of them answers."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from typing import Final

from consilium.appkit import contract_digests
from consilium.cli.doctor.calling import Answer
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import words
from consilium.cli.doctor.own_files import configuration, genesis, secrets
from consilium.cli.doctor.surroundings import ed25519
from consilium.config.addresses import ALL_INTERFACES
from consilium.config.sections import Peer
from consilium.ledger.catalogue import CATALOGUE
from consilium.node.membership.invitations.joining_node import KEPT_FILE
from consilium.p2p.dialer import OTHER_NODE, SHUT_OUT
from consilium.p2p.handshake import Verdict
from consilium.runtime.net.listener import is_address, is_loopback

FIRST_RELEASE: Final = "the first release"
TOLD_ELSEWHERE: Final = ("storage", "rpc", "clock")
"""Parts of the status of which there are checks."""
STANDINGS: Final = {"removed": "node.removed", "doubled": "key.doubled"}
"""What a running node knows of its own place in the network, and what that is called here."""
_BY_ERROR: Final = {OTHER_NODE: "peer.other_node", SHUT_OUT: "peer.shut_out"}


@check(after=(configuration, genesis))
def address(node: Examined) -> Iterator[Finding]:
    """The node listens where others look for it, and they can get there."""
    config, itself = node.config, node.itself
    away = [one for one in config.p2p.peers if one.key.hex() not in node.connected]
    if itself is None or (node.runs and not away):
        return  # whoever reached all others needs no way back
    host, told = itself.host, itself.address
    if is_loopback(config.p2p.host) and not is_loopback(host):
        mend = words(["consilium", "node", "set", node.folder, f"p2p.host={ALL_INTERFACES}"])
        yield Finding("address.closed", f"others call {told}, and it listens at {config.p2p.host}", mend)
    elif _is_private(host) and (public := [one for one in away if _is_public(one.host)]):
        yield Finding("address.private", f"others call {told}; {_name(public[0])} is at {public[0].address}")


@check(after=(configuration, secrets, genesis, ed25519))
def peers(node: Examined) -> Iterator[Finding]:
    """Each of the other nodes answers, and belongs to this network."""
    away = [one for one in node.answers if one.event and _code(one) == "peer.away"]
    if len(away) == len(node.config.p2p.peers) > 1:
        errors = ", ".join(sorted({_reason(one) for one in away}))
        yield Finding("peer.away", f"none of the {len(away)} other nodes: {errors}")
        return
    for one in node.answers:
        if one.event and not (_code(one) == "peer.shut_out" and _is_let_in(node)):
            yield Finding(_code(one), f"{_name(one.peer)} ({one.peer.address}): {_reason(one)}")


@check(after=(configuration, secrets, genesis, ed25519))
def programs(node: Examined) -> Iterator[Finding]:
    """All nodes have the same program."""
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
    """A running node answers."""
    if node.process is not None and node.status is None:
        yield Finding("node.failing", f"process {node.process} runs, and does not answer")


@check(after=(configuration, secrets, peers))
def parts(node: Examined) -> Iterator[Finding]:
    """All parts of a running node work."""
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
    if not said["healthy"] and not str(said["reason"]).startswith("catching up"):
        told.append(str(said["reason"]))
    for one in told:
        yield Finding("node.failing", one)


def _is_let_in(node: Examined) -> bool:
    """Whether the node has all the way that it is to have, though others hang up: one on whom the institutions still
    vote is known to who invited it, and an observer to whoever was given its card."""
    if (node.config.folder / KEPT_FILE).exists():
        return True
    reached = node.connected or any(not one.event for one in node.answers)
    return node.config.node.role == "observer" and bool(reached)


def _differing(own: str, about: str) -> str:
    """Which rules another program has in another version, or by the same version and not the same."""
    theirs = {rule.partition("=")[0]: rule.partition("=")[2] for rule in about.split() if "=" in rule}
    if not theirs:
        return FIRST_RELEASE
    found = []
    for rule in own.split():
        name, _, what = rule.partition("=")
        version, _, digest = what.partition(":")
        known, _, other = theirs.get(name, "").partition(":")
        if known != version:
            found.append(f"{name} {known or 'not at all'}, here {version}")
        elif digest != other:
            found.append(f"another {name} {version}")
    return "; ".join(found)


def _code(answer: Answer) -> str:
    """What it means that a peer did not welcome this node."""
    if answer.event == "p2p.not_welcome":
        return "peer.other_network" if answer.said["verdict"] == Verdict.WRONG_CHAIN else "peer.other_program"
    if answer.event == "p2p.wrong_key":
        return "peer.other_node"
    return _BY_ERROR.get(str(answer.said.get("error")), "peer.away")


def _reason(answer: Answer) -> str:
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
