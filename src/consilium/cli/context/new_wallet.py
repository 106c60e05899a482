"""Move a patient to a new wallet file, for the commands that replace all of a patient's keys."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet, passphrase
from consilium.appkit.cli.key_files import remove_if_rejected
from consilium.appkit.cli.output import Report
from consilium.appkit.cli.signing import committed
from consilium.cli.context.custodians import custodian_targets, custodians
from consilium.cli.context.nodes import target
from consilium.client import wallet as wallets
from consilium.client.operations.consent.representation import TakenOver
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists


def move_to_new_wallet(
    replace_keys: Callable[[Session, Wallet, Callable[[Wallet], None]], Awaitable[TakenOver]],
    report: Report,
    *,
    node: options.Node,
    wallet_file: Path,
    out: Path,
    new_passphrase_file: Path | None,
    custodian: options.Custodian,
    speaks_for: bytes | None,
    passphrase_file: Path | None,
    new_wallet_file: Path | None = None,
) -> dict[str, Any]:
    """Write a new wallet to `out`, publish its keys with `replace_keys`, and deliver the new key shares.

    If a second institution must first approve the new key, keep the wallet in `OUT.pending` for the next run.
    Return the command's JSON output.
    """
    if exists(out):
        raise Refused("wallet.exists", f"{out} exists")
    node_target = target(node)
    custodian_nodes = custodian_targets(custodian)
    old_wallet = open_wallet(wallet_file, passphrase_file)
    new_passphrase = passphrase(new_passphrase_file, f"the new wallet {out}", confirm=True)
    patient, pending_file = speaks_for or old_wallet.identity, out.with_name(f"{out.name}.pending")
    is_resumed = new_wallet_file is None and exists(pending_file)
    if is_resumed:
        new_wallet = wallets.load(pending_file, new_passphrase)
        if new_wallet.identity != patient:
            raise Refused(
                "wallet.exists", f"{pending_file} belongs to another patient's claim; choose another --out"
            )
    elif new_wallet_file is None:
        new_wallet = Wallet.create(old_wallet.label, "patient")
    else:
        new_wallet = wallets.load(new_wallet_file, new_passphrase)

    async def run() -> dict[str, Any]:
        async with (
            node_target.connect() as (rpc, genesis),
            custodians(rpc, custodian_nodes) as connected_custodians,
        ):
            session = Session(rpc, genesis, old_wallet, sender=speaks_for)
            with remove_if_rejected(report, {"file": str(out)}) as written_files:

                def save(wallet: Wallet) -> None:
                    wallets.save(wallet, out, new_passphrase)
                    written_files.append(out)

                replacement = await replace_keys(session, new_wallet, save)
            if is_resumed:
                await asyncio.to_thread(pending_file.unlink, missing_ok=True)
            json_output = {
                "patient": session.identity.hex(),
                "file": str(out),
                **committed(replacement.committed),
            }
            report.stands(json_output)
            clients_by_institution = {holder.institution: holder.rpc for holder in connected_custodians}
            if replacement.wallet.compartments:
                await records.deliver_begun(
                    replacement.session,
                    replacement.wallet,
                    replacement.committed,
                    clients_by_institution,
                )
        return json_output

    try:
        return asyncio.run(run())
    except Refused as refusal:
        if refusal.code != "managed.approval_needed" or new_wallet_file is not None:
            raise
        if not is_resumed:
            wallets.save(new_wallet.speaking_for(patient), pending_file, new_passphrase)
        key = new_wallet.signing.public.hex()
        report.stands({"patient": patient.hex(), "key": key, "pending_file": str(pending_file)})
        report.note(f"The new wallet is kept in {pending_file}. Repeat this command after the approval.")
        raise
