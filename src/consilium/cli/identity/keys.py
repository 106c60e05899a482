"""`consilium keys`: create and restore wallets, enrol their owners, and rotate an identity's keys."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final, cast

import msgspec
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
from consilium.cli.identity import lost_keys, managed, offline_keys, online_keys, protect, renewal
from consilium.cli.identity.enrolment import enrolment_phrase
from consilium.cli.identity.staff import note_name
from consilium.client import wallet as wallets
from consilium.client.operations.identity import identity
from consilium.client.operations.records import epochs, records
from consilium.client.session import RefusedByLedger, Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.did import did_of_encryption_key, did_of_signing_key
from consilium.client.wallet.pseudonyms import Pseudonym, discover, institutions_of, pseudonym
from consilium.client.wallet.recovery_words import Restored, restore as recover, words_of
from consilium.config.layout import wallet_path
from consilium.config.wallet_passphrase import is_external
from consilium.contracts.kernel.classes import NAMES
from consilium.contracts.people.identity import EnrolledKind
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.rotation import Replacement, replace_keys
from consilium.runtime.edited_files import read_edited
from consilium.runtime.files import SECRET_MODE, exists, is_dir, write_atomically
from consilium.runtime.hardening import NEW_VARIABLE

REQUEST_BYTES_MAX: Final = 4_096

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
    if exists(out):
        raise Refused("wallet.exists", f"{out} exists")
    new_passphrase = passphrase(passphrase_file, f"the new wallet {out}", confirm=True)
    try:
        wallet = Wallet.create(label or role.value, role.value)
    except ValueError as error:
        raise Refused("cli.bad_value", str(error)) from None
    wallets.save(wallet, out, new_passphrase)
    json_output = {"file": str(out), **_public_fields(wallet)}
    return Answer(json_output, sheet(str(out), json_output.items()))


@app.command("show", epilog=example("consilium keys show ada.wallet"))
@reported
def show(
    file: Annotated[Path, argument("FILE", "The wallet.")], passphrase_file: options.PassphraseFile = None
) -> Answer:
    """Show a wallet's identity, did:key and public keys."""
    wallet = open_wallet(file, passphrase_file)
    json_output = {"file": str(file), "label": wallet.label, "role": wallet.role, **_public_fields(wallet)}
    json_output["compartments"] = [
        {"compartment": compartment_key.compartment.hex(), "epoch": compartment_key.epoch}
        for compartment_key in wallet.compartments
    ]
    rows = [
        (name, field_value if isinstance(field_value, str) else len(field_value))
        for name, field_value in json_output.items()
    ]
    return Answer(json_output, sheet(str(file), rows))


