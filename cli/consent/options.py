"""Options that several commands of `consilium consent` have."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.signing import Made
from consilium.client.wallet import Wallet

CheckOption = Annotated[bool, typer.Option("--check", help="Say what it would mean, and sign nothing.")]


def _knowing(
    class_wallet: Annotated[
        Path | None,
        typer.Option(
            "--class-wallet",
            metavar="FILE",
            show_default="--wallet",
            help=(
                "The wallet that knows the compartments' classes: that of the last take-over, "
                "else the one that opened them."
            ),
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Wallet | None:
    return None if class_wallet is None else open_wallet(class_wallet, passphrase_file)


Knowing = Annotated[Wallet | None, Made(_knowing)]
"""Of a parameter: the wallet that knows the classes of the patient's compartments."""
