"""Check the patient lists that a filter such as `Encounter?patient:in=Group/ward-3` names."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.subscriptions import requests
from consilium.gateway.protocols.subscriptions.models import Subscription
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ledger.errors import Refused


class ListFilters:
    """Looks up the institution's patient lists for subscriptions."""

    def __init__(self, lists: PatientListStore, gate: Gate) -> None:
        self._lists = lists
        self._gate = gate

    async def require_usable(self, requester: FhirRequester, settings: requests.SubscriptionSettings) -> None:
        """Raise Refused `gateway.*` unless each list exists and the requester may read lists of its type."""
        for list_type, list_id in requests.lists_of(settings):
            if requester.is_patient_app:
                raise Refused("gateway.denied")
            require_scope(requester, "r", list_type)
            if not await self._lists.database.query(self._lists.exists, list_type, list_id):
                raise Refused(
                    "gateway.bad_request",
                    f"Subscription.criteria.extension: {list_type}/{list_id} is not a patient list of this hospital",
                )

    async def covering(
        self, subscriptions: Collection[Subscription], patient: bytes, time_ms: int
    ) -> list[str]:
        """Return the ids of the subscriptions that name no list, or a list that includes the patient."""
        named_lists = {
            name for subscription in subscriptions for name in requests.lists_of(subscription.asked)
        }
        own_lists = await self._lists_with(named_lists, patient, time_ms) if named_lists else set()
        return [
            subscription.id
            for subscription in subscriptions
            if not (lists := requests.lists_of(subscription.asked)) or lists & own_lists
        ]

    async def accounts_of(self, patient: bytes) -> set[bytes]:
        """Return the accounts under which a list or a filter can name a patient."""
        return {patient, *await self._gate.linked_accounts(patient)}

    async def _lists_with(
        self, lists: Iterable[tuple[str, str]], patient: bytes, time_ms: int
    ) -> set[tuple[str, str]]:
        accounts = await self.accounts_of(patient)
        return await self._lists.database.query(self._lists.lists_with, lists, accounts, time_ms)