def _read_newcomer(
    wallet_file: Annotated[Path | None, variant(options.Wallet, "The wallet to enrol.")] = None,
    request: Annotated[
        Path | None,
        option(
            "--request FILE",
            "Instead of --wallet, a JSON file with the new identity's `key`, `encryption_key` and `proof`.",
        ),
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> Wallet | dict[str, str]:
    if wallet_file is not None and request is None:
        return open_wallet(wallet_file, passphrase_file)
    if request is None or wallet_file is not None:
        raise Refused("cli.bad_value", "give either --wallet or --request")
    request_json = read_edited(request, REQUEST_BYTES_MAX)
    refuse_repeated(request_json, str(request))
    try:
        return msgspec.json.decode(request_json, type=dict[str, str])
    except msgspec.DecodeError as error:
        raise Refused("codec.malformed", f"{request} is not a request for enrolment: {error}") from None


@app.command(
    "enrol",
    epilog=example(
        "consilium keys enrol --node demo/node-1 --wallet dr-lee.wallet --role practitioner",
        "consilium keys enrol --node demo/node-1 --request request.json --role application",
    ),
)
@signed(by=institution)
async def enrol(
    session: Session,
    newcomer: Annotated[Wallet | dict[str, str], Made(_read_newcomer)],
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
    kind, phrase = cast(EnrolledKind, role.value), await enrolment_phrase(session, newcomer)
    if isinstance(newcomer, Wallet):
        newcomer_id, did = await records.enrol(session, kind, newcomer), newcomer.did
    else:
        newcomer_id = await records.enrol_signed(session, newcomer, kind)
        did = did_of_signing_key(bytes.fromhex(newcomer["key"]))
    if name:
        await asyncio.to_thread(note_name, chosen, newcomer_id, name)
    return Answer(
        {"identity": newcomer_id.hex(), "did": did, "role": role.value},
        f"{role.value} {newcomer_id.hex()} {phrase}",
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

    If a key was re-shared and too few of its shares are left, the custodians use these to repair it within a minute.
    """
    node_target = target(node)
    custodian_nodes = custodian_targets(custodian)
    patient_wallet = open_wallet(wallet_file, passphrase_file)
    patient_id = speaks_for or patient_wallet.identity
    delivered_to = asyncio.run(_deliver(report, node_target, custodian_nodes, patient_wallet, patient_id))
    message = f"{len(delivered_to)} custodians have their key shares"
    return Answer(_delivery_json(patient_id, delivered_to), message)


async def _deliver(
    report: Report,
    node_target: Target,
    custodian_nodes: Sequence[Target],
    patient_wallet: Wallet,
    patient_id: bytes,
) -> list[bytes]:
    delivered_to: list[bytes] = []
    connection_errors: list[Refused] = []
    async with (
        node_target.connect() as (rpc, genesis),
        custodians(rpc, custodian_nodes, silent=connection_errors) as connected_custodians,
    ):
        session = Session(rpc, genesis, patient_wallet, sender=patient_id)
        for custodian, custodian_rpc in {
            connection.institution: connection.rpc for connection in connected_custodians
        }.items():
            await records.deliver_shares(session, patient_wallet, {custodian: custodian_rpc})
            delivered_to.append(custodian)
            report.stands(_delivery_json(patient_id, delivered_to))
    if connection_errors:
        detail = f"{connection_errors[0].detail}; {len(delivered_to)} other custodians have their shares"
        raise Refused(connection_errors[0].code, detail)
    return delivered_to


def _delivery_json(patient: bytes, custodians: Sequence[bytes]) -> dict[str, Any]:
    return {"patient": patient.hex(), "custodians": [custodian_id.hex() for custodian_id in custodians]}


def _did_from_options(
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
async def resolve(session: Session, did: Annotated[str, Made(_did_from_options)]) -> Answer:
    """Show an identity's DID document, with its active keys and their uses."""
    did_document = await session.rpc.resolve(did)
    return Answer(did_document, JSON.from_data(did_document))


def _wallet_signer(
    node: Node, wallet_file: options.Wallet, passphrase_file: options.PassphraseFile = None
) -> Signer:
    return Signer(open_wallet(wallet_file, passphrase_file))


@app.command("classes", epilog=example("consilium keys classes --node demo/node-0 --wallet ada.wallet"))
@signed(by=_wallet_signer)
async def classes(session: Session) -> Answer:
    """Show the sensitivity category of each of a patient's compartments. This needs the patient's wallet."""
    class_map = await records.class_map_from(session, session.wallet)
    entries = sorted(class_map.entries, key=lambda entry: entry.class_code)
    json_output = [
        {"class": NAMES[entry.class_code], "compartment": entry.compartment.hex()} for entry in entries
    ]
    rows = [(compartment["class"], compartment["compartment"]) for compartment in json_output]
    return Answer(json_output, table("Compartments", ("class", "compartment"), rows))


@app.command("words", epilog=example("consilium keys words ada.wallet"))
@reported
def words(
    file: Annotated[Path, argument("FILE", "The wallet.")], passphrase_file: options.PassphraseFile = None
) -> Answer:
    """Print a wallet's 24 recovery words to write down. Anyone who has them controls the identity."""
    recovery_words = words_of(open_wallet(file, passphrase_file))
    return Answer({"words": recovery_words}, recovery_words)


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
    if exists(out):
        raise Refused("wallet.exists", f"{out} exists")
    recovery_words = secret_words(words_file)
    new_passphrase = passphrase(passphrase_file, f"the new wallet {out}", confirm=True)
    restored_identity, pseudonyms = asyncio.run(_restore(target(node), recovery_words, label))
    wallets.save(restored_identity.wallet, out, new_passphrase)
    json_output = {
        "file": str(out),
        **_public_fields(restored_identity.wallet),
        "enrolled": restored_identity.known,
        "pseudonyms": [
            {
                "institution": derived_pseudonym.institution.hex(),
                "identity": derived_pseudonym.wallet.identity.hex(),
            }
            for derived_pseudonym in pseudonyms
        ],
    }
    rows = [
        (name, field_value if isinstance(field_value, str) else str(field_value))
        for name, field_value in json_output.items()
    ]
    return Answer(json_output, sheet(str(out), rows))


async def _restore(node_target: Target, recovery_words: str, label: str) -> tuple[Restored, list[Pseudonym]]:
    async with node_target.connect() as (rpc, genesis):
        restored_identity = await recover(rpc, recovery_words, label)
        institutions = await institutions_of(rpc)
        return restored_identity, await discover(
            rpc, restored_identity.wallet, genesis.chain_id, institutions
        )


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
    if exists(out):
        raise Refused("wallet.exists", f"{out} exists")
    node_target = target(node)
    institution_id = where or node_target.institution().identity
    wallet = open_wallet(wallet_file, passphrase_file)
    pseudonym_wallet = pseudonym(wallet, asyncio.run(_chain_id(node_target)), institution_id)
    wallets.save(pseudonym_wallet, out, passphrase(passphrase_file, f"the new wallet {out}", confirm=True))
    json_output = {"file": str(out), "institution": institution_id.hex(), **_public_fields(pseudonym_wallet)}
    return Answer(json_output, sheet(str(out), json_output.items()))


async def _chain_id(node_target: Target) -> bytes:
    async with node_target.connect() as (_, genesis):
        return genesis.chain_id


def _open_new_wallet(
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
async def add(session: Session, newcomer: Annotated[Wallet, Made(_open_new_wallet)]) -> Answer:
    """Authorise another wallet's key to sign for your identity. To use it, pass `--wallet NEW --as ID`."""
    commit_result = await identity.add_key(session, newcomer)
    key, identity_hex = newcomer.signing.public.hex(), session.identity.hex()
    return Answer(
        {"key": key, "identity": identity_hex, **committed(commit_result)},
        f"key {key} can now sign for {identity_hex}",
    )


@app.command("revoke", epilog=example("consilium keys revoke 3a… --node demo/node-0 --wallet lee.wallet"))
@signed(by=anybody)
async def revoke(
    session: Session,
    key: Annotated[bytes, argument("KEY", "One of the signer's keys.", parser=digits(KEY_BYTES, "a key"))],
) -> Answer:
    """Permanently revoke one of the signer's own keys. The last key cannot be revoked."""
    commit_result = await identity.revoke_key(session, key)
    return Answer({"key": key.hex(), **committed(commit_result)}, f"key {key.hex()} is revoked")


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
    node_target, compartment_id = target(node), identifier("a compartment's id")(compartment)
    custodian_nodes = custodian_targets(custodian)
    patient_wallet, save_change = open_wallet_to_change(wallet_file, passphrase_file)

    async def run() -> dict[str, Any]:
        async with (
            node_target.connect() as (rpc, genesis),
            custodians(rpc, custodian_nodes) as connected_custodians,
        ):
            session = Session(rpc, genesis, patient_wallet, sender=speaks_for)

            saved_wallet = patient_wallet

            def save(new_wallet: Wallet) -> None:
                nonlocal saved_wallet
                save_change(saved_wallet, new_wallet)
                saved_wallet = new_wallet

            try:
                renewed_wallet, commit_result = await epochs.begin_epoch(
                    session, patient_wallet, compartment_id, save
                )
            except RefusedByLedger:
                # Another wallet may still start this epoch, so remove the rejected secret from this one.
                await asyncio.to_thread(save, patient_wallet)
                raise
            json_output = {"compartment": compartment_id.hex(), **committed(commit_result)}
            report.stands(json_output)
            clients_by_custodian = {
                connection.institution: connection.rpc for connection in connected_custodians
            }
            await records.deliver_begun(session, renewed_wallet, commit_result, clients_by_custodian)
        return json_output

    json_output = asyncio.run(run())
    message = f"compartment {compartment_id.hex()} has a new epoch; its secret is in {wallet_file}"
    return Answer(json_output, message)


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
    node_target = target(node)
    if node_target.config is None:
        raise Refused(
            "cli.bad_value",
            f"{node}: give the node's folder instead, because this command needs the institution's wallet",
        )
    path, wallet_secret = wallet_path(node_target.config), wallet_passphrase(node_target.config)
    wallet = wallets.HeldWallet(wallets.load(path, wallet_secret))

    async def run() -> Replacement:
        async with node_target.connect() as (rpc, genesis):
            session = Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True)
            return await replace_keys(
                session,
                wallet,
                lambda old_wallet, new_wallet: wallets.save_change(
                    old_wallet, new_wallet, path, wallet_secret
                ),
                revoke_others=revoke_others,
            )

    old_key, new_key, other_keys, has_new_encryption_keys = asyncio.run(run())
    json_output = {
        "identity": wallet.identity.hex(),
        "revoked": old_key.hex(),
        "key": new_key.hex(),
        "encryption_key": wallet.encryption_public.hex() if has_new_encryption_keys else None,
        "others_revoked" if revoke_others else "other_keys": [other_key.hex() for other_key in other_keys],
    }
    lines = [f"{new_key.hex()} now signs for the institution, and {old_key.hex()} is revoked: back up {path}"]
    lines += [
        f"{other_key.hex()} is revoked too" if revoke_others else f"{other_key.hex()} can also sign"
        for other_key in other_keys
    ]
    if has_new_encryption_keys:
        lines.append(f"new data is encrypted to {wallet.encryption_public.hex()}")
    else:
        lines.append(
            "the encryption keys are NOT replaced: upgrade the protocol to version 5 and run this again"
        )
    return Answer(json_output, "\n".join(lines))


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
    config = node_config(place) if is_dir(place) else None
    if config is not None and is_external(config):
        raise Refused(
            "cli.bad_value",
            f"{place}: a token or command provides the passphrase; use `consilium keys protect`",
        )
    path = place if config is None else wallet_path(config)
    if not exists(path):
        raise Refused("cli.unreadable", f"{path}: there is no such wallet or folder")
    old_passphrase = passphrase(passphrase_file, str(path)) if config is None else wallet_passphrase(config)
    new_passphrase = passphrase(
        new_passphrase_file, f"{path} (new passphrase)", confirm=True, variable=NEW_VARIABLE
    )
    configured_file = "" if config is None else config.custodian.passphrase_file
    if configured_file and not (
        new_passphrase.isascii() and new_passphrase.isprintable() and new_passphrase == new_passphrase.strip()
    ):
        raise Refused(
            "wallet.weak_passphrase",
            "a passphrase in a node's passphrase file must be printable ASCII without leading or trailing "
            "spaces",
        )
    if (manager := managing_institution(path)) is not None:
        store = open_managed_wallets(manager, passphrase)
        store.change_passphrase(
            find_managed_wallet(store, path).identity, lambda: old_passphrase, new_passphrase
        )
    else:
        wallets.change_passphrase(path, old_passphrase, new_passphrase)
    if config is not None and configured_file:
        write_atomically(config.folder / configured_file, f"{new_passphrase}\n".encode(), SECRET_MODE)
    json_output = {
        "file": str(path),
        "passphrase_file": str(config.folder / configured_file) if config and configured_file else None,
    }
    return Answer(json_output, f"the passphrase of {path} is changed")


app.add_typer(
    offline_keys.app, name="offline", help="Keep the key that controls the institution's keys offline."
)
app.add_typer(
    online_keys.app, name="online", help="Add, revoke and list the keys that an offline key authorises."
)
lost_keys.add_to(app)
protect.add_to(app)
renewal.add_to(app)
managed.add_to(app)


def _public_fields(wallet: Wallet) -> dict[str, Any]:
    return {
        "identity": wallet.identity.hex(),
        "did": wallet.did,
        "key": wallet.signing.public.hex(),
        "encryption_key": wallet.encryption_public.hex(),
        "encryption_did": did_of_encryption_key(wallet.encryption_public),
        "author_point": wallet.point.hex(),
    }
