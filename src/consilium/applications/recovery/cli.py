"""The `consilium recovery` commands, with which guardians give a new key to a patient who has lost all keys."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import msgspec
from msgspec.structs import astuple

from consilium.appkit import (
    Answer,
    Made,
    Whole,
    anybody,
    argument,
    committed,
    exact,
    example,
    group,
    open_wallet,
    options,
    person,
    require_known,
    signed,
    table,
    unsigned,
    variant,
    when,
)
from consilium.applications.recovery import client
from consilium.applications.recovery.contract import ProposeRecovery
from consilium.client import Hex16, Hex32, Hex64, Session, Wallet, read_json, write_json
from consilium.ledger.api import KEY_BYTES

app = group()


class Offer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The file that the patient gives to a guardian: the new public keys and a proof of possession."""

    patient: Hex16
    key: Hex32
    encryption_key: Hex32
    proof: Hex64


def _read_offer(
    offer_file: Annotated[Path, argument("OFFER", "The patient's file from `consilium recovery offer`.")],
) -> ProposeRecovery:
    return ProposeRecovery(*map(bytes, astuple(read_json(offer_file, Offer))))


def _open_new_wallet(wallet_file: options.Wallet, passphrase_file: options.PassphraseFile = None) -> Wallet:
    return open_wallet(wallet_file, passphrase_file)


KeyArgument = Annotated[bytes, argument("KEY", "The proposed key.", parser=exact(KEY_BYTES, "a key"))]


@app.command(
    "offer",
    epilog=example(
        "consilium recovery offer --node demo/node-0 --patient 5b0c… --wallet fresh.wallet --out ada.offer"
    ),
)
@unsigned
async def offer(
    session: Session,
    patient: options.Patient,
    fresh: Annotated[Wallet, Made(_open_new_wallet)],
    out: Annotated[Path, variant(options.OutFile, parser=None)],
) -> Answer:
    """Write the signed public keys of the patient's new wallet to a file for a guardian to propose."""
    proposal = await client.offer(session, patient, fresh)
    offer_json = {name: getattr(proposal, name).hex() for name in Offer.__struct_fields__}
    write_json(out, offer_json)
    return Answer({"file": str(out), **offer_json}, f"{out}: give it to a guardian")


@app.command(
    "propose", epilog=example("consilium recovery propose ada.offer --node demo/node-0 --wallet bob.wallet")
)
@signed(by=anybody)
async def propose(session: Session, offered: Annotated[ProposeRecovery, Made(_read_offer)]) -> Answer:
    """Propose the patient's new key, as a guardian or an institution. Check first who sent the file."""
    transaction = await client.propose(session, offered)
    return Answer(
        {"patient": offered.patient.hex(), "key": offered.key.hex(), **committed(transaction)},
        f"key {offered.key.hex()} is proposed: other guardians and institutions can now approve it",
    )


@app.command(
    "approve",
    epilog=example("consilium recovery approve 3a… --node demo/node-0 --patient 5b0c… --wallet eve.wallet"),
)
@signed(by=anybody)
async def approve(session: Session, key: KeyArgument, patient: options.Patient) -> Answer:
    """Approve a proposed key, as another guardian or institution. The waiting period starts when enough have.

    An institution must first check the patient's identity, and that the key is on the patient's own device.
    """
    transaction = await client.approve(session, patient, key)
    return Answer(
        {"patient": patient.hex(), "key": key.hex(), **committed(transaction)}, f"key {key.hex()} is approved"
    )


@app.command(
    "complete",
    epilog=example("consilium recovery complete 3a… --node demo/node-0 --patient 5b0c… --wallet bob.wallet"),
)
@signed(by=anybody)
async def complete(session: Session, key: KeyArgument, patient: options.Patient) -> Answer:
    """Complete a recovery after the waiting period, as a guardian. The new key replaces all of the old keys.

    From protocol version 7, the patient must then confirm what the old keys granted: see `consilium keys suspended`.
    """
    transaction = await client.complete(session, patient, key)
    return Answer(
        {"patient": patient.hex(), "key": key.hex(), **committed(transaction)},
        f"key {key.hex()} now belongs to the patient",
    )


@app.command("veto", epilog=example("consilium recovery veto 3a… --node demo/node-0 --wallet ada.wallet"))
@signed(by=person)
async def veto(session: Session, key: KeyArgument) -> Answer:
    """Veto a recovery of your account, with any of your keys that is still valid."""
    transaction = await client.veto(session, key)
    return Answer({"key": key.hex(), **committed(transaction)}, f"key {key.hex()} will not become yours")


@app.command(
    "cancel",
    epilog=example("consilium recovery cancel 3a… --node demo/node-0 --patient 5b0c… --wallet bob.wallet"),
)
@signed(by=anybody)
async def cancel(session: Session, key: KeyArgument, patient: options.Patient) -> Answer:
    """Withdraw a recovery that you proposed."""
    transaction = await client.cancel(session, patient, key)
    return Answer(
        {"patient": patient.hex(), "key": key.hex(), **committed(transaction)},
        f"key {key.hex()} is withdrawn",
    )


@app.command("backup", epilog=example("consilium recovery backup --node demo/node-0 --wallet ada.wallet"))
@signed(by=person)
async def backup(session: Session) -> Answer:
    """Back up the categories of your records at their custodians, so that a recovery can restore them."""
    custodians = [custodian.hex() for custodian in await client.back_up(session)]
    return Answer({"custodians": custodians}, f"{len(custodians)} custodians store the backup")


def _open_former_wallet(
    former_file: Annotated[
        Path | None, argument("[FORMER]", "A wallet that knows the categories. The default is the backup.")
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Wallet | None:
    return None if former_file is None else open_wallet(former_file, passphrase_file)


@app.command(
    "recommit",
    epilog=example("consilium recovery recommit --node demo/node-0 --wallet fresh.wallet --as 5b0c…"),
)
@signed(by=person)
async def recommit(session: Session, former: Annotated[Wallet | None, Made(_open_former_wallet)]) -> Answer:
    """Restore the categories of your records to your new wallet, from the backup or from a former wallet."""
    transaction = await client.recommit(session, former)
    return Answer(committed(transaction), "your wallet now knows the categories of your records")


@app.command("list", epilog=example("consilium recovery list --node demo/node-0 --patient 5b0c…"))
@unsigned
async def list_(session: Session, patient: options.Patient) -> Answer:
    """List a patient's open recoveries with their keys, proposers, approvals and completion times."""
    await require_known(session.rpc, patient)
    proposals = await client.proposals(session, patient)
    proposals_json = [
        {
            "key": proposal.key.hex(),
            "proposer": proposal.proposer.hex(),
            "approved_by": [guardian.hex() for guardian in proposal.approved_by],
            "proposed_ms": proposal.proposed_ms,
            "ready_ms": proposal.ready_ms,
        }
        for proposal in proposals
    ]
    rows = [
        (
            Whole(proposal.key.hex()),  # guardians compare it with what the patient reads out
            proposal.proposer.hex(),
            len(proposal.approved_by),
            "needs more approvals" if proposal.ready_ms is None else when(proposal.ready_ms),
        )
        for proposal in proposals
    ]
    return Answer(
        proposals_json, table(f"{len(proposals)} recoveries", ("key", "proposer", "approvals", "ready"), rows)
    )
