"""End the logins that the identity provider no longer accepts (`[login] check_with_provider`).

The gateway keeps the provider's refresh token of each login, and redeems it every few minutes. A provider refuses the
token of a disabled user, and otherwise reports the user's current groups. Any other failure counts as an outage,
during which the login continues. Each gateway claims the checks that are due, so a single-use token is redeemed once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import sqlalchemy as sa
import structlog

from consilium.database import DatabaseTransaction
from consilium.database.jobs import ItemId, WorkQueue, for_each
from consilium.gateway.smart.directory import GroupMapping
from consilium.gateway.smart.provider import OpenIdProvider
from consilium.gateway.smart.schema import GRANTS, LOGIN_CHECKS
from consilium.gateway.smart.session_keys import SessionKeyManager
from consilium.gateway.smart.store import CHECK_INTERVAL_MS, Grant, ProviderToken, Store, lookup
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import BackgroundJob, Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.retry import Retry

RETRY_MS: Final = 60_000
"""The time after which a failed check is due again."""
CHECK_TIMEOUT_S: Final = 50.0
CONCURRENT_CHECKS_MAX: Final = 32

_log = structlog.get_logger("gateway")


class LoginChecks:
    """Checks the stored logins. With `is_required`, it also ends the logins that it has no token for."""

    def __init__(
        self,
        store: Store,
        provider: OpenIdProvider,
        groups: GroupMapping,
        session_keys: SessionKeyManager,
        clock_ms: Callable[[], int],
        *,
        is_required: bool,
    ) -> None:
        self._store = store
        self._database = store.database
        self._provider = provider
        self._groups = groups
        self._session_keys = session_keys
        self._clock_ms = clock_ms
        self._is_required = is_required

    def jobs(self, poll_interval_s: float) -> list[BackgroundJob]:
        """Return the jobs that check the logins."""
        checks = WorkQueue(
            name="logins.checks",
            database=self._database,
            clock_ms=self._clock_ms,
            table=LOGIN_CHECKS,
            read=_read_check,
            handle=self._check,
            items_at_once=CONCURRENT_CHECKS_MAX,
            poll_interval_s=poll_interval_s,
            timeout_s=CHECK_TIMEOUT_S,
            retry=Retry(first_s=RETRY_MS / 1_000),
            delay_s_max=RETRY_MS / 1_000,
        )
        unchecked = Periodic("logins.unchecked", poll_interval_s, self._end_unchecked, is_critical=True)
        return [checks, unchecked] if self._is_required else [checks]

    async def _end_unchecked(self) -> Pause:
        await for_each(
            self._database,
            "logins.unchecked",
            await self._database.query(self._grants_without_token),
            self._end,
            identify=lambda grant: ItemId(grant.id),
            clock_ms=self._clock_ms,
        )
        return Pause(CHECK_INTERVAL_MS / 1_000)

    async def _check(self, login: tuple[Grant, ProviderToken] | None) -> None:
        if login is None:
            return
        try:
            await self._redeem(*login)
        except Refused as refusal:
            _log.warning("gateway.login_check_failed", code=refusal.code, detail=refusal.detail)
            raise

    async def _redeem(self, grant: Grant, token: ProviderToken) -> None:
        # A token must never be sent to another provider than the one that issued it.
        is_own = token.issuer == self._provider.issuer
        response = await self._provider.refresh(token.refresh_token) if is_own else None
        if response is None:
            await self._end(grant)
            return
        # The old token may now be spent, so store the new one before anything else can fail.
        token = token._replace(refresh_token=response["refresh_token"])
        await self._database.run(self._save, grant, token, RETRY_MS)
        if (groups := await self._provider.current_groups(response, grant.login)) is not None:
            await self._database.run(self._groups.update_roles, grant.practitioner, groups)
            if not self._groups.admits(groups):
                await self._end(grant)
                return
        await self._database.run(self._save, grant, token, CHECK_INTERVAL_MS)

    async def _end(self, grant: Grant) -> None:
        await self._database.run(self._store.end, grant)
        await self._session_keys.end(grant.practitioner)

    def _save(self, grant: Grant, token: ProviderToken, due_in_ms: int) -> None:
        with self._database.write() as transaction:
            values = {"value": transaction.pack(None, token), "due_ms": self._clock_ms() + due_in_ms}
            transaction.execute(
                LOGIN_CHECKS.update().where(LOGIN_CHECKS.c.grant_id == grant.id).values(values)
            )

    def _grants_without_token(self) -> list[Grant]:
        """Return the staff's logins that began before the setting was turned on."""
        has_token = sa.exists().where(LOGIN_CHECKS.c.grant_id == GRANTS.c.id)
        is_from_provider = GRANTS.c.login != lookup(self._database, "login", "")
        with self._database.read() as transaction:
            packed_grants = transaction.execute(sa.select(GRANTS.c.value).where(is_from_provider, ~has_token))
            return [transaction.unpack(packed_grant, Grant) for packed_grant in packed_grants.scalars().all()]


def _read_check(
    transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]]
) -> tuple[Grant, ProviderToken] | None:
    """Return a check's grant and token. Delete the check if a patient's erasure has deleted its grant."""
    (row,) = rows
    packed_grant = transaction.execute(sa.select(GRANTS.c.value).where(GRANTS.c.id == row.grant_id)).scalar()
    if packed_grant is None:
        transaction.execute(LOGIN_CHECKS.delete().where(LOGIN_CHECKS.c.grant_id == row.grant_id))
        return None
    return transaction.unpack(packed_grant, Grant), transaction.unpack(row.value, ProviderToken)
