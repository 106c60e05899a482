"""`consilium keys online`: request, submit and list the expiring keys of an institution with an offline key."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import duration, hexadecimal, passphrase, when
from consilium.appkit.cli.naming import Whole
from consilium.appkit.cli.nodes import Node, folder_of
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Signer, anybody, committed, signed
from consilium.cli.context.nodes import config_of, wallet_passphrase
from consilium.cli.identity.key_files import KeyFile, read_key_file
from consilium.client import wallet as wallets
from consilium.client.operations.identity import offline_keys
from consilium.client.session import Session
from consilium.client.user_files import require_free
from consilium.client.wallet import Wallet
from consilium.config.layout import wallet_path
from consilium.contracts.kernel.key_uses import RECORDING, USES
from consilium.contracts.people.identity import INSTITUTION
from consilium.contracts.people.online_keys import KeySet
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import rotation

app = group()

StatementFile = Annotated[Path, argument("FILE", "The file from `keys offline sign`.")]
RequestFile = Annotated[Path, variant(options.OutFile, "The request to write.", parser=None)]
Lifetime = Annotated[str, option("--lifetime DURATION", "How long the new keys are valid, at most 400d.")]


@dataclass(frozen=True, slots=True)
class WalletFile:
    """The file that holds online keys: the wallet of a node or gateway, or a separate wallet."""

    path: Path
    secret: str

    @classmethod
    def of(cls, node: Node, path: Path | None, passphrase_file: Path | None) -> WalletFile:
        """Return the wallet at `path`, or else the one in the node's folder."""
        if path is not None:
            return cls(path, passphrase(passphrase_file, str(path)))
        config = config_of(node)
        return cls(wallet_path(config), wallet_passphrase(config))

    async def save(self, before: Wallet, after: Wallet) -> None:
        """Merge a change into the file, unless the wallets are equal."""
        if before.encoded() != after.encoded():
            await asyncio.to_thread(wallets.save_change, before, after, self.path, self.secret)

    async def refresh(self, session: Session) -> None:
        """Record in the file which of its keys the ledger accepts. Running processes then reload it."""
        wallet = await asyncio.to_thread(wallets.load, self.path, self.secret)
        if wallet.online_keys or wallet.generations.pending:
            await self.save(wallet, await offline_keys.refreshed(session, wallet))


@app.command(
    "request",
    epilog=example(
        "consilium keys online request --node demo/node-0 --out request.json",
        "consilium keys online request --node demo/node-0 --add voting --new-wallet voting.wallet --out request.json",
    ),
)
@signed(by=anybody)
async def request(
    session: Session,
    report: Report,
    out: RequestFile,
    add: Annotated[
        list[str] | None,
        option(
            "--add USES",
            "Add a key for these uses, separated by commas: custody, enrolment, managed, recording, voting or "
            "application:NAME. Repeat it for more keys.",
            show_default="one key for each of the first five",
        ),
    ] = None,
    lifetime: Lifetime = "1y",
    new_wallet: Annotated[
        Path | None,
        option("--new-wallet FILE", "Put the new keys in a separate wallet, which you keep off the node."),
    ] = None,
    new_passphrase_file: Annotated[
        Path | None, option("--new-passphrase-file FILE", "A file with the new wallet's passphrase.")
    ] = None,
    replace_encryption: Annotated[
        bool, option("--encryption", "Replace the encryption and database keys, as `keys replace` would.")
    ] = False,
    wallet_file: options.Signer = None,
    passphrase_file: options.PassphraseFile = None,
    *,
    chosen: Node,
) -> Answer:
    """Generate online keys in the wallet, and write the request that the offline key must sign.

    Submit each request before you write the next one, because the ledger applies them in order.
    """
    require_free(out)
    await _require_institution(session)
    if replace_encryption and (new_wallet or wallet_file):
        raise typer.BadParameter("--encryption needs the wallet in the node's folder")
    key_uses = [uses.split(",") for uses in add or (() if replace_encryption else USES)]
    if new_wallet is None and any(RECORDING in uses for uses in key_uses):
        _warn_of_reminders(report, chosen, wallet_file)
    wallet = _snapshot_of(session)
    if new_wallet is not None:
        wallet = Wallet.create("online keys", INSTITUTION).speaking_for(session.identity)
    changed_wallet, key_request = await offline_keys.prepare(
        session,
        rotation.with_pending_encryption_keys(wallet) if replace_encryption else wallet,
        add=key_uses,
        not_after_ms=await session.tip_ms() + duration(lifetime),
        publish_pending_encryption_keys=replace_encryption,
    )
    if new_wallet is None:
        await WalletFile.of(chosen, wallet_file, passphrase_file).save(wallet, changed_wallet)
    else:
        secret = passphrase(new_passphrase_file, f"the new wallet {new_wallet}", confirm=True)
        await asyncio.to_thread(wallets.save, changed_wallet, new_wallet, secret)
    return _write_request(key_request, out)


