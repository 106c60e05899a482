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
from consilium.client.operations.charts import charts, moving
from consilium.client.operations.consent import linked_denials
from consilium.client.operations.network.history import (
    AccessLine,
    RecordLine,
    accesses_of,
    in_parts,
    records_of,
)
from consilium.client.operations.records import erasure as erasing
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
    held = _held(wallet, other)
    halves = await _links_between(session, held, _identity(other), custodians)
    return await _meanwhile(session, held, [one for found in halves.values() for one in found])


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
    wallets = {one.identity: one for one in held}
    found: dict[bytes, HeaderFields] = {}

    async def own(line: RecordLine) -> None:
        known = await session.state(records.RECORDS, line.record)
        if known is not None:
            with contextlib.suppress(Refused):
                found[line.record] = (await moving.open_own(session, line.record, known)).header.fields

    for one in happened:
        await in_parts([line for line in one.written if line.author == session.identity], own)
        others = [line.record for line in one.written if line.record not in found]
        if others and one.account in wallets:
            patient = as_patient(session, wallets[one.account])
            with contextlib.suppress(Refused):
                async for slice_ in charts.read_records(patient, custodians, "PATRQT", others):
                    found.update((opened.record, opened.header.fields) for opened in slice_.opened)
    return found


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
    held = _held(wallet, other)
    halves = await _links_between(session, held, _identity(other), custodians)
    happened = await _meanwhile(session, held, [one for found in halves.values() for one in found])
    _require_answers(happened, moves)
    moved = []
    for one, source in zip(happened, held, strict=True):
        for line in one.written:
            if moves[line.record]:
                to = other if source is wallet else wallet
                moved.append(
                    await moving.move(
                        session, line.record, wallet=source, to=to, custodians=custodians, vaults=vaults
                    )
                )
    for source in held:
        patient = as_patient(session, source)
        if not keep_denials:
            await linked_denials.drop_copies(
                patient, _identity(other) if source is wallet else wallet.identity
            )
        for linked in halves[source.identity]:
            await erasing.request(
                patient, "no-longer-needed", record_ids=[linked.record], identifier=linked.end
            )
    return moved


def _identity(account: Wallet | bytes) -> bytes:
    return account.identity if isinstance(account, Wallet) else account


def _held(wallet: Wallet, other: Wallet | bytes) -> list[Wallet]:
    return [wallet, other] if isinstance(other, Wallet) else [wallet]


async def _links_between(
    session: Session, held: Sequence[Wallet], other: bytes, custodians: Sequence[RpcClient]
) -> dict[bytes, list[LinkedAccount]]:
    """Return the link halves that remain in the available accounts. After a crash, only one may remain."""
    both = {held[0].identity, other}
    found = {
        one.identity: [
            linked for linked in await charts.links_in(session, one, custodians) if linked.account in both
        ]
        for one in held
    }
    if not any(found.values()):
        raise Refused("links.unknown", " and ".join(sorted(one.hex() for one in both)))
    return found


async def _meanwhile(
    session: Session, held: Sequence[Wallet], halves: Sequence[LinkedAccount]
) -> list[Meanwhile]:
    """Collect each account's reads and new records, excluding records created by linking or by this institution's
    moves.
    """
    charts = {wallet.identity: await records_of(session.rpc, wallet.identity) for wallet in held}
    since_ms = min(one.since_ms for one in halves)
    known = {one.record for one in halves}
    known |= {identifier for wallet in held async for identifier, _ in halves_of(session, wallet)}
    for lines in charts.values():
        stood = {one.record for one in lines}
        for line in lines:
            new, note = moving.made_of(session.wallet, line.record)
            known.add(note)
            if line.anchored_ms <= since_ms or new not in stood:
                known.add(new)
    return [
        Meanwhile(
            account,
            tuple(
                line
                for line in await accesses_of(session.rpc, account)
                if line.allow and line.time_ms > since_ms and line.reader != account
            ),
            tuple(
                line
                for line in lines
                if line.visible and line.anchored_ms > since_ms and line.record not in known
            ),
        )
        for account, lines in charts.items()
    ]


def _require_answers(happened: Sequence[Meanwhile], answers: Collection[bytes]) -> None:
    missing = [line.record for one in happened for line in one.written if line.record not in answers]
    if missing:
        raise Refused(
            "links.unanswered",
            f"{len(missing)} records are not assigned to an account, starting with {missing[0].hex()}",
        )
