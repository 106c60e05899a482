"""`consilium representation`: who speaks for a patient, and the patient's take-over."""

from __future__ import annotations

import asyncio
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, open_wallet, passphrase, when
from consilium.appkit.cli.key_files import unless_refused
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Second, anybody, committed, institution, signed
from consilium.cli.context.custodians import custodian_targets, custodians
from consilium.cli.context.nodes import target
from consilium.client import wallet as wallets
from consilium.client.operations.consent import representation
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

app = group()


class Capacity(StrEnum):
    """As what somebody speaks."""

    delegate = "delegate"
    guardian = "guardian"


@app.command(
    "appoint",
    epilog=example(
        "consilium representation appoint 9f3e… --node demo/node-0 --wallet ada.wallet --capacity delegate --until 90d"
    ),
)
@signed(by=anybody)
async def appoint(
    session: Session,
    who: Annotated[bytes, argument("ID", "Who is to speak.", parser=identity_id)],
    capacity: Annotated[Capacity, option("--capacity", "As what.")],
    until: options.Until,
    patient: Annotated[
        bytes | None, variant(options.Patient, "Whose, where a manager signs.", show_default="who signs")
    ] = None,
    *,
    second: Second,
) -> Answer:
    """Appoint a representative, or renew the lease. A guardian's ends on a quarter day (1 January, April, July,
    October).

    By the patient; a guardian also by the manager, with the countersignature of another institution.
    """
    body = await representation.appointment(session, who, capacity.value, until, patient=patient)
    return await second.submit(
        session,
        "representation.appoint",
        body,
        {"representative": who.hex(), "capacity": capacity.value, "not_after_ms": until},
        f"{who.hex()} is {capacity.value} until {when(until)}",
    )


@app.command(
    "dismiss",
    epilog=example("consilium representation dismiss 9f3e… --node demo/node-0 --wallet ada.wallet"),
)
@signed(by=anybody)
async def dismiss(
    session: Session,
    who: Annotated[bytes, argument("ID", "Who speaks no more.", parser=identity_id)],
    patient: Annotated[
        bytes | None, variant(options.Patient, "Whose, where one gives up.", show_default="who signs")
    ] = None,
) -> Answer:
    """Dismiss a representative, as the patient, or give up oneself."""
    done = await representation.dismiss(session, who, patient=patient)
    return Answer(
        {"representative": who.hex(), **committed(done)}, f"{who.hex()} speaks for the patient no more"
    )


@app.command("show", epilog=example("consilium representation show --node demo/node-0 --patient 5b0c…"))
@signed(by=institution)
async def show(session: Session, patient: options.Patient) -> Answer:
    """Show who may speak for a patient beside the patient. Asked with the folder of a node."""
    account = await representation.account_of(session, patient)
    value = {
        "patient": patient.hex(),
        "manager": None if account.manager is None else account.manager.hex(),
        "generation": account.generation,
        "representatives": [
            {"identity": one.identity.hex(), "capacity": one.capacity, "not_after_ms": one.not_after}
            for one in account.representatives
        ],
    }
    rows = [(one.identity.hex(), one.capacity, when(one.not_after)) for one in account.representatives]
    title = f"manager {value['manager'] or 'none'}, {account.generation} take-overs"
    return Answer(value, table(title, ("identity", "capacity", "until"), rows))


@app.command(
    "takeover",
    epilog=example(
        "consilium representation takeover --node demo/node-0 --wallet ada.wallet --out own.wallet --custodian demo"
    ),
)
@reported
def takeover(
    report: Report,
    node: options.Node,
    wallet_file: options.Wallet,
    out: Annotated[Path, variant(options.OutFile, "The patient's new wallet.", parser=None)],
    new_passphrase_file: Annotated[
        Path | None, option("--new-passphrase-file FILE", "The new wallet's passphrase.")
    ] = None,
    custodian: options.Custodian = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Make the account the patient's own: a fresh wallet in place of every key, nobody else speaks, new epochs.

    What others kept until now they may still have. If the old wallet knows which compartment is of which class, the new
    one knows it from now on, and the old one no longer does. Else only the wallet that opened the compartments knows.
    """
    if out.exists():
        raise Refused("wallet.exists", f"{out} exists")
    chosen = target(node)
    targets = custodian_targets(custodian)
    old = open_wallet(wallet_file, passphrase_file)
    secret = passphrase(new_passphrase_file, f"the new wallet {out}", confirm=True)
    fresh = Wallet.create(old.label, "patient")

    async def run() -> dict[str, Any]:
        async with (
            chosen.connect() as (rpc, genesis),
            custodians(rpc, targets) as known,
        ):
            session = Session(rpc, genesis, old, sender=speaks_for)
            with unless_refused(report, {"file": str(out)}) as written:

                def save(made: Wallet) -> None:
                    wallets.save(made, out, secret)
                    written.append(out)

                done = await representation.take_over(session, fresh, save)
            value = {"patient": session.identity.hex(), "file": str(out), **committed(done.committed)}
            report.stands(value)
            to = {one.institution: one.rpc for one in known}
            await records.deliver_begun(done.session, done.wallet, done.committed, to)
        return value

    value = asyncio.run(run())
    words = f"{value['patient']} is its own: use {out} with --as {value['patient']}"
    return Answer(value, words)
