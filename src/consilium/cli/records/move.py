"""`consilium records move`: re-encrypt a misfiled record under the correct sensitivity category or account."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import hexadecimal, identity_id, wall_ms, when
from consilium.appkit.cli.output import Report, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.consent.commands import class_codes
from consilium.cli.context.custodians import Custodian, custodian_targets, custodians
from consilium.cli.context.managed_wallets import open_managed_wallet
from consilium.cli.context.nodes import Target, target
from consilium.client.operations.charts import moving
from consilium.client.operations.charts.moving import Moved, ReadBy
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.kernel.classes import NAMES
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger.errors import Refused

EXAMPLE: Final = example(
    "consilium records move 8c1f… --to psychiatry --node demo/node-0 --patient-wallet ada.wallet",
    "consilium records move 8c1f… --account 5b0c… --node demo/node-0",
)

app = group()


@app.command("move", epilog=EXAMPLE)
@reported
def move(
    report: Report,
    node: options.Node,
    record: Annotated[str, argument("RECORD", "The record's id.")],
    to: Annotated[
        list[str] | None,
        option(
            "--to CLASS",
            f"The new sensitivity category: {', '.join(NAMES.values())}. Repeatable.",
            show_default="unchanged",
        ),
    ] = None,
    patient_wallet: Annotated[
        Path | None,
        option(
            "--patient-wallet FILE",
            "The patient's wallet. It is needed for sensitive categories, and to erase the old record "
            "immediately.",
        ),
    ] = None,
    account: Annotated[
        bytes | None,
        option(
            "--account ID",
            "The right account, if the record is in the wrong chart.",
            parser=identity_id,
            show_default="unchanged",
        ),
    ] = None,
    account_wallet: Annotated[
        Path | None,
        option("--account-wallet FILE", "The wallet of the other account, for sensitive records."),
    ] = None,
    custodian: options.Custodian = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Move a record to another sensitivity category or account, and list who had access to it.

    The node's institution records it again under a new id and erases the old record. With the patient's wallet,
    erasure is immediate. Otherwise, the patient has 30 days to contest it, during which only she and the author can
    read the old record. Run the command again after that. Exit status 1 means that the old record still exists.
    """
    if account is not None and account_wallet is not None:
        raise typer.BadParameter("give either --account or --account-wallet")
    record_id = hexadecimal(record, ID_BYTES, "a record's id")
    category_codes = None if to is None else class_codes(to)
    if to is not None and category_codes is None:
        raise typer.BadParameter("--to needs one or more specific categories, not all")
    node_target = target(node)
    institution = node_target.institution()
    wallet = None if patient_wallet is None else open_managed_wallet(node, patient_wallet, passphrase_file)
    destination = (
        account if account_wallet is None else open_managed_wallet(node, account_wallet, passphrase_file)
    )
    custodian_nodes = custodian_targets(custodian)

    async def run() -> Moved:
        async with connect_with_custodians(node_target, custodian_nodes) as (
            rpc,
            genesis,
            connected_custodians,
        ):
            session = Session(rpc, genesis, institution, clock_ms=wall_ms, certified=True)
            return await moving.move(
                session,
                record_id,
                category_codes,
                wallet=wallet,
                to=destination,
                custodians=[connection.rpc for connection in connected_custodians],
                vaults=vaults_of(connected_custodians, session),
            )

    move_result = asyncio.run(run())
    report.result(
        moved_value(move_result), lambda console: console.print(*describe_move(move_result), sep="\n")
    )
    if not move_result.is_done:
        raise typer.Exit(1)


@asynccontextmanager
async def connect_with_custodians(
    node: Target, custodian_nodes: Sequence[Target]
) -> AsyncIterator[tuple[RpcClient, Any, list[Custodian]]]:
    """Yield a client of the node, the genesis, and the custodians that respond.

    Raises:
        Refused: `rpc.unreachable` if custodians were named and none responds.
    """
    async with AsyncExitStack() as stack:
        rpc, genesis = await stack.enter_async_context(node.connect())
        connected_custodians = await stack.enter_async_context(custodians(rpc, custodian_nodes, silent=[]))
        if custodian_nodes and not connected_custodians:
            raise Refused(
                "rpc.unreachable", ", ".join(custodian_target.url for custodian_target in custodian_nodes)
            )
        yield rpc, genesis, connected_custodians


def vaults_of(connected_custodians: Sequence[Custodian], session: Session) -> list[RpcClient]:
    """Return clients of the other institutions' custodians that accept envelopes from this command."""
    return [
        connection.rpc
        for connection in connected_custodians
        if connection.takes_envelopes and connection.institution != session.identity
    ]


def moved_value(move_result: Moved) -> dict[str, Any]:
    """Return the result of a move as JSON."""
    return {
        "old": move_result.old.hex(),
        "record": move_result.record.hex(),
        "patient": move_result.patient.hex(),
        "erasure": move_result.erasure.erasure.hex(),
        "outcome": move_result.erasure.outcome,
        "contestable_until_ms": None if move_result.is_done else move_result.erasure.due_ms,
        "read_by": [_read_value(access) for access in move_result.read_by],
        "left": [part_id.hex() for part_id in move_result.left],
    }


def _read_value(access: ReadBy) -> dict[str, Any]:
    return {
        "reader": access.reader.hex(),
        "institution": None if access.institution is None else access.institution.hex(),
        "purpose": access.purpose,
        "basis": access.basis,
        "time_ms": access.time_ms,
        "released": access.released,
        "transaction": access.transaction.hex(),
    }


def describe_move(move_result: Moved) -> list[Any]:
    """Describe the result of a move, and who had access to the old record."""
    summary = f"record {move_result.record.hex()} replaces {move_result.old.hex()}, "
    if move_result.is_done:
        summary += "which is erased"
    elif move_result.erasure.outcome == "pending":
        summary += (
            "which is not erased yet: the patient may contest its erasure until "
            f"{when(move_result.erasure.due_ms)}; then run this command again"
        )
    else:
        summary += f"which is not erased: {move_result.erasure.outcome}"
    if move_result.left:
        part_ids = ", ".join(part_id.hex() for part_id in move_result.left)
        summary += f". Its original message or a shared part stayed where it was, so move or erase that too: {part_ids}"
    if not move_result.read_by:
        return [summary, "No reader had access to the old record."]
    rows = [
        (
            when(access.time_ms),
            access.reader.hex(),
            access.purpose,
            access.basis,
            "data released" if access.released else "",
        )
        for access in move_result.read_by
    ]
    title = "Who was allowed to read the old record"
    return [summary, table(title, ("when", "reader", "purpose", "basis", "custodians report"), rows)]
