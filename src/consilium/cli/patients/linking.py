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
from consilium.appkit.cli.nodes import folder_of
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.stores import LazyStore, StoreLocation
from consilium.cli.consent.linked_denials import LinkedWallet, sync_denials
from consilium.cli.context.custodians import Custodian, custodian_targets
from consilium.cli.context.managed_wallets import open_managed_wallet
from consilium.cli.context.nodes import target
from consilium.cli.records.move import connect_with_custodians, moved_value, vaults_of
from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.format_version import with_unknown
from consilium.client.linking import document
from consilium.client.linking.document import Link, VerifiedLink
from consilium.client.operations.charts import access as reading, charts, linking, unlinking
from consilium.client.operations.charts.linking import LinkedAccount, LocalAccount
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

STATUS_TEXTS: Final = {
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


def add_to(app: typer.Typer) -> None:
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

    The providers' gateways link most accounts automatically once the members have chosen a default for sharing. Use
    this command for the others. A patient with both wallets can do this alone. If institutions manage the wallets, two
    institutions must sign: the first writes a file, and the second accepts it.
    """
    held_wallets = _open_wallets(node, own, kept, passphrase_file)
    account_ids = [held_wallet.wallet.identity for held_wallet in held_wallets] + (
        [] if account is None else [account]
    )
    if len(account_ids) != 2:
        raise typer.BadParameter("give two accounts: a wallet for each, or --account for one of them")

    async def run(session: Session, connected_custodians: Sequence[Custodian]) -> Answer:
        link_document = await linking.propose(session, account_ids[0], account_ids[1], reason)
        link_document = await linking.sign(session, link_document, held_wallets)
        if link_document.lacks is not None and out is None:
            raise Refused(
                "links.incomplete",
                f"it lacks {link_document.lacks}: use --out to write it to a file for signing",
            )
        return await _save_and_record(
            node, session, connected_custodians, link_document, held_wallets, out, write_new
        )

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

    The party that started the link finishes it by running this command on the returned file.
    """
    raw = read_edited(file, document.DOCUMENT_BYTES_MAX)
    link_document = document.read_link(raw)
    held_wallets = _open_wallets(node, own, kept, passphrase_file)

    def write(path: Path, signed_json: bytes, mode: int) -> None:
        write_over(path, with_unknown(raw, signed_json), mode)

    async def run(session: Session, connected_custodians: Sequence[Custodian]) -> Answer:
        return await _save_and_record(
            node,
            session,
            connected_custodians,
            await linking.sign(session, link_document, held_wallets),
            held_wallets,
            file,
            write,
        )

    _run_with_custodians(report, node, custodian, run)


async def _store_link(node: str, session: Session, link_document: Link) -> None:
    """Tell the institution's gateways about a link, if the node's folder is on this machine and has a database."""
    from consilium.database import account_links
    from consilium.database.layout import ID_FILE

    node_target = target(node)
    if (folder := folder_of(node_target)) is not None and files.exists(folder / ID_FILE):
        is_active = await CertifiedState(session.rpc).judge(
            lambda state: document.is_active(state, link_document)
        )
        store = LazyStore(StoreLocation.of(session, node_target, "account_links"), account_links.__name__)
        await store.run(
            lambda transaction: account_links.save(transaction, link_document, is_active=is_active),
            write=True,
        )


async def _save_and_record(
    node: str,
    session: Session,
    connected_custodians: Sequence[Custodian],
    link_document: Link,
    held_wallets: Sequence[LocalAccount],
    link_path: Path | None,
    write: Callable[[Path, bytes, int], None],
) -> Answer:
    """Write the signed link for the other parties, and record it in the local accounts if it is fully signed."""
    if link_path is not None:
        write(link_path, link_document.to_json(), files.SECRET_MODE)
    conditional_count = 0
    if link_document.lacks is None:
        link_results = await linking.enter(
            session, link_document, held_wallets, vaults=vaults_of(connected_custodians, session)
        )
        if held_wallets:
            await _store_link(node, session, link_document)
        conditional_count = sum(link_result.conditional for link_result in link_results)
    recorded_in = (
        [held_wallet.wallet.identity for held_wallet in held_wallets] if link_document.lacks is None else []
    )
    json_output = {
        "accounts": [account.hex() for account in link_document.accounts],
        "lacks": link_document.lacks,
        "recorded_in": [account.hex() for account in recorded_in],
        "file": None if link_path is None else str(link_path),
        "denials_with_conditions": conditional_count,
    }
    if link_document.lacks is not None:
        message = f"signed; the link lacks {link_document.lacks}: send {link_path} to the other party"
    elif len(recorded_in) == 2 or await CertifiedState(session.rpc).judge(
        lambda state: document.is_active(state, link_document)
    ):
        message = "the two accounts are linked"
    else:
        remaining_accounts = [
            account.hex() for account in link_document.accounts if account not in recorded_in
        ]
        message = (
            "signed by all; to complete the link, "
            f"{link_path} must be accepted for account {' and '.join(remaining_accounts)}"
        )
    if conditional_count:
        message += (
            f"\n{conditional_count} denials have conditions and cannot be copied: grant them again on the other "
            "account"
        )
    return Answer(json_output, message)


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
    other_wallet = (
        None if linked_wallet is None else open_managed_wallet(node, linked_wallet, passphrase_file)
    )

    async def run(session: Session, connected_custodians: Sequence[Custodian]) -> Answer:
        linked_accounts = await charts.links_in(
            session, wallet, [connection.rpc for connection in connected_custodians]
        )
        links_by_account = await _fetch_link_documents(
            session, linked_accounts, [connection.rpc for connection in connected_custodians]
        )
        denials_by_account = {}
        for linked_account in linked_accounts if update else ():
            if (
                linked_account.account not in links_by_account
                or links_by_account[linked_account.account].stands
            ):
                denials_by_account[linked_account.account] = await sync_denials(
                    session, wallet, linked_account, other_wallet
                )
        json_output = [
            _link_value(
                linked_account,
                links_by_account.get(linked_account.account),
                denials_by_account.get(linked_account.account),
            )
            for linked_account in linked_accounts
        ]
        rows = [
            (
                link_json["account"],
                when(link_json["since_ms"]),
                STATUS_TEXTS[link_json["standing"]],
                link_json["reason"] or "",
            )
            for link_json in json_output
        ]
        return Answer(
            json_output,
            table(
                f"{len(linked_accounts)} linked accounts", ("account", "since", "standing", "reason"), rows
            ),
        )

    _run_with_custodians(report, node, custodian, run, wallet)


async def _fetch_link_documents(
    session: Session, linked_accounts: Sequence[LinkedAccount], custodians: Sequence[RpcClient]
) -> Mapping[bytes, VerifiedLink]:
    """Fetch the link documents as the patient. The result is empty if no custodian releases them."""
    if not linked_accounts or not custodians:
        return {}
    access_request = await reading.request(
        session, "PATRQT", record_ids=[linked_account.record for linked_account in linked_accounts]
    )
    try:
        fetched_records = await reading.fetch(session, access_request, *custodians, partial=True)
    except Refused:
        return {}
    return {
        verified_link.other: verified_link for verified_link in await linking.found(session, fetched_records)
    }


def _link_status(verified_link: VerifiedLink | None) -> str:
    if verified_link is None:
        return "unknown"
    if verified_link.stands:
        return "linked"
    return "pending" if verified_link.is_pending else "ended"


def _link_value(
    linked_account: LinkedAccount, verified_link: VerifiedLink | None, granted_denials: list[str] | None
) -> dict[str, Any]:
    return {
        "account": linked_account.account.hex(),
        "since_ms": linked_account.since_ms,
        "record": linked_account.record.hex(),
        "standing": _link_status(verified_link),
        "reason": None if verified_link is None else verified_link.link.reason,
        "denials_granted": granted_denials,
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
    other_account = account or open_managed_wallet(node, linked_wallet or Path(), passphrase_file)
    moves_by_id = {} if answers_file is None else _read_answers(answers_file)

    async def run(session: Session, connected_custodians: Sequence[Custodian]) -> Answer:
        activities = await unlinking.since(
            session, wallet, other_account, [connection.rpc for connection in connected_custodians]
        )
        held_wallets = [wallet] if isinstance(other_account, bytes) else [wallet, other_account]
        headers = await unlinking.headers_of(
            session, held_wallets, activities, [connection.rpc for connection in connected_custodians]
        )
        json_output = {"meanwhile": [_activity_json(activity, headers) for activity in activities]}
        activity_tables = Group(
            *(part for activity in activities for part in _activity_tables(activity, headers))
        )
        if only_list:
            return Answer(json_output, activity_tables)
        if answers_file is None and not report.as_json and sys.stdin.isatty():
            report.console.print(activity_tables)
            moves_by_id.update(_prompt_for_moves(activities))
        else:
            report.stands(json_output, lambda console: console.print(activity_tables))
        moved_records = await unlinking.unlink(
            session,
            wallet,
            other_account,
            _moves_by_record(activities, moves_by_id),
            keep_denials=keep_denials,
            custodians=[connection.rpc for connection in connected_custodians],
            vaults=vaults_of(connected_custodians, session),
        )
        message = f"the accounts are no longer linked; records moved: {len(moved_records)}"
        return Answer(
            {**json_output, "moved": [moved_value(moved_record) for moved_record in moved_records]}, message
        )

    # Only moving records needs an institution, so a patient can do the rest remotely.
    _run_with_custodians(report, node, custodian, run, wallet if "://" in node else None)


def _read_answers(path: Path) -> dict[bytes, bool]:
    raw = read_edited(path, ANSWERS_BYTES_MAX)
    refuse_repeated(raw, str(path))
    try:
        answers_by_id = json.loads(raw)
        if not isinstance(answers_by_id, dict) or not {*map(str, answers_by_id.values())} <= {STAYS, MOVES}:
            raise ValueError(f"expected an object that maps record ids to {STAYS!r} or {MOVES!r}")
    except (ValueError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    return {
        hexadecimal(id_text, ID_BYTES, "a record's id"): answer == MOVES
        for id_text, answer in answers_by_id.items()
    }


def _moves_by_record(activities: Sequence[Meanwhile], moves_by_id: Mapping[bytes, bool]) -> dict[bytes, bool]:
    """Return whether each record moves to the other account when two accounts are unlinked, given the user's answers
    for bundles and for single records.

    An answer for a single record takes precedence over the answer for its bundle.
    """
    record_lines = [record_line for activity in activities for record_line in activity.written]
    return {
        record_line.record: moves_by_id[
            record_line.record if record_line.record in moves_by_id else record_line.bundle
        ]
        for record_line in record_lines
        if record_line.record in moves_by_id or record_line.bundle in moves_by_id
    }


def _prompt_for_moves(activities: Sequence[Meanwhile]) -> dict[bytes, bool]:
    """Ask the user whether each bundle of records stays or moves to the other account. If the user answers `each`, ask
    for each record.
    """
    moves_by_id: dict[bytes, bool] = {}
    for activity in activities:
        records_by_bundle: dict[bytes, list[bytes]] = {}
        for record_line in activity.written:
            records_by_bundle.setdefault(record_line.bundle, []).append(record_line.record)
        for bundle_id, record_ids in records_by_bundle.items():
            question = (
                f"{len(record_ids)} records of bundle {bundle_id.hex()}: do they stay, "
                "or move to the other account?"
            )
            choice = _prompt_choice(question, STAYS, MOVES, EACH)
            if choice != EACH:
                moves_by_id[bundle_id] = choice == MOVES
                continue
            for record_id in record_ids:
                choice = _prompt_choice(f"Record {record_id.hex()}", STAYS, MOVES)
                moves_by_id[record_id] = choice == MOVES
    return moves_by_id


def _prompt_choice(question: str, *choices: str) -> str:
    while True:
        reply = str(typer.prompt(f"{question} [{'/'.join(choices)}]", err=True)).strip().lower()
        if reply in choices:
            return reply


def _activity_json(activity: Meanwhile, headers: Mapping[bytes, HeaderFields]) -> dict[str, Any]:
    return {
        "account": activity.account.hex(),
        "read": [
            {
                "reader": access_line.reader.hex(),
                "purpose": access_line.purpose,
                "basis": access_line.basis,
                "time_ms": access_line.time_ms,
                "transaction": access_line.transaction.hex(),
            }
            for access_line in activity.read
        ],
        "written": [
            {
                "record": record_line.record.hex(),
                "bundle": record_line.bundle.hex(),
                "author": record_line.author.hex(),
                "anchored_ms": record_line.anchored_ms,
                "resource_type": headers[record_line.record].resource_type
                if record_line.record in headers
                else None,
                "resource_id": headers[record_line.record].resource_id
                if record_line.record in headers
                else None,
            }
            for record_line in activity.written
        ],
    }


def _activity_tables(activity: Meanwhile, headers: Mapping[bytes, HeaderFields]) -> list[Any]:
    account = activity.account.hex()
    read_rows = [
        (when(access_line.time_ms), access_line.reader.hex(), access_line.purpose, access_line.basis)
        for access_line in activity.read
    ]
    write_rows = [
        (
            when(record_line.anchored_ms),
            record_line.record.hex(),
            headers[record_line.record].resource_type if record_line.record in headers else "not opened",
            record_line.bundle.hex(),
            record_line.author.hex(),
        )
        for record_line in activity.written
    ]
    return [
        table(f"{account}: who was allowed to read", ("when", "reader", "purpose", "basis"), read_rows)
        if read_rows
        else f"{account}: nobody was allowed to read",
        table(f"{account}: new records", ("when", "record", "type", "bundle", "author"), write_rows)
        if write_rows
        else f"{account}: no new records",
    ]


# --- shared code ------------------------------------------------------------------------------------------------------


def _open_wallets(
    node: str,
    patient_paths: Sequence[Path] | None,
    managed_paths: Sequence[Path] | None,
    passphrase_file: Path | None,
) -> list[LocalAccount]:
    patient_wallets = [LocalAccount(open_wallet(path, passphrase_file)) for path in patient_paths or ()]
    return patient_wallets + [
        LocalAccount(open_managed_wallet(node, path, passphrase_file), kept=True)
        for path in managed_paths or ()
    ]


def _run_with_custodians(
    report: Report,
    node: str,
    custodian_options: Sequence[str] | None,
    run: Callable[[Session, Sequence[Custodian]], Awaitable[Answer]],
    signer: Wallet | None = None,
) -> None:
    """Connect to the available custodians, call `run`, and print its answer.

    The session signs as `signer`, or as the node's institution if there is no signer.
    """
    node_target = target(node)
    wallet = signer or node_target.institution()
    custodian_nodes = custodian_targets(custodian_options)

    async def connect_and_run() -> Answer:
        async with connect_with_custodians(node_target, custodian_nodes) as (
            rpc,
            genesis,
            connected_custodians,
        ):
            return await run(
                Session(rpc, genesis, wallet, clock_ms=wall_ms, certified=True), connected_custodians
            )

    report.answer(asyncio.run(connect_and_run()))
