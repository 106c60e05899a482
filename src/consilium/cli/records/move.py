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
            "Another account of the same person.",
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
    erasure is immediate. Otherwise, the patient has 30 days to contest it and the old record stays readable; run
    the command again after that. Exit status 1 means that the old record still exists.
    """
    if account is not None and account_wallet is not None:
        raise typer.BadParameter("give either --account or --account-wallet")
    identifier = hexadecimal(record, ID_BYTES, "a record's id")
    codes = None if to is None else class_codes(to)
    if to is not None and codes is None:
        raise typer.BadParameter("--to needs one or more specific categories, not all")
    chosen = target(node)
    institution = chosen.institution()
    wallet = None if patient_wallet is None else open_managed_wallet(node, patient_wallet, passphrase_file)
    other = account if account_wallet is None else open_managed_wallet(node, account_wallet, passphrase_file)
    targets = custodian_targets(custodian)

    async def run() -> Moved:
        async with connect_with_custodians(chosen, targets) as (rpc, genesis, known):
            session = Session(rpc, genesis, institution, clock_ms=wall_ms, certified=True)
            return await moving.move(
                session,
                identifier,
                codes,
                wallet=wallet,
                to=other,
                custodians=[one.rpc for one in known],
                vaults=vaults_of(known, session),
            )

    moved = asyncio.run(run())
    report.result(moved_value(moved), lambda console: console.print(*describe_move(moved), sep="\n"))
    if not moved.is_done:
        raise typer.Exit(1)


@asynccontextmanager
async def connect_with_custodians(
    node: Target, targets: Sequence[Target]
) -> AsyncIterator[tuple[RpcClient, Any, list[Custodian]]]:
    """Yield a client of the node, the genesis, and the custodians that respond.

    Raises:
        Refused: `rpc.unreachable` if custodians were named and none responds.
    """
    async with AsyncExitStack() as stack:
        rpc, genesis = await stack.enter_async_context(node.connect())
        known = await stack.enter_async_context(custodians(rpc, targets, silent=[]))
        if targets and not known:
            raise Refused("rpc.unreachable", ", ".join(one.url for one in targets))
        yield rpc, genesis, known


def vaults_of(known: Sequence[Custodian], session: Session) -> list[RpcClient]:
    """Return clients of the other institutions' custodians that accept envelopes from this command."""
    return [one.rpc for one in known if one.takes_envelopes and one.institution != session.identity]


def moved_value(moved: Moved) -> dict[str, Any]:
    """Return the result of a move as JSON."""
    return {
        "old": moved.old.hex(),
        "record": moved.record.hex(),
        "patient": moved.patient.hex(),
        "erasure": moved.erasure.erasure.hex(),
        "outcome": moved.erasure.outcome,
        "contestable_until_ms": None if moved.is_done else moved.erasure.due_ms,
        "read_by": [_read_value(one) for one in moved.read_by],
    }


def _read_value(one: ReadBy) -> dict[str, Any]:
    return {
        "reader": one.reader.hex(),
        "institution": None if one.institution is None else one.institution.hex(),
        "purpose": one.purpose,
        "basis": one.basis,
        "time_ms": one.time_ms,
        "released": one.released,
        "transaction": one.transaction.hex(),
    }


def describe_move(moved: Moved) -> list[Any]:
    """Describe the result of a move, and who had access to the old record."""
    told = f"record {moved.record.hex()} replaces {moved.old.hex()}, "
    if moved.is_done:
        told += "which is erased"
    elif moved.erasure.outcome == "pending":
        told += (
            "which is still readable: the patient may contest its erasure until "
            f"{when(moved.erasure.due_ms)}; then run this command again"
        )
    else:
        told += f"which is not erased: {moved.erasure.outcome}"
    if not moved.read_by:
        return [told, "No reader had access to the old record."]
    rows = [
        (
            when(one.time_ms),
            one.reader.hex(),
            one.purpose,
            one.basis,
            "data released" if one.released else "",
        )
        for one in moved.read_by
    ]
    title = "Who was allowed to read the old record"
    return [told, table(title, ("when", "reader", "purpose", "basis", "custodians report"), rows)]
