"""Quotas: limits on how many bytes of permanent state each institution and patient may add.

Requests, consents and anchors stay in state permanently. Each institution has a daily quota, shared with everyone
it enrolled except patients. A patient has a thirty-day quota, which is charged to the institution at enrolment, so
creating patients gains nothing. Usage decays linearly over the period. The network changes quotas by vote
(`ballot.ChangeQuotas`). It can also grant one institution an allowance for an initial load (`ballot.GrantAllowance`),
which is spent before the quota.

All growth is counted, but the limit depends on the operation. Imports stop at the quota and care (`CARE`) at twice
the quota, so that a large import cannot block a ward. A patient's reads (`READING`) stop at the quota and their
decisions at twice the quota, so that frequent reading cannot block consent changes. Revocations, governance and
emergencies are never rejected (`NEVER_REFUSED`); they write little and cannot be repeated indefinitely. A guest's
growth counts against the inviting patient and stops at half that quota, which leaves the patient capacity to read.
From protocol version 10, a guest that has added little recently may continue beyond that half, so that a busy app
cannot block the link that the patient gave her doctor. From that version, the guest's limit also applies to every
operation, even one that is otherwise never rejected, because a guest can relay other parties' operations and has no
rights of its own to revoke.

All readers from another network share one institution's quota. From protocol version 10, each institution of that
network also has a smaller quota of its own, so that it cannot block the others.

Growth that one party must add because of another's request is charged to the requester (`caused`), unless that is a
patient. Otherwise requests could exhaust the responder's quota. Usage is summed in memory and written once per
block.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    Quota,
    Slot,
)
from consilium.contracts.people import foreign, identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.transaction import Operation

MEMBER_MS: Final = DAY_MS
PATIENT_MS: Final = 30 * DAY_MS
QUOTA_BYTES_MIN: Final = 4 * 1024
QUOTA_BYTES_MAX: Final = 1024**4
CARE_FACTOR: Final = 2
GUEST_DIVISOR: Final = 2
GUEST_RESERVE_DIVISOR: Final = 4
"""A guest that has recently added less than this fraction of the patient's quota may exceed the guests' half."""
PATIENT_RESERVE_DIVISOR: Final = 8
"""No guest can use this last fraction of the patient's quota."""
FOREIGN_INSTITUTION_DIVISOR: Final = 4
"""An institution of another network has this fraction of that network's quota."""
ALLOWANCE_MS: Final = 90 * DAY_MS

ENROLMENT: Final = "identity.enrol"

Bytes = Annotated[int, msgspec.Meta(ge=QUOTA_BYTES_MIN, le=QUOTA_BYTES_MAX)]
AllowanceBytes = Annotated[int, msgspec.Meta(ge=0, le=QUOTA_BYTES_MAX)]


class Quotas(codec.Wire, frozen=True):
    """The network's quotas in state, and the data of `quotas.changed`: bytes per institution per day (`MEMBER_MS`),
    and per patient per thirty days (`PATIENT_MS`).
    """

    member_bytes: Annotated[Bytes, fields.RULE]
    patient_bytes: Annotated[Bytes, fields.RULE]


class Added(codec.Wire, frozen=True):
    """An identity's recent state growth in bytes, as of a block time."""

    bytes: Annotated[codec.Uint, fields.GROWTH]
    at_ms: fields.Time


class LoadAllowance(codec.Wire, frozen=True):
    """The unused part of an institution's extra allowance for an initial load. It is also the data of
    `allowance.granted`.
    """

    bytes: Annotated[AllowanceBytes, fields.GROWTH]
    expires_ms: fields.Instant


class _Allowance(msgspec.Struct, frozen=True):
    payer: bytes
    quota: int
    period_ms: int
    code: str
    strict: int
    """The state growth in bytes at which the operations with the lowest quota limit are rejected."""
    reserve_bytes: int = 0
    """The state growth that a guest may add in a period although other guests have reached `strict`."""
    share: _Allowance | None = None
    """The part of another network's quota that the sender's institution may use."""


DEFAULTS: Final = Quotas(member_bytes=1024**3, patient_bytes=64 * 1024)

QUOTAS: Final = Slot(keys.QUOTAS, (), Quotas, 32)
ADDED: Final = Slot(keys.ADDED, (ID_BYTES,), Added, 32)
CHANGED: Final = EventKind("quotas.changed", Quotas)
ALLOWANCES: Final = Slot(keys.ALLOWANCE, (ID_BYTES,), LoadAllowance, 32)
GRANTED: Final = EventKind("allowance.granted", LoadAllowance)


def current(state: StateReader) -> Quotas:
    """Return the network's current quotas."""
    return QUOTAS.get(state) or DEFAULTS


