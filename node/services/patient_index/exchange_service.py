"""The node's side of discovery between providers: it authenticates and limits the requests of `discovery.call`."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from consilium.client.crypto import tag_keys
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal
from consilium.client.rpc.patients import DISCOVERY_CALL
from consilium.contracts.people import choices, identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.api import LookupLogEntry, SignedLookup
from consilium.node.services.patient_index.budgets import EMERGENCY_SEARCHES, EMERGENCY_TAGS, Budgets
from consilium.node.services.patient_index.key_file import OWN_DEAL_FILE, read_deals, write_deals
from consilium.node.services.patient_index.service import PatientIndexService
from consilium.runtime.cache import BoundedCache
from consilium.runtime.jobs import Periodic

if TYPE_CHECKING:
    from consilium.client.discovery import messages
    from consilium.database import Database, DatabaseTransaction

SEARCH_STEP_S: Final = 0.25
"""A search takes a multiple of this time, so that its duration does not show whether it has matched."""
COUNT_INTERVAL_S: Final = 30.0
PLANS_MAX: Final = 8


class ExchangeService:
    """Answers other providers. `validators` returns the institutions that run one."""

    def __init__(
        self,
        index: PatientIndexService,
        folder: Path,
        validators: Callable[[], Collection[bytes]],
        state_rows: Callable[[], Iterable[tuple[bytes, bytes, bytes]]],
    ) -> None:
        self._index, self._requests = index, index.requests
        self._folder = folder
        self._validators = validators
        self._budgets = Budgets(index.requests.questions_per_day, state_rows)
        self._deals_lock = threading.Lock()
        self._offered_deals: BoundedCache[bytes, dict[bytes, Deal]] = BoundedCache(PLANS_MAX)

    def job(self) -> Periodic:
        """Declare the job that counts the members' patients when a member has used up its budget."""

        async def count_if_needed() -> None:
            if self._budgets.needs_count:
                await asyncio.to_thread(self._budgets.count_patients, self._requests.clock())

        return Periodic("discovery budgets", COUNT_INTERVAL_S, count_if_needed)

    async def call(self, question: SignedLookup, body: bytes) -> bytes:
        """Answer a provider's request. Raises Refused `discovery.*`, `sharing.*`, `patients.*` or `identity.*`."""
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        answer, is_search = await asyncio.to_thread(self._answer, question, body)
        if is_search:
            await asyncio.sleep(SEARCH_STEP_S - (loop.time() - started_s) % SEARCH_STEP_S)
        return msgspec.msgpack.encode(answer)

    def _answer(self, question: SignedLookup, body: bytes) -> tuple[object, bool]:
        from consilium.client.discovery import messages

        requests, member = self._requests, question.requester
        digest, state = requests.from_identity(question, DISCOVERY_CALL, body), requests.state()
        if choices.RULE.get(state) is None:
            raise Refused("sharing.not_chosen")
        if not choices.is_provider(state, member):
            raise Refused("sharing.not_a_provider", member.hex())
        request: messages.Request = messages.decode(body, cast(Any, messages.Request))
        match request:
            case messages.GetDeals():
                return self._deals(), False
            case messages.OfferDeal():
                self._take_deal(codec.decode(request.deal, Deal, DEAL_BYTES_MAX))
                return None, False
            case messages.Evaluate():
                kind = EMERGENCY_TAGS if request.is_emergency else "tags"
                self._write(
                    lambda transaction: self._budgets.spend(transaction, member, kind, requests.clock())
                )
                return self._index.evaluate(request.key_digest, request.points), False
        answer = self._write(
            lambda transaction: self._answer_about_patient(transaction, member, digest, request)
        )
        return answer, isinstance(request, messages.Search | messages.EmergencySearch)

    def _answer_about_patient(
        self, transaction: DatabaseTransaction, member: bytes, digest: bytes, request: messages.Request
    ) -> object:
        from consilium.client.discovery import messages
        from consilium.database.exchange import announcements
        from consilium.node.services.patient_index import emergency_searches
        from consilium.node.services.patient_index.provider_links import LinkRequests
        from consilium.node.services.patient_index.searches import Searcher

        requests = self._requests
        state, wallet, now_ms = requests.state(), requests.require_wallet(), requests.clock()
        links = LinkRequests(transaction, state, wallet, requests.chain_id, member, now_ms)
        if isinstance(request, messages.Witness):  # A custodian need not be a provider.
            if request.demographics is not None:  # It could test a guess, so it counts as a search.
                self._budgets.spend(transaction, member, "searches", now_ms)
                return links.witness_visit(request, request.demographics, digest)
            return links.witness(request)
        if not choices.is_provider(state, wallet.identity):
            raise Refused("sharing.not_a_provider", wallet.identity.hex())
        match request:
            case messages.Search():
                self._budgets.spend(transaction, member, "searches", now_ms)
                searcher = Searcher(transaction, state, wallet, requests.chain_id, member, digest, now_ms)
                return messages.Reply(searcher.answer(request), _has_complete_index(transaction, now_ms))
            case messages.EmergencySearch():
                emergency_searches.require_clinician(state, request, member, now_ms)
                self._budgets.spend(transaction, member, EMERGENCY_SEARCHES, now_ms)
                entry = LookupLogEntry(now_ms, member, request.clinician)
                box = emergency_searches.answer(transaction, state, wallet.identity, request, digest, entry)
                return messages.Reply(box, _has_complete_index(transaction, now_ms))
            case messages.Announce():
                # Agreements must not use up the budget that a refusal needs.
                self._budgets.spend(
                    transaction, member, "refusals" if request.query else "agreements", now_ms
                )
                announcements.store(transaction, member, request, now_ms)
            case messages.CompleteLink():
                links.complete(request)
            case messages.EndLink():
                links.end(request)
            case messages.WithdrawJoin():
                links.withdraw_join(request)
            case messages.SearchAgain():
                self._budgets.spend(transaction, member, "reviews", now_ms)
                links.search_again(request)
            case messages.Countersign():
                self._budgets.spend(transaction, member, "reviews", now_ms)
                return links.countersign(request)
        return None

    def _write(self, work: Callable[[DatabaseTransaction], object]) -> object:
        from consilium.database import people, referrals
        from consilium.database.exchange import schema
        from consilium.database.jobs import failed_items, status_reports
        from consilium.ingest.matching import tables as journal_tables
        from consilium.node.services.patient_index import directory

        def run(database: Database) -> object:
            for store in (schema, people, referrals, directory, failed_items, status_reports, journal_tables):
                database.prepare(store.SCHEMA)
            with database.write() as transaction:
                return work(transaction)

        return self._requests.with_database(run)

    def _deals(self) -> messages.Deals:
        """Return the installed key's contributions, or else this node's own, which it makes once for each plan."""
        from consilium.client.discovery import messages, tags

        if installed_deals := self._index.installed_deals():
            return messages.Deals([codec.encode(deal) for deal in installed_deals], is_installed=True)
        wallet, state = self._requests.require_wallet(), self._requests.state()
        providers = [member for member in {*self._validators()} if choices.is_provider(state, member)]
        plan = tags.first_plan(self._requests.chain_id, providers)
        if wallet.identity not in plan.members:
            return messages.Deals([], is_installed=False)
        with self._deals_lock:
            own_deals = read_deals(self._folder, wallet, OWN_DEAL_FILE)
            if (
                not own_deals
                or own_deals[0].plan != plan
                or not self._is_signers_key(wallet.identity, own_deals[0].key)
            ):
                recipient_keys = [identity.require(state, member).encryption_key for member in plan.members]
                own_deals = (tag_keys.make_deal(plan, wallet.identity, wallet.signing, recipient_keys),)
                write_deals(self._folder, own_deals, wallet, OWN_DEAL_FILE)
        return messages.Deals([codec.encode(own_deals[0])], is_installed=False)

    def _take_deal(self, deal: Deal) -> None:
        """Collect a contribution. This node's own signed contribution keeps the secret of the key from everybody."""
        plan = deal.plan
        if plan.previous is not None or self._requests.require_wallet().identity not in plan.members:
            raise Refused(
                "patients.not_a_dealer", "this node installs only a new key to which it has contributed"
            )
        tag_keys.verify_deal(deal, self._is_signers_key)
        with self._deals_lock:
            if self._index.installed_deals():
                return
            deals = self._offered_deals.setdefault(plan.place, {})
            deals[deal.dealer] = deal
            if len(deals) == len(plan.members):
                self._index.install([deals[member] for member in plan.members], replace=False)

    def _is_signers_key(self, signer: bytes, key: bytes) -> bool:
        return identity.key_standing(self._requests.state(), signer, key, self._requests.clock()) is None


def _has_complete_index(transaction: DatabaseTransaction, now_ms: int) -> bool:
    """Return whether "no match" is final. Until a gateway has run, it is final only if there are no patients."""
    from consilium.database.exchange import completeness, schema
    from consilium.ingest.matching.tables import ACCOUNTS

    if schema.setting(transaction, schema.NEEDS_INDEXING) is None:
        return transaction.execute(ACCOUNTS.select().limit(1)).first() is None
    return completeness.is_complete(transaction, now_ms)
