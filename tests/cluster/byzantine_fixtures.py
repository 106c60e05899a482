"""Fixtures and sample data that `test_byzantine.py` shares with other test modules."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from consilium.node.membership.genesis import ceremony
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.cluster.processes import PROGRAM
from consilium.testkit.local_cluster import LocalCluster

PROCESS = Path(__file__).with_name("byzantine.py")


def turn_of(node: NodeFolder) -> int:
    """Return the node's position in the rotation of primaries. The node at position 0 proposes height 1."""
    genesis = ceremony.read_genesis(node.config().genesis_path)
    return genesis.validator_set.keys.index(node.card().node_key)


def with_liar(
    kind: str, settings: Mapping[str, Mapping[str, Any]] | None = None, turn: int = 0
) -> LocalCluster:
    """Return a cluster of four nodes, in which the primary of this turn lies from its start."""

    def program(node: NodeFolder) -> Sequence[str]:
        return (sys.executable, str(PROCESS), kind) if turn_of(node) == turn else PROGRAM

    return LocalCluster(4, settings=settings, program=program, waits_for=lambda node: turn_of(node) != turn)


def sides(cluster: LocalCluster, turn: int = 0) -> tuple[int, list[int]]:
    """The liar, and the honest ones."""
    liar = next(node.index for node in cluster.nodes if turn_of(node) == turn)
    return liar, [index for index in range(cluster.size) if index != liar]


def lies(cluster: LocalCluster, liar: int) -> dict[str, int]:
    """What was told, and at least how often: the process prints it."""
    found: dict[str, int] = {}
    for line in (cluster.nodes[liar].path / "node.log").read_text("utf-8").splitlines():
        if line.startswith('{"lie"'):
            told = json.loads(line)
            found[told["lie"]] = told["times"]
    return found


def key_of(cluster: LocalCluster, index: int) -> bytes:
    return bytes(cluster.nodes[index].card().node_key)
