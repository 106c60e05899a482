"""`consilium keys offline`: create an institution's offline key, sign with it, register it and replace it."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import duration, exact, passphrase
from consilium.appkit.cli.naming import Whole
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import anybody, committed, institution, signed
from consilium.cli.identity.key_files import KeyFile, read_key_file
from consilium.cli.identity.online_keys import StatementFile, WalletFile, use_valid_keys
from consilium.client import wallet as wallets
from consilium.client.operations.identity import offline_keys
from consilium.client.session import Session
from consilium.client.user_files import require_free
from consilium.config.pkcs11_token import TokenSigningKey
from consilium.contracts.network.offline_key import GRACE_MS_MAX
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, read_secret
from consilium.runtime.hardening import PIN_VARIABLE

ROLE: Final = "offline key"
"""The role of a wallet file that holds an offline key."""
TOKEN_KEY_LABEL: Final = "consilium-offline"

app = group()

KeyPath = Annotated[
    Path | None, option("--key-file FILE", "The offline key's file, if it is not in a token.")
]
Module = Annotated[str, option("--pkcs11-module FILE", "The PKCS#11 library of a token.")]
Token = Annotated[str, option("--pkcs11-token LABEL", "The token's label.")]
TokenKey = Annotated[str, option("--pkcs11-key LABEL", "The label of the offline key in the token.")]
PinFile = Annotated[
    Path | None,
    option("--pkcs11-pin-file FILE", f"A file (mode 0600) with the user PIN. Without it, {PIN_VARIABLE}."),
]
ExpectedKey = Annotated[
    bytes,
    option(
        "--offline-key KEY",
        "The public key that `keys offline create` printed. The command refuses a file from another key.",
        parser=exact(KEY_BYTES, "an offline key"),
    ),
]


@dataclass(frozen=True, slots=True)
class _KeyLocation:
    """Where an offline key is stored: in an encrypted file or in a token."""

    path: Path | None
    passphrase_file: Path | None
    module: str
    token: str
    label: str
    pin_file: Path | None

    def __post_init__(self) -> None:
        if (self.path is None) != bool(self.module) or bool(self.module) != bool(self.token):
            raise typer.BadParameter("give --key-file, or --pkcs11-module with --pkcs11-token")

    def create(self) -> offline_keys.OfflineKey:
        if self.path is None:
            return TokenSigningKey(self.module, self.token, self.label, self._pin(), create=True)
        if exists(self.path):
            raise Refused("wallet.exists", f"{self.path} exists")
        wallet = wallets.Wallet.create(ROLE, ROLE)
        secret = passphrase(self.passphrase_file, f"the offline key {self.path}", confirm=True)
        wallets.save(wallet, self.path, secret)
        return wallet.signing

    def open(self) -> offline_keys.OfflineKey:
        if self.path is None:
            return TokenSigningKey(self.module, self.token, self.label, self._pin())
        wallet = wallets.load(self.path, passphrase(self.passphrase_file, f"the offline key {self.path}"))
        if wallet.role != ROLE:
            raise Refused("cli.bad_value", f"{self.path} is a wallet, not an offline key")
        return wallet.signing

    def _pin(self) -> str:
        if self.pin_file is not None:
            return read_secret(self.pin_file)
        return os.environ.get(PIN_VARIABLE) or passphrase(None, f"token {self.token}", variable=PIN_VARIABLE)


@app.command("create", epilog=example("consilium keys offline create --key-file offline.key"))
@reported
def create(
    key_file: KeyPath = None,
    module: Module = "",
    token: Token = "",
    label: TokenKey = TOKEN_KEY_LABEL,
    pin_file: PinFile = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Create an offline key in an encrypted file or in a PKCS#11 token. It never overwrites a key.

    Run it on a machine without a network, and write down the public key that it prints.
    """
    key = _KeyLocation(key_file, passphrase_file, module, token, label, pin_file).create()
    return Answer({"offline_key": key.public.hex()}, Whole(f"the offline key is {key.public.hex()}"))


