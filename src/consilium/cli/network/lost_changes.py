"""`consilium network lost-changes`: list the revocations, erasures and other restrictions in the blocks that a chain
recovery discarded.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Answer, example, plural
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config
from consilium.cli.inspect import decoder
from consilium.contracts.access import consent
from consilium.contracts.custody import managed
from consilium.contracts.kernel.operation import Rank
from consilium.contracts.network import operators
from consilium.contracts.registry import Registry
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.node.recovery.startup import first_discarded
from consilium.node.recovery.state import RecoveryFile
from consilium.node.stores.disk import open_chain
from consilium.node.stores.fork_record import open_fork
from consilium.storage.chain import ChainStore

ORDINARY_RESTRICTIONS: Final = frozenset(
    {
        *(operators.KEY_CHANGES - {"identity.add_key"}),
        "corrections.correct",
        "documents.withdraw",
        "governance.replace_key",
        "keys.begin_epochs",
        "keys.propose",
        "keys.replace_patient",
        "managed.opt_in",
        "managed.protect",
        "offline_key.propose",
        "operators.declare",
        "operators.propose",
        "records.begin_epoch",
        "retention.hold",
        "writing.hide",
    }
)
"""The operations that retire a key or restrict data, but cannot be recognised as restrictions by their execution rank
within a block. They include the proposals to replace a member's keys or operators.
"""
WITHDRAWAL_FIELDS: Final = {"managed.approve_claim": "is_approved", "operators.sign": "approve"}
"""The operations that withdraw an approval if the named field is false."""


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium network`."""
    app.command("lost-changes", epilog=example("consilium network lost-changes ./node"))(lost_changes)


@reported
def lost_changes(
    folder: Annotated[Path, argument("DIR", "The folder of the stopped node.")],
    everything: Annotated[
        bool, option("--all", "List every lost operation, not only the restrictions.")
    ] = False,
    from_height: Annotated[
        int | None,
        option("--from-height N", "The first block that differs from the chosen chain.", min=1),
    ] = None,
) -> Answer:
    """List the revocations, erasures and other restrictions that only this node holds after a recovery or a fork.

    Run it on a node that stopped with `recovery.diverged` or `chain.forked`, before you resynchronise it. The
    institutions must enter these changes again. It counts the other lost operations by name.
    """
    config = node_config(folder)
    changes: list[dict[str, Any]] = []
    other_counts: Counter[str] = Counter()
    with open_chain(config) as chain:
        contracts = plugins.rulebook().at(chain.state, chain.tip.time_ms)
        first_height = first_discarded(chain, RecoveryFile(config.data_dir).load().plans)
        if (fork := open_fork(config)) is not None:
            first_height = min(first_height, fork.common_height + 1)
        if from_height is not None:
            if from_height > chain.tip.height:
                raise Refused("cli.bad_value", f"--from-height: this node's last block is {chain.tip.height}")
            first_height = from_height
        heights = range(first_height, chain.tip.height + 1)
        for change in (change for height in heights for change in _operations(chain, height)):
            if everything or _is_restriction(contracts, change["operation"], change["body"]):
                changes.append(change)
            else:
                other_counts[change["operation"]] += 1
    count_text = plural(len(changes), "operation" if everything else "restriction")
    lines = [f"{plural(len(heights), 'discarded block')} with {count_text}"]
    lines += [
        f"{when(lost_change['time_ms'])}  {lost_change['operation']} by {lost_change['sender']}: "
        f"{json.dumps(lost_change['body'])}"
        for lost_change in changes
    ]
    if other_counts:
        counts = ", ".join(f"{count} {name}" for name, count in sorted(other_counts.items()))
        lines.append(f"These operations are lost too, and --all lists them: {counts}")
    return Answer(
        {"blocks": len(heights), "changes": changes, "others": dict(other_counts)}, "\n".join(lines)
    )


def _is_restriction(contracts: Registry, operation_name: str, body: Any) -> bool:
    """Return whether an operation removes a right, so that losing the operation would give that right back."""
    if operation_name == "consent.grant":
        return any(provision["effect"] == consent.DENY for provision in body["provisions"])
    if operation_name in WITHDRAWAL_FIELDS:
        return not body[WITHDRAWAL_FIELDS[operation_name]]
    if operation_name == managed.COUNTERSIGN:
        return False  # It has the first rank only so that it does not change the rank of its transaction.
    return (
        operation_name in ORDINARY_RESTRICTIONS
        or contracts.rank(Operation(operation_name, b"")) == Rank.TAKES_RIGHTS
    )


def _operations(chain: ChainStore, height: int) -> Iterator[dict[str, Any]]:
    """Yield a block's successful operations. Raises Refused `chain.height_pruned`."""
    leaves = [decoder.decode_as("ReceiptLeaf", raw) for raw in chain.leaves(height)]
    batches = [decoder.decode_as("Batch", raw) for raw in chain.batches(height)]
    transactions = {
        transaction["id"]: transaction for batch in batches for transaction in batch["transactions"]
    }
    time_ms = chain.header(height).time_ms
    for transaction in (transactions[leaf["transaction"]] for leaf in leaves if leaf["code"] == "ok"):
        for operation in transaction["operations"]:
            yield {
                "height": height,
                "time_ms": time_ms,
                "sender": transaction["sender"],
                "operation": operation["name"],
                "body": operation["body"],
            }