def change(quotas: Quotas, context: OperationContext) -> None:
    """Replace the network's quotas. The caller must authorise the change."""
    QUOTAS.put(context.state, quotas)
    CHANGED.emit(context, [context.sender], quotas)


def grant(institution: bytes, allowance_bytes: int, context: OperationContext) -> None:
    """Replace an institution's allowance by one of `allowance_bytes`. The caller must authorise the change."""
    allowance = LoadAllowance(allowance_bytes, context.time_ms + ALLOWANCE_MS)
    ALLOWANCES.put(context.state, allowance, institution)
    GRANTED.emit(context, [institution], allowance)


def allowance_left(state: StateReader, institution: bytes, time_ms: int) -> int:
    """Return how many bytes of an institution's allowance are left at `time_ms`."""
    allowance = ALLOWANCES.get(state, institution)
    return 0 if allowance is None or allowance.expires_ms <= time_ms else allowance.bytes


def available(state: StateReader, institution: bytes, time_ms: int) -> int:
    """Return how many bytes an institution's imports may add at `time_ms`, from its allowance and its quota."""
    quota = current(state).member_bytes
    unused_bytes = max(0, quota - added_by(state, institution, quota, MEMBER_MS, time_ms))
    return allowance_left(state, institution, time_ms) + unused_bytes


