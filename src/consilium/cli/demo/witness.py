"""Give an application's demo a witness, which cosigns checkpoints of the ledger.

The demo can also simulate an attacker who has stolen every key of the network.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.client.rpc.transport import open_session
from consilium.client.witnessing.policy import Witness, WitnessPolicy
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.node_key_file import open_node_key
from consilium.ledger.receipt_format import decode_receipt
from consilium.node.witnessing.requests import Requests
from consilium.runtime.files import load_node_key
from consilium.runtime.retry import CONFLICT
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.witness import (
    POLICY_FILE,
    LocalWitness,
    SecondHistory,
    backdated,
    create_log,
    policy_text,
)

LOG_NAME: Final = "north.example/consilium"
SETTINGS: Final = {
    "witnesses.origin": LOG_NAME,
    "witnesses.policy_file": POLICY_FILE,
    "witnesses.interval_ms": "500",
}
TIMEOUT_S: Final = 30.0


class WitnessedCluster:
    """An external witness that cosigns the ledger checkpoints of a demo cluster's first node. It implements
    `DemoWitness`. Pass `prepare` to the cluster.
    """

    policy: WitnessPolicy
    _cluster: LocalCluster

    def __init__(self, witness: LocalWitness) -> None:
        self._witness = witness

    def prepare(self, cluster: LocalCluster) -> None:
        """Configure the first node to publish a transparency log of checkpoints, and register that log with the
        witness.
        """
        self._cluster = cluster
        node, witness = cluster.nodes[0], self._witness
        change_config(node.path / CONFIG_FILE, SETTINGS)
        key_path = node.path / node.config().witnesses.log_key_file
        witness.logs.append(create_log(key_path, LOG_NAME, cluster.genesis.chain_id))
        policy_content = policy_text(witness.logs, witness.key, witness.url)
        (node.path / POLICY_FILE).write_text(policy_content, encoding="utf-8")
        self.policy = WitnessPolicy.parse(policy_content.encode())

    def backdate(self, receipt: bytes, by_ms: int) -> bytes:
        """Forge a copy of a receipt that is backdated by `by_ms`, using all the nodes' keys. Implements
        `DemoWitness.backdate`.
        """
        keys = [open_node_key(node.config()) for node in self._cluster.nodes]
        return backdated(receipt, by_ms, self._cluster.genesis, keys)

    async def submit_history(self, receipt: bytes) -> None:
        """Ask the witness to cosign an alternative history that contains the forged receipt's header. Implements
        `DemoWitness.submit_history`.
        """
        node, witness = self._cluster.nodes[0], self._witness
        history = await SecondHistory.with_header(self._cluster.clients[0], decode_receipt(receipt).header)
        seed = load_node_key(node.path / node.config().witnesses.log_key_file).seed
        async with open_session(None) as http:
            requests = Requests(http, history.consistency_proof, TIMEOUT_S)
            checkpoint = history.checkpoint(witness.logs[0].name, seed)
            submit = partial(requests.cosignature, Witness(witness.key, witness.url), checkpoint)
            await CONFLICT.call(
                submit, "witness.rejected"
            )  # The node may reach the witness at the same time.
