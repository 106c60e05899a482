"""A patient's network-wide preferences on emergency access, default access policy and emergency summaries."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.operations.network.history import said_last
from consilium.client.operations.network.rules import shared_version
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.contracts.people import preferences
from consilium.ledger import codec
from consilium.ledger.execution import RESULT_BYTES_MAX

SHARED_VERSION_MIN: Final = 4
"""The protocol version from which the ledger can change one preference independently."""


async def preferences_of(session: Session, patient: bytes) -> preferences.Preferences:
    """Return a patient's preferences. Any that was never set is False.

    Args:
        patient: The patient's id.

    Returns:
        The preferences from certified state.
    """
    return await session.state(preferences.PREFERENCES, patient) or preferences.DEFAULTS


async def set_preferences(
    session: Session,
    *,
    emergency_deny: bool | None = None,
    opt_out: bool | None = None,
    summary_opt_out: bool | None = None,
) -> tuple[preferences.Preferences, Committed]:
    """Change the session's patient's preferences. An argument of None leaves that one unchanged, even under concurrent
    updates.

    Args:
        emergency_deny: Whether to deny break-glass access.
        opt_out: Whether to opt out of the network's default access policy, and of research without a consent.
        summary_opt_out: Whether to opt out of emergency summaries.

    Returns:
        The resulting preferences and the committed transaction.

    Raises:
        Refused: `consent.not_the_patient`, and as `Session.submit`.
    """
    body = preferences.ChangePreferences(emergency_deny, opt_out, summary_opt_out)
    if await shared_version(session) < SHARED_VERSION_MIN:
        return await _set_all(session, body)
    committed = await session.act("preferences.change", body, certified=True)
    return codec.decode(committed.leaf.results[0], preferences.Preferences, RESULT_BYTES_MAX), committed


async def _set_all(
    session: Session, body: preferences.ChangePreferences
) -> tuple[preferences.Preferences, Committed]:
    """Write all of a patient's preferences in one operation, as protocol versions before 4 require. If that overwrites
    a concurrent change from another device, write again to restore that change.
    """
    requested_changes = {
        name: value for name, value in msgspec.structs.asdict(body).items() if value is not None
    }
    raw, height = await session.rpc.state(preferences.PREFERENCES.key(session.identity))
    certified_preferences = preferences.DEFAULTS if raw is None else preferences.PREFERENCES.decode(raw)
    fields_to_restore: dict[str, Any] = {}
    while True:  # repeats only after a concurrent change by another device
        base_preferences = await _latest_preferences(session, height) or certified_preferences
        new_preferences = msgspec.structs.replace(base_preferences, **fields_to_restore, **requested_changes)
        committed = await session.act("preferences.set", new_preferences, certified=True)
        overwritten_preferences = (
            await _latest_preferences(session, height, before_transaction_id=committed.id)
            or certified_preferences
        )
        fields_to_restore = {
            name: value
            for name, value in msgspec.structs.asdict(overwritten_preferences).items()
            if name not in requested_changes
            and value not in (getattr(base_preferences, name), getattr(new_preferences, name))
        }
        if not fields_to_restore:
            return new_preferences, committed


async def _latest_preferences(
    session: Session, height: int, before_transaction_id: bytes | None = None
) -> preferences.Preferences | None:
    return await said_last(
        session.rpc,
        preferences.CHANGED,
        preferences.Preferences,
        height,
        session.identity,
        before_transaction_id,
    )