def added_by(state: StateReader, payer: bytes, quota: int, period_ms: int, time_ms: int) -> int:
    """Return how many bytes of a payer's quota are in use at `time_ms`."""
    usage = ADDED.get(state, payer)
    if usage is None:
        return 0
    return max(0, usage.bytes - (time_ms - usage.at_ms) * quota // period_ms)


class Meter:
    """Meters the state growth of one block's transactions. Implements `ledger.execution.Meter`."""

    def __init__(
        self, state: Overlay, time_ms: int, kinds: Mapping[str, Quota], has_guest_reserves: bool = False
    ) -> None:
        """Create the meter. `kinds` maps each operation name to its quota treatment."""
        self._has_guest_reserves = has_guest_reserves
        self._state = state
        self._quota_kinds_by_operation = kinds
        self._time_ms = time_ms
        self._quotas = current(state)
        self._usage_by_payer: dict[bytes, int] = {}
        self._allowances: dict[bytes, _Allowance] = {}
        """A cache of each sender's quota and of the identity that it is charged to. It is safe because that identity
        never changes.
        """
        self._granted_by_payer: dict[bytes, int] = {}
        """The remaining allowance in bytes of each paying institution that had one when the block first charged it."""
        self._spent_by_payer: dict[bytes, int] = {}

    def charge(self, operations: Sequence[Operation], context: OperationContext) -> None:
        """Charge the current transaction's state growth.

        Raises Refused `quota.member_full` or `quota.patient_full`.
        """
        growth_bytes, growth_by_requester = self._state.growth(), context.caused
        if growth_by_requester:
            growth_bytes -= sum(growth_by_requester.values())
        for operation in operations:
            if operation.name == ENROLMENT:
                growth_bytes += self._quotas.patient_bytes
        if growth_bytes > 0:
            allowance = self._allowances.get(context.sender) or self._allowance(context.sender)
            payer, covered_bytes = allowance.payer, 0
            if payer in self._granted_by_payer:
                covered_bytes = min(
                    growth_bytes, self._granted_by_payer[payer] - self._spent_by_payer.get(payer, 0)
                )
            guest_bytes = None
            if allowance.reserve_bytes:
                guest_bytes = self._guest_usage_of(context.sender, allowance) + growth_bytes
                if guest_bytes <= allowance.reserve_bytes:
                    raised_limit = allowance.quota - allowance.quota // PATIENT_RESERVE_DIVISOR
                    allowance = msgspec.structs.replace(allowance, strict=raised_limit)
            if growth_bytes > covered_bytes:
                usage_bytes = self._checked_usage(operations, allowance, growth_bytes - covered_bytes)
                if (share := allowance.share) is not None:
                    self._usage_by_payer[share.payer] = self._checked_usage(operations, share, growth_bytes)
                self._usage_by_payer[payer] = usage_bytes
            if guest_bytes is not None:
                self._usage_by_payer[context.sender] = min(guest_bytes, allowance.reserve_bytes)
            if covered_bytes:
                self._spent_by_payer[payer] = self._spent_by_payer.get(payer, 0) + covered_bytes
        for requester in growth_by_requester:
            allowance = self._allowance(requester)
            for charged_allowance in (allowance, allowance.share):
                if charged_allowance is not None and charged_allowance.period_ms == MEMBER_MS:
                    self._usage_by_payer[charged_allowance.payer] = (
                        self._usage_of(charged_allowance) + growth_by_requester[requester]
                    )

    def close(self) -> None:
        """Write the accumulated usage to state at the end of the block."""
        for payer, usage_bytes in self._usage_by_payer.items():
            ADDED.put(self._state, Added(usage_bytes, self._time_ms), payer)
        for payer, spent_bytes in self._spent_by_payer.items():
            # A vote in this block may have replaced the allowance.
            if (allowance := ALLOWANCES.get(self._state, payer)) is not None:
                remaining_allowance = LoadAllowance(
                    max(0, allowance.bytes - spent_bytes), allowance.expires_ms
                )
                ALLOWANCES.put(self._state, remaining_allowance, payer)

    def _checked_usage(
        self, operations: Sequence[Operation], allowance: _Allowance, growth_bytes: int
    ) -> int:
        """Return the payer's usage after this growth. Raises Refused if that exceeds the operations' limit."""
        usage_bytes = self._usage_of(allowance) + growth_bytes
        if usage_bytes > allowance.strict:
            limit = self._limit(operations, allowance)
            if limit is not None and usage_bytes > limit:
                raise Refused(allowance.code, f"{usage_bytes} of {limit} bytes would be used")
        return usage_bytes

    def _limit(self, operations: Sequence[Operation], allowance: _Allowance) -> int | None:
        """Return the usage limit of the most restricted operation, or None if none of them is ever rejected."""
        if allowance.reserve_bytes:
            return allowance.strict
        limit: int | None = None
        for operation in operations:
            quota_kind = self._quota_kinds_by_operation.get(operation.name, Quota.ORDINARY)
            if quota_kind == Quota.NEVER_REFUSED:
                continue
            strict_kind = Quota.READING if allowance.period_ms == PATIENT_MS else Quota.ORDINARY
            if quota_kind == strict_kind:
                return allowance.strict
            limit = CARE_FACTOR * allowance.quota
        return limit

    def _usage_of(self, allowance: _Allowance) -> int:
        usage_bytes = self._usage_by_payer.get(allowance.payer)
        if usage_bytes is not None:
            return usage_bytes
        return added_by(self._state, allowance.payer, allowance.quota, allowance.period_ms, self._time_ms)

    def _guest_usage_of(self, guest: bytes, allowance: _Allowance) -> int:
        """Return how many bytes of a guest's own reserve are in use."""
        return self._usage_of(msgspec.structs.replace(allowance, payer=guest, quota=allowance.reserve_bytes))

    def _allowance(self, sender: bytes) -> _Allowance:
        cached_allowance = self._allowances.get(sender)
        if cached_allowance is not None:
            return cached_allowance
        sender_identity = identity.IDENTITIES.get(self._state, sender)
        payer = (
            sender if sender_identity is None or sender_identity.sponsor is None else sender_identity.sponsor
        )
        is_guest = sender_identity is not None and sender_identity.kind == identity.GUEST
        if is_guest and (lineage := foreign.lineage(self._state, sender)):
            quota_bytes = self._quotas.member_bytes
            allowance = _Allowance(lineage[-1], quota_bytes, MEMBER_MS, "quota.member_full", quota_bytes)
            if self._has_guest_reserves and len(lineage) > 1:
                share_bytes = quota_bytes // FOREIGN_INSTITUTION_DIVISOR
                share = _Allowance(lineage[-2], share_bytes, MEMBER_MS, allowance.code, share_bytes)
                allowance = msgspec.structs.replace(allowance, share=share)
        elif sender_identity is not None and sender_identity.kind in (identity.PATIENT, identity.GUEST):
            quota_bytes = self._quotas.patient_bytes
            strict_limit = quota_bytes // GUEST_DIVISOR if is_guest else quota_bytes
            reserve_bytes = (
                quota_bytes // GUEST_RESERVE_DIVISOR if is_guest and self._has_guest_reserves else 0
            )
            allowance = _Allowance(
                payer if is_guest else sender,
                quota_bytes,
                PATIENT_MS,
                "quota.patient_full",
                strict_limit,
                reserve_bytes,
            )
        else:
            quota_bytes = self._quotas.member_bytes
            allowance = _Allowance(payer, quota_bytes, MEMBER_MS, "quota.member_full", quota_bytes)
            if payer not in self._granted_by_payer and (
                remaining_bytes := allowance_left(self._state, payer, self._time_ms)
            ):
                self._granted_by_payer[payer] = remaining_bytes
        self._allowances[sender] = allowance
        return allowance


CONTRACT: Final = Contract(name="quotas", operations=(), slots=(QUOTAS, ADDED), events=(CHANGED,))
