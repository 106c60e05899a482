"""Decisions that outlast a process: a reading that was cut off goes on under the one that it began with, and patients
see one request in their access log, not one for each attempt.

A decision is kept in the folder that is read into, with the key that opens what custodians release for it, sealed to
the reader's wallet. It is used again by the same reader for the very same request, while the ledger's window for it is
open. Whether it still stands is the custodians' to say: where it has ended, the ledger is asked anew.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, Protocol

from consilium.client.crypto import boxes
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import Asked
from consilium.client.session import Session
from consilium.contracts.access import access
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.runtime import files

KEPT_VERSION: Final = 1
KEPT_BYTES_MAX: Final = RESULT_BYTES_MAX + 1_024
PREFIX: Final = ".decision-"
NAME_BYTES: Final = 8

ENDED: Final = frozenset(
    {"access.consent_ended", "access.epoch_ended", "access.not_allowed", "access.window_closed"}
)
"""Codes with which a custodian says that a decision stands no more."""

_REQUEST: Final = Tag("consilium/kept-decision/1")


class Decisions(Protocol):
    """Where readings get their decisions from."""

    async def request(
        self,
        session: Session,
        purpose: str,
        *,
        record_ids: Sequence[bytes] | None = None,
        compartments: Sequence[bytes] | None = None,
        application: bytes | None = None,
        automated: bool = False,
    ) -> Asked:
        """As `access.request`."""
        ...

    def ended(self, asked: Asked, refusal: Refused) -> bool:
        """A custodian says that the decision stands no more. True where it is worth asking anew: it was an old one."""
        ...


class FromLedger:
    """Every decision is asked for, and none is kept."""

    async def request(
        self,
        session: Session,
        purpose: str,
        *,
        record_ids: Sequence[bytes] | None = None,
        compartments: Sequence[bytes] | None = None,
        application: bytes | None = None,
        automated: bool = False,
    ) -> Asked:
        return await reading.request(
            session,
            purpose,
            record_ids=record_ids,
            compartments=compartments,
            application=application,
            automated=automated,
        )

    def ended(self, asked: Asked, refusal: Refused) -> bool:
        return False


FROM_LEDGER: Final = FromLedger()


class _Wanted(codec.Wire, frozen=True):
    """What makes two requests the same."""

    chain_id: codec.Bytes32
    reader: codec.Bytes16
    key: codec.Bytes32
    purpose: str
    records: list[codec.Bytes16] | None
    compartments: list[codec.Bytes16] | None
    application: codec.Bytes16 | None
    automated: bool


class _Kept(codec.Wire, frozen=True):
    version: codec.Uint
    transaction: codec.Bytes32
    height: codec.Uint
    decision: access.Decision
    secret: codec.Bytes32


class KeptDecisions:
    """Keeps decisions in `folder` until `forget_all`. `tell` hears why one that was kept is asked for anew."""

    def __init__(
        self, folder: Path, tell: Callable[[Asked, Refused], None] = lambda asked, why: None
    ) -> None:
        self._folder = folder
        self._tell = tell
        self._files: dict[bytes, Path] = {}
        self._again: set[bytes] = set()

    async def request(
        self,
        session: Session,
        purpose: str,
        *,
        record_ids: Sequence[bytes] | None = None,
        compartments: Sequence[bytes] | None = None,
        application: bytes | None = None,
        automated: bool = False,
    ) -> Asked:
        """The decision that is kept for this request, else as `access.request`. Raises Refused as that, and OSError."""
        wanted = _Wanted(
            session.chain_id,
            session.identity,
            session.wallet.signing.public,
            purpose,
            None if record_ids is None else list(record_ids),
            None if compartments is None else list(compartments),
            application,
            automated,
        )
        path = self._folder / f"{PREFIX}{_REQUEST.digest(codec.encode(wanted))[:NAME_BYTES].hex()}"
        asked = await asyncio.to_thread(_read, path, session)
        if asked is not None:
            self._files[asked.transaction] = path
            self._again.add(asked.transaction)
            if await session.tip_ms() < min(one.valid_until for one in asked.decision.verdicts if one.allow):
                return asked
            self.ended(asked, Refused("access.window_closed"))
        asked = await FROM_LEDGER.request(
            session,
            purpose,
            record_ids=record_ids,
            compartments=compartments,
            application=application,
            automated=automated,
        )
        if any(verdict.allow for verdict in asked.decision.verdicts):
            self._files[asked.transaction] = path
            await asyncio.to_thread(_write, path, asked, session)
        return asked

    def ended(self, asked: Asked, refusal: Refused) -> bool:
        """See `Decisions.ended`. It is kept no longer."""
        path = self._files.pop(asked.transaction, None)
        if path is not None:
            path.unlink(missing_ok=True)
        if asked.transaction not in self._again:
            return False
        self._again.remove(asked.transaction)
        self._tell(asked, refusal)
        return True

    def forget_all(self) -> None:
        """Everything was read: nothing is left to go on with."""
        for path in self._files.values():
            path.unlink(missing_ok=True)
        self._files.clear()


def _read(path: Path, session: Session) -> Asked | None:
    """What is kept there; None where nothing is, or nothing that this wallet opens: it is asked for then."""
    try:
        raw = boxes.open_sealed(session.wallet.encryption, files.read_bounded(path, KEPT_BYTES_MAX))
        kept = codec.decode(raw, _Kept, KEPT_BYTES_MAX)
    except Refused:
        return None
    ephemeral = boxes.box_key_of(kept.secret)
    if kept.version != KEPT_VERSION or ephemeral.public != kept.decision.ephemeral:
        return None
    if not any(verdict.allow for verdict in kept.decision.verdicts):
        return None
    return Asked(kept.transaction, kept.height, kept.decision, ephemeral)


def _write(path: Path, asked: Asked, session: Session) -> None:
    kept = _Kept(KEPT_VERSION, asked.transaction, asked.height, asked.decision, asked.ephemeral.secret)
    sealed = boxes.seal_to(session.wallet.encryption_public, codec.encode(kept))
    files.write_atomically(path, sealed, files.SECRET_MODE)
