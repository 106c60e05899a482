"""The routes that decide whose inbox gets an item.

GET    /staff/following/PATIENT     list the institution's followers of a patient
PUT    /staff/following/PATIENT     register as her family doctor: {"team": TEAM}
DELETE /staff/following/PATIENT     end the registration
GET    /staff/teams                 list the teams and the absences
PUT    /staff/teams/TEAM            {"name": "...", "members": [PERSON, ...]}
DELETE /staff/teams/TEAM
PUT    /staff/absences/PERSON       {"until_ms": TIME}
DELETE /staff/absences/PERSON
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import Annotated, Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.client.operations.charts.scope import scope_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following, inbox
from consilium.database.exchange import registrations
from consilium.database.following import Follower
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.inbox import link_search
from consilium.gateway.workflows.inbox.access_warnings import AccessWarnings
from consilium.gateway.workflows.inbox.routes import is_clinician
from consilium.gateway.workflows.inbox.views import NamedParty
from consilium.gateway.workflows.inbox.visibility import roles_allow
from consilium.gateway.workflows.staff.routes import ROOT, People, person
from consilium.ledger.errors import Refused

TEAMS_MAX: Final = 500
MEMBERS_MAX: Final = 200
NAME_CHARS_MAX: Final = 100
ABSENCE_MS_MAX: Final = 1_100 * DAY_MS

_TYPES_BY_REASON: Final = {
    "care-plan": "CarePlan",
    "family-doctor": "Patient",
    "order": "ServiceRequest",
    "referral": "ServiceRequest",
}
"""The kind of record that each listed reason for following reveals."""

_Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class Registration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The team that covers for the family doctor. The default is the doctor's own."""

    team: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX, pattern=r"\A[0-9a-z-]*\Z")] = ""


class NewTeam(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A team's name, and the ledger ids of its members."""

    name: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX, pattern=r"\S")]
    members: Annotated[list[_Id], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]


