"""Create the next key of an erased category, or ask the patient to do so."""

from __future__ import annotations

from consilium.appkit.cli.output import Report
from consilium.appkit.cli.signing import Signer
from consilium.client.operations.records import epochs
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused


async def ask_for_keys(session: Session, patient: bytes, report: Report) -> None:
    """Print a note for each of a patient's compartments that is erased and has no new key."""
    for compartment_id, lacks_key in (await epochs.erased_keys(session, patient)).items():
        if lacks_key:
            report.note(
                f"Compartment {compartment_id.hex()} is erased, and its new records wait until it has a new key. "
                "The patient creates one in the portal, or with "
                f"`consilium keys renew {compartment_id.hex()} --wallet FILE`."
            )


async def renew_after_erasure(session: Session, signer: Signer, patient: bytes, report: Report) -> None:
    """Replace the keys that an erasure has destroyed if the patient has signed it, and otherwise say who can.

    The erasure is already committed, so a failure is reported as a note and never raised.
    """
    saved_wallet, save_change = signer.wallet, signer.save_change
    try:
        if patient == session.identity and save_change is not None:

            def save(new_wallet: Wallet) -> None:
                nonlocal saved_wallet
                save_change(saved_wallet, new_wallet)
                saved_wallet = new_wallet

            await epochs.renew_erased(session, signer.wallet, save)
        if saved_wallet is not signer.wallet:
            report.note(
                "The wallet has a new key for later records of this category. Back the wallet up again."
            )
        await ask_for_keys(session, patient, report)
    except Refused as refusal:
        report.note(
            f"The category's next key is not ready ({refusal.code}). Run `consilium keys renew` with the "
            "compartment's id, so that its new records can be written."
        )
