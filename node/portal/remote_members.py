"""The portal listener's methods for remote members. Each needs a token that an institution's own key has signed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc import remote_members
from consilium.client.rpc.encrypted_calls import ANSWER_BYTES_MAX
from consilium.client.rpc.remote_members import ITEMS_PER_CALL_MAX
from consilium.client.rpc.values import Hex16, Hex32
from consilium.contracts.access import access
from consilium.contracts.access.disclosures import CONSULTATIONS, consultation_problem
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import Purpose
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.portal import redaction
from consilium.node.portal.access import TOKEN_PATTERN, verify_token
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.services.proxy.mailbox import Mailbox
from consilium.runtime.clock import NodeClock

NOT_AUTHORISED: Final = "identity.key_not_authorised"


class MemberParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The parameters of `members.calls`, which the other methods have too."""

    token: Annotated[str, msgspec.Meta(max_length=256, pattern=TOKEN_PATTERN)] = ""


class EntriesParams(MemberParams, frozen=True):
    """The parameters of `members.entries`."""

    keys: Annotated[
        list[Annotated[bytes, msgspec.Meta(max_length=1 + ID_BYTES)]],
        msgspec.Meta(max_length=ITEMS_PER_CALL_MAX),
    ]


class CheckParams(MemberParams, frozen=True):
    """The parameters of `members.check_key`. `consultation` is a transaction that asked for a patient's log."""

    signer: Hex16
    key: Hex32
    consultation: Hex32 | None = None


class BlocksParams(MemberParams, frozen=True):
    """The parameters of `members.blocks`."""

    reader: Hex16
    purpose: Purpose
    patients: Annotated[list[Hex16], msgspec.Meta(max_length=ITEMS_PER_CALL_MAX)]


class AnswerParams(MemberParams, frozen=True):
    """The parameters of `members.answer`."""

    id: Hex16
    sealed: Annotated[bytes, msgspec.Meta(max_length=ANSWER_BYTES_MAX)] | None


def member_of(state: StateReader, key: bytes | None, time_ms: int) -> bytes:
    """Return the active institution for which a key signs. Raises Refused `portal.unauthorised`."""
    key_entry = None if key is None else identity.KEYS.get(state, key)
    if (
        key is None
        or key_entry is None
        or identity.key_standing(state, key_entry.identity, key, time_ms, any_use=True) is not None
        or identity.require(state, key_entry.identity).kind != identity.INSTITUTION
    ):
        raise Refused("portal.unauthorised", "the token must be signed by a member institution")
    return key_entry.identity


def _entries(state: StateReader, member: bytes, params: EntriesParams, time_ms: int) -> object:
    return remote_members.EntriesValue([redaction.redacted_entry(state, member, key) for key in params.keys])


def _check_key(state: StateReader, member: bytes, params: CheckParams, time_ms: int) -> object:
    """Check a key. The other error codes would show how a hospital manages the account, so one code stands for all."""
    if identity.key_standing(state, bytes(params.signer), bytes(params.key), time_ms) is not None:
        return remote_members.CheckValue(NOT_AUTHORISED)
    if params.consultation is None:
        return remote_members.CheckValue(None)
    consultation = CONSULTATIONS.get(state, bytes(params.consultation), access.operation_bytes(0))
    if consultation is None or consultation.reader != params.signer:
        return remote_members.CheckValue("accounting.unknown")
    return remote_members.CheckValue(
        consultation_problem(state, consultation, max(time_ms, consultation.time_ms))
    )


def _blocks(state: StateReader, member: bytes, params: BlocksParams, time_ms: int) -> object:
    reader = bytes(params.reader)
    employee = identity.IDENTITIES.get(state, reader)
    if employee is not None and member not in (reader, employee.sponsor):
        raise Refused("portal.unauthorised", "the reader works for another member")
    return remote_members.BlocksValue(
        [
            int(redaction.block_of(state, reader, bytes(patient), params.purpose, time_ms)) if employee else 0
            for patient in params.patients
        ]
    )


def member_methods(clock: NodeClock, state: Callable[[], StateReader], mailbox: Mailbox) -> dict[str, Method]:
    """Return the methods by name. `state` returns the node's certified state."""

    async def authenticate(context: Context, params: MemberParams) -> bytes:
        key = verify_token(params.token, context.api.genesis.chain_id, clock).key
        return await asyncio.to_thread(lambda: member_of(state(), key, clock()))

    async def read(reader: Callable[..., object], context: Context, params: MemberParams) -> Any:
        member = await authenticate(context, params)
        return await asyncio.to_thread(lambda: reader(state(), member, params, clock()))

    async def calls(context: Context, params: MemberParams) -> Any:
        sealed_by_id = await mailbox.fetch(await authenticate(context, params))
        return remote_members.CallsValue(
            [remote_members.FetchedCall(Hex16(call_id), sealed) for call_id, sealed in sealed_by_id.items()]
        )

    async def answer(context: Context, params: AnswerParams) -> Any:
        mailbox.answer(await authenticate(context, params), bytes(params.id), params.sealed)
        return {}

    rows = (
        Method(
            remote_members.ENTRIES,
            "Return identities, deaths and erasures without the other institutions that they name.",
            EntriesParams,
            partial(read, _entries),
        ),
        Method(
            remote_members.CHECK_KEY,
            "Say whether a key may sign for an identity.",
            CheckParams,
            partial(read, _check_key),
        ),
        Method(
            remote_members.BLOCKS,
            "Say how far patients have blocked one of the caller's employees.",
            BlocksParams,
            partial(read, _blocks),
        ),
        Method(
            remote_members.CALLS,
            "Wait for the encrypted calls to the caller's institution.",
            MemberParams,
            calls,
            waits=True,
        ),
        Method(remote_members.ANSWER, "Return the encrypted response to a call.", AnswerParams, answer),
    )
    return {row.name: row for row in rows}
