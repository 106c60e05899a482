"""The routes with which staff work through their inbox.

GET  /staff/inbox                        list your items and your teams', with the critical ones first
GET  /staff/inbox?order=danger           rank, search and filter the open ones, with one item for each blood draw
GET  /staff/inbox/counts                 count the open ones; `marker` changes when any of them does
GET  /staff/inbox/ID                     read one item
POST /staff/inbox/ID/acknowledgement     {"version": N}
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Annotated, Final, Literal, NamedTuple

import msgspec
from aiohttp import web

from consilium.appkit import deaths
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.task_feed import PendingWork
from consilium.database import inbox
from consilium.database.following import due_name
from consilium.database.inbox import Item, Part
from consilium.formats.fhir.patient_details import name_of
from consilium.formats.fhir.values import text
from consilium.formats.results.ranking import agreed_birth_date
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.rest.addresses import base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.writes.errors import CONFLICT
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.gateway.workflows.inbox import ranking, receipts
from consilium.gateway.workflows.inbox.delivery import order_name_of
from consilium.gateway.workflows.inbox.views import (
    ItemView,
    NamedParty,
    Rank,
    item_view,
    position_of_view,
    work_view,
)
from consilium.gateway.workflows.inbox.visibility import Visibility, hides_serious_result, roles_allow
from consilium.gateway.workflows.staff.routes import ROOT, People, person
from consilium.ledger.errors import Refused

PATH: Final = f"{ROOT}/inbox"
PAGE_ITEMS_MAX: Final = 100
COUNTED_ITEMS_MAX: Final = 100
SCANNED_ITEMS_MAX: Final = 2_000
"""A page ends early after this many items, most of which the reader may not see. A ranked list covers this many."""
SEARCH_CHARS_MAX: Final = 200

Feeds = Callable[[FhirRequester, str], Awaitable[Sequence[tuple[str, str, PendingWork]]]]
"""Returns the application, the kind and the description of the work that a requester may see, given the base URL."""
_Key = tuple[int, bytes]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a list. `cursor` is the previous page's `next`, and `patient` selects all of one person's
    accounts.

    `rank`, `search` and `kind`, which separates several kinds by commas, need the order `danger`.
    """

    state: Literal["open", "done"] = "open"
    owner: Literal["all", "me", "team"] = "all"
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_ITEMS_MAX)] = 25
    cursor: Annotated[str, msgspec.Meta(pattern=r"\A([0-9]{1,18}-[0-9a-f]{32})?\Z")] = ""
    patient: Annotated[str, msgspec.Meta(pattern=r"\A([0-9a-f]{32})?\Z")] = ""
    order: Literal["newest", "danger"] = "newest"
    rank: Rank | None = None
    kind: Annotated[str, msgspec.Meta(pattern=r"\A[a-z,-]{0,400}\Z")] = ""
    search: Annotated[str, msgspec.Meta(max_length=SEARCH_CHARS_MAX)] = ""

    def __post_init__(self) -> None:
        if self.order == "danger" and self.state == "done":
            raise ValueError("only open items can be ordered by danger")
        if self.order != "danger" and (self.rank or self.kind or self.search):
            raise ValueError("`rank`, `kind` and `search` need `order=danger`")


