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
    done = await session.act("preferences.change", body, certified=True)
    return codec.decode(done.leaf.results[0], preferences.Preferences, RESULT_BYTES_MAX), done


async def _set_all(
    session: Session, body: preferences.ChangePreferences
) -> tuple[preferences.Preferences, Committed]:
    """Set all preferences together, as protocol versions before 4 require, and restore any concurrent change that this
    overwrote.
    """
    wanted = {name: value for name, value in msgspec.structs.asdict(body).items() if value is not None}
    raw, height = await session.rpc.state(preferences.PREFERENCES.key(session.identity))
    certified = preferences.DEFAULTS if raw is None else preferences.PREFERENCES.decode(raw)
    restored: dict[str, Any] = {}
    while True:  # repeats only after a concurrent change by another device
        now = await _said_last(session, height) or certified
        chosen = msgspec.structs.replace(now, **restored, **wanted)
        done = await session.act("preferences.set", chosen, certified=True)
        stood = await _said_last(session, height, before=done.id) or certified
        restored = {
            name: value
            for name, value in msgspec.structs.asdict(stood).items()
            if name not in wanted and value not in (getattr(now, name), getattr(chosen, name))
        }
        if not restored:
            return chosen, done


async def _said_last(
    session: Session, height: int, before: bytes | None = None
) -> preferences.Preferences | None:
    return await said_last(
        session.rpc, preferences.CHANGED, preferences.Preferences, height, session.identity, before
    )
