"""End the logins that the identity provider no longer accepts (`[login] check_with_provider`).

The gateway keeps the provider's refresh token of each login, and redeems it every few minutes. A provider refuses the
token of a disabled user, and otherwise reports the user's current groups. Any other failure counts as an outage,
during which the login continues. Each gateway claims the checks that are due, so a single-use token is redeemed once.

Redeeming a token resets the provider's idle timeout, so the checks pause while nobody uses a login, and its next
request waits for one. The portal's logins never pause, because the browser's session key works without the gateway.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import sqlalchemy as sa
import structlog

from consilium.database import DatabaseTransaction
from consilium.database.jobs import ItemId, WorkQueue, for_each
from consilium.gateway.protocols.smart.clients import PORTAL
from consilium.gateway.protocols.smart.directory import GroupMapping
from consilium.gateway.protocols.smart.provider import OpenIdProvider
from consilium.gateway.protocols.smart.schema import GRANTS, LOGIN_CHECKS
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.store import CHECK_INTERVAL_MS, Grant, ProviderToken, Store, lookup
from consilium.gateway.shared.state import rows
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import BackgroundJob, Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.retry import Retry

RETRY_MS: Final = 60_000
"""The time after which a failed check is due again."""
CHECK_TIMEOUT_S: Final = 50.0
CONCURRENT_CHECKS_MAX: Final = 32
PAUSED_MS: Final = 2**53
"""The due time of a login whose checks have paused."""
OUTDATED_MS: Final = CHECK_INTERVAL_MS + 2 * RETRY_MS
"""The age of the last check at which a request waits for a new one."""
IDLE_MS_MAX: Final = 30 * 60_000
"""An app's login that was unchecked for longer does not continue in an outage, because its user may have left."""
WAIT_FOR_CHECK: Final = Retry(first_s=0.02, max_s=0.5, within_s=10.0)
"""How a request waits for a check. A provider that takes longer has an outage, during which the login continues."""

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
        poll_interval_s: float,
    ) -> None:
        self._store = store
        self._database = store.database
        self._provider = provider
        self._groups = groups
        self._session_keys = session_keys
        self._clock_ms = clock_ms
        self._is_required = is_required
        self._poll_interval_s = poll_interval_s
        self._checks = WorkQueue(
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

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that check the logins."""
        unchecked = Periodic("logins.unchecked", self._poll_interval_s, self._end_unchecked, is_critical=True)
        return [self._checks, unchecked] if self._is_required else [self._checks]

    async def note_use(self, grant: Grant) -> bool:
        """Resume a login's checks, and wait for one if the last is outdated.

        Return whether it waited, because the caller must then read the grant again. Raises Refused
        `gateway.unreachable` if the provider does not answer for a login that was idle for long.
        """
        if not self._is_required or not grant.login:
            return False
        if (check := await self._database.query(self._stored_check, grant)) is None:
            return False
        due_ms, checked_ms = check
        if due_ms == PAUSED_MS:
            await self._database.run(self._resume, grant, checked_ms + CHECK_INTERVAL_MS)
        if self._clock_ms() < checked_ms + OUTDATED_MS:
            return False

        async def is_checked() -> bool:
            newest_check = await self._database.query(self._stored_check, grant)
            return newest_check is None or newest_check[1] != checked_ms

        self._checks.wake()
        if not await WAIT_FOR_CHECK.poll(is_checked):
            if self._was_idle(grant, checked_ms):
                raise Refused(
                    "gateway.unreachable", "the identity provider must confirm this idle login first"
                )
            await self._database.run(self._note_failure, grant)
        return True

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
            await self._database.run(self._note_failure, login[0])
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
        await self._database.run(self._save, grant, token, self._clock_ms() + RETRY_MS)
        if (groups := await self._provider.current_groups(response, grant.login)) is not None:
            await self._database.run(self._groups.update_roles, grant.practitioner, groups)
            if not self._groups.admits(groups):
                await self._end(grant)
                return
        now_ms = self._clock_ms()
        due_ms = PAUSED_MS if self._is_required and grant.client != PORTAL else now_ms + CHECK_INTERVAL_MS
        await self._database.run(self._save, grant, token._replace(checked_ms=now_ms), due_ms)

    async def _end(self, grant: Grant) -> None:
        await self._database.run(self._store.end, grant)
        await self._session_keys.end(grant.practitioner)
        # The provider may have disabled the person, whose paused logins would keep a session key alive.
        for other_grant in await self._database.query(self._store.grants_of, grant.practitioner):
            await self._database.run(self._resume, other_grant, self._clock_ms())

    def _save(self, grant: Grant, token: ProviderToken, due_ms: int) -> None:
        with self._database.write() as transaction:
            values = {"value": transaction.pack(None, token), "due_ms": due_ms}
            transaction.execute(
                LOGIN_CHECKS.update().where(LOGIN_CHECKS.c.grant_id == grant.id).values(values)
            )

    def _stored_check(self, grant: Grant) -> tuple[int, int] | None:
        """Return the times of a login's next and last check, or None if it has ended or has no token."""
        with self._database.read() as transaction:
            row = rows.first(transaction, LOGIN_CHECKS, LOGIN_CHECKS.c.grant_id == grant.id)
            return (
                None if row is None else (row.due_ms, transaction.unpack(row.value, ProviderToken).checked_ms)
            )

    def _resume(self, grant: Grant, due_ms: int) -> None:
        is_paused = (LOGIN_CHECKS.c.grant_id == grant.id) & (LOGIN_CHECKS.c.due_ms == PAUSED_MS)
        with self._database.write() as transaction:
            transaction.execute(LOGIN_CHECKS.update().where(is_paused).values(due_ms=due_ms))

    def _was_idle(self, grant: Grant, checked_ms: int) -> bool:
        return grant.client != PORTAL and self._clock_ms() > checked_ms + IDLE_MS_MAX

    def _note_failure(self, grant: Grant) -> None:
        """Store the time of a failed check, so that requests do not wait throughout the provider's outage."""
        is_own = LOGIN_CHECKS.c.grant_id == grant.id
        with self._database.write() as transaction:
            if (row := rows.first(transaction, LOGIN_CHECKS, is_own)) is not None:
                token = transaction.unpack(row.value, ProviderToken)
                if self._was_idle(grant, token.checked_ms):
                    return
                token = token._replace(checked_ms=self._clock_ms())
                update = LOGIN_CHECKS.update().where(is_own, LOGIN_CHECKS.c.value == row.value)
                transaction.execute(update.values(value=transaction.pack(None, token)))

    def _grants_without_token(self) -> list[Grant]:
        """Return the staff's logins that began before the setting was turned on."""
        has_token = sa.exists().where(LOGIN_CHECKS.c.grant_id == GRANTS.c.id)
        is_from_provider = GRANTS.c.login != lookup(self._database, "login", "")
        with self._database.read() as transaction:
            packed_grants = transaction.execute(sa.select(GRANTS.c.value).where(is_from_provider, ~has_token))
            return [transaction.unpack(packed_grant, Grant) for packed_grant in packed_grants.scalars().all()]


def _read_check(
    transaction: DatabaseTransaction, check_rows: Sequence[sa.Row[Any]]
) -> tuple[Grant, ProviderToken] | None:
    """Return a check's grant and token. Delete the check if a patient's erasure has deleted its grant."""
    (row,) = check_rows
    packed_grant = transaction.execute(sa.select(GRANTS.c.value).where(GRANTS.c.id == row.grant_id)).scalar()
    if packed_grant is None:
        transaction.execute(LOGIN_CHECKS.delete().where(LOGIN_CHECKS.c.grant_id == row.grant_id))
        return None
    return transaction.unpack(packed_grant, Grant), transaction.unpack(row.value, ProviderToken)
