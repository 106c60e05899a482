"""`POST /staff/emergency/_search` finds a patient's accounts at all providers, before an emergency is declared.

The body has what her identity card shows, or her account at this institution. The route grants no access.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web
from msgspec.structs import replace

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery.queries import Candidate
from consilium.client.operations.consent import sharing
from consilium.client.operations.network import credentials
from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people.choices import ChangeSharing
from consilium.contracts.people.preferences import preferences_of
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.gateway.workflows.exchange import emergency_search, reception_answers
from consilium.gateway.workflows.exchange.emergency_charts import EmergencyCharts
from consilium.gateway.workflows.exchange.emergency_search import EmergencyMatches
from consilium.gateway.workflows.exchange.reception_answers import Text
from consilium.gateway.workflows.exchange.staff_access import ACCOUNT_PATTERN, StaffAccess
from consilium.gateway.workflows.exchange.worker import ExchangeWorker
from consilium.gateway.workflows.staff.declarations import ACCOUNTS_MAX
from consilium.gateway.workflows.staff.routes import ROOT
from consilium.gateway.workflows.staff.search_status import SearchStatus
from consilium.ledger.errors import Refused

SEARCHES_PER_DAY_MAX: Final = 40
"""One clinician's limit, which keeps the institution's reserve for the colleagues."""
COUNTED_CLINICIANS_MAX: Final = 100_000


class Card(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What an identity card shows. `number` is a national number, and may begin with a scheme such as `us-ssn:`."""

    given: Text
    family: Text
    birth_date: date
    sex: Literal["", "female", "male", "other"] = ""
    number: Text = ""
    address: Text = ""
    postal_code: Text = ""


class SearchRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Either a card, or an account whose registration describes the patient."""

    card: Card | None = None
    patient: Annotated[str, msgspec.Meta(pattern=rf"\A{ACCOUNT_PATTERN}\Z")] | None = None


class FoundPerson(msgspec.Struct, frozen=True):
    """One person's accounts, with the details that the clinician checks before signing."""

    accounts: list[str]
    name: str
    born: str
    sex: str