class SeenVersion(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The version of the item that the reader has seen."""

    version: int


class _Row(NamedTuple):
    id: bytes
    item: Item
    parts: list[Part]


class InboxRoutes:
    """Handles the routes."""

    def __init__(
        self, services: Services, tokens: TokenResolver, visibility: Visibility, staff: People, feeds: Feeds
    ) -> None:
        self._services = services
        self._database = services.database
        self._tokens = tokens
        self._visibility = visibility
        self._staff = staff
        self._feeds = feeds

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        item_path = f"{PATH}/{{item:[0-9a-f]{{32}}}}"
        return [
            web.get(PATH, self._list),
            web.get(f"{PATH}/counts", self._count),
            web.get(item_path, self._read),
            web.post(f"{item_path}/acknowledgement", self._acknowledge),
        ]

    async def _list(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        try:
            query = msgspec.convert(dict(request.query), Query, strict=False)
        except msgspec.ValidationError as error:
            raise Refused("gateway.bad_request", str(error)) from None
        position, _, last_id = query.cursor.partition("-")
        after = (int(position), bytes.fromhex(last_id)) if query.cursor else None
        if query.order == "danger":
            return await self._list_by_danger(request, requester, query, after)
        rows, scan_end = await self._scan(requester, query, after)
        keys: list[_Key] = [(row.item.position, row.id) for row in rows]
        views_by_key = dict(zip(keys, await self._views(requester, rows), strict=True))
        if query.state == "open" and query.owner != "me" and not query.patient:
            for view in await self._work(request, requester):
                key = (position_of_view(view), self._database.lookup("inbox.work", view.id)[: inbox.ID_BYTES])
                if (after is None or key < after) and (scan_end is None or key > scan_end):
                    views_by_key[key] = view
        keys = sorted(views_by_key, reverse=True)
        end = keys[query.limit - 1] if len(keys) > query.limit else scan_end
        views = await self._disclose(
            requester, [views_by_key[key] for key in keys[: query.limit]], rows, "inbox"
        )
        return private_json_response({"items": views, "next": end and f"{end[0]}-{end[1].hex()}"})

    async def _list_by_danger(
        self, request: web.Request, requester: FhirRequester, query: Query, after: _Key | None
    ) -> web.Response:
        """Return a page of the ranked list. `totals` ignores the filter by rank, and `left_out` counts later pages."""
        whole_list = msgspec.structs.replace(query, limit=SCANNED_ITEMS_MAX)
        rows, scan_end = await self._scan(requester, whole_list, None)
        work = await self._work(request, requester) if query.owner != "me" else []
        accounts = await self._selected_accounts(query)
        views = [
            view
            for view in ranking.ranked([*await self._views(requester, rows), *work])
            if (not accounts or bytes.fromhex(view.patient.id) in accounts)
            and (not query.kind or view.kind in query.kind.split(","))
        ]
        if query.search:  # A search reads every patient's name, so each of their logs records it.
            named_views = await self._disclose(requester, views, rows, "inbox")
            views = [view for view in named_views if ranking.matches(view, query.search)]

        notices: dict[str, Item] = {}

        def sort() -> list[tuple[_Key, ItemView]]:
            with self._database.read() as transaction:
                notices.update(ranking.earlier_notices(transaction, views))
            entries = [
                (ranking.sort_key(view, is_newly_abnormal=ranking.is_newly_abnormal(view, notices)), view)
                for view in views
                if query.rank in (None, view.rank)
            ]
            return sorted(
                (entry for entry in entries if after is None or entry[0] > after), key=lambda entry: entry[0]
            )

        entries = await self._database.query(sort)
        page = await self._with_earlier_values(
            requester, [view for _, view in entries[: query.limit]], notices
        )
        end = entries[query.limit - 1][0] if len(entries) > query.limit else None
        return private_json_response(
            {
                "items": page if query.search else await self._disclose(requester, page, rows, "inbox"),
                "next": end and f"{end[0]}-{end[1].hex()}",
                "totals": ranking.count_by_rank(views),
                "left_out": ranking.count_by_rank([view for _, view in entries[query.limit :]]),
                "is_truncated": len(rows) > SCANNED_ITEMS_MAX or scan_end is not None,
            }
        )

    async def _with_earlier_values(
        self, requester: FhirRequester, views: Sequence[ItemView], notices: dict[str, Item]
    ) -> list[ItemView]:
        """Add the earlier values that the requester may still see. The patient may have withheld one since."""
        record_ids = [part.record for view in views for part in view.parts if part.record in notices]
        visible_parts = await self._visibility.parts_of(requester, [notices[record] for record in record_ids])
        earlier_parts = {
            record: parts[0] for record, parts in zip(record_ids, visible_parts, strict=True) if parts
        }
        return [ranking.with_earlier_values(view, earlier_parts) for view in views]

    async def _count(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        rows, scan_end = await self._scan(requester, Query(limit=COUNTED_ITEMS_MAX), None, is_count=True)
        views = [
            *(item_view(row.id, row.item, row.parts, {}, "") for row in rows[:COUNTED_ITEMS_MAX]),
            *await self._work(request, requester),
        ]
        return private_json_response(
            {
                "open": len(views),
                "critical": sum(view.is_critical for view in views),
                "kinds": Counter(view.kind for view in views),
                "ranks": ranking.count_by_rank(ranking.ranked(views)),
                "marker": self._database.lookup("inbox.marker", msgspec.json.encode(views)).hex(),
                "has_more": len(rows) > COUNTED_ITEMS_MAX or scan_end is not None,
            }
        )

    async def _read(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        rows = [await self._require(request, requester)]
        views = await self._views(requester, rows)
        return private_json_response((await self._disclose(requester, views, rows, "inbox"))[0])

    async def _acknowledge(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        seen, row = await read_value(request, SeenVersion), await self._require(request, requester)
        if not row.item.review_item:
            record_ids = [part.record for part in row.parts if part.record]
            request_facts.report(patients=[row.item.patient], records=record_ids)
        if (row.item.is_responsible and hides_serious_result(row.item, row.parts)) or not all(
            roles_allow(requester, part.resource_type, is_sensitive=part.is_sensitive)
            for part in row.item.parts
            if part.value or part.flag
        ):
            await self._database.run(self._share, [row.item])
            raise Refused(
                "gateway.denied",
                "your roles or the patient's choices hide some of these results, so a colleague must acknowledge them",
            )
        item = await self._database.run(self._close, row.item, seen.version, requester.session.identity)
        views = await self._views(requester, [row._replace(item=item)])
        return private_json_response((await self._disclose(requester, views, [row], "acknowledgement"))[0])

    def _close(self, shown: Item, seen_version: int, reader: bytes) -> Item:
        with self._database.write() as transaction:
            item = inbox.find(transaction, shown.patient, shown.name)
            if item is None or not item.version == shown.version == seen_version:
                raise HttpError("gateway.stale", "the item has changed; read it again", CONFLICT)
            now_ms, institution = self._services.session.clock_ms, self._services.session.identity
            inbox.close(transaction, item.patient, item.name, now_ms, reader)
            if item.state == "open" and item.is_responsible and item.source not in (b"", institution):
                for part in item.parts:
                    receipts.send(transaction, receipts.ACKNOWLEDGED, item.source, item.patient, part, now_ms)
            return inbox.find(transaction, item.patient, item.name) or item

    async def _require(self, request: web.Request, requester: FhirRequester) -> _Row:
        """Return the item that a request names. One that the requester may not see looks like an unknown one."""
        item_id = bytes.fromhex(request.match_info["item"])

        def find() -> Item | None:
            with self._database.read() as transaction:
                item = inbox.by_id(transaction, item_id)
            if item is None or item.state == "waiting":
                return None
            is_shared = (item.is_with_team or not item.clinician) and item.team in self._team_ids(requester)
            return item if is_shared or item.clinician == requester.session.identity else None

        item = await self._database.query(find)
        if item is None or not (parts := (await self._visibility.parts_of(requester, [item]))[0]):
            raise Refused("gateway.not_found", "your inbox has no such item")
        return _Row(item_id, item, parts)

    async def _scan(
        self, requester: FhirRequester, query: Query, after: _Key | None, *, is_count: bool = False
    ) -> tuple[list[_Row], _Key | None]:
        """Return more visible items than the limit, if there are so many. If the search gave up, also say where."""
        reader, rows = requester.session.identity, list[_Row]()
        accounts = await self._selected_accounts(query)

        def load(after: _Key | None) -> list[tuple[bytes, Item]]:
            clinician = b"" if query.owner == "team" else reader
            team_ids = [] if query.owner == "me" else self._team_ids(requester)
            with self._database.read() as transaction:
                return inbox.page(transaction, query.state, clinician, team_ids, after, query.limit + 1)

        for _ in range(0, SCANNED_ITEMS_MAX, query.limit + 1):
            stored = await self._database.query(load, after)
            selected = [
                (item_id, item) for item_id, item in stored if not accounts or item.patient in accounts
            ]
            items = [item for _, item in selected]
            visible_parts = await self._visibility.parts_of(requester, items, is_count=is_count)
            loaded_rows = [_Row(*entry, parts) for entry, parts in zip(selected, visible_parts, strict=True)]
            rows += [row for row in loaded_rows if row.parts]
            # A colleague may be allowed what the patient has since denied to the item's clinician.
            if hidden_items := [
                row.item
                for row in loaded_rows
                if query.state == "open"
                and not (row.parts or row.item.is_with_team)
                and row.item.clinician == reader
            ]:
                await self._database.run(self._share, hidden_items)
            if len(rows) > query.limit or len(stored) <= query.limit:
                return rows, None
            after = (stored[-1][1].position, stored[-1][0])
        return rows, after

    async def _selected_accounts(self, query: Query) -> tuple[bytes, ...]:
        """Return the accounts of the patient whom a query names, or none if it is about all patients."""
        if not (account := bytes.fromhex(query.patient)):
            return ()
        return (await self._services.gate.account_graph([account])).person(account).accounts

    async def _chart_accounts(
        self, requester: FhirRequester, accounts: Sequence[bytes]
    ) -> dict[bytes, bytes]:
        """Map each account to the one under which the institution has registered that person, or else to itself."""
        chart_accounts, directory = {}, self._services.directory
        graph = await self._services.gate.account_graph(accounts)
        for account in accounts:
            patient = graph.person(account)
            own_accounts = await directory.own_accounts(requester, patient.accounts) if patient.linked else []
            chart_accounts[account] = (
                account if account in own_accounts else next(iter(own_accounts), account)
            )
        survivors = await directory.survivors(requester, set(chart_accounts.values()))
        return {account: survivors[own_account] for account, own_account in chart_accounts.items()}

    def _share(self, items: Sequence[Item]) -> None:
        with self._database.write() as transaction:
            for shown in items:
                if (item := inbox.find(transaction, shown.patient, shown.name)) is not None:
                    inbox.save(transaction, msgspec.structs.replace(item, is_with_team=True))

    def _team_ids(self, requester: FhirRequester) -> list[str]:
        with self._database.read() as transaction:
            team_ids = inbox.teams_of(transaction, requester.session.identity)
        return [*team_ids, inbox.ALL_CLINICIANS] if is_clinician(requester) else team_ids

    async def _work(self, request: web.Request, requester: FhirRequester) -> list[ItemView]:
        return [work_view(*entry) for entry in await self._feeds(requester, base_of(request))]

    async def _views(self, requester: FhirRequester, rows: Sequence[_Row]) -> list[ItemView]:
        def describe() -> list[ItemView]:
            names = {**self._services.names, **dict(self._staff())}
            with self._database.read() as transaction:
                team_names = {team_id: team.name for team_id, team in inbox.teams(transaction).items()}
            return [item_view(*row, names, team_names.get(row.item.team, "")) for row in rows]

        def find_orders() -> dict[int, Item]:
            with self._database.read() as transaction:
                return {
                    index: reminder
                    for index, row in enumerate(rows)
                    if (name := order_name_of(row.item))
                    and (reminder := inbox.find(transaction, row.item.patient, due_name(name)))
                }

        if not rows:
            return []
        views = await self._database.query(describe)
        if orders := await self._database.query(find_orders):
            visible_parts = await self._visibility.parts_of(requester, list(orders.values()))
            for index, parts in zip(orders, visible_parts, strict=True):
                views[index] = msgspec.structs.replace(views[index], order=parts[0].title if parts else "")
        return views

    async def _disclose(
        self, requester: FhirRequester, views: Sequence[ItemView], rows: Sequence[_Row], source: str
    ) -> list[ItemView]:
        """Add the patients' names, birth dates and deaths, and report the read to their logs."""
        views, held_items, candidates = (
            list(views),
            {row.item.review_item: row.item for row in rows},
            set[bytes](),
        )
        for index, view in enumerate(views):
            if view.review_item:
                accounts = (await self._visibility.held_content(held_items[view.review_item])).accounts
                candidates |= accounts
                if view.kind == "held-result" and len(accounts) == 1:
                    views[index] = msgspec.structs.replace(view, patient=NamedParty(min(accounts).hex(), ""))
        patients = sorted({bytes.fromhex(view.patient.id) for view in views} - {b""})
        chart_accounts = await self._chart_accounts(requester, patients) if patients else {}
        request_facts.report_access(
            source=source, read=sorted({*patients, *candidates, *chart_accounts.values()})
        )
        if not patients:
            return views
        charts = await self._services.directory.demographics(
            replace(requester, scopes=UnrestrictedScopes()),
            sorted(set(chart_accounts.values())),
            current_only=True,
        )
        names = {chart.patient.hex(): name_of(entry.resource) for chart in charts for entry in chart}
        birth_dates = {
            chart.patient.hex(): agreed_birth_date(text(entry.resource.get("birthDate")) for entry in chart)
            for chart in charts
        }
        stages = await deaths.stages(self._services.session, self._database, patients)

        def with_details(view: ItemView) -> ItemView:
            account = bytes.fromhex(view.patient.id)
            chart_id = chart_accounts.get(account, account).hex()
            return msgspec.structs.replace(
                view,
                patient=NamedParty(view.patient.id, names.get(chart_id) or view.patient.name),
                chart="" if chart_id == view.patient.id else chart_id,
                birth_date=birth_dates.get(chart_id, ""),
                death=stages.get(account),
            )

        return [with_details(view) for view in views]


def is_clinician(requester: FhirRequester) -> bool:
    """Return whether a person's roles let them take over a patient, which makes them a member of the default team."""
    return requester.access.allows(OperationClass.HANDOVER) and requester.access.allows(OperationClass.READ)
