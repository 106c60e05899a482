"""`consilium keys`: create and restore wallets, enrol their owners, and rotate an identity's keys."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

from rich.json import JSON

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import (
    digits,
    identifier,
    identity_id,
    open_wallet,
    open_wallet_to_change,
    passphrase,
    secret_words,
    wall_ms,
)
from consilium.appkit.cli.managed_wallets import (
    find_managed_wallet,
    managing_institution,
    open_managed_wallets,
)
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example, sheet, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, Signer, anybody, committed, institution, signed, unsigned
from consilium.cli.context.custodians import custodian_targets, custodians
from consilium.cli.context.nodes import Target, node_config, target, wallet_passphrase
from consilium.cli.identity import protect, renewal
from consilium.cli.identity.staff import note_name
from consilium.client import wallet as wallets
from consilium.client.operations.identity import identity
from consilium.client.operations.records import epochs, records
from consilium.client.session import RefusedByLedger, Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.did import did_of_encryption_key
from consilium.client.wallet.pseudonyms import Pseudonym, discover, institutions_of, pseudonym
from consilium.client.wallet.recovery_words import Restored, restore as recover, words_of
from consilium.config.layout import wallet_path
from consilium.config.wallet_passphrase import is_external
from consilium.contracts.kernel.classes import NAMES
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.rotation import Replacement, replace_keys
from consilium.runtime.files import SECRET_MODE, write_atomically
from consilium.runtime.hardening import NEW_VARIABLE

app = group()


class Role(StrEnum):
    """What a wallet is used for."""

    patient = "patient"
    practitioner = "practitioner"
    institution = "institution"
    application = "application"


@app.command("create", epilog=example("consilium keys create --out ada.wallet --role patient --label 'Ada'"))
@reported
def create(
    out: Annotated[Path, variant(options.OutFile, "The new wallet's file.", parser=None)],
    role: Annotated[Role, option("--role", "The role of the wallet's owner.")] = Role.patient,
    label: Annotated[
        str, option("--label", "A private label, stored only in the wallet.", show_default="the role")
    ] = "",
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Create a wallet with a new identity's keys, encrypted with a passphrase (Argon2id).

    It never overwrites a file.
    """
    if out.exists():
        raise Refused("wallet.exists", f"{out} exists")
    secret = passphrase(passphrase_file, f"the new wallet {out}", confirm=True)
    try:
        wallet = Wallet.create(label or role.value, role.value)
    except ValueError as error:
        raise Refused("cli.bad_value", str(error)) from None
    wallets.save(wallet, out, secret)
    value = {"file": str(out), **_public(wallet)}
    return Answer(value, sheet(str(out), value.items()))


@app.command("show", epilog=example("consilium keys show ada.wallet"))
@reported
def show(
    file: Annotated[Path, argument("FILE", "The wallet.")], passphrase_file: options.PassphraseFile = None
) -> Answer:
    """Show a wallet's identity, did:key and public keys."""
    wallet = open_wallet(file, passphrase_file)
    value = {"file": str(file), "label": wallet.label, "role": wallet.role, **_public(wallet)}
    value["compartments"] = [
        {"compartment": kept.compartment.hex(), "epoch": kept.epoch} for kept in wallet.compartments
    ]
    rows = [(name, item if isinstance(item, str) else len(item)) for name, item in value.items()]
    return Answer(value, sheet(str(file), rows))


def _newcomer(wallet_file: options.Wallet, passphrase_file: options.PassphraseFile = None) -> Wallet:
    return open_wallet(wallet_file, passphrase_file)


@app.command(
    "enrol",
    epilog=example("consilium keys enrol --node demo/node-1 --wallet dr-lee.wallet --role practitioner"),
)
@signed(by=institution)
async def enrol(
    session: Session,
    newcomer: Annotated[Wallet, Made(_newcomer)],
    role: Annotated[Role, option("--role", "patient, practitioner or application.")],
    name: Annotated[
        str, option("--name NAME", "The practitioner's name as patients see it (see `consilium staff name`).")
    ] = "",
    *,
    chosen: Node,
) -> Answer:
    """Enrol a wallet's owner on the ledger, as the node's institution. It is safe to repeat."""
    if name and role is not Role.practitioner:
        raise Refused("cli.bad_value", "--name applies only to practitioners")
    if role is Role.institution:
        raise Refused(
            "contract.founding_only",
            "institutions cannot be enrolled with this command: they are created in the genesis",
        )
    who = (await records.enrol(session, role.value, newcomer)).hex()  # type: ignore[arg-type]
    if name:
        await asyncio.to_thread(note_name, chosen, newcomer.identity, name)
    return Answer(
        {"identity": who, "did": newcomer.did, "role": role.value},
        f"{role.value} {who} is enrolled",
    )


