"""`consilium keys protect`: choose where the passphrase of an institution's wallet comes from."""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config, wallet_passphrase
from consilium.client import wallet as wallets
from consilium.config import wallet_passphrase as sources
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE, PASSPHRASE_FILE, wallet_path
from consilium.config.loader import Config
from consilium.config.pkcs11_token import token_passphrase
from consilium.config.sections.services import CustodianSection
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.hardening import PIN_VARIABLE

PASSPHRASE_BYTES: Final = 32
SOURCE_KEYS: Final = (
    "passphrase_file",
    "passphrase_command",
    "pkcs11_module",
    "pkcs11_token",
    "pkcs11_key",
    "pkcs11_pin_file",
)


def add_to(app: typer.Typer) -> None:
    """Add the command to `consilium keys`."""
    examples = example(
        "consilium keys protect demo/node-0 --pkcs11-module /usr/lib/softhsm/libsofthsm2.so --pkcs11-token st-anna",
        "consilium keys protect demo/node-0 -- pass show consilium/wallet",
    )
    app.command("protect", epilog=examples)(protect)


@reported
def protect(
    folder: Annotated[Path, argument("DIR", "The folder of a node or gateway.")],
    command: Annotated[
        list[str] | None, argument("[COMMAND]...", "After `--`, a program that prints the new passphrase.")
    ] = None,
    module: Annotated[str, option("--pkcs11-module FILE", "The PKCS#11 library of a token.")] = "",
    token: Annotated[str, option("--pkcs11-token LABEL", "The token's label.")] = "",
    key: Annotated[
        str, option("--pkcs11-key LABEL", "The label of its key, which is generated if it does not exist.")
    ] = CustodianSection().pkcs11_key,
    pin_file: Annotated[
        Path | None,
        option(
            "--pkcs11-pin-file FILE", f"A file (mode 0600) with the user PIN. Without it, {PIN_VARIABLE}."
        ),
    ] = None,
    in_folder: Annotated[
        bool, option("--in-folder", "Return to a random passphrase in a file of the folder.")
    ] = False,
) -> Answer:
    """Protect the institution's wallet with a key in a PKCS#11 token, or with a passphrase that a program prints.

    The command encrypts the wallet again, changes the configuration, and deletes the folder's passphrase file. A
    running node is not interrupted. If the command is interrupted, run it again.
    """
    if [bool(command), bool(module), in_folder].count(True) != 1 or bool(module) != bool(token):
        raise typer.BadParameter("give --pkcs11-module with --pkcs11-token, or a command, or --in-folder")
    config = node_config(folder)
    new_section = CustodianSection(
        wallet_file=config.custodian.wallet_file,
        passphrase_file=PASSPHRASE_FILE if in_folder else "",
        passphrase_command=command or [],
        passphrase_command_timeout_s=config.custodian.passphrase_command_timeout_s,
        pkcs11_module=str(Path(module).absolute()) if "/" in module else module,
        pkcs11_token=token,
        pkcs11_key=key,
        pkcs11_pin_file=str(pin_file.resolve()) if module and pin_file else "",
    )
    change_source(config, new_section)
    source = "token" if module else "command" if command else "file"
    json_output = {"file": str(wallet_path(config)), "source": source}
    return Answer(
        json_output, f"the passphrase of {wallet_path(config)} now comes from the {source}: make a new backup"
    )


def change_source(config: Config, new_section: CustodianSection) -> None:
    """Encrypt the wallet with the passphrase from another source, and configure that source. It is safe to repeat."""
    old_passphrase = wallet_passphrase(config)
    wallets.change_passphrase(wallet_path(config), old_passphrase, new_passphrase(config, new_section))
    change_config(
        config.folder / CONFIG_FILE, {f"custodian.{name}": getattr(new_section, name) for name in SOURCE_KEYS}
    )
    if config.folder / new_section.passphrase_file != config.folder / PASSPHRASE_FILE:
        (config.folder / PASSPHRASE_FILE).unlink(missing_ok=True)


def new_passphrase(config: Config, new_section: CustodianSection) -> str:
    """Return a source's passphrase, and generate its file or its token's key if that is missing."""
    new_config = msgspec.structs.replace(config, custodian=new_section)
    if new_section.pkcs11_module:
        return token_passphrase(new_config, create=True)
    if new_section.passphrase_file and not files.exists(config.folder / new_section.passphrase_file):
        files.create_secret(config.folder / new_section.passphrase_file, secrets.token_hex(PASSPHRASE_BYTES))
    passphrase = sources.wallet_passphrase(new_config)
    if new_section.passphrase_command and sources.wallet_passphrase(new_config) != passphrase:
        raise Refused(
            "wallet.command_failed",
            f"{new_section.passphrase_command[0]} prints a different passphrase each time, which would lock the wallet",
        )
    return passphrase
