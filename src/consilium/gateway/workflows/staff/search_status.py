"""Describe what the search for a patient has found at each provider, without any detail of a doubtful match."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.consent import sharing
from consilium.client.session import Session
from consilium.contracts.people import choices
from consilium.database import Database, people
from consilium.database.exchange import matches, registrations
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Registration
from consilium.ledger.errors import Refused
from consilium.runtime.cache import ExpiringCache

CHARTS_CACHED_MAX: Final = 1_024
CHART_CACHED_S: Final = 5.0
NO_RULE_CACHED_S: Final = 30.0
CHART_WAIT_S: Final = 1.0


class ProviderStatus(msgspec.Struct, frozen=True):
    """One other provider's answer. `account` is the patient's account there, and is set only if it is linked.

    `linked_to` is then the institution's own account in that link, which may be a merged one. `is_outdated` says that
    the provider has not answered the newest search.
    """

    id: str
    name: str
    state: Literal["linked", "doubtful", "none", "not-searched"]
    time_ms: int | None = None
    account: str | msgspec.UnsetType = msgspec.UNSET
    linked_to: str | msgspec.UnsetType = msgspec.UNSET
    is_outdated: bool = False


class ChartSummary(msgspec.Struct, frozen=True):
    """The reasons why a chart may lack other providers' records. The lists hold those providers' names."""

    doubtful: list[str]
    not_searched: list[str]
    is_unasked: bool


@dataclass(frozen=True, slots=True)
class Searches:
    """The registrations and the matches of a patient's merged accounts."""

    registrations: Sequence[Registration]
    matches: Sequence[Match]

    @property
    def has_only_doubtful_refusals(self) -> bool:
        """Whether another provider has announced a refusal, and every such refusal may be a stranger's."""
        states = {match.state for match in self.matches if match.is_refusal} - {"rejected"}
        return states == {"doubtful"}

    def waiting_pairs(self, provider: bytes) -> list[Match]:
        """Return the pairs that wait for a reviewer or a link, even if another account at that provider is linked."""
        linked_accounts = {match.other for match in self.matches if match.state == "linked"}
        # A patient who has refused elsewhere has not agreed that staff here learn where she is registered.
        return [
            match
            for match in self.matches
            if match.member == provider
            and match.state in ("doubtful", "certain")
            and not match.is_refusal
            and match.other not in linked_accounts
        ]

    def status(self, provider: bytes, name: str) -> ProviderStatus:
        """Return what is known about the patient at one provider."""
        status = partial(ProviderStatus, provider.hex(), name)
        pairs = [match for match in self.matches if match.member == provider]
        if link := next((match for match in pairs if match.state == "linked"), None):
            return status("linked", link.time_ms, link.other.hex(), link.account.hex())
        results = [
            (registration, result)
            for registration in self.registrations
            if (result := registration.results.get(provider)) is not None and not result.is_provisional
        ]
        # Sensitive care may ask for a search that never runs, and the status must not reveal that care.
        is_outdated = all(
            result.round < registration.round and not registration.is_round_sensitive
            for registration, result in results
        )
        doubtful_times_ms = [result.time_ms for _, result in results if result.grade == "doubtful"]
        doubtful_times_ms += [match.time_ms for match in self.waiting_pairs(provider)]
        if doubtful_times_ms:
            return status("doubtful", max(doubtful_times_ms), is_outdated=is_outdated and bool(results))
        if is_outdated:
            return status("not-searched")
        return status("none", max(result.time_ms for _, result in results))


class SearchStatus:
    """Reads the searches for one institution's patients. `names` are the members' names by id."""

    def __init__(self, institution: Session, database: Database, names: Mapping[bytes, str]) -> None:
        self._institution = institution
        self._database = database
        self._names = names
        self._summaries: ExpiringCache[bytes, tuple[ChartSummary | None]] = ExpiringCache(
            CHARTS_CACHED_MAX, CHART_CACHED_S
        )
        self._lacks_rule: ExpiringCache[None, bool] = ExpiringCache(1, NO_RULE_CACHED_S)

    def name_of(self, member: bytes) -> str:
        """Return a member's name, or else its id."""
        return self._names.get(member) or member.hex()

    async def searches(self, account: bytes) -> Searches:
        """Return the searches for a patient. Raises Refused `database.*`."""

        def read() -> Searches:
            with self._database.read() as transaction:
                accounts = people.person_in(transaction, account).merged
                return Searches(
                    [found for merged in accounts if (found := registrations.find(transaction, merged))],
                    [match for merged in accounts for match in matches.of_account(transaction, merged)],
                )

        return await self._database.query(read)

    def providers(self, searches: Searches, rule: choices.ChangeSharing | None) -> list[ProviderStatus]:
        """Return the status at each other provider, by name. It is empty unless the institution is a provider."""
        own_id = self._institution.identity
        if rule is None or own_id not in rule.providers:
            return []
        others = sorted(set(rule.providers) - {own_id}, key=self.name_of)
        return [searches.status(provider, self.name_of(provider)) for provider in others]

    async def for_chart(self, account: bytes, *, may_be_cached: bool = False) -> ChartSummary | None:
        """Return a chart's summary, or None if there is nothing to report. An outage must not delay the chart."""
        if self._lacks_rule.get(None):
            return None
        if may_be_cached and (cached := self._summaries.get(account)) is not None:
            return cached[0]
        try:
            async with asyncio.timeout(CHART_WAIT_S):
                summary = await self._summary(account)
        except Refused, TimeoutError:
            summary = None
        self._summaries[account] = (summary,)
        return summary

    async def _summary(self, account: bytes) -> ChartSummary | None:
        if (rule := await sharing.rule(self._institution)) is None:
            self._lacks_rule[None] = True
            return None
        searches = await self.searches(account)
        if not searches.registrations or not (providers := self.providers(searches, rule)):
            return None
        choice = await CertifiedState(self._institution.rpc).judge(
            partial(choices.choice_of, patient=account)
        )
        summary = ChartSummary(
            [
                provider.name
                for provider in providers
                if provider.state == "doubtful" or searches.waiting_pairs(bytes.fromhex(provider.id))
            ],
            [provider.name for provider in providers if provider.state == "not-searched"],
            choice is None and rule.default == "opt-in",
        )
        return summary if summary.doubtful or summary.not_searched or summary.is_unasked else None
