"""What a patient decides once for everybody: emergencies, the network's policy, emergency summaries."""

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
"""Of the shared rules: since then the ledger changes one preference and leaves the others."""


async def preferences_of(session: Session, patient: bytes) -> preferences.Preferences:
    """A patient's preferences; what was never said is False."""
    return await session.state(preferences.PREFERENCES, patient) or preferences.DEFAULTS


async def set_preferences(
    session: Session,
    *,
    emergency_deny: bool | None = None,
    opt_out: bool | None = None,
    summary_opt_out: bool | None = None,
) -> tuple[preferences.Preferences, Committed]:
    """Change this patient's preferences; None leaves one as it is, whatever other devices say at the same time.
    Returns what they are now."""
    body = preferences.ChangePreferences(emergency_deny, opt_out, summary_opt_out)
    if await shared_version(session) < SHARED_VERSION_MIN:
        return await _set_all(session, body)
    done = await session.act("preferences.change", body, certified=True)
    return codec.decode(done.leaf.results[0], preferences.Preferences, RESULT_BYTES_MAX), done


async def _set_all(
    session: Session, body: preferences.ChangePreferences
) -> tuple[preferences.Preferences, Committed]:
    """Before version 4 the ledger takes all of them at once. So what another device said meanwhile would be taken back:
    where it was, it is said again, as it was said last."""
    wanted = {name: value for name, value in msgspec.structs.asdict(body).items() if value is not None}
    raw, height = await session.rpc.state(preferences.PREFERENCES.key(session.identity))
    certified = preferences.DEFAULTS if raw is None else preferences.PREFERENCES.decode(raw)
    restored: dict[str, Any] = {}
    while True:  # each round but the first was made necessary by another device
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
