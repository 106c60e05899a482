"""`consilium network lost-changes`: list the restrictions in the blocks that a recovery discarded."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import typer

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Answer, example, plural
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config
from consilium.cli.inspect import decoder
from consilium.contracts.kernel.operation import Rank
from consilium.ledger.transaction import Operation
from consilium.node.recovery.startup import first_discarded
from consilium.node.recovery.state import RecoveryFile
from consilium.node.stores.disk import open_chain
from consilium.storage.chain import ChainStore


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium network`."""
    app.command("lost-changes", epilog=example("consilium network lost-changes ./node"))(lost_changes)


@reported
def lost_changes(folder: Annotated[Path, argument("DIR", "The folder of the stopped node.")]) -> Answer:
    """List the revocations, erasures and other restrictions that only this node holds after a recovery.

    Run it on a node that stopped with `recovery.diverged`, before you resynchronise it. The institutions must enter
    these changes again.
    """
    config = node_config(folder)
    with open_chain(config) as chain:
        heights = range(
            first_discarded(chain, RecoveryFile(config.data_dir).load().plans), chain.tip.height + 1
        )
        changes = [change for height in heights for change in _restrictions(chain, height)]
    lines = [
        f"{when(one['time_ms'])}  {one['operation']} by {one['sender']}: {json.dumps(one['body'])}"
        for one in changes
    ]
    summary = f"{plural(len(heights), 'discarded block')} with {plural(len(changes), 'restriction')}"
    return Answer({"blocks": len(heights), "changes": changes}, "\n".join([summary, *lines]))


def _restrictions(chain: ChainStore, height: int) -> Iterator[dict[str, Any]]:
    """Yield a block's successful operations that can remove rights. Raises Refused `chain.height_pruned`."""
    contracts = plugins.rulebook().at(chain.state, chain.tip.time_ms)
    leaves = [decoder.named("ReceiptLeaf", raw) for raw in chain.leaves(height)]
    batches = [decoder.named("Batch", raw) for raw in chain.batches(height)]
    transactions = {one["id"]: one for batch in batches for one in batch["transactions"]}
    for transaction in (transactions[leaf["transaction"]] for leaf in leaves if leaf["code"] == "ok"):
        for operation in transaction["operations"]:
            if contracts.rank(Operation(operation["name"], b"")) == Rank.TAKES_RIGHTS:
                yield {
                    "height": height,
                    "time_ms": chain.header(height).time_ms,
                    "sender": transaction["sender"],
                    "operation": operation["name"],
                    "body": operation["body"],
                }