@app.command(
    "revoke", epilog=example("consilium keys online revoke 3a… --node demo/node-0 --out request.json")
)
@signed(by=anybody)
async def revoke(
    session: Session,
    report: Report,
    keys: Annotated[list[str], argument("KEY...", "Keys from `consilium keys online list`.")],
    out: RequestFile,
    lifetime: Lifetime = "1y",
    without_successor: Annotated[bool, option("--no-successor", "Generate no new keys.")] = False,
    wallet_file: options.Signer = None,
    passphrase_file: options.PassphraseFile = None,
    *,
    chosen: Node,
) -> Answer:
    """Write the request that revokes stolen or expiring keys. Each key in this wallet gets a successor with its uses.

    The keys stay valid until you have signed and submitted the request.
    """
    require_free(out)
    await _require_key_set(session)
    wallet, revoked_keys = _snapshot_of(session), [hexadecimal(key, KEY_BYTES, "a key") for key in keys]
    changed_wallet, key_request = await offline_keys.prepare(
        session,
        wallet,
        add=[key.uses for key in wallet.online_keys if key.public in revoked_keys and not without_successor],
        not_after_ms=await session.tip_ms() + duration(lifetime),
        revoke=revoked_keys,
    )
    await WalletFile.of(chosen, wallet_file, passphrase_file).save(wallet, changed_wallet)
    if any(RECORDING in key.uses for key in key_request.change.add):
        _warn_of_reminders(report, chosen, wallet_file)
    return _write_request(key_request, out)


def _warn_of_reminders(report: Report, node: Node, wallet_file: Path | None) -> None:
    """Say what a gateway loses if it gets a key for recording that its node does not hold."""
    if wallet_file is None and config_of(node).gateway.node:
        report.note(
            "warning: with its own key for recording, this gateway cannot send reminders; run another gateway that has "
            "the node's keys, or request the key in the node's folder and create this folder again"
        )


def _snapshot_of(session: Session) -> Wallet:
    """Return the session's wallet as it is now, so that a reload cannot alter the basis of a change."""
    return session.wallet.snapshot() if isinstance(session.wallet, wallets.HeldWallet) else session.wallet


def _submitter(
    node: Node, wallet_file: options.Signer = None, passphrase_file: options.PassphraseFile = None
) -> Signer:
    """Sign as `anybody`, except that the node's wallet signs for a separate wallet, whose keys may not be valid yet."""
    signer = anybody(node, wallet_file, None, passphrase_file)
    is_separate = wallet_file is not None and bool(signer.wallet.online_keys)
    return Signer(node.institution()) if is_separate and folder_of(node) is not None else signer


@app.command("submit", epilog=example("consilium keys online submit signed.json --node demo/node-0"))
@signed(by=_submitter)
async def submit(
    session: Session,
    report: Report,
    file: StatementFile,
    wallet_file: options.Signer = None,
    passphrase_file: options.PassphraseFile = None,
    *,
    chosen: Node,
) -> Answer:
    """Apply a signed request, and switch the wallet to its new keys. Running processes need no restart.

    If all your keys have expired, another member can run this. It is safe to repeat, and a repetition updates the
    wallet.
    """
    statement = read_key_file(file).statement(session.chain_id)
    await _require_key_set(session, statement.institution)
    json_output: dict[str, Any] = {"institution": statement.institution.hex(), "sequence": statement.sequence}
    if not await offline_keys.is_applied(session, statement):
        await use_valid_keys(session)
        json_output |= committed(await offline_keys.submit(session, statement))
    report.stands(json_output)
    await WalletFile.of(chosen, wallet_file, passphrase_file).refresh(session)
    return Answer(json_output, f"change number {statement.sequence} is applied: make a new backup")


@app.command("list", epilog=example("consilium keys online list --node demo/node-0"))
@signed(by=anybody)
async def list_keys(session: Session) -> Answer:
    """List the institution's online keys with their uses and expiry, and show which of them this wallet holds."""
    key_set, now_ms = await _require_key_set(session), await session.tip_ms()
    held_keys = {key.public for key in session.wallet.online_keys}
    keys = [
        {
            "key": key.key.hex(),
            "uses": key.uses,
            "not_after_ms": key.not_after,
            "expired": key.not_after <= now_ms,
            "in_wallet": key.key in held_keys,
        }
        for key in key_set.online
    ]
    rows: Sequence[Sequence[object]] = [
        (
            Whole(key.key.hex()),
            ", ".join(key.uses),
            when(key.not_after) if now_ms < key.not_after else "expired",
            "yes" if key.key in held_keys else "no",
        )
        for key in key_set.online
    ]
    return Answer(
        {"offline_key": key_set.offline_key.hex(), "sequence": key_set.sequence, "keys": keys},
        table(f"offline key {key_set.offline_key.hex()}", ("key", "uses", "expires", "in this wallet"), rows),
    )


async def use_valid_keys(session: Session) -> None:
    """Make the session sign with keys that the ledger accepts, because a quorum recovery may have lost newer ones.

    The wallet's file changes only after a statement is applied, so a node that is behind cannot deactivate its keys.
    """
    if session.wallet.online_keys:
        session.wallet = await offline_keys.refreshed(session, session.wallet)


async def _require_institution(session: Session) -> None:
    is_own_wallet = session.identity == session.wallet.identity
    if not is_own_wallet or (await session.identity_of(session.identity)).kind != INSTITUTION:
        raise Refused("identity.not_an_institution", session.wallet.identity.hex())


async def _require_key_set(session: Session, institution: bytes | None = None) -> KeySet:
    key_set = await offline_keys.key_set(session, institution)
    if key_set is None:
        raise Refused("offline_key.not_registered", (institution or session.identity).hex())
    return key_set


def _write_request(key_request: offline_keys.KeyRequest, out: Path) -> Answer:
    key_file = KeyFile.of_request(key_request)
    key_file.write(out)
    json_output = {
        "file": str(out),
        "sequence": key_file.sequence,
        "add": [{"key": key.key, "uses": key.uses, "not_after_ms": key.not_after} for key in key_file.add],
        "revoke": list(key_file.revoke),
    }
    return Answer(
        json_output, Whole(f"{key_file.describe()}\nSign {out} with `consilium keys offline sign`.")
    )
