"""Options that several `consilium consent` commands share."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made
from consilium.client.wallet import Wallet

CheckOption = Annotated[bool, option("--check", "Dry run: describe the consent without signing it.")]


def _open_class_wallet(
    class_wallet: Annotated[
        Path | None,
        option(
            "--class-wallet FILE",
            "The wallet that knows each compartment's sensitivity category: the one from the last account "
            "claim, or else the one that created the compartments.",
            show_default="--wallet",
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Wallet | None:
    return None if class_wallet is None else open_wallet(class_wallet, passphrase_file)


CategoryWallet = Annotated[Wallet | None, Made(_open_class_wallet)]
"""A parameter annotation for the wallet that knows the sensitivity categories of the patient's compartments."""
