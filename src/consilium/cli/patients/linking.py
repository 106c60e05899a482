"""`consilium patients link`, `link-accept`, `links` and `unlink`: link two accounts of the same patient."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Group

from consilium.appkit.cli import options
from consilium.appkit.cli.inputs import hexadecimal, identity_id, open_wallet, wall_ms, when
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.consent.linked_denials import LinkedWallet, in_step
from consilium.cli.context.custodians import Custodian, custodian_targets
from consilium.cli.context.managed_wallets import open_managed_wallet
from consilium.cli.context.nodes import target
from consilium.cli.records.move import connect_with_custodians, moved_value, vaults_of
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.format_version import with_unknown
from consilium.client.linking import document
from consilium.client.linking.document import Link, VerifiedLink
from consilium.client.operations.charts import access as reading, charts, linking, unlinking
from consilium.client.operations.charts.linking import Held, LinkedAccount
from consilium.client.operations.charts.unlinking import Meanwhile
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.user_files import write_new, write_over
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.edited_files import read_edited

ANSWERS_BYTES_MAX: Final = 16 * 1024 * 1024
STAYS, MOVES, EACH = "stays", "moves", "each"

STANDINGS: Final = {
    "linked": "linked",
    "pending": "not recorded in that account yet: link-accept",
    "ended": "ended from that account: unlink",
    "unknown": "unknown: no custodian released the link document",
}

OwnWallets = Annotated[
    list[Path] | None, variant(options.Wallet, "A wallet that the patient provides in person. Repeatable.")
]
KeptWallets = Annotated[
    list[Path] | None,
    option(
        "--kept-wallet FILE|DIR/ID",
        "A wallet that the node's institution manages for the patient, as a file or as folder and account "
        "id. Repeatable.",
    ),
]
AccountWallet = Annotated[Path, variant(options.Wallet, "The account's wallet.")]
OtherAccount = Annotated[
    bytes | None,
    option("--account ID", "The other account, if you do not have its wallet.", parser=identity_id),
]


def join(app: typer.Typer) -> None:
    """Add the linking commands to a group."""
    app.command(
        "link",
        epilog=example(
            "consilium patients link --node demo/node-0 --wallet ada.wallet --wallet ada-2.wallet",
            "consilium patients link --node demo/node-0 --kept-wallet patients/7c1e… --account 5b0c… --out link",
        ),
    )(link)
    app.command(
        "link-accept",
        epilog=example("consilium patients link-accept link --node demo/node-1 --kept-wallet patients/19d3…"),
    )(accept)
    app.command("links", epilog=example("consilium patients links --node demo/node-0 --wallet ada.wallet"))(
        links
    )
    app.command(
        "unlink",
        epilog=example(
            "consilium patients unlink --node demo/node-0 --wallet ada.wallet --linked-wallet ada-2.wallet"
        ),
    )(unlink)


# --- linking --------------------------------------------------------------------------------------------------------


@reported
def link(
    report: Report,
    node: options.Node,
    own: OwnWallets = None,
    kept: KeptWallets = None,
    account: OtherAccount = None,
    reason: Annotated[
        str,
        option(
            "--reason", "The evidence that both accounts are the same person. Readers of both charts see it."
        ),
    ] = "",
    out: Annotated[
        Path | None, variant(options.OutFile, "The file to write the link to if another party must sign it.")
    ] = None,
    custodian: options.Custodian = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Link two accounts of the same patient, so that readers of one see the other and denials apply to both.

    A patient with both wallets can do this alone. If institutions manage the wallets, two institutions must sign:
    the first writes a file, and the second accepts it.
    """
    held = _held(node, own, kept, passphrase_file)
    named = [one.wallet.identity for one in held] + ([] if account is None else [account])
    if len(named) != 2:
        raise typer.BadParameter("give two accounts: a wallet for each, or --account for one of them")

    async def run(session: Session, known: Sequence[Custodian]) -> Answer:
        drawn = await linking.propose(session, named[0], named[1], reason)
        drawn = await linking.sign(session, drawn, held)
        if drawn.lacks is not None and out is None:
            raise Refused(
                "links.incomplete", f"it lacks {drawn.lacks}: use --out to write it to a file for signing"
            )
        return await _signed(session, known, drawn, held, out, write_new)

    _run_with_custodians(report, node, custodian, run)


