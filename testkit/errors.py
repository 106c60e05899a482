"""The error codes of test clusters."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Founding a network": {
        "clock.not_followed": CatalogueEntry(
            "The clock of a cluster went forward, and its running nodes made no block of the new time.",
            "See with `consilium cluster status DIR` whether a quorum runs. Stop nodes that were not started by "
            "`consilium cluster start DIR`, and start them with it: only then do they know the clock.",
        ),
        "cluster.missing": CatalogueEntry(
            "The folder holds no cluster, or only part of one: a cluster has `genesis.json` and the folders `node-0`, "
            "`node-1` and so on.",
            "Check the path. `consilium cluster create DIR` makes a cluster.",
        ),
        "cluster.node_died": CatalogueEntry(
            "A node's process ended during its start, and the others that were started with it were stopped again.",
            "Read the end of its log, which the message shows; `node.log` in the node's folder has all of it.",
        ),
        "cluster.not_ready": CatalogueEntry(
            "A node's process runs, but the node did not become healthy in the time that was given.",
            "Read the end of its log, which the message shows. A node is healthy once it follows the chain, which "
            "takes a quorum of running nodes. Give a longer `--timeout` on a slow machine.",
        ),
        "cluster.port_taken": CatalogueEntry(
            "Another program uses a port of a node that is to be started, and the cluster's running nodes know this "
            "port.",
            "Stop the whole cluster and start it again: it then moves to free ports.",
        ),
    },
}
declare_areas(AREAS)
