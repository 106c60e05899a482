"""Deliver the notices in the outbox (`database.member_notices`) to other members' nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

import structlog

from consilium.client import patient_requests
from consilium.client.custody import institutions
from consilium.client.rpc import RpcClient
from consilium.client.rpc.patient_requests import NOTIFY_MEMBER, Accepted, MemberNotice
from consilium.client.session import Session
from consilium.database import Database, member_notices
from consilium.database.member_notices import Notice
from consilium.ledger.errors import Refused

BATCH_NOTICES: Final = 100
DELIVERY_TIMEOUT_S: Final = 10.0

_log = structlog.get_logger("gateway")


async def deliver_notices(institution: Session, database: Database) -> None:
    """Try each notice that is due. Several gateways may do so at once, because a repeated notice is harmless."""

    def due() -> list[Notice]:
        with database.read() as transaction:
            return member_notices.due(transaction, institution.clock_ms, BATCH_NOTICES)

    def note_attempts(notices: Sequence[Notice], delivered: Sequence[Notice]) -> None:
        with database.write() as transaction:
            for notice in notices:
                is_delivered = notice in delivered
                member_notices.note_attempt(
                    transaction, notice, institution.clock_ms, is_delivered=is_delivered
                )

    while notices := await database.query(due):
        nodes = await institutions.discover(institution.rpc)
        notices_by_member: dict[bytes, list[Notice]] = {}
        for notice in notices:
            notices_by_member.setdefault(notice.member, []).append(notice)
        results = await asyncio.gather(
            *(_deliver(institution, nodes, batch) for batch in notices_by_member.values())
        )
        await database.run(note_attempts, notices, [notice for delivered in results for notice in delivered])


async def _deliver(
    institution: Session, nodes: Mapping[bytes, RpcClient], notices: Sequence[Notice]
) -> list[Notice]:
    """Send one member's notices, and return those that it has stored. If it does not answer, the others wait too."""
    delivered = []
    for notice in notices:
        body = MemberNotice(
            notice.kind,
            notice.subject.hex(),
            [record_id.hex() for record_id in notice.records],
            notice.event_ms,
        )
        try:
            async with asyncio.timeout(DELIVERY_TIMEOUT_S):
                await patient_requests.send(
                    institution,
                    notice.member,
                    NOTIFY_MEMBER,
                    notice.patient,
                    body,
                    Accepted,
                    nodes.get(notice.member),
                )
            delivered.append(notice)
        except (Refused, TimeoutError) as error:
            code = getattr(error, "code", "rpc.timeout")
            if not notice.attempts:
                _log.warning("notices.not_delivered", member=notice.member.hex(), code=code)
            if code.startswith(("rpc.", "institutions.", "notices.")):
                break
    return delivered
