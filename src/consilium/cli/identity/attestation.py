"""`consilium attestation`: co-sign an operation when the co-signer and the sender use different computers."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated, Any

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import open_wallet, wall_ms
from consilium.appkit.cli.nodes import Node, find_node
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, anybody, committed, signed
from consilium.client.format_version import with_unknown
from consilium.client.operations.identity import attestation
from consilium.client.operations.identity.attestation import Draft
from consilium.client.request_keys import cosigner
from consilium.client.session import Session
from consilium.client.user_files import write_over
from consilium.client.wallet import Wallet
from consilium.client.wallet.managed import ManagedWallet
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_edited

app = group()


DraftArgument = Annotated[Path, argument("DRAFT", "The file that --draft wrote.")]


def _read_draft_bytes(draft_file: Path) -> bytes:
    return read_edited(draft_file, attestation.DRAFT_BYTES_MAX)


def _read_draft(draft_file: DraftArgument) -> Draft:
    return attestation.draft_from_json(_read_draft_bytes(draft_file))


def _draft_json(draft: Draft) -> dict[str, Any]:
    co_signature = draft.attestation
    return {
        "operation": draft.operation,
        "sender": bytes(draft.sender).hex(),
        "signed_by": None if co_signature is None else bytes(co_signature.identity).hex(),
        "words": attestation.describe_draft(draft),
    }


@app.command("show", epilog=example("consilium attestation show mandate.draft"))
@reported
def show(draft_file: DraftArgument) -> Answer:
    """Describe a draft operation, its sender and its co-signer. No node is needed."""
    json_output = _draft_json(_read_draft(draft_file))
    return Answer(json_output, "\n".join(json_output["words"]))


@app.command("sign", epilog=example("consilium attestation sign mandate.draft --wallet court.wallet"))
@reported
def sign(
    context: typer.Context,
    report: Report,
    draft_file: DraftArgument,
    wallet_file: options.Wallet,
    node: Annotated[
        str | None,
        variant(
            options.Node, "A node's folder or RPC address. Only a protected account needs one.", envvar=None
        ),
    ] = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Co-sign a draft as a witness, second clinician or countersigner. Read it with `show` first."""
    raw = _read_draft_bytes(draft_file)
    draft = attestation.draft_from_json(raw)
    wallet = open_wallet(wallet_file, passphrase_file)
    if node is not None:
        wallet = asyncio.run(_cosigning_wallet(find_node(context, node), draft, wallet))
    elif isinstance(wallet, ManagedWallet):
        report.note("If your institution protects this account, sign again with --node.")
    signed_draft = attestation.sign_draft(draft, wallet, speaks_for)
    write_over(draft_file, with_unknown(raw, attestation.draft_to_json(signed_draft)))
    json_output = {"file": str(draft_file), **_draft_json(signed_draft)}
    return Answer(json_output, "\n".join([*json_output["words"], f"{draft_file} is signed"]))


async def _cosigning_wallet(node: Node, draft: Draft, wallet: Wallet) -> Wallet:
    """Return the wallet that co-signs a draft. For a protected account, this may register a request key."""
    async with node.connect() as (rpc, genesis):
        if genesis.chain_id != bytes(draft.chain_id):
            raise Refused("attestation.wrong_draft", "the draft is for another network than this node's")
        return await cosigner(Session(rpc, genesis, wallet, clock_ms=wall_ms), wallet)


@app.command("submit", epilog=example("consilium attestation submit mandate.draft --node demo/node-3"))
@signed(by=anybody)
async def submit(session: Session, draft: Annotated[Draft, Made(_read_draft)]) -> Answer:
    """Submit a co-signed draft as its sender."""
    commit_result = await attestation.submit_draft(session, draft)
    return Answer(
        {**committed(commit_result), "operation": draft.operation},
        f"{draft.operation} is committed, at height {commit_result.height}",
    )
