"""Options that several commands of `consilium consent` have."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.parameters import option
from consilium.appkit.cli.signing import Made
from consilium.client.wallet import Wallet

CheckOption = Annotated[bool, option("--check", "Say what it would mean, and sign nothing.")]


def _knowing(
    class_wallet: Annotated[
        Path | None,
        option(
            "--class-wallet FILE",
            "The wallet that knows the compartments' classes: that of the last take-over, "
            "else the one that opened them.",
            show_default="--wallet",
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Wallet | None:
    return None if class_wallet is None else open_wallet(class_wallet, passphrase_file)


Knowing = Annotated[Wallet | None, Made(_knowing)]
"""Of a parameter: the wallet that knows the classes of the patient's compartments."""