@app.command(
    "deliver",
    epilog=example("consilium keys deliver --node demo/node-0 --wallet ada.wallet --custodian demo"),
)
@reported
def deliver(
    report: Report,
    node: options.Node,
    wallet_file: options.Wallet,
    custodian: options.Custodian = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Send the key shares of a patient's compartments from the wallet to their custodians. It is safe to repeat.

    If a key was re-shared and too few of its shares are left, the custodians repair it from these within a minute.
    """
    chosen = target(node)
    targets = custodian_targets(custodian)
    patient = open_wallet(wallet_file, passphrase_file)
    whose = speaks_for or patient.identity
    served = asyncio.run(_deliver(report, chosen, targets, patient, whose))
    said = f"{len(served)} custodians have their key shares"
    return Answer(_served(whose, served), said)


async def _deliver(
    report: Report, chosen: Target, targets: Sequence[Target], patient: Wallet, whose: bytes
) -> list[bytes]:
    served: list[bytes] = []
    silent: list[Refused] = []
    async with (
        chosen.connect() as (rpc, genesis),
        custodians(rpc, targets, silent=silent) as known,
    ):
        session = Session(rpc, genesis, patient, sender=whose)
        for institution, custodian in {one.institution: one.rpc for one in known}.items():
            await records.deliver_shares(session, patient, {institution: custodian})
            served.append(institution)
            report.stands(_served(whose, served))
    if silent:
        told = f"{silent[0].detail}; {len(served)} others have their shares"
        raise Refused(silent[0].code, told)
    return served


def _served(patient: bytes, custodians: Sequence[bytes]) -> dict[str, Any]:
    return {"patient": patient.hex(), "custodians": [one.hex() for one in custodians]}


def _asked(
    did: Annotated[
        str | None, option("--did DID", "did:consilium:…, or the did:key of a signing key.")
    ] = None,
    wallet_file: Annotated[
        Path | None, variant(options.Wallet, "Use this wallet's DID instead of --did.")
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> str:
    if did is not None and wallet_file is None:
        return did
    if wallet_file is not None and did is None:
        return open_wallet(wallet_file, passphrase_file).did
    raise Refused("cli.bad_value", "give --did or --wallet")


@app.command("resolve", epilog=example("consilium keys resolve --node demo/node-0 --wallet ada.wallet"))
@unsigned
async def resolve(session: Session, did: Annotated[str, Made(_asked)]) -> Answer:
    """Show an identity's DID document, with its active keys and their uses."""
    value = await session.rpc.resolve(did)
    return Answer(value, JSON.from_data(value))


def _owner(node: Node, wallet_file: options.Wallet, passphrase_file: options.PassphraseFile = None) -> Signer:
    return Signer(open_wallet(wallet_file, passphrase_file))


@app.command("classes", epilog=example("consilium keys classes --node demo/node-0 --wallet ada.wallet"))
@signed(by=_owner)
async def classes(session: Session) -> Answer:
    """Show the sensitivity category of each of a patient's compartments. This needs the patient's wallet."""
    known = await records.class_map_from(session, session.wallet)
    entries = sorted(known.entries, key=lambda one: one.class_code)
    value = [{"class": NAMES[one.class_code], "compartment": one.compartment.hex()} for one in entries]
    rows = [(one["class"], one["compartment"]) for one in value]
    return Answer(value, table("Compartments", ("class", "compartment"), rows))


@app.command("words", epilog=example("consilium keys words ada.wallet"))
@reported
def words(
    file: Annotated[Path, argument("FILE", "The wallet.")], passphrase_file: options.PassphraseFile = None
) -> Answer:
    """Print a wallet's 24 recovery words to write down. Anyone who has them controls the identity."""
    said = words_of(open_wallet(file, passphrase_file))
    return Answer({"words": said}, said)


@app.command(
    "restore",
    epilog=example("consilium keys restore --node demo/node-0 --words-file words.txt --out ada-again.wallet"),
)
@reported
def restore(
    node: options.Node,
    out: Annotated[Path, variant(options.OutFile, "The new wallet's file.", parser=None)],
    words_file: Annotated[
        Path | None,
        option(
            "--words-file FILE",
            "A file (mode 0600) with the recovery words. Without it, the command prompts.",
        ),
    ] = None,
    label: Annotated[str, option("--label", "A private label for the wallet.")] = "",
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Restore a wallet from its recovery words and the chain. It never overwrites a file."""
    if out.exists():
        raise Refused("wallet.exists", f"{out} exists")
    said = secret_words(words_file)
    secret = passphrase(passphrase_file, f"the new wallet {out}", confirm=True)
    found, pseudonyms = asyncio.run(_restore(target(node), said, label))
    wallets.save(found.wallet, out, secret)
    value = {
        "file": str(out),
        **_public(found.wallet),
        "enrolled": found.known,
        "pseudonyms": [
            {"institution": one.institution.hex(), "identity": one.wallet.identity.hex()}
            for one in pseudonyms
        ],
    }
    rows = [(name, item if isinstance(item, str) else str(item)) for name, item in value.items()]
    return Answer(value, sheet(str(out), rows))


async def _restore(chosen: Target, said: str, label: str) -> tuple[Restored, list[Pseudonym]]:
    async with chosen.connect() as (rpc, genesis):
        found = await recover(rpc, said, label)
        institutions = await institutions_of(rpc)
        return found, await discover(rpc, found.wallet, genesis.chain_id, institutions)


@app.command(
    "pseudonym",
    epilog=example("consilium keys pseudonym --node demo/node-1 --wallet ada.wallet --out ada-at-1.wallet"),
)
@reported
def as_pseudonym(
    node: options.Node,
    wallet_file: options.Wallet,
    out: Annotated[Path, variant(options.OutFile, "The file for the pseudonym's wallet.", parser=None)],
    where: Annotated[
        bytes | None,
        option(
            "--institution ID",
            "The institution at which the pseudonym is used.",
            parser=identity_id,
            show_default="the node's",
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Derive a pseudonymous wallet for use at one institution. Only you can link it to your other identities."""
    if out.exists():
        raise Refused("wallet.exists", f"{out} exists")
    chosen = target(node)
    at = where or chosen.institution().identity
    wallet = open_wallet(wallet_file, passphrase_file)
    derived = pseudonym(wallet, asyncio.run(_chain_id(chosen)), at)
    wallets.save(derived, out, passphrase(passphrase_file, f"the new wallet {out}", confirm=True))
    value = {"file": str(out), "institution": at.hex(), **_public(derived)}
    return Answer(value, sheet(str(out), value.items()))


async def _chain_id(chosen: Target) -> bytes:
    async with chosen.connect() as (_, genesis):
        return genesis.chain_id


def _added(
    new_wallet: Annotated[Path, option("--new-wallet FILE", "The wallet whose key to add.")],
    new_passphrase_file: Annotated[
        Path | None, option("--new-passphrase-file FILE", "A file with the new wallet's passphrase.")
    ] = None,
) -> Wallet:
    return open_wallet(new_wallet, new_passphrase_file)


@app.command(
    "add",
    epilog=example("consilium keys add --node demo/node-0 --wallet lee.wallet --new-wallet card.wallet"),
)
@signed(by=anybody)
async def add(session: Session, newcomer: Annotated[Wallet, Made(_added)]) -> Answer:
    """Authorise another wallet's key to sign for your identity. To use it, pass `--wallet NEW --as ID`."""
    done = await identity.add_key(session, newcomer)
    key, who = newcomer.signing.public.hex(), session.identity.hex()
    return Answer({"key": key, "identity": who, **committed(done)}, f"key {key} can now sign for {who}")


@app.command("revoke", epilog=example("consilium keys revoke 3a… --node demo/node-0 --wallet lee.wallet"))
@signed(by=anybody)
async def revoke(
    session: Session,
    key: Annotated[bytes, argument("KEY", "One of the signer's keys.", parser=digits(KEY_BYTES, "a key"))],
) -> Answer:
    """Permanently revoke one of the signer's own keys. The last key cannot be revoked."""
    done = await identity.revoke_key(session, key)
    return Answer({"key": key.hex(), **committed(done)}, f"key {key.hex()} is revoked")


@app.command(
    "renew",
    epilog=example("consilium keys renew 5b0c… --node demo/node-0 --wallet ada.wallet --custodian demo"),
)
@reported
def renew(
    report: Report,
    compartment: Annotated[str, argument("COMPARTMENT", "The compartment's id.")],
    node: options.Node,
    wallet_file: options.Wallet,
    custodian: options.Custodian = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Rotate a compartment's key after a compromise, by starting a new epoch with a new secret in the wallet.

    Existing records stay with their custodians under the old key. The custodians that you name receive their new
    shares immediately; use `consilium keys deliver` for the others.
    """
    chosen, which = target(node), identifier("a compartment's id")(compartment)
    targets = custodian_targets(custodian)
    patient, save_change = open_wallet_to_change(wallet_file, passphrase_file)

    async def run() -> dict[str, Any]:
        async with (
            chosen.connect() as (rpc, genesis),
            custodians(rpc, targets) as known,
        ):
            session = Session(rpc, genesis, patient, sender=speaks_for)

            saved = patient

            def save(made: Wallet) -> None:
                nonlocal saved
                save_change(saved, made)
                saved = made

            try:
                renewed, done = await epochs.begin_epoch(session, patient, which, save)
            except RefusedByLedger:
                # Another wallet may still start this epoch, so remove the rejected secret from this one.
                await asyncio.to_thread(save, patient)
                raise
            value = {"compartment": which.hex(), **committed(done)}
            report.stands(value)
            to = {one.institution: one.rpc for one in known}
            await records.deliver_begun(session, renewed, done, to)
        return value

    value = asyncio.run(run())
    words = f"compartment {which.hex()} has a new epoch; its secret is in {wallet_file}"
    return Answer(value, words)


@app.command("replace", epilog=example("consilium keys replace --node demo/node-0"))
@reported
def replace(
    node: options.Node,
    revoke_others: Annotated[
        bool, option("--revoke-others", "Also revoke all other signing keys, which a thief may have added.")
    ] = False,
) -> Answer:
    """Replace the institution's signing, encryption and database keys while its node runs, for example after a theft.

    The node loads the new keys automatically, and the old signing key is revoked. Existing data stays readable. Make a
    backup afterwards, because only the new wallet opens new data. If the command is interrupted, run it again.
    """
    chosen = target(node)
    if chosen.config is None:
        raise Refused(
            "cli.bad_value",
            f"{node}: give the node's folder instead, because this command needs the institution's wallet",
        )
    path, secret = wallet_path(chosen.config), wallet_passphrase(chosen.config)
    wallet = wallets.HeldWallet(wallets.load(path, secret))

    async def run() -> Replacement:
        async with chosen.connect() as (rpc, genesis):
            session = Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True)
            return await replace_keys(
                session,
                wallet,
                lambda before, after: wallets.save_change(before, after, path, secret),
                revoke_others=revoke_others,
            )

    old, new, others, has_new_encryption_keys = asyncio.run(run())
    value = {
        "identity": wallet.identity.hex(),
        "revoked": old.hex(),
        "key": new.hex(),
        "encryption_key": wallet.encryption_public.hex() if has_new_encryption_keys else None,
        "others_revoked" if revoke_others else "other_keys": [one.hex() for one in others],
    }
    lines = [f"{new.hex()} now signs for the institution, and {old.hex()} is revoked: back up {path}"]
    lines += [
        f"{one.hex()} is revoked too" if revoke_others else f"{one.hex()} can also sign" for one in others
    ]
    if has_new_encryption_keys:
        lines.append(f"new data is encrypted to {wallet.encryption_public.hex()}")
    else:
        lines.append(
            "the encryption keys are NOT replaced: upgrade the protocol to version 5 and run this again"
        )
    return Answer(value, "\n".join(lines))


@app.command("passphrase", epilog=example("consilium keys passphrase demo/node-0"))
@reported
def change_passphrase(
    place: Annotated[
        Path, argument("FILE|DIR", "A wallet, or a node's folder for its institution's wallet.")
    ],
    passphrase_file: options.PassphraseFile = None,
    new_passphrase_file: Annotated[
        Path | None,
        option(
            "--new-passphrase-file FILE",
            f"A file (mode 0600) with the new passphrase. Without it, the command reads {NEW_VARIABLE} or "
            "prompts.",
        ),
    ] = None,
) -> Answer:
    """Change a wallet's passphrase.

    A running node is not interrupted. If its configuration names a passphrase file, that file is updated too. If
    the command is interrupted, run it again.
    """
    config = node_config(place) if place.is_dir() else None
    if config is not None and is_external(config):
        raise Refused(
            "cli.bad_value",
            f"{place}: a token or command provides the passphrase; use `consilium keys protect`",
        )
    path = place if config is None else wallet_path(config)
    old = passphrase(passphrase_file, str(path)) if config is None else wallet_passphrase(config)
    new = passphrase(new_passphrase_file, f"{path} (new passphrase)", confirm=True, variable=NEW_VARIABLE)
    file = "" if config is None else config.custodian.passphrase_file
    if file and not (new.isascii() and new.isprintable() and new == new.strip()):
        raise Refused(
            "wallet.weak_passphrase",
            "a passphrase in a node's passphrase file must be printable ASCII without leading or trailing "
            "spaces",
        )
    if (manager := managing_institution(path)) is not None:
        store = open_managed_wallets(manager, passphrase)
        store.change_passphrase(find_managed_wallet(store, path).identity, lambda: old, new)
    else:
        wallets.change_passphrase(path, old, new)
    if config is not None and file:
        write_atomically(config.folder / file, f"{new}\n".encode(), SECRET_MODE)
    value = {"file": str(path), "passphrase_file": str(config.folder / file) if config and file else None}
    return Answer(value, f"the passphrase of {path} is changed")


protect.add_to(app)
renewal.add_to(app)


def _public(wallet: Wallet) -> dict[str, Any]:
    return {
        "identity": wallet.identity.hex(),
        "did": wallet.did,
        "key": wallet.signing.public.hex(),
        "encryption_key": wallet.encryption_public.hex(),
        "encryption_did": did_of_encryption_key(wallet.encryption_public),
        "author_point": wallet.point.hex(),
    }
