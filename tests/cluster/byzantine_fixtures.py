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


def is_first_primary(node: NodeFolder) -> bool:
    """Whether height 1 is this node's to propose: the first in the order of keys."""
    genesis = ceremony.read_genesis(node.config().genesis_path)
    return genesis.validator_set.keys[0] == node.card().node_key


def with_liar(kind: str, settings: Mapping[str, Mapping[str, Any]] | None = None) -> LocalCluster:
    """Four nodes, of which the first primary lies from its start on; the others are the product."""

    def program(node: NodeFolder) -> Sequence[str]:
        return (sys.executable, str(PROCESS), kind) if is_first_primary(node) else PROGRAM

    return LocalCluster(
        4, settings=settings, program=program, waits_for=lambda node: not is_first_primary(node)
    )


def sides(cluster: LocalCluster) -> tuple[int, list[int]]:
    """The liar, and the honest ones."""
    liar = next(node.index for node in cluster.nodes if is_first_primary(node))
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