class Absence(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The end of an absence that begins now."""

    until_ms: int


class TeamRoutes:
    """Handles the routes. `pass_on` gives the items of those who are unavailable to their teams."""

    def __init__(
        self,
        services: Services,
        tokens: TokenResolver,
        staff: People,
        pass_on: Callable[[], Awaitable[None]],
        warnings: AccessWarnings,
    ) -> None:
        self._services = services
        self._database = services.database
        self._tokens = tokens
        self._staff = staff
        self._pass_on = pass_on
        self._warnings = warnings

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        following_path = f"{ROOT}/following/{{patient:[0-9a-f]{{32}}}}"
        team_path = f"{ROOT}/teams/{{team:[0-9a-z-]{{1,40}}}}"
        absence_path = f"{ROOT}/absences/{{person:[0-9a-f]{{32}}}}"
        return [
            web.get(following_path, self._list_followers),
            web.put(following_path, self._register),
            web.delete(following_path, self._register),
            web.get(f"{ROOT}/teams", self._list_teams),
            web.put(team_path, self._change_team),
            web.delete(team_path, self._change_team),
            web.put(absence_path, self._change_absence),
            web.delete(absence_path, self._change_absence),
        ]

    async def _list_followers(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        return await self._followers(requester, await self._accounts(request, requester))

    async def _register(self, request: web.Request) -> web.Response:
        requester = await person(request, self._tokens)
        if not is_clinician(requester):
            raise Refused("gateway.denied")
        accounts = await self._accounts(request, requester)
        follower = None
        if request.method == hdrs.METH_PUT:
            follower = Follower(
                accounts[0],
                following.REGISTRATION,
                "family-doctor",
                self._services.session.clock_ms,
                clinician=requester.session.identity,
                team=(await read_value(request, Registration)).team,
            )
        await self._database.run(self._store_registration, accounts, follower)
        for account in accounts:
            await self._warnings.update(account)
        return await self._followers(requester, accounts)

    def _store_registration(self, accounts: Collection[bytes], follower: Follower | None) -> None:
        with self._database.write() as transaction:
            for account in accounts:
                following.end(transaction, account, following.REGISTRATION)
                registrations.note_care(transaction, account, self._services.session.clock_ms)
            if follower is not None:
                if follower.team and follower.team not in inbox.teams(transaction):
                    raise Refused("gateway.bad_request", "team: expected the id of one of the teams")
                following.start(transaction, follower)
                for account in accounts:
                    link_search.queue(transaction, account, follower.since_ms)

    async def _accounts(self, request: web.Request, requester: FhirRequester) -> list[bytes]:
        """Return the accounts of the request's patient, if the requester may open her chart."""
        patient, gate = bytes.fromhex(request.match_info["patient"]), self._services.gate
        if gate.reasons is not None:
            await gate.reasons.require(requester, patient)
        request_facts.report(patients=[patient])
        if await gate.hidden_patients(requester, [patient]) or not (
            await self._services.directory.own_accounts(requester, [patient])
            or (await scope_of(requester.session, requester.purpose, patient)).permitted
        ):
            raise Refused("gateway.denied")
        return [patient, *await gate.linked_accounts(patient)]

    async def _followers(self, requester: FhirRequester, accounts: list[bytes]) -> web.Response:
        shows_sensitive = roles_allow(
            requester, "CarePlan", is_sensitive=True
        ) and not await self._services.gate.limited_patients(requester, accounts)

        def describe() -> dict[str, Any]:
            names = dict(self._staff())
            with self._database.read() as transaction:
                followers = following.stored(transaction, accounts, self._services.session.clock_ms)
                stopped_ms = following.stopped_ms(transaction, accounts)
            views = [
                {
                    "reason": follower.reason,
                    "since_ms": follower.since_ms,
                    "clinician": NamedParty(follower.clinician.hex(), names.get(follower.clinician, ""))
                    if follower.clinician
                    else None,
                    "team": follower.team,
                    "is_registration": follower.name == following.REGISTRATION,
                }
                for follower in followers
                if follower.reason in _TYPES_BY_REASON
                and roles_allow(requester, _TYPES_BY_REASON[follower.reason], is_sensitive=False)
                and (shows_sensitive or not follower.is_sensitive)
            ]
            return {"followers": views, "stopped_ms": stopped_ms}

        request_facts.report_access(source="following", read=accounts[:1])
        return private_json_response(await self._database.query(describe))

    async def _list_teams(self, request: web.Request) -> web.Response:
        await person(request, self._tokens)
        return private_json_response(await self._database.query(self._teams))

    def _teams(self) -> dict[str, Any]:
        names, now_ms = dict(self._staff()), self._services.session.clock_ms
        with self._database.read() as transaction:
            teams, absences = inbox.teams(transaction), inbox.absences(transaction)
        return {
            "teams": [
                {
                    "id": team_id,
                    "name": team.name,
                    "members": [NamedParty(member.hex(), names.get(member, "")) for member in team.members],
                }
                for team_id, team in sorted(teams.items())
            ],
            "absences": [
                {"id": absentee.hex(), "name": names.get(absentee, ""), "until_ms": until_ms}
                for absentee, until_ms in absences.items()
                if until_ms > now_ms
            ],
        }

    async def _change_team(self, request: web.Request) -> web.Response:
        await person(request, self._tokens)
        team_id, team = request.match_info["team"], None
        if request.method == hdrs.METH_PUT:
            body = await read_value(request, NewTeam)
            team = inbox.Team(body.name.strip(), tuple(dict.fromkeys(map(bytes.fromhex, body.members))))
            await self._require_staff(team.members, "members")

        def store() -> None:
            with self._database.write() as transaction:
                teams = inbox.teams(transaction)
                teams.pop(team_id, None)
                if team is not None and len(teams) >= TEAMS_MAX:
                    raise Refused("gateway.bad_request", f"an institution has at most {TEAMS_MAX} teams")
                inbox.put_setting(transaction, "teams", teams if team is None else teams | {team_id: team})

        return await self._apply(store)

    async def _change_absence(self, request: web.Request) -> web.Response:
        await person(request, self._tokens)
        absentee, now_ms = bytes.fromhex(request.match_info["person"]), self._services.session.clock_ms
        until_ms = 0
        if request.method == hdrs.METH_PUT:
            until_ms = (await read_value(request, Absence)).until_ms
            if not now_ms < until_ms <= now_ms + ABSENCE_MS_MAX:
                raise Refused("gateway.bad_request", "until_ms: expected a time in the next three years")
            await self._require_staff([absentee], "the absent person")

        def store() -> None:
            with self._database.write() as transaction:
                absences = inbox.absences(transaction) | {absentee: until_ms}
                current = {member: end_ms for member, end_ms in absences.items() if end_ms > now_ms}
                inbox.put_setting(transaction, "absences", current)

        return await self._apply(store)

    async def _apply(self, store: Callable[[], None]) -> web.Response:
        await self._database.run(store)
        await self._pass_on()
        return private_json_response(await self._database.query(self._teams))

    async def _require_staff(self, people: Collection[bytes], field: str) -> None:
        if not dict(await self._database.query(self._staff)).keys() >= set(people):
            raise Refused("gateway.bad_request", f"{field}: expected staff of this institution")
