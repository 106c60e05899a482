"""The RPC methods for enrolment tags."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.rpc import enrolment_tags as values
from consilium.client.rpc.patients import QuestionValue
from consilium.client.rpc.values import Hex16, Hex32
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.rpc.patients import line_values, signed_lookup


class ScopeParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `tags.lookups` and `tags.unlink`."""

    question: QuestionValue
    scope: values.ScopeValue


class FindTagParams(ScopeParams, frozen=True):
    """The parameters of `tags.find`."""

    via: Hex16
    locator: Hex32


class StoreTagParams(ScopeParams, frozen=True):
    """The parameters of `tags.store`."""

    locator: Hex32
    tag: Hex32
    directory_locator: Hex32 | None = None
    patient: Hex16 | None = None


async def find(context: Context, params: FindTagParams) -> Any:
    tag, nonce = await context.api.patients.tags.find(
        signed_lookup(params.question), params.scope, bytes(params.via), bytes(params.locator)
    )
    return values.TagValue(None if tag is None else Hex32(tag), Hex32(nonce))


async def store(context: Context, params: StoreTagParams) -> Any:
    directory_locator = None if params.directory_locator is None else bytes(params.directory_locator)
    patient = None if params.patient is None else bytes(params.patient)
    await context.api.patients.tags.store(
        signed_lookup(params.question),
        params.scope,
        bytes(params.locator),
        bytes(params.tag),
        directory_locator,
        patient,
    )
    return {}


async def lookups(context: Context, params: ScopeParams) -> Any:
    link_count, log_entries = await context.api.patients.tags.lookups(
        signed_lookup(params.question), params.scope
    )
    return values.LinksValue(link_count, line_values(log_entries))


async def unlink(context: Context, params: ScopeParams) -> Any:
    return values.LinksValue(
        await context.api.patients.tags.unlink(signed_lookup(params.question), params.scope), []
    )


ROWS: Final = (
    Method(
        values.FIND, "Return a person's enrolment tag to an institution that needs it.", FindTagParams, find
    ),
    Method(values.STORE, "Store the link to a new enrolment tag.", StoreTagParams, store),
    Method(values.LOOKUPS, "List who obtained the requester's enrolment tag.", ScopeParams, lookups),
    Method(values.UNLINK, "Destroy the link to the requester's enrolment tag.", ScopeParams, unlink),
)
"""Rows of `methods.METHODS`."""
