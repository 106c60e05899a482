"""What commands that change a consent do for a linked account: denials of one count for the other."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.output import Report
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made
from consilium.client.linking.accounts import as_patient
from consilium.client.linking.document import Linked
from consilium.client.operations.charts import linking
from consilium.client.operations.consent import linked_denials
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

LinkedWallet = Annotated[
    Path | None, option("--linked-wallet FILE", "The wallet of the linked account, where it is here.")
]


def _opened(
    linked_wallet: LinkedWallet = None, passphrase_file: options.PassphraseFile = None
) -> Wallet | None:
    return None if linked_wallet is None else open_wallet(linked_wallet, passphrase_file)


LinkedAccount = Annotated[Wallet | None, Made(_opened)]
"""Of a parameter: the linked account's wallet."""


async def in_step(session: Session, wallet: Wallet, linked: Linked, other: Wallet | None) -> list[str]:
    """Keep up the denials of an account, and of the linked one if its wallet is here. Returns the new consents."""
    there = other if other is not None and other.identity == linked.account else None
    mine = as_patient(session, wallet)
    done = [await linked_denials.keep_up(mine, linked.account, there, linked=linked)]
    if there is not None:
        done.append(await linked_denials.keep_up(as_patient(session, there), wallet.identity, wallet))
    return [one.hex() for kept in done for one in kept.granted]


async def kept_in_step(session: Session, other: Wallet | None, report: Report) -> list[dict[str, Any]]:
    """After a consent changed: have it count for the linked accounts, or say what is left to do.

    The consent stands whatever comes of this, so nothing here is refused.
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
                    f"the account is linked with {one.account.hex()}: for this to count there, give "
                    "--linked-wallet, or run there: consilium patients links --update"
                )
    except Refused as refusal:
        report.note(
            f"linked accounts are not in step, run consilium patients links --update: {refusal.words}"
        )
    return told
