"""Copy consent denials between a patient's linked accounts, so that a denial in one applies to both."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.output import Report
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made
from consilium.client.linking.accounts import as_patient
from consilium.client.linking.document import LinkedAccount as Linked
from consilium.client.operations.charts import linking
from consilium.client.operations.consent import linked_denials
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

LinkedWallet = Annotated[
    Path | None, option("--linked-wallet FILE", "The linked account's wallet, if you have it.")
]


def _opened(
    linked_wallet: LinkedWallet = None, passphrase_file: options.PassphraseFile = None
) -> Wallet | None:
    return None if linked_wallet is None else open_wallet(linked_wallet, passphrase_file)


LinkedAccount = Annotated[Wallet | None, Made(_opened)]
"""A parameter annotation that adds `--linked-wallet` and opens that wallet."""


async def in_step(session: Session, wallet: Wallet, linked: Linked, other: Wallet | None) -> list[str]:
    """Synchronise the denials of an account, and of the linked account if its wallet is given.

    Return the new consent ids.
    """
    there = other if other is not None and other.identity == linked.account else None
    mine = as_patient(session, wallet)
    done = [await linked_denials.keep_up(mine, linked.account, there, linked=linked)]
    if there is not None:
        done.append(await linked_denials.keep_up(as_patient(session, there), wallet.identity, wallet))
    return [one.hex() for kept in done for one in kept.granted]


async def sync_linked_accounts(
    session: Session, other: Wallet | None, report: Report
) -> list[dict[str, Any]]:
    """Apply a consent change to the linked accounts, or tell the user what remains to be done.

    The consent is already committed, so a failure here is reported as a note and never raised.
    """
    told = []
    try:
        for one in await linking.links_of(session, session.wallet):
            is_here = other is not None and other.identity == one.account
            told.append({"account": one.account.hex(), "in_step": False})
            if is_here:
                await in_step(session, session.wallet, one, other)
                told[-1]["in_step"] = True
            else:
                report.note(
                    f"this account is linked to {one.account.hex()}: to apply the change there too, use "
                    "--linked-wallet, or run this for that account: consilium patients links --update"
                )
    except Refused as refusal:
        report.note(
            f"the linked accounts are out of sync; run consilium patients links --update: {refusal.words}"
        )
    return told
