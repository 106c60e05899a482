"""The RPC methods for patient discovery."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc import patients as values
from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.node.rpc.dispatch import Context, Empty, Method
from consilium.node.services.patient_index.api import LookupLogEntry, SignedLookup


class InstallParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.install`."""

    deals: values.Deals
    replace: bool = False


class PartParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.part`."""

    question: values.QuestionValue
    key: Hex32
    point: Hex32


class CallParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `discovery.call`. `body` is one of the requests of `client.discovery.messages`."""

    question: values.QuestionValue
    body: Annotated[bytes, msgspec.Meta(max_length=values.CALL_BYTES_MAX)]


class LookParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.look`."""

    question: values.QuestionValue
    locator: Hex32


class RegisterParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.register`."""

    patient: Hex16
    locator: Hex32
    sealed: values.Sealed
    agreed: values.Agreed


class ForgetParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.forget`."""

    patient: Hex16


class OwnParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.seen` and `patients.withdraw`."""

    question: values.QuestionValue


class LeaveParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.leave`."""

    place: Hex32
    card: values.CardText


class TakeParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `patients.take`."""

    question: values.QuestionValue
    place: Hex32


def signed_lookup(question: values.QuestionValue) -> SignedLookup:
    """Convert a request's authentication for the service."""
    return SignedLookup(
        bytes(question.asker), bytes(question.key), question.time_ms, bytes(question.signature)
    )


def line_values(log_entries: list[LookupLogEntry]) -> list[values.LineValue]:
    """Convert log entries for a response."""
    return [
        values.LineValue(log_entry.at_ms, Hex16(log_entry.institution), Hex16(log_entry.asker))
        for log_entry in log_entries
    ]


async def key(context: Context, _: Empty) -> Any:
    return values.KeyValue(await context.api.patients.key())


async def install_key(context: Context, params: InstallParams) -> Any:
    await context.api.patients.install_key(params.deals, params.replace)
    return {}


async def part(context: Context, params: PartParams) -> Any:
    tag_part = await context.api.patients.part(
        signed_lookup(params.question), bytes(params.key), bytes(params.point)
    )
    return values.PartValue(tag_part.index, Hex32(tag_part.point), Hex64(tag_part.proof))


async def look(context: Context, params: LookParams) -> Any:
    return values.FoundValue(
        await context.api.patients.look(signed_lookup(params.question), bytes(params.locator))
    )


async def register(context: Context, params: RegisterParams) -> Any:
    await context.api.patients.register(
        bytes(params.patient), bytes(params.locator), params.sealed, params.agreed
    )
    return {}


async def forget(context: Context, params: ForgetParams) -> Any:
    return values.CountValue(await context.api.patients.forget(bytes(params.patient)))


async def seen(context: Context, params: OwnParams) -> Any:
    identifier_count, log_entries = await context.api.patients.seen(signed_lookup(params.question))
    return values.SeenValue(identifier_count, line_values(log_entries))


async def withdraw(context: Context, params: OwnParams) -> Any:
    return values.CountValue(await context.api.patients.withdraw(signed_lookup(params.question)))


async def leave_card(context: Context, params: LeaveParams) -> Any:
    await context.api.patients.leave_card(bytes(params.place), params.card)
    return {}


async def take_card(context: Context, params: TakeParams) -> Any:
    return values.CardValue(
        await context.api.patients.take_card(signed_lookup(params.question), bytes(params.place))
    )


async def call(context: Context, params: CallParams) -> Any:
    return values.CallResult(await context.api.discovery_call(signed_lookup(params.question), params.body))


ROWS: Final = (
    Method(
        values.DISCOVERY_CALL,
        "Answer another provider's request for tags, a search, a link or a witness.",
        CallParams,
        call,
    ),
    Method("patients.key", "Return the deal files that define the lookup tag key.", Empty, key),
    Method("patients.install", "Install a lookup tag key.", InstallParams, install_key, privileged=True),
    Method(
        "patients.part",
        "Compute this institution's part of a national identifier's lookup tag.",
        PartParams,
        part,
    ),
    Method(
        "patients.look",
        "Look up a patient by tag, and return the encrypted id if there is a match.",
        LookParams,
        look,
    ),
    Method(
        "patients.register",
        "Register a patient's identifier in the patient index.",
        RegisterParams,
        register,
        privileged=True,
    ),
    Method(
        "patients.forget", "Remove a patient from the patient index.", ForgetParams, forget, privileged=True
    ),
    Method("patients.seen", "List who has looked up the requesting patient.", OwnParams, seen),
    Method("patients.withdraw", "Remove the requesting patient from the patient index.", OwnParams, withdraw),
    Method("patients.leave", "Store a patient's card under a one-time key.", LeaveParams, leave_card),
    Method("patients.take", "Return a stored patient card, once only.", TakeParams, take_card),
)
"""Rows of `methods.METHODS`."""
