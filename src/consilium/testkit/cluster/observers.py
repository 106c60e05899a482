"""Add observers to a local cluster. An observer follows the chain and serves clients, but does not vote.

Every node lists every other node as a peer, so an observer can sync from other observers. Validators admit only
configured peers, so add observers before the validators start.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from consilium.client.wallet.file import LOCAL_COST
from consilium.config.layout import PASSPHRASE_FILE
from consilium.config.loader import read_peers, write_peers
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.runtime import files
from consilium.runtime.net.ports import LOOPBACK
from consilium.testkit.cluster.folder import PASSPHRASE_BYTES, NodeFolder, cluster_genesis


def add_observers(
    folder: Path,
    nodes: Sequence[NodeFolder],
    ports: Sequence[int],
    settings: Mapping[str, Mapping[str, Any]] | None = None,
) -> list[NodeFolder]:
    """Create one observer for each pair of `ports` (peer, RPC), and add it to every node's peers.

    `settings` are extra configuration keys for the observers. Return the observers' folders.
    """
    from consilium.node.stores.disk import init_stores

    genesis = cluster_genesis(folder)
    observers = []
    for observer_index in range(len(ports) // 2):
        node = NodeFolder(len(nodes) + observer_index, folder / f"node-{len(nodes) + observer_index}")
        p2p_port, rpc_port = ports[2 * observer_index : 2 * observer_index + 2]
        endpoints = NodeEndpoints(
            f"{LOOPBACK}:{p2p_port}",
            (LOOPBACK, p2p_port),
            (LOOPBACK, rpc_port),
            role="observer",
            settings=settings or {},
        )
        passphrase = secrets.token_hex(PASSPHRASE_BYTES)
        ceremony.make_folder(
            node.path,
            node.name,
            endpoints,
            passphrase,
            passphrase_file=PASSPHRASE_FILE,
            cost=LOCAL_COST,
        )
        files.create_secret(node.path / PASSPHRASE_FILE, passphrase)
        observers.append(node)
    descriptors = [node.card() for node in (*nodes, *observers)]
    for node in observers:
        init_stores(ceremony.join(node.path, genesis, descriptors, {}))
    for node in nodes:
        path = node.config().peers_path
        existing_peers = read_peers(path)
        write_peers(path, [*existing_peers, *(descriptor.peer for descriptor in descriptors[len(nodes) :])])
    return observers