@app.command(
    "sign",
    epilog=example("consilium keys offline sign request.json --key-file offline.key --out signed.json"),
)
@reported
def sign(
    file: Annotated[Path, argument("FILE", "The request.")],
    out: Annotated[Path, variant(options.OutFile, "The signed file to write.", parser=None)],
    key_file: KeyPath = None,
    module: Module = "",
    token: Token = "",
    label: TokenKey = TOKEN_KEY_LABEL,
    pin_file: PinFile = None,
    passphrase_file: options.PassphraseFile = None,
    is_confirmed: Annotated[bool, variant(options.Yes, "Sign without asking for confirmation.")] = False,
    is_new: Annotated[
        bool, option("--create", "Create the offline key first, as `keys offline create` does.")
    ] = False,
) -> Answer:
    """Show a request in plain words, and sign it with the offline key. This needs no network."""
    location = _KeyLocation(key_file, passphrase_file, module, token, label, pin_file)
    require_free(out)
    request = read_key_file(file)
    typer.echo(request.describe(), err=True)
    if not is_confirmed and not (sys.stdin.isatty() and typer.confirm("Sign this request?", err=True)):
        raise Refused("cli.bad_value", "nothing was signed: confirm the request, or pass --yes")
    key, unsigned = location.create() if is_new else location.open(), request.request()
    if request.kind == "change":
        signature = offline_keys.sign(unsigned, key).signature
    else:
        signature = offline_keys.replacement(unsigned.chain_id, unsigned.institution, key).proof
    msgspec.structs.replace(request, offline_key=key.public.hex(), proof=signature.hex()).write(out)
    json_output = {"file": str(out), "offline_key": key.public.hex(), "description": request.describe()}
    return Answer(json_output, Whole(f"{out} is signed by the offline key {key.public.hex()}"))


@app.command(
    "adopt", epilog=example("consilium keys offline adopt signed.json --node demo/node-0 --offline-key 3a…")
)
@signed(by=institution)
async def adopt(
    session: Session,
    file: StatementFile,
    expected_key: ExpectedKey,
    grace: Annotated[
        str, option("--grace DURATION", "How long the earlier signing keys stay valid, at most 7d.")
    ] = "1h",
    *,
    chosen: Node,
) -> Answer:
    """Register the offline key that signed the institution's first request. From then on, only it changes the keys.

    The node and its gateway switch to the new online keys without a restart. It is safe to repeat.
    """
    if (grace_ms := duration(grace)) > GRACE_MS_MAX:
        raise Refused("cli.bad_value", f"--grace {grace}: the limit is 7d")
    key_file = _read_signed_by(file, expected_key)
    statement, wallet_file = key_file.statement(session.chain_id), WalletFile.of(chosen, None, None)
    json_output = {"offline_key": expected_key.hex()}
    if not await offline_keys.is_applied(session, statement):
        await use_valid_keys(session)
        json_output |= committed(
            await offline_keys.adopt(session, expected_key, statement, grace_ms=grace_ms)
        )
    await wallet_file.refresh(session)
    return Answer(json_output, f"the offline key {expected_key.hex()} is registered: make a new backup")


@app.command(
    "request-replacement",
    epilog=example("consilium keys offline request-replacement --node demo/node-0 --out request.json"),
)
@signed(by=anybody)
async def request_replacement(
    session: Session, out: Annotated[Path, variant(options.OutFile, "The request to write.", parser=None)]
) -> Answer:
    """Write the request that replaces a lost or stolen offline key. Sign it with a new offline key."""
    if await offline_keys.key_set(session) is None:
        raise Refused("offline_key.not_registered", session.identity.hex())
    KeyFile("replacement", session.chain_id.hex(), session.identity.hex()).write(out)
    return Answer({"file": str(out)}, f"sign {out} with the new offline key: `consilium keys offline sign`")


@app.command(
    "propose-replacement",
    epilog=example(
        "consilium keys offline propose-replacement signed.json --node demo/node-1 --offline-key 3a…"
    ),
)
@signed(by=anybody)
async def propose_replacement(session: Session, file: StatementFile, expected_key: ExpectedKey) -> Answer:
    """Propose a member's new offline key. Anyone can write such a request, so confirm the key by telephone first."""
    change = _read_signed_by(file, expected_key).replacement(session.chain_id)
    proposal_id, tally = await offline_keys.propose_replacement(session, change)
    return Answer(
        {"proposal": proposal_id.hex(), "offline_key": expected_key.hex(), "outcome": tally.outcome},
        f"proposal {proposal_id.hex()} is {tally.outcome}: the members vote with `consilium governance vote`",
    )


def _read_signed_by(path: Path, expected_key: bytes) -> KeyFile:
    key_file = read_key_file(path)
    if key_file.offline_key is not None and key_file.signer != expected_key:
        raise Refused("cli.bad_value", f"{path} was signed by another key, {key_file.offline_key}")
    return key_file
