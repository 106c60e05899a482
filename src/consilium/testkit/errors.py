"""The error codes of test clusters."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Creating a network": {
        "clock.not_followed": CatalogueEntry(
            "The cluster's simulated clock was advanced, but its nodes produced no block with the new time.",
            "Run `consilium cluster status DIR` to check that a quorum is running. Only nodes started with "
            "`consilium cluster start DIR` use the simulated clock, so restart any others with it.",
        ),
        "cluster.missing": CatalogueEntry(
            "The folder holds no cluster, or only part of one: a cluster has `genesis.json` and the folders `node-0`, "
            "`node-1` and so on.",
            "Check the path. `consilium cluster create DIR` makes a cluster.",
        ),
        "cluster.node_died": CatalogueEntry(
            "A node exited during start-up, so the other nodes that were starting with it were stopped.",
            "Read the end of its log, which the message shows; `node.log` in the node's folder has all of it.",
        ),
        "cluster.not_ready": CatalogueEntry(
            "A node is running, but did not become healthy before the timeout.",
            "Read the end of its log, which the message shows. A node is healthy once it follows the chain, which "
            "takes a quorum of running nodes. Give a longer `--timeout` on a slow machine.",
        ),
        "cluster.port_taken": CatalogueEntry(
            "Another program is using a node's port. The port cannot change, because other nodes of the "
            "cluster are running.",
            "Stop the whole cluster and start it again: it then moves to free ports.",
        ),
    },
}
declare_areas(AREAS)