@reported
def accept(
    report: Report,
    node: options.Node,
    file: Annotated[Path, argument("FILE", "The link file that you received.")],
    own: OwnWallets = None,
    kept: KeptWallets = None,
    custodian: options.Custodian = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Sign a link that another party started, and record it in the accounts whose wallets you provide.

    FILE is updated with the new signatures. Return it, so that the link is recorded in the other account too.
    Without a wallet, the node's institution attests that both accounts are the same person.
    """
    raw = read_edited(file, document.DOCUMENT_BYTES_MAX)
    drawn = document.read_link(raw)
    held = _held(node, own, kept, passphrase_file)

    def write(path: Path, signed: bytes, mode: int) -> None:
        write_over(path, with_unknown(raw, signed), mode)

    async def run(session: Session, known: Sequence[Custodian]) -> Answer:
        return await _signed(session, known, await linking.sign(session, drawn, held), held, file, write)

    _run_with_custodians(report, node, custodian, run)


async def _signed(
    session: Session,
    known: Sequence[Custodian],
    drawn: Link,
    held: Sequence[Held],
    out: Path | None,
    write: Callable[[Path, bytes, int], None],
) -> Answer:
    """Write the signed link for the other parties, and record it in the local accounts if it is fully signed."""
    if out is not None:
        write(out, drawn.to_json(), files.SECRET_MODE)
    conditional = 0
    if drawn.lacks is None:
        done = await linking.enter(session, drawn, held, vaults=vaults_of(known, session))
        conditional = sum(one.conditional for one in done)
    here = [one.wallet.identity for one in held] if drawn.lacks is None else []
    value = {
        "accounts": [one.hex() for one in drawn.accounts],
        "lacks": drawn.lacks,
        "recorded_in": [one.hex() for one in here],
        "file": None if out is None else str(out),
        "denials_with_conditions": conditional,
    }
    if drawn.lacks is not None:
        said = f"signed; the link lacks {drawn.lacks}: send {out} to the other party"
    elif len(here) == 2:
        said = "the two accounts are linked"
    else:
        missing = [one.hex() for one in drawn.accounts if one not in here]
        said = (
            f"signed by all; to complete the link, {out} must be accepted for account {' and '.join(missing)}"
        )
    if conditional:
        said += (
            f"\n{conditional} denials have conditions and cannot be copied: grant them again on the other "
            "account"
        )
    return Answer(value, said)


# --- listing ----------------------------------------------------------------------------------------------------------


@reported
def links(
    report: Report,
    node: options.Node,
    wallet_file: AccountWallet,
    linked_wallet: LinkedWallet = None,
    update: Annotated[
        bool, option("--update", "Update the denials that were copied between the accounts.")
    ] = False,
    custodian: options.Custodian = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """List an account's linked accounts, and optionally synchronise their denials.

    Run it with --update after a consent of either account changes. Without the linked account's wallet, its denial
    of one sensitive category applies here to all sensitive categories.
    """
    wallet = open_managed_wallet(node, wallet_file, passphrase_file)
    other = None if linked_wallet is None else open_managed_wallet(node, linked_wallet, passphrase_file)

    async def run(session: Session, known: Sequence[Custodian]) -> Answer:
        found = await charts.links_in(session, wallet, [one.rpc for one in known])
        sealed = await _documents(session, found, [one.rpc for one in known])
        kept = {}
        for one in found if update else ():
            if one.account not in sealed or sealed[one.account].stands:
                kept[one.account] = await in_step(session, wallet, one, other)
        value = [_link_value(one, sealed.get(one.account), kept.get(one.account)) for one in found]
        rows = [
            (
                one["account"],
                when(one["since_ms"]),
                STANDINGS[one["standing"]],
                one["reason"] or "",
            )
            for one in value
        ]
        return Answer(
            value,
            table(f"{len(found)} linked accounts", ("account", "since", "standing", "reason"), rows),
        )

    _run_with_custodians(report, node, custodian, run, wallet)


async def _documents(
    session: Session, found: Sequence[LinkedAccount], custodians: Sequence[RpcClient]
) -> Mapping[bytes, VerifiedLink]:
    """Fetch the link documents as the patient. The result is empty if no custodian releases them."""
    if not found or not custodians:
        return {}
    asked = await reading.request(session, "PATRQT", record_ids=[one.record for one in found])
    try:
        opened = await reading.fetch(session, asked, *custodians, partial=True)
    except Refused:
        return {}
    return {one.other: one for one in await linking.found(session, opened)}


def _standing(sealed: VerifiedLink | None) -> str:
    if sealed is None:
        return "unknown"
    if sealed.stands:
        return "linked"
    return "pending" if sealed.is_pending else "ended"


def _link_value(
    linked: LinkedAccount, sealed: VerifiedLink | None, granted: list[str] | None
) -> dict[str, Any]:
    return {
        "account": linked.account.hex(),
        "since_ms": linked.since_ms,
        "record": linked.record.hex(),
        "standing": _standing(sealed),
        "reason": None if sealed is None else sealed.link.reason,
        "denials_granted": granted,
    }


# --- unlinking --------------------------------------------------------------------------------------------------------


@reported
def unlink(
    report: Report,
    node: options.Node,
    wallet_file: AccountWallet,
    linked_wallet: LinkedWallet = None,
    account: OtherAccount = None,
    only_list: Annotated[
        bool, option("--list", "Only list the activity since linking, without unlinking.")
    ] = False,
    answers_file: Annotated[
        Path | None,
        option(
            "--answers FILE",
            'A JSON file that says whether each new record or bundle stays or moves: {"ID": "stays", "ID": '
            '"moves"}.',
            show_default="prompt for each",
        ),
    ] = None,
    keep_denials: Annotated[bool, option("--keep-denials", "Keep the denials that were copied.")] = False,
    custodian: options.Custodian = None,
    passphrase_file: options.PassphraseFile = None,
) -> None:
    """Unlink two accounts, assigning each record that was added since linking to one of them.

    It first lists who read either chart and what was recorded while they were linked. Records that belong to the
    other account are moved there. Either account can end the link for both.
    """
    if (linked_wallet is None) == (account is None):
        raise typer.BadParameter("give either --linked-wallet or --account")
    wallet = open_managed_wallet(node, wallet_file, passphrase_file)
    other = account or open_managed_wallet(node, linked_wallet or Path(), passphrase_file)
    answers = {} if answers_file is None else _answers(answers_file)

    async def run(session: Session, known: Sequence[Custodian]) -> Answer:
        happened = await unlinking.since(session, wallet, other, [one.rpc for one in known])
        held = [wallet] if isinstance(other, bytes) else [wallet, other]
        headers = await unlinking.headers_of(session, held, happened, [one.rpc for one in known])
        value = {"meanwhile": [_meanwhile_value(one, headers) for one in happened]}
        shown = Group(*(part for one in happened for part in _meanwhile_shown(one, headers)))
        if only_list:
            return Answer(value, shown)
        if answers_file is None and not report.as_json and sys.stdin.isatty():
            report.console.print(shown)
            answers.update(_prompt_for_moves(happened))
        else:
            report.stands(value, lambda console: console.print(shown))
        moved = await unlinking.unlink(
            session,
            wallet,
            other,
            _by_record(happened, answers),
            keep_denials=keep_denials,
            custodians=[one.rpc for one in known],
            vaults=vaults_of(known, session),
        )
        said = f"the accounts are no longer linked; records moved: {len(moved)}"
        return Answer({**value, "moved": [moved_value(one) for one in moved]}, said)

    # Only moving records needs an institution, so a patient can do the rest remotely.
    _run_with_custodians(report, node, custodian, run, wallet if "://" in node else None)


def _answers(path: Path) -> dict[bytes, bool]:
    raw = read_edited(path, ANSWERS_BYTES_MAX)
    refuse_repeated(raw, str(path))
    try:
        said = json.loads(raw)
        if not isinstance(said, dict) or not {*map(str, said.values())} <= {STAYS, MOVES}:
            raise ValueError(f"expected an object that maps record ids to {STAYS!r} or {MOVES!r}")
    except (ValueError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    return {hexadecimal(one, ID_BYTES, "a record's id"): answer == MOVES for one, answer in said.items()}


def _by_record(happened: Sequence[Meanwhile], answers: Mapping[bytes, bool]) -> dict[bytes, bool]:
    """Expand answers for bundles to their records. An answer for a single record takes precedence."""
    lines = [line for one in happened for line in one.written]
    return {
        line.record: answers[line.record if line.record in answers else line.bundle]
        for line in lines
        if line.record in answers or line.bundle in answers
    }


def _prompt_for_moves(happened: Sequence[Meanwhile]) -> dict[bytes, bool]:
    """Ask the user whether each bundle stays or moves, and record by record if a bundle is mixed."""
    answers: dict[bytes, bool] = {}
    for one in happened:
        bundles: dict[bytes, list[bytes]] = {}
        for line in one.written:
            bundles.setdefault(line.bundle, []).append(line.record)
        for bundle, found in bundles.items():
            question = (
                f"{len(found)} records of bundle {bundle.hex()}: do they stay, or move to the other account?"
            )
            said = _choice(question, STAYS, MOVES, EACH)
            if said != EACH:
                answers[bundle] = said == MOVES
                continue
            for record in found:
                said = _choice(f"Record {record.hex()}", STAYS, MOVES)
                answers[record] = said == MOVES
    return answers


def _choice(question: str, *choices: str) -> str:
    while True:
        said = str(typer.prompt(f"{question} [{'/'.join(choices)}]", err=True)).strip().lower()
        if said in choices:
            return said


def _meanwhile_value(one: Meanwhile, headers: Mapping[bytes, HeaderFields]) -> dict[str, Any]:
    return {
        "account": one.account.hex(),
        "read": [
            {
                "reader": line.reader.hex(),
                "purpose": line.purpose,
                "basis": line.basis,
                "time_ms": line.time_ms,
                "transaction": line.transaction.hex(),
            }
            for line in one.read
        ],
        "written": [
            {
                "record": line.record.hex(),
                "bundle": line.bundle.hex(),
                "author": line.author.hex(),
                "anchored_ms": line.anchored_ms,
                "resource_type": headers[line.record].resource_type if line.record in headers else None,
                "resource_id": headers[line.record].resource_id if line.record in headers else None,
            }
            for line in one.written
        ],
    }


def _meanwhile_shown(one: Meanwhile, headers: Mapping[bytes, HeaderFields]) -> list[Any]:
    account = one.account.hex()
    read = [(when(line.time_ms), line.reader.hex(), line.purpose, line.basis) for line in one.read]
    written = [
        (
            when(line.anchored_ms),
            line.record.hex(),
            headers[line.record].resource_type if line.record in headers else "not opened",
            line.bundle.hex(),
            line.author.hex(),
        )
        for line in one.written
    ]
    return [
        table(f"{account}: who was allowed to read", ("when", "reader", "purpose", "basis"), read)
        if read
        else f"{account}: nobody was allowed to read",
        table(f"{account}: new records", ("when", "record", "type", "bundle", "author"), written)
        if written
        else f"{account}: no new records",
    ]


# --- shared code ------------------------------------------------------------------------------------------------------


def _held(
    node: str, own: Sequence[Path] | None, kept: Sequence[Path] | None, passphrase: Path | None
) -> list[Held]:
    held = [Held(open_wallet(path, passphrase)) for path in own or ()]
    return held + [Held(open_managed_wallet(node, path, passphrase), kept=True) for path in kept or ()]


def _run_with_custodians(
    report: Report,
    node: str,
    custodian: Sequence[str] | None,
    run: Callable[[Session, Sequence[Custodian]], Awaitable[Answer]],
    signer: Wallet | None = None,
) -> None:
    """Run a function with the available custodians and a session of `signer`, or else of the node's institution."""
    chosen = target(node)
    wallet = signer or chosen.institution()
    targets = custodian_targets(custodian)

    async def connected() -> Answer:
        async with connect_with_custodians(chosen, targets) as (rpc, genesis, known):
            return await run(Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True), known)

    report.answer(asyncio.run(connected()))
