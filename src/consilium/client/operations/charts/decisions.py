"""Persist access decisions, so that an interrupted read resumes without a second entry in the patient's access log.

A decision and its ephemeral key are stored in the output folder, encrypted to the reader's wallet. The same reader
reuses it for an identical request while its validity window is open. If a custodian reports that it has ended, a
new decision is requested.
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

STORED_VERSION: Final = 1
STORED_BYTES_MAX: Final = RESULT_BYTES_MAX + 1_024
PREFIX: Final = ".decision-"
NAME_BYTES: Final = 8

ENDED: Final = frozenset(
    {"access.consent_ended", "access.epoch_ended", "access.not_allowed", "access.window_closed"}
)
"""The error codes with which a custodian reports that a decision is no longer valid."""

_REQUEST: Final = Tag("consilium/kept-decision/1")


class Decisions(Protocol):
    """A source of access decisions for reading records."""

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
        """Return a decision for the request, like `access.request`."""
        ...

    def ended(self, asked: Asked, refusal: Refused) -> bool:
        """Report that a custodian has rejected this access decision as no longer valid.

        Return True if the decision was reused from an earlier attempt, so that a new request may succeed.
        """
        ...


class FromLedger:
    """A decision source that always asks the ledger and stores nothing."""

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
    """The fields that identify an access request for reuse."""

    chain_id: codec.Bytes32
    reader: codec.Bytes16
    key: codec.Bytes32
    purpose: str
    records: list[codec.Bytes16] | None
    compartments: list[codec.Bytes16] | None
    application: codec.Bytes16 | None
    automated: bool


class _StoredDecision(codec.Wire, frozen=True):
    version: codec.Uint
    transaction: codec.Bytes32
    height: codec.Uint
    decision: access.Decision
    secret: codec.Bytes32


class KeptDecisions:
    """A source of access decisions that stores them in `folder` for reuse, until `forget_all` deletes them.

    The callback `tell` is called if a stored decision is no longer valid.
    """

    def __init__(
        self,
        folder: Path,
        tell: Callable[[Asked, Refused], None] = lambda access_request, refusal: None,
    ) -> None:
        self._folder = folder
        self._on_ended = tell
        self._paths_by_transaction: dict[bytes, Path] = {}
        self._reused_transactions: set[bytes] = set()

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
        """Return the stored decision for this request, or request a new one.

        Raises OSError and the errors of `access.request`.
        """
        request_key = _Wanted(
            session.chain_id,
            session.identity,
            session.wallet.signing.public,
            purpose,
            None if record_ids is None else list(record_ids),
            None if compartments is None else list(compartments),
            application,
            automated,
        )
        path = self._folder / f"{PREFIX}{_REQUEST.digest(codec.encode(request_key))[:NAME_BYTES].hex()}"
        access_request = await asyncio.to_thread(_read, path, session)
        if access_request is not None:
            self._paths_by_transaction[access_request.transaction] = path
            self._reused_transactions.add(access_request.transaction)
            if await session.tip_ms() < min(
                verdict.valid_until for verdict in access_request.decision.verdicts if verdict.allow
            ):
                return access_request
            self.ended(access_request, Refused("access.window_closed"))
        access_request = await FROM_LEDGER.request(
            session,
            purpose,
            record_ids=record_ids,
            compartments=compartments,
            application=application,
            automated=automated,
        )
        if any(verdict.allow for verdict in access_request.decision.verdicts):
            self._paths_by_transaction[access_request.transaction] = path
            await asyncio.to_thread(_write, path, access_request, session)
        return access_request

    def ended(self, asked: Asked, refusal: Refused) -> bool:
        """Delete a stored access decision that is no longer valid. Return True if it was reused from an earlier
        attempt.
        """
        path = self._paths_by_transaction.pop(asked.transaction, None)
        if path is not None:
            path.unlink(missing_ok=True)
        if asked.transaction not in self._reused_transactions:
            return False
        self._reused_transactions.remove(asked.transaction)
        self._on_ended(asked, refusal)
        return True

    def forget_all(self) -> None:
        """Delete the stored decisions after the read has completed."""
        for path in self._paths_by_transaction.values():
            path.unlink(missing_ok=True)
        self._paths_by_transaction.clear()


def _read(path: Path, session: Session) -> Asked | None:
    """Load a stored decision. Return None if it is missing, invalid or encrypted to another wallet."""
    try:
        raw = boxes.open_sealed(session.wallet.encryption, files.read_bounded(path, STORED_BYTES_MAX))
        stored_decision = codec.decode(raw, _StoredDecision, STORED_BYTES_MAX)
    except Refused:
        return None
    ephemeral_key = boxes.box_key_of(stored_decision.secret)
    if (
        stored_decision.version != STORED_VERSION
        or ephemeral_key.public != stored_decision.decision.ephemeral
    ):
        return None
    if not any(verdict.allow for verdict in stored_decision.decision.verdicts):
        return None
    return Asked(stored_decision.transaction, stored_decision.height, stored_decision.decision, ephemeral_key)


def _write(path: Path, access_request: Asked, session: Session) -> None:
    stored_decision = _StoredDecision(
        STORED_VERSION,
        access_request.transaction,
        access_request.height,
        access_request.decision,
        access_request.ephemeral.secret,
    )
    ciphertext = boxes.seal_to(session.wallet.encryption_public, codec.encode(stored_decision))
    files.write_atomically(path, ciphertext, files.SECRET_MODE)
