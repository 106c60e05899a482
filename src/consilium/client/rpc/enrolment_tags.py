"""RPC types and calls for enrolment tags. Requests are signed as for patient discovery (`patients`)."""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.disclosure_log import Name
from consilium.client.rpc.patients import Asker, LineValue
from consilium.client.rpc.values import Hex16, Hex32
from consilium.ledger import codec

FIND: Final = "tags.find"
STORE: Final = "tags.store"
LOOKUPS: Final = "tags.lookups"
UNLINK: Final = "tags.unlink"
METHODS: Final = (FIND, STORE, LOOKUPS, UNLINK)

PersonMethod = Literal["tags.lookups", "tags.unlink"]


class ScopeValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An application's trial or programme, in which each person may enrol once."""

    application: Name
    id: Hex16

    def payload(self, *fields: bytes | None) -> bytes:
        """Return the bytes that a request about this scope signs. `fields` are the request's other parameters."""
        parts = [None if field is None else bytes(field) for field in fields]
        return codec.encode((self.application, bytes(self.id), parts))


class TagValue(msgspec.Struct, frozen=True):
    """The result of `tags.find`: the person's stored enrolment tag, if any, and the node's random contribution to a new
    tag.
    """

    tag: Hex32 | None
    nonce: Hex32


class LinksValue(msgspec.Struct, frozen=True):
    """The number of links from a person's national identifier to their enrolment tag that a node stores, and the
    lookups that matched those links, newest first.
    """

    links: int
    lines: list[LineValue]


async def find(
    rpc: RpcClient,
    requester: Asker,
    institution: bytes,
    scope: ScopeValue,
    enrolling_scope_id: bytes,
    locator: bytes,
    time_ms: int,
) -> TagValue:
    """Ask an institution for a person's enrolment tag, in order to enrol them in the trial or programme
    `enrolling_scope_id`. The locator is the lookup key derived from their national identifier.
    """
    signed_request = requester.question(
        institution, FIND, scope.payload(enrolling_scope_id, locator), time_ms
    )
    params = {
        "question": signed_request,
        "scope": _json(scope),
        "via": enrolling_scope_id.hex(),
        "locator": locator.hex(),
    }
    return await rpc.ask(FIND, params, TagValue)


async def store(
    rpc: RpcClient,
    requester: Asker,
    institution: bytes,
    scope: ScopeValue,
    *,
    locator: bytes,
    tag: bytes,
    directory_locator: bytes | None,
    time_ms: int,
    patient: bytes | None = None,
) -> None:
    """Store a person's enrolment tag at an institution under a lookup key (the locator). `directory_locator` finds the
    person in that institution's patient directory, and `patient` names their account directly.
    """
    signed_request = requester.question(
        institution, STORE, scope.payload(locator, tag, directory_locator, patient), time_ms
    )
    params: dict[str, Any] = {
        "question": signed_request,
        "scope": _json(scope),
        "locator": locator.hex(),
        "tag": tag.hex(),
    }
    params["directory_locator"] = None if directory_locator is None else directory_locator.hex()
    params["patient"] = None if patient is None else patient.hex()
    await rpc.ask(STORE, params, dict[str, Any])


async def as_person(
    rpc: RpcClient,
    method: PersonMethod,
    requester: Asker,
    institution: bytes,
    scope: ScopeValue,
    time_ms: int,
) -> LinksValue:
    """Send a request as the enrolled person. Depending on `method`, it lists the lookups of their tag at an
    institution, or deletes the link to that tag.
    """
    signed_request = requester.question(institution, method, scope.payload(), time_ms)
    return await rpc.ask(method, {"question": signed_request, "scope": _json(scope)}, LinksValue)


def _json(scope: ScopeValue) -> dict[str, str]:
    return {"application": scope.application, "id": scope.id.hex()}
