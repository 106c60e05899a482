"""Attest a treatment before a visit is recorded in an account that another provider holds.

For example, North imports Mirela's admission into her account at Harbour. Harbour compares her details with its own
registration and witnesses the treatment, so that the admission's records are confirmed.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from msgspec.structs import replace

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery import messages, permissions
from consilium.client.discovery.calls import Members
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import choices
from consilium.contracts.people.attestation import Attestation
from consilium.database import Database, care_relationships
from consilium.database.exchange import registrations
from consilium.database.managed_wallets import ManagedWallets
from consilium.formats.person_matching.discovery import Demographics
from consilium.ingest.classification.part2 import IssuedCredentials, Part2Lookup
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

TREATMENT_MS: Final = treatment.RELATIONSHIP_MS_MAX - DAY_MS
RENEWAL_MS: Final = 21 * DAY_MS
"""A further message about the visit renews the treatment at most once in this time."""
ATTEST_TIMEOUT_S: Final = 10.0

_log = logging.getLogger("consilium.calls")


async def attest_visit(session: Session, database: Database, account: bytes) -> None:
    """Attest the present visit, if there is one. After a failure, the import continues with unconfirmed records."""
    now_ms = session.clock_ms
    if (visit := await database.query(_present_visit, database, account, now_ms)) is None:
        return
    demographics, from_ms, until_ms = visit
    # If she has ended this treatment, its id is taken, and it does not return with the next message.
    treatment_id = database.lookup("exchange.visit", account, str(from_ms), str(now_ms // RENEWAL_MS))[
        :ID_BYTES
    ]

    def holder_to_ask(state: StateReader) -> bytes | None:
        if not permissions.shares_with(state, [account], session.identity, now_ms):
            return None
        holder, relationships = (
            choices.holder_of(state, account),
            treatment.relationships_between(state, account, session.identity),
        )
        is_attested = any(
            min(until_ms, now_ms + TREATMENT_MS - RENEWAL_MS) <= relationship.not_after
            for _, relationship in relationships
        )
        is_needed = not is_attested and treatment.RELATIONSHIPS.get(state, treatment_id) is None
        return holder if is_needed and holder != session.identity else None

    try:
        async with asyncio.timeout(ATTEST_TIMEOUT_S):
            if await session.state(choices.RULE) is None:
                return
            holder = await CertifiedState(session.rpc).judge(holder_to_ask)
            if holder is None or await Part2Lookup(session, IssuedCredentials(session.rpc)).is_program(
                session.identity
            ):
                return
            body = treatment.AttestTreatment(
                treatment_id, account, None, min(until_ms, now_ms + TREATMENT_MS), None
            )
            request, members = messages.Witness(body, b"", demographics), await Members.of(session)
            if (witness := await members.call(holder, request, Attestation | None)) is None:
                raise Refused("discovery.not_witnessed", account.hex())
            await session.act("treatment.attest", replace(body, witness=witness), certified=True)
    except (Refused, TimeoutError) as error:
        code = error.code if isinstance(error, Refused) else "timeout"
        _log.warning("The treatment was not attested (%s), so the visit's records may be unconfirmed.", code)


def _present_visit(database: Database, account: bytes, now_ms: int) -> tuple[Demographics, int, int] | None:
    """Return her details and the period of her general care, unless the account is managed here. This blocks."""
    if ManagedWallets(database).has_account(account):
        return None
    with database.read() as transaction:
        registration = registrations.find(transaction, account)
        periods = [
            (period.from_ms, period.until_ms)
            for relationship in care_relationships.of_patients(transaction, [account], now_ms)[account]
            for period in relationship.periods
            if not relationship.is_sensitive and period.from_ms <= now_ms < period.until_ms
        ]
    if registration is None or registration.is_hidden or not registration.sources or not periods:
        return None
    return registration.demographics, *max(periods)