class EmergencyRoutes:
    """Handles the search of the portal's page `glass`. The constructor blocks."""

    def __init__(
        self, access: StaffAccess, institution: Session, status: SearchStatus, worker: ExchangeWorker
    ) -> None:
        self._access = access
        self._institution = institution
        self._status = status
        self._worker = worker
        self._database = access.directory.database
        self.charts = EmergencyCharts(institution, self._database)
        self._search_times_ms = ExpiringMap(
            self._database,
            "searching clinicians",
            list[int],
            COUNTED_CLINICIANS_MAX,
            lambda: institution.clock_ms,
        )

    def routes(self) -> list[web.RouteDef]:
        """Return the route."""
        return [web.post(f"{ROOT}/emergency/_search", self._search)]

    async def _search(self, request: web.Request) -> web.Response:
        requester = await self._access.authenticate(request)
        body = await read_value(request, SearchRequest)
        if (body.card is None) == (body.patient is None):
            raise Refused("gateway.bad_request", "give either `card` or `patient`")
        clinician, gate = requester.session.identity, self._access.gate
        licence = await credentials.licence_of(requester.session, clinician)
        rule = await sharing.rule(self._institution)
        if body.card is not None:
            if rule is None:
                raise Refused("sharing.not_chosen")
            known_accounts, demographics = list[bytes](), demographics_of(body.card)
        else:
            known_accounts, demographics = await self._registration(
                requester, bytes.fromhex(body.patient or "")
            )
        found = await self._ask(rule, demographics, clinician, licence)
        certain_accounts = [account for candidate in found.certain for account in candidate.accounts]
        doubtful_accounts = [account for candidate in found.doubtful for account in candidate.accounts]
        # A clinician whom she has blocked by name must not learn where she is treated without a co-signer.
        hidden_accounts = await gate.hidden_patients(requester, [*certain_accounts, *doubtful_accounts])
        request_facts.report_access(source=NAME_LOOKUP, hidden=hidden_accounts)
        certain = found.certain if hidden_accounts.isdisjoint(certain_accounts) else []
        accounts = await self._person_accounts(requester, known_accounts, certain)
        # A card that also fits a person whom a reviewer has told apart from her does not say who she is.
        is_ambiguous = not known_accounts and any(
            account not in accounts for candidate in certain for account in candidate.accounts
        )
        is_refused = found.is_refused or await CertifiedState(self._institution.rpc).judge(
            lambda state: any(preferences_of(state, account).emergency_deny for account in accounts)
        )
        person, doubtful = None, list[Candidate]()
        if not is_refused:
            if is_ambiguous:
                accounts = []
            if accounts:
                # A card is compared with what a provider has registered, and never with itself.
                details = demographics if known_accounts else certain[0].demographics
                person = _described(accounts[:ACCOUNTS_MAX], details)
                await self.charts.store(clinician, accounts[:ACCOUNTS_MAX])
            doubtful = [
                Candidate([account], certain[0].demographics if certain else demographics)
                for account in accounts[ACCOUNTS_MAX:]
            ]
            doubtful += [
                candidate
                for candidate in (*(certain if is_ambiguous else ()), *found.doubtful)
                if {*accounts, *hidden_accounts}.isdisjoint(candidate.accounts)
            ]
            request_facts.report_read(
                [*accounts, *(account for candidate in doubtful for account in candidate.accounts)]
            )
        return private_json_response(
            {
                "person": person,
                "doubtful": [
                    _described(candidate.accounts, candidate.demographics) for candidate in doubtful
                ],
                "is_refused": is_refused,
                "not_searched": sorted(map(self._status.name_of, found.unanswered)),
            }
        )

    async def _person_accounts(
        self, requester: FhirRequester, known_accounts: Sequence[bytes], certain: Sequence[Candidate]
    ) -> list[bytes]:
        """Add the linked accounts, and those of an earlier search, which an outage must not take out of the chart."""
        gate, clinician = self._access.gate, requester.session.identity
        found_accounts = [
            *known_accounts,
            *(account for candidate in certain for account in candidate.accounts),
        ]
        accounts, other_people = dict.fromkeys(found_accounts), set[bytes]()
        for account in found_accounts:
            if not await gate.hidden_patients(requester, [account]):
                accounts |= dict.fromkeys(await gate.readable(requester, await gate.person(account)))
            accounts |= dict.fromkeys(await self.charts.group_of(clinician, account))
            stored_matches = (await self._status.searches(account)).matches
            other_people |= {match.other for match in stored_matches if match.state == "rejected"}
        return [account for account in accounts if account not in other_people or account in known_accounts]

    async def _registration(
        self, requester: FhirRequester, account: bytes
    ) -> tuple[list[bytes], Demographics]:
        """Return an account with the details that the institution has registered for its patient."""
        if await self._access.gate.hidden_patients(requester, [account]):
            return [account], Demographics()
        registrations = (await self._status.searches(account)).registrations
        return [account], discovery.combined(
            [registration.demographics for registration in reversed(registrations)]
        )

    async def _ask(
        self, rule: ChangeSharing | None, demographics: Demographics, clinician: bytes, licence: bytes
    ) -> EmergencyMatches:
        # A Part 2 programme's question would tell the other providers that it treats her.
        if rule is None or not discovery.discovery_keys(demographics) or await self._worker.note_part2():
            return EmergencyMatches(
                [], [], False, [*set(rule.providers if rule else ()) - {self._institution.identity}]
            )
        await self._database.run(self._count_search, clinician)
        return await emergency_search.search(
            self._institution, self._worker, rule, demographics, clinician, licence
        )

    def _count_search(self, clinician: bytes) -> None:
        now_ms = self._institution.clock_ms
        with self._database.write():
            stored_times_ms = self._search_times_ms.find(clinician.hex()) or ()
            times_ms = [time_ms for time_ms in stored_times_ms if time_ms > now_ms - DAY_MS]
            if len(times_ms) >= SEARCHES_PER_DAY_MAX:
                raise Refused(
                    "gateway.too_often",
                    f"you have made {len(times_ms)} searches in a day, so ask a colleague",
                )
            self._search_times_ms.add(clinician.hex(), [*times_ms, now_ms], now_ms + DAY_MS)


def demographics_of(card: Card) -> Demographics:
    """Describe a patient by her card. Raises Refused `gateway.bad_request` or `patients.*`."""
    demographics = discovery.demographics_of(
        {
            "name": [{"given": [card.given], "family": card.family}],
            "birthDate": card.birth_date.isoformat(),
            "gender": card.sex or "unknown",
            "address": [{"text": card.address, "postalCode": card.postal_code}],
        }
    )
    if not demographics.names:
        raise Refused("gateway.bad_request", "card: give the patient's name")
    if card.number.strip():
        numbers = reception_answers.demographics_of(reception_answers.Answers(number=card.number)).numbers
        demographics = replace(demographics, numbers=numbers)
    return demographics


def _described(accounts: Sequence[bytes], demographics: Demographics) -> FoundPerson:
    details = discovery.describe(demographics)
    return FoundPerson(
        [account.hex() for account in accounts],
        *(details.get(label, "") for label in ("name", "birth date", "sex")),
    )
