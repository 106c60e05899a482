"""`consilium inspect`: show a Consilium file or a node's block as readable JSON."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli.output import ExitStatus, Report, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported_lookup
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_dir, is_file

EPILOG = example("consilium inspect demo/node-0/genesis.json", "consilium inspect demo/node-0 --height 1")
STANDARD_INPUT: Final = "-"
_NOT_PRINTABLE_ASCII: Final = re.compile(r"[^\x20-\x7e\n]")


@reported_lookup
def inspect(
    report: Report,
    what: Annotated[
        str,
        argument("FILE|-|NODE", "A file, `-` for standard input, or a node's folder or RPC address."),
    ],
    height: Annotated[
        int | None,
        option("--height", "For a node, the height of the block.", min=0, show_default="the newest"),
    ] = None,
) -> None:
    """Show a block, batch, transaction, receipt, card, genesis, backup, invite, wallet or other file as JSON.

    Bytes appear as hexadecimal, or base64 if they are long, and each timestamp also appears as a date. Nothing is
    decrypted. The exit status is 1 for a damaged backup. To verify other data, use `consilium receipt verify` or
    `consilium node check`.
    """
    json_output = _inspect_file(what) if _is_file(what) and height is None else _inspect_block(what, height)
    report.result(json_output, lambda console: _print_json(json_output))
    if json_output.get("kind") == "backup" and not json_output["is_whole"]:
        report.note("The backup is damaged: its digest or signature does not match its contents.")
        raise typer.Exit(ExitStatus.REFUSED)


def _is_file(source: str) -> bool:
    if source == STANDARD_INPUT:
        return True
    is_address = source.startswith(("http://", "https://")) or re.fullmatch(r"\S+:[0-9]{1,5}", source)
    return not is_dir(Path(source)) and (exists(Path(source)) or not is_address)


def _inspect_file(source: str) -> dict[str, Any]:
    from consilium.cli.inspect import files

    if source == STANDARD_INPUT:
        return files.inspect(sys.stdin.buffer)
    try:
        with Path(source).open("rb") as file:
            return files.inspect(file)
    except OSError as error:
        if re.fullmatch(r"[0-9a-fA-F]{64}", source):
            raise Refused(
                "cli.unreadable", f"no such file; try `consilium chain transaction {source}`"
            ) from None
        raise Refused("cli.unreadable", f"{source}: {error.strerror}") from None


def _inspect_block(source: str, height: int | None) -> dict[str, Any]:
    from consilium.cli.context.nodes import node_config, target
    from consilium.cli.inspect import blocks
    from consilium.client.rpc import RpcClient

    async def fetch_block() -> dict[str, Any]:
        node = target(source)
        async with RpcClient(node.url, node.token, tls=node.tls) as rpc:
            return await blocks.block_from_rpc(rpc, height)

    if is_file(Path(source)):
        raise Refused("cli.bad_value", f"--height is for nodes, and {source} is a file")
    if not is_dir(Path(source)):
        return asyncio.run(fetch_block())
    try:
        return blocks.block_from_store(node_config(Path(source)), height)
    except Refused as refusal:
        if refusal.code not in ("store.locked", "store.no_rights"):
            raise
        store_error = refusal
    try:
        return asyncio.run(fetch_block())
    except Refused as rpc_error:
        if rpc_error.code == "rpc.unreachable" and store_error.code == "store.no_rights":
            raise store_error from None
        raise


def _print_json(value: dict[str, Any]) -> None:
    """Print the value as JSON, escaping terminal control characters."""
    text = json.dumps(value, ensure_ascii=False, indent=2)
    typer.echo(
        _NOT_PRINTABLE_ASCII.sub(
            lambda match: match[0] if match[0].isprintable() else json.dumps(match[0])[1:-1], text
        )
    )
