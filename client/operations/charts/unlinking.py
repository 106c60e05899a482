"""Parting two linked accounts: what was read and recorded meanwhile, and whose each new record is.

Two people may have been taken for one. Whatever was recorded since may then stand in the wrong chart, and only somebody
who knows them can say: so every new record takes an answer, and what belongs to the other account is moved there.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.linking.accounts import as_patient, halves_of
from consilium.client.linking.document import Linked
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
    """What happened in an account while it was linked: who was allowed to read, and what was recorded."""

    account: bytes
    read: tuple[AccessLine, ...]
    written: tuple[RecordLine, ...]


async def since(
    session: Session, wallet: Wallet, other: Wallet | bytes, custodians: Sequence[RpcClient] = ()
) -> list[Meanwhile]:
    """What happened since two accounts were linked, in those whose wallets are given.

    Raises Refused `links.unknown`.
    """
    held = _held(wallet, other)
    halves = await _links_between(session, held, _identity(other), custodians)
    return await _meanwhile(session, held, [one for found in halves.values() for one in found])


async def headers_of(
    session: Session, held: Sequence[Wallet], happened: Sequence[Meanwhile], custodians: Sequence[RpcClient]
) -> dict[bytes, HeaderFields]:
    """What the authors of new records say about them, for who must say whose they are: by record.

    The session's institution opens what it recorded, the patients the rest. What does not open is left out.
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
    """Part two accounts. `other` is the other account's wallet; with its id alone this side takes its half back, which
    ends the link too, and the copied denials of the other side stay until that does the same.

    `moves` says of every record that was made meanwhile (`since`) whether it belongs to the other account. What was
    copied of denials is revoked, unless `keep_denials`. Called again after it was cut off, it goes on. Raises Refused
    `links.unknown`, `links.unanswered`, and as `moving.move`.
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
) -> dict[bytes, list[Linked]]:
    """The halves that stand in the accounts at hand: after a crash it may be one."""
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


async def _meanwhile(session: Session, held: Sequence[Wallet], halves: Sequence[Linked]) -> list[Meanwhile]:
    """Records that this session's institution moved from one account to the other, and those that linking itself made,
    are no new ones."""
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
        raise Refused("links.unanswered", f"{len(missing)} records, {missing[0].hex()} first")
