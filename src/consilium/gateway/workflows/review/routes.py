"""Portal routes for the review queue. Only `[gateway] reviewers` and the role `console.reviewer` may use it.

GET    /staff/review/access                  find out whether you are a reviewer
GET    /staff/review?state=STATE&after=N     list a page of items: open (the default), resolved or discarded
GET    /staff/review?order=harm&after=N      list groups with one cause, the most harmful first; skip N groups
GET    /staff/review/N                       read an item
POST   /staff/review/N                       decide: assign, edit, confirm, reject, replay, discard, accept or decline
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Annotated, Any, Final, Literal

import msgspec
from aiohttp import web

from consilium.client.session import Session
from consilium.database import Database
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.enforcement import ADMITTED, GATE
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.review import views
from consilium.gateway.workflows.review.replay import Replayer
from consilium.gateway.workflows.review.service import Reviewer, ReviewService
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ingest.queue.api import IngestionQueue
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.review import items, ranking
from consilium.ingest.review.items import Item, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused

PAGE_ITEMS: Final = 50
WITHHELD_MESSAGE: Final = "You may not read this patient's records. Another reviewer must handle this item."


class PageRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query parameters for listing review items."""

    state: State = State.OPEN
    after: Annotated[int, msgspec.Meta(ge=0, le=2**53)] = 0
    order: Literal["age", "harm"] = "age"


class DecisionRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A reviewer's decision. `account` is used only by `assign`, and `original` only by `edit`."""

    action: Literal["assign", "edit", "confirm", "reject", "replay", "discard", "accept", "decline"]
    reason: str = ""
    account: Annotated[str, msgspec.Meta(pattern=r"\A(?:[0-9a-f]{32})?\Z")] = ""
    original: str = ""


