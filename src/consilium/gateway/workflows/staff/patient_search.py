"""`POST /staff/patients/_search` finds the institution's patients by name, date of birth, record number or ledger id.

The text is in the body, so that no proxy logs it. The route never chooses among the matches. A patient who is erased,
or who has blocked the requester, gets the same answer as one who does not exist.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from consilium.appkit import deaths
from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.client.session import Session
from consilium.formats.fhir.patient_details import is_deceased, name_of, names_of, phones_of
from consilium.formats.fhir.values import parts, text
from consilium.formats.text_search import folded
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.ihe.criteria import PatientCriteria
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.ihe.identity_feed import survivors_of
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.partial_results import outage_notice
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.shared.state.managed_links import managed_links
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.gateway.workflows.staff.search_text import SearchText, read_search_text
from consilium.ingest.matching.search_terms import terms_of
from consilium.ingest.validation.patient_identifiers import normalise_system, record_number_keys
from consilium.ledger.errors import Refused

TEXT_CHARS_MAX: Final = 512


class SearchRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the staff member has typed."""

    text: Annotated[str, msgspec.Meta(min_length=1, max_length=TEXT_CHARS_MAX)]


class FoundPatient(msgspec.Struct, frozen=True):
    """One person. `linked` lists their other matching accounts, and `numbers` has the record numbers of all of them.

    `other_names`, such as a maiden name, can explain why the person matches.
    """

    id: str
    name: str
    other_names: list[str]
    born: str
    sex: str
    numbers: list[str]
    phones: list[str]
    deceased: bool
    linked: list[str]


class StaffPatientSearch:
    """Handles the patient search. `institution` is the institution's session."""

    def __init__(
        self, directory: PatientDirectory, backfill: IndexBackfill, gate: Gate, institution: Session
    ) -> None:
        self._directory = directory
        self._backfill = backfill
        self._gate = gate
        self._institution = institution

    def routes(self, token_resolver: TokenResolver) -> list[web.RouteDef]:
        """Return the route."""

        async def search(request: web.Request) -> web.Response:
            requester = await person(request, token_resolver)
            require_scope(requester, "s", "Patient")
            typed_text = (await read_value(request, SearchRequest)).text
            patients, is_complete = await self.search(requester, typed_text)
            outage = {"outage": notice} if (notice := outage_notice()) else {}
            return private_json_response({"patients": patients, "is_complete": is_complete, **outage})

        return [web.post(f"{ROOT}/patients/_search", search)]

    async def search(self, requester: FhirRequester, typed_text: str) -> tuple[list[FoundPatient], bool]:
        """Return the matches, and whether there can be no others. Raises as `PatientDirectory.candidates`."""
        is_complete = await self._backfill.is_complete() and not outage_notice()
        exact_text = read_search_text(typed_text, whole_words=True)
        search_text = read_search_text(typed_text)
        try:
            accounts = await self._candidates(requester, search_text)
        except Refused as refusal:
            if refusal.code != "gateway.too_costly":
                raise
            # Many names begin with a short name such as Li, which must still be found.
            search_text, is_complete = exact_text, False
            if not (accounts := await self._candidates(requester, search_text)):
                raise
        charts = await self._directory.demographics(requester, accounts, current_only=True)
        charts = await self._directory.identified(requester, charts)
        entries = await self._released(requester, [entry for chart in charts for entry in chart])
        matches = await asyncio.to_thread(_ranked_matches, entries, search_text, exact_text)
        # The node has logged the read of every candidate, also of one whose outdated term no longer matches.
        request_facts.report_access(source=NAME_LOOKUP, read={entry.patient for entry in entries})
        return await self._people(matches), is_complete and not any(chart.is_incomplete for chart in charts)

    async def _candidates(self, requester: FhirRequester, search_text: SearchText) -> list[bytes]:
        accounts = [] if search_text.account is None else [search_text.account]
        own_accounts = await self._directory.own_accounts(requester, accounts)
        if own_accounts or not search_text.meanings:
            return own_accounts
        criteria = PatientCriteria(search_text.meanings[0], alternatives=search_text.meanings[1:])
        return await self._directory.candidates(requester, criteria, ())

    async def _released(self, requester: FhirRequester, entries: Sequence[Entry]) -> list[Entry]:
        disclosures = [Disclosure(entry.type, entry.patient, entry.record, entry) for entry in entries]
        withheld = await self._gate.withheld(requester, disclosures, is_search=True)
        return [
            entry
            for entry, disclosure in zip(entries, disclosures, strict=True)
            if disclosure not in withheld
        ]

    async def _people(self, matches: Mapping[bytes, Sequence[Mapping[str, Any]]]) -> list[FoundPatient]:
        """Describe each group of linked accounts as one person, under the account that matches best."""
        groups = await self._linked_groups(list(matches), _possible_duplicates(matches))
        death_stages = await deaths.stages(self._institution, self._directory.database, matches)
        people = []
        for accounts in groups:
            resources = [resource for account in accounts for resource in matches[account]]
            names = dict.fromkeys(name for resource in resources for name in names_of(resource))
            numbers = (number for resource in resources for number in self._record_numbers(resource))
            person_found = FoundPatient(
                id=accounts[0].hex(),
                name=next(iter(names), ""),
                other_names=list(names)[1:],
                born=_first_value(resources, "birthDate"),
                sex=_first_value(resources, "gender"),
                numbers=list(dict.fromkeys(numbers)),
                phones=list(dict.fromkeys(phone for resource in resources for phone in phones_of(resource))),
                deceased="deceased" in map(death_stages.get, accounts) or any(map(is_deceased, resources)),
                linked=[account.hex() for account in accounts[1:]],
            )
            people.append(person_found)
        return people

    async def _linked_groups(
        self, accounts: Sequence[bytes], possible_duplicates: Sequence[bytes]
    ) -> list[list[bytes]]:
        """Group accounts by their links, and keep their order.

        A link counts if the gateway has verified it in a chart, or if both managed wallets have recorded it. One wallet
        is not enough, because the other account may have withdrawn a wrong link. Reading a wallet's links is
        slow, so only the wallets of `possible_duplicates` are opened.
        """
        if len(accounts) < 2:
            return [[account] for account in accounts]
        recorded_links = await managed_links(self._directory.database, self._institution, possible_duplicates)
        group_by_account = {account: {account} for account in accounts}
        for account in accounts:
            mutual_links = {
                other for other in recorded_links.get(account, ()) if account in recorded_links.get(other, ())
            }
            for other in mutual_links.union(await self._gate.linked_accounts(account)).intersection(accounts):
                group = group_by_account[account] | group_by_account[other]
                group_by_account.update(dict.fromkeys(group, group))
        groups = (tuple(sorted(group, key=accounts.index)) for group in group_by_account.values())
        return [list(group) for group in dict.fromkeys(groups)]

    def _record_numbers(self, patient: Mapping[str, Any]) -> list[str]:
        """Return a Patient's own record numbers, and then other institutions', each with its issuer.

        Other identifiers, such as a passport number, stay out of the results.
        """
        own_numbers, other_numbers = [], []
        for identifier in parts(patient.get("identifier")):
            value = text(identifier.get("value"))
            if record_number_keys([identifier], self._directory.systems):
                own_numbers.append(value)
            elif record_number_keys([identifier]):
                authority = normalise_system(text(identifier.get("system"))).partition("/")[0]
                assigners = [text(assigner.get("display")) for assigner in parts(identifier.get("assigner"))]
                other_numbers.append(f"{value} ({''.join(assigners) or authority})")
        return [*own_numbers, *other_numbers]


