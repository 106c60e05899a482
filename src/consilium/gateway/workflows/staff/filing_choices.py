"""The route with which a clinician records that a patient declines chart entries, for a patient without the portal.

    PUT /staff/filing/PATIENT     {"declined": ["medications", "visits"]}

It replaces what staff recorded before. It neither shows nor overrides what the patient has declined herself.
"""

from __future__ import annotations

from typing import Final

import msgspec
from aiohttp import web

from consilium.client.operations.consent.filing import Topics
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.database import Database, chart_entries
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ledger.errors import Refused

PATH: Final = f"{ROOT}/filing/{{patient:[0-9a-f]{{32}}}}"


class RecordedChoice(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The topics that the patient has declined in person."""

    declined: Topics


def routes(token_resolver: TokenResolver, institution: Session, database: Database) -> list[web.RouteDef]:
    """Return the route."""

    def store(patient: bytes, choice: RecordedChoice) -> None:
        database.prepare(chart_entries.SCHEMA)
        try:
            with database.write() as transaction:
                chart_entries.decline(transaction, patient, choice.declined, is_by_staff=True)
        except Refused as refusal:
            if refusal.code == "database.erased":  # The answer must be the same as for a hidden patient.
                raise Refused("gateway.denied") from None
            raise

    async def record(request: web.Request) -> web.Response:
        requester, patient = (
            await person(request, token_resolver),
            bytes.fromhex(request.match_info["patient"]),
        )
        choice = await read_value(request, RecordedChoice)
        account = await institution.state(identity.IDENTITIES, patient)
        if account is None or account.kind != identity.PATIENT:
            raise Refused("gateway.not_found", "no patient has this id")
        request_facts.report(requester=requester, patients=[patient])
        if await request.app[GATE].hidden_patients(requester, [patient]):
            raise Refused("gateway.denied")
        await database.run(store, patient, choice)
        return private_json_response({"declined": sorted(set(choice.declined))})

    return [web.put(PATH, record)]
