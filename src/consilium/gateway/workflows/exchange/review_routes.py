"""Portal routes with which staff decide doubtful matches with other providers' patients.

GET    /staff/matches?skip=N               list the doubtful matches, oldest first
POST   /staff/matches/ACCOUNT/OTHER        say whether the two accounts are one person's
POST   /staff/matches/ACCOUNT/OTHER/undo   undo a wrong link

The list shows the details of a person who may be a stranger, so it and the decision need the action `review`. Undoing
a link shows nothing, and needs the action `merge`, which reception has.

A staff member whom either patient has blocked, even in one category, can do none of this for the pair. Otherwise they
could undo a link to escape the block.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.client.session import Session
from consilium.database.exchange import matches
from consilium.database.exchange.matches import REVIEWS_PER_PAGE, Match
from consilium.formats.person_matching import discovery
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate import disclosures
from consilium.gateway.workflows.exchange.staff_access import ACCOUNT_PATTERN, StaffAccess, staff_name
from consilium.gateway.workflows.staff.routes import ROOT
from consilium.gateway.workflows.staff.search_status import SearchStatus
from consilium.ledger.errors import Refused

MATCHES: Final = f"{ROOT}/matches"
PAIR: Final = f"{MATCHES}/{{patient:{ACCOUNT_PATTERN}}}/{{other:{ACCOUNT_PATTERN}}}"


class PageRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query parameters for listing matches."""

    skip: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 0


class ReviewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A reviewer's decision."""

    is_same_person: bool


class MatchRoutes:
    """Handles the requests of the portal's page `matches`."""

    def __init__(self, access: StaffAccess, institution: Session, status: SearchStatus) -> None:
        self._access = access
        self._institution = institution
        self._status = status
        self._database = access.directory.database

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(MATCHES, self._list),
            web.post(PAIR, self._review),
            web.post(f"{PAIR}/undo", self._undo),
        ]

    async def _list(self, request: web.Request) -> web.Response:
        requester = await self._access.authenticate(request)
        try:
            skipped_count = msgspec.convert(dict(request.query), PageRequest, strict=False).skip
        except msgspec.ValidationError as error:
            raise Refused("gateway.bad_request", str(error)) from None

        def read_page() -> list[Match]:
            with self._database.read() as transaction:
                return matches.doubtful(transaction, skipped_count)

        page = await self._database.query(read_page)
        accounts = sorted({account for match in page for account in (match.account, match.other)})
        allowed_accounts = set(await self._access.directory.findable(requester, accounts))
        allowed_accounts -= await self._access.gate.limited_patients(requester, accounts)
        shown_matches = [match for match in page if {match.account, match.other} <= allowed_accounts]
        for match in shown_matches:
            disclosures.declare("Patient", match.account)
            request_facts.report_read([match.account, match.other])
        request_facts.report_access(source=NAME_LOOKUP)
        return private_json_response(
            {
                "matches": list(map(self._describe, shown_matches)),
                "next": skipped_count + len(page) if len(page) == REVIEWS_PER_PAGE else None,
            }
        )

    async def _review(self, request: web.Request) -> web.Response:
        requester, account, other = await self._admit(request)
        is_same_person = (await read_value(request, ReviewRequest)).is_same_person

        def store() -> None:
            with self._database.write() as transaction:
                matches.review(
                    transaction, account, other, staff_name(requester), is_same_person=is_same_person
                )

        await self._database.run(store)
        return await self._decided(requester, account, other, "confirmed" if is_same_person else "rejected")

    async def _undo(self, request: web.Request) -> web.Response:
        requester, account, other = await self._admit(request)

        def store() -> None:
            with self._database.write() as transaction:
                matches.undo(transaction, account, other, staff_name(requester), self._institution.clock_ms)

        await self._database.run(store)
        return await self._decided(requester, account, other, "undone")

    async def _admit(self, request: web.Request) -> tuple[FhirRequester, bytes, bytes]:
        requester = await self._access.authenticate(request)
        account, other = (bytes.fromhex(request.match_info[name]) for name in ("patient", "other"))
        await self._access.require_patient(requester, account, [other])
        return requester, account, other

    async def _decided(
        self, requester: FhirRequester, account: bytes, other: bytes, outcome: str
    ) -> web.Response:
        self._access.gate.forget_limits([account, other])
        await self._access.record(requester, f"match with another provider's patient: {outcome}", account)
        return private_json_response({"account": account.hex(), "other": other.hex(), "outcome": outcome})

    def _describe(self, match: Match) -> dict[str, Any]:
        return {
            "account": match.account.hex(),
            "other": match.other.hex(),
            "provider": self._status.name_of(match.member),
            "time_ms": match.time_ms,
            "own_demographics": discovery.describe(match.own_demographics),
            "other_demographics": discovery.describe(match.demographics),
            "is_refusal": match.is_refusal,
            "was_linked": bool(match.link),
        }