def _ranked_matches(
    entries: Sequence[Entry], search_text: SearchText, exact_text: SearchText
) -> dict[bytes, list[Mapping[str, Any]]]:
    """Return each matching account's Patient resources, with whole names before prefixes, and then by name.

    An account can have several Patient resources, for example after an import. The one that its chart shows is first.
    """
    resources_by_account: dict[bytes, list[Mapping[str, Any]]] = {}
    for entry in sorted(entries, key=lambda entry: entry.id != entry.patient.hex()):
        resources_by_account.setdefault(entry.patient, []).append(entry.resource)
    ranks = {}
    for account, resources in resources_by_account.items():
        terms = {term for resource in resources for term in terms_of(resource)}
        if account == search_text.account or search_text.matches(terms):
            is_inactive = resources[0].get("active") is False or bool(survivors_of(resources[0]))
            ranks[account] = (
                not exact_text.matches(terms),
                is_inactive,
                folded(name_of(resources[0])),
                account,
            )
    return {account: resources_by_account[account] for account in sorted(ranks, key=ranks.__getitem__)}


def _possible_duplicates(matches: Mapping[bytes, Sequence[Mapping[str, Any]]]) -> list[bytes]:
    """Return the accounts that share their name or their date of birth with another match."""
    details = {
        account: {folded(name_of(resources[0])), _first_value(resources, "birthDate")}
        for account, resources in matches.items()
    }
    counts = Counter(detail for account_details in details.values() for detail in account_details)
    return [account for account in matches if any(counts[detail] > 1 for detail in details[account])]


def _first_value(patients: Sequence[Mapping[str, Any]], element: str) -> str:
    return next((text(patient[element]) for patient in patients if element in patient), "")