class ReviewRoutes:
    """Handles the review page's requests. `reviewers` are hexadecimal ledger ids. The constructor does blocking I/O."""

    def __init__(
        self,
        token_resolver: TokenResolver,
        reviewers: Collection[str],
        institution: Session,
        database: Database,
        ingestion: IngestionQueue,
        audit: AuditTrail | None,
        permissions: Callable[[FhirRequester, str], Awaitable[Collection[str]]] | None = None,
    ) -> None:
        self._permissions = permissions
        self._token_resolver = token_resolver
        self._reviewers = frozenset(reviewer.lower() for reviewer in reviewers)
        self._institution = institution
        self._queue = ReviewQueue(database)
        self._replayer = Replayer(self._queue, ingestion, institution, SenderProfiles.of(database.config))
        self._audit = audit

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        item_path = f"{ROOT}/review/{{number:[0-9]{{1,15}}}}"
        return [
            web.get(f"{ROOT}/review/access", self._access),
            web.get(f"{ROOT}/review", self._list),
            web.get(item_path, self._show),
            web.post(item_path, self._decide),
        ]

    async def _access(self, request: web.Request) -> web.Response:
        requester = await person(request, self._token_resolver)
        return private_json_response({"is_reviewer": await self._is_reviewer(requester)})

    async def _is_reviewer(self, requester: FhirRequester) -> bool:
        if requester.session.identity.hex() in self._reviewers:
            return True
        return self._permissions is not None and "review" in await self._permissions(requester, "console")

    async def _list(self, request: web.Request) -> web.Response:
        await self._service(request)
        try:
            page_request = msgspec.convert(dict(request.query), PageRequest, strict=False)
        except msgspec.ValidationError as error:
            raise Refused("gateway.bad_request", str(error)) from None
        query = self._queue.database.query
        page, summaries, next_after = await query(self._page, page_request)
        withheld_numbers = await self._withheld_numbers(request, page)
        notice = {"label": "", "code": "", "cause": "", "message": WITHHELD_MESSAGE, "accounts": []}
        return private_json_response(
            {
                "open": (await query(self._queue.totals)).open,
                "items": [
                    summary | (notice if summary["id"] in withheld_numbers else {}) for summary in summaries
                ],
                "next": next_after,
            }
        )

    def _page(self, page_request: PageRequest) -> tuple[list[Item], list[dict[str, Any]], int | None]:
        """Return a page's items, their summaries, and the `after` of the next page. This does blocking I/O."""
        state, after = page_request.state, page_request.after
        if page_request.order == "age":
            page = self._queue.page(state, None, after, PAGE_ITEMS + 1)
            next_after = page[PAGE_ITEMS - 1].number if len(page) > PAGE_ITEMS else None
            return page[:PAGE_ITEMS], list(map(views.summary, page[:PAGE_ITEMS])), next_after
        if state is not State.OPEN:
            raise Refused("gateway.bad_request", "order: only open items are ranked")
        groups, end = ranking.groups(ranking.all_items(self._queue, state)), after + PAGE_ITEMS
        summaries = list(map(views.group_summary, groups[after:end]))
        return [group.first for group in groups[after:end]], summaries, end if len(groups) > end else None

    async def _show(self, request: web.Request) -> web.Response:
        service = await self._service(request)
        return private_json_response(await service.show(await self._allowed_number(request)))

    async def _decide(self, request: web.Request) -> web.Response:
        service = await self._service(request)
        decision = await read_value(request, DecisionRequest)
        return private_json_response(
            await service.view(
                await self._apply_decision(service, await self._allowed_number(request), decision)
            )
        )

    async def _apply_decision(
        self, service: ReviewService, item_number: int, decision: DecisionRequest
    ) -> Item:
        match decision.action:
            case "assign":
                if not decision.account:
                    raise Refused("gateway.bad_request", "account: expected a patient's id")
                return await service.assign(
                    item_number, bytes.fromhex(decision.account), decision.reason, self._institution
                )
            case "edit":
                review_item = await self._queue.database.query(self._queue.get, item_number)
                is_message = review_item.description.format == items.HL7V2
                # A browser's text field turns every segment terminator into a line feed.
                text = decision.original.replace("\n", "\r") if is_message else decision.original
                return await service.edit(item_number, text.encode(), decision.reason)
            case "confirm":
                return await service.confirm(item_number, decision.reason, self._institution)
            case "reject":
                return await service.reject(item_number, decision.reason)
            case "replay":
                return await service.replay(item_number, decision.reason, self._replayer)
            case "accept" | "decline":
                return await service.answer(
                    item_number, decision.reason, self._institution, accepts=decision.action == "accept"
                )
            case "discard":
                return await service.discard(item_number, decision.reason)

    async def _allowed_number(self, request: web.Request) -> int:
        """Return the number of the requested item. Raises Refused `gateway.denied` or `review.unknown_item`."""
        review_item = await self._queue.database.query(self._queue.get, int(request.match_info["number"]))
        if await self._withheld_numbers(request, [review_item]):
            raise Refused("gateway.denied", "another reviewer must handle this item")
        return review_item.number

    async def _withheld_numbers(self, request: web.Request, review_items: Sequence[Item]) -> set[int]:
        """Return the numbers of the items that the gate withholds from this reviewer."""
        accounts_by_number = await self._queue.database.query(
            lambda: {review_item.number: self._queue.accounts_of(review_item) for review_item in review_items}
        )
        patients = {account for item_accounts in accounts_by_number.values() for account in item_accounts}
        limited_patients = await request.app[GATE].limited_patients(request[ADMITTED], patients)
        return {
            item_number
            for item_number, item_accounts in accounts_by_number.items()
            if item_accounts & limited_patients
        }

    async def _service(self, request: web.Request) -> ReviewService:
        """Authenticate the reviewer, and return a ReviewService that acts in their name."""
        requester = await person(request, self._token_resolver)
        reviewer_id = requester.session.identity
        if not await self._is_reviewer(requester):
            raise Refused("review.not_a_reviewer")
        return ReviewService(
            self._queue, Reviewer(requester.name or "a practitioner", reviewer_id), self._audit
        )
