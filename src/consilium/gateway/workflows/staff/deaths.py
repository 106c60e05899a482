"""Routes with which a licensed clinician attests or reverses a death on behalf of their institution.

    POST   /staff/deaths/PATIENT/attestation     attest the death
    POST   /staff/deaths/PATIENT/reversal        reverse it, or ask for its reversal

Both are idempotent. The ledger names the institution, and the gateway's audit log names the clinician.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import web

from consilium.client.events import wait_until_visible
from consilium.client.operations.consent import death
from consilium.client.operations.network import credentials
from consilium.client.session import Session
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.shared.core import request_facts
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ledger.errors import Refused

DEATHS: Final = f"{ROOT}/deaths/{{patient:[0-9a-f]{{32}}}}"
ALREADY_DONE: Final = frozenset({"death.already_attested", "death.already_disputed", "death.not_attested"})
"""The ledger's error codes for a repeated request. The routes treat them as success."""

Operation = Callable[[Session, bytes], Awaitable[object]]


def routes(token_resolver: TokenResolver, institution: Session) -> list[web.RouteDef]:
    """Return the routes that attest or reverse a death. Each responds with the resulting stage of the death report
    (`death.DeathStatus`).
    """

    async def handle(submit: Operation, request: web.Request) -> web.Response:
        requester, patient = (
            await person(request, token_resolver),
            bytes.fromhex(request.match_info["patient"]),
        )
        request_facts.report(requester=requester, patients=[patient])
        if await request.app[GATE].hidden_patients(requester, [patient]):
            raise Refused("gateway.denied")
        await _require_licence(institution, requester.session.identity)
        try:
            await submit(institution, patient)
        except Refused as refusal:
            if refusal.code not in ALREADY_DONE:
                raise
        await wait_until_visible(institution.rpc)
        return private_json_response({"stage": (await death.status(institution, patient)).stage})

    return [
        web.post(f"{DEATHS}/attestation", partial(handle, death.attest)),
        web.post(f"{DEATHS}/reversal", partial(handle, death.reverse)),
    ]


async def _require_licence(institution: Session, practitioner: bytes) -> None:
    try:
        await credentials.licence_of(institution, practitioner)
    except Refused as refusal:
        if refusal.code != "credential.unknown":
            raise
        raise Refused("gateway.denied", "only a licensed clinician may attest or reverse a death") from None
