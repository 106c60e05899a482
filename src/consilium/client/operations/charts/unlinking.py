"""Unlink two accounts, and review what was read and recorded while they were linked.

If two patients were mistaken for one, records made since may be in the wrong chart. The caller must therefore
assign every new record to an account, and misfiled records are moved.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.linking.accounts import as_patient, halves_of
from consilium.client.linking.document import LinkedAccount
from consilium.client.operations.charts import charts, erasure as erasing, linked_denials, moving
from consilium.client.operations.network.history import (
    AccessLine,
    RecordLine,
    accesses_of,
    in_parts,
    records_of,
)
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class Meanwhile:
    """The reads and new records of one account during the time it was linked."""

    account: bytes
    read: tuple[AccessLine, ...]
    written: tuple[RecordLine, ...]


async def since(
    session: Session, wallet: Wallet, other: Wallet | bytes, custodians: Sequence[RpcClient] = ()
) -> list[Meanwhile]:
    """Return the activity since two accounts were linked, for each account whose wallet is given.

    Args:
        wallet: The wallet of one account.
        other: The other account's wallet, or its id if the wallet is not available.
        custodians: The custodians to read from. If it is empty, the session's node is used.

    Returns:
        Each account's allowed reads and new records.

    Raises:
        Refused: `links.unknown`.
    """
    wallets = _available_wallets(wallet, other)
    links_by_account = await _links_between(session, wallets, _identity(other), custodians)
    return await _collect_activity(
        session, wallets, [link for links in links_by_account.values() for link in links]
    )


async def headers_of(
    session: Session, held: Sequence[Wallet], happened: Sequence[Meanwhile], custodians: Sequence[RpcClient]
) -> dict[bytes, HeaderFields]:
    """Return the headers of the new records by id, so that a user can decide which patient each belongs to.

    The session's institution decrypts its own records, and the patients' wallets decrypt the rest. Unreadable
    records are omitted.

    Args:
        held: The available wallets of the accounts.
        happened: The result of `since`.
        custodians: The custodians to read from. If it is empty, the session's node is used.

    Returns:
        The header fields by record id.
    """
    wallets_by_account = {wallet.identity: wallet for wallet in held}
    headers_by_record: dict[bytes, HeaderFields] = {}

    async def read_own_header(record_summary: RecordLine) -> None:
        record_state = await session.state(records.RECORDS, record_summary.record)
        if record_state is not None:
            with contextlib.suppress(Refused):
                headers_by_record[record_summary.record] = (
                    await moving.open_own(session, record_summary.record, record_state)
                ).header.fields

    for activity in happened:
        await in_parts(
            [
                record_summary
                for record_summary in activity.written
                if record_summary.author == session.identity
            ],
            read_own_header,
        )
        unread_ids = [
            record_summary.record
            for record_summary in activity.written
            if record_summary.record not in headers_by_record
        ]
        if unread_ids and activity.account in wallets_by_account:
            patient_session = as_patient(session, wallets_by_account[activity.account])
            with contextlib.suppress(Refused):
                async for batch in charts.read_records(patient_session, custodians, "PATRQT", unread_ids):
                    headers_by_record.update(
                        (opened_record.record, opened_record.header.fields) for opened_record in batch.opened
                    )
    return headers_by_record


async def unlink(
    session: Session,
    wallet: Wallet,
    other: Wallet | bytes,
    moves: Mapping[bytes, bool],
    *,
    keep_denials: bool = False,
    custodians: Sequence[RpcClient] = (),
    vaults: Sequence[RpcClient] = (),
) -> list[moving.Moved]:
    """Unlink two accounts and move misfiled records. Calling it again resumes after an interruption.

    Args:
        session: The institution's session.
        wallet: One account's wallet.
        other: The other account's wallet or id. With only the id, the link ends too, but the other account's copied
            denials remain until it also unlinks.
        moves: For every record made while linked (see `since`), whether it belongs to the other account.
        keep_denials: Whether to retain the copied denials instead of revoking them.
        custodians: The custodians to read from.
        vaults: Other custodians' nodes, as in `records.import_records`.

    Returns:
        The moved records.

    Raises:
        Refused: `links.unknown`, `links.unanswered`, and as `moving.move`.
    """
    wallets = _available_wallets(wallet, other)
    links_by_account = await _links_between(session, wallets, _identity(other), custodians)
    activities = await _collect_activity(
        session, wallets, [link for links in links_by_account.values() for link in links]
    )
    _require_assigned(activities, moves)
    moved_records = []
    for activity, source_wallet in zip(activities, wallets, strict=True):
        for record_summary in activity.written:
            if moves[record_summary.record]:
                destination = other if source_wallet is wallet else wallet
                moved_records.append(
                    await moving.move(
                        session,
                        record_summary.record,
                        wallet=source_wallet,
                        to=destination,
                        custodians=custodians,
                        vaults=vaults,
                    )
                )
    for source_wallet in wallets:
        patient_session = as_patient(session, source_wallet)
        if not keep_denials:
            await linked_denials.drop_copies(
                patient_session,
                _identity(other) if source_wallet is wallet else wallet.identity,
                links=links_by_account[source_wallet.identity],
            )
        for link in links_by_account[source_wallet.identity]:
            await erasing.request(
                patient_session,
                "no-longer-needed",
                record_ids=[link.record],
                identifier=link.end,
                keeps_binaries=True,
            )
    return moved_records


def _identity(account: Wallet | bytes) -> bytes:
    return account.identity if isinstance(account, Wallet) else account


def _available_wallets(wallet: Wallet, other: Wallet | bytes) -> list[Wallet]:
    return [wallet, other] if isinstance(other, Wallet) else [wallet]


async def _links_between(
    session: Session, wallets: Sequence[Wallet], other_account_id: bytes, custodians: Sequence[RpcClient]
) -> dict[bytes, list[LinkedAccount]]:
    """Return, for each account whose wallet is given, the records that still link it to the other account. After a
    crash, only one of the two accounts may still have such a record.
    """
    account_ids = {wallets[0].identity, other_account_id}
    links_by_account = {
        wallet.identity: [
            link for link in await charts.links_in(session, wallet, custodians) if link.account in account_ids
        ]
        for wallet in wallets
    }
    if not any(links_by_account.values()):
        accounts = " and ".join(sorted(account.hex() for account in account_ids))
        raise Refused("links.unknown", f"the accounts {accounts} are not linked")
    return links_by_account


async def _collect_activity(
    session: Session, wallets: Sequence[Wallet], links: Sequence[LinkedAccount]
) -> list[Meanwhile]:
    """Collect the reads and new records of each account since it was linked. Exclude the records that were created by
    the linking itself, or when this institution moved a misfiled record.
    """
    records_by_account = {
        wallet.identity: await records_of(session.rpc, wallet.identity) for wallet in wallets
    }
    since_ms = min(link.since_ms for link in links)
    excluded_ids = {link.record for link in links}
    excluded_ids |= {half_id for wallet in wallets async for half_id, _ in halves_of(session, wallet)}
    for record_summaries in records_by_account.values():
        chart_record_ids = {record_summary.record for record_summary in record_summaries}
        for record_summary in record_summaries:
            moved_copy_id, note_id = moving.made_of(session.wallet, record_summary.record)
            excluded_ids.add(note_id)
            if record_summary.anchored_ms <= since_ms or moved_copy_id not in chart_record_ids:
                excluded_ids.add(moved_copy_id)
    return [
        Meanwhile(
            account_id,
            tuple(
                access_entry
                for access_entry in await accesses_of(session.rpc, account_id)
                if access_entry.allow
                and access_entry.time_ms > since_ms
                and access_entry.reader != account_id
            ),
            tuple(
                record_summary
                for record_summary in record_summaries
                if record_summary.visible
                and record_summary.anchored_ms > since_ms
                and record_summary.record not in excluded_ids
            ),
        )
        for account_id, record_summaries in records_by_account.items()
    ]


def _require_assigned(activities: Sequence[Meanwhile], assigned_ids: Collection[bytes]) -> None:
    unassigned_ids = [
        record_summary.record
        for activity in activities
        for record_summary in activity.written
        if record_summary.record not in assigned_ids
    ]
    if unassigned_ids:
        raise Refused(
            "links.unanswered",
            f"{len(unassigned_ids)} records are not assigned to an account, starting with {unassigned_ids[0].hex()}",
        )
