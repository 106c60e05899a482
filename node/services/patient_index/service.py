"""The node's patient discovery service. It logs every lookup before answering it.

The key generation contributions that define the tag key
are in a file (`key_file`), and the index and its log are in the database (`directory`). A
requester must be a member institution or one of its staff in the newest state. Rate limits apply per institution.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.client.crypto import tagging
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import Share
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal, TagKey, combine, share_of
from consilium.client.rpc.patients import SEALED_PATIENT_BYTES, Agreed
from consilium.client.wallet import Wallet
from consilium.client.wallet.cards import CARD_TTL_MS, CLOCK_MS_MAX, read_card
from consilium.contracts.custody import managed
from consilium.contracts.people import identity
from consilium.contracts.records.tombstones import patient_erased
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.patient_index.api import LookupLogEntry, SignedLookup
from consilium.node.services.patient_index.key_file import LEGACY_INDEX_FILE, read_deals, write_deals
from consilium.node.services.patient_index.requests import Requests
from consilium.node.services.patient_index.tag_service import EnrolmentTagService
from consilium.runtime.clock import NodeClock
from consilium.runtime.files import exists

if TYPE_CHECKING:
    from consilium.node.services.patient_index.directory import Directory

CARDS_MAX: Final = 4_096


class _InstalledKey(NamedTuple):
    deals: tuple[Deal, ...]
    key: TagKey
    share: Share | None


class _StoredCard(NamedTuple):
    patient: bytes
    card: str
    not_after_ms: int
    taken_by: bytes | None


class PatientIndexService:
    """Implements `PatientDiscovery`.

    Without a wallet, its methods raise Refused. `questions_per_day` limits each institution's requests of each
    kind.
    """

    def __init__(
        self,
        *,
        folder: Path,
        wallet: Wallet | None,
        database: LazyDatabase | None,
        chain_id: bytes,
        state: Callable[[], StateReader],
        clock: NodeClock,
        questions_per_day: int,
    ) -> None:
        self._folder = folder
        self._database = database
        self._wallet = wallet
        self._chain_id = chain_id
        self._state = state
        self._clock = clock
        self.requests = Requests(
            wallet=wallet,
            database=database,
            chain_id=chain_id,
            state=state,
            clock=clock,
            questions_per_day=questions_per_day,
        )
        self.tags = EnrolmentTagService(self.requests)
        self._lock = threading.Lock()
        self._installed: _InstalledKey | None = None
        self._cards: dict[bytes, _StoredCard] = {}

    async def key(self) -> list[bytes]:
        """See `PatientDiscovery`."""
        installed_key = await asyncio.to_thread(self._read_key)
        return [] if installed_key is None else [codec.encode(deal) for deal in installed_key.deals]

    async def install_key(self, deals: Sequence[bytes], replace: bool) -> None:
        """See `PatientDiscovery`."""
        decoded_deals = [codec.decode(raw, Deal, DEAL_BYTES_MAX) for raw in deals]
        await asyncio.to_thread(self.install, decoded_deals, replace)

    async def part(self, question: SignedLookup, key: bytes, point: bytes) -> Partial:
        """See `PatientDiscovery`."""
        return await asyncio.to_thread(self._evaluate_partial, question, key, point)

    async def look(self, question: SignedLookup, locator: bytes) -> bytes | None:
        """See `PatientDiscovery`."""
        return await asyncio.to_thread(self._look_up, question, locator)

    async def register(self, patient: bytes, locator: bytes, sealed: bytes, agreed: Agreed) -> None:
        """See `PatientDiscovery`."""
        await asyncio.to_thread(self._register, patient, locator, sealed, agreed)

    async def forget(self, patient: bytes) -> int:
        """See `PatientDiscovery`."""
        self.requests.require_wallet()
        return await asyncio.to_thread(self._with_directory, lambda index: index.forget(patient))

    async def seen(self, question: SignedLookup) -> tuple[int, list[LookupLogEntry]]:
        """See `PatientDiscovery`."""
        self.requests.from_identity(question, "patients.seen", b"")
        return await asyncio.to_thread(self._read_lookup_log, question.requester)

    async def withdraw(self, question: SignedLookup) -> int:
        """See `PatientDiscovery`."""
        self.requests.from_identity(question, "patients.withdraw", b"")
        return await asyncio.to_thread(self._with_directory, lambda index: index.forget(question.requester))

    async def leave_card(self, key_hash: bytes, card: str) -> None:
        """Store a patient's signed card for the holder of its one-time key, as `PatientDiscovery` describes. This node
        stores at most one card per patient.
        """
        self.requests.require_wallet()
        parsed_card, state, now_ms = read_card(card), self._state(), self._clock()
        account = identity.require(state, parsed_card.patient)
        # Only the card's reader can tell whom it was made for. Any other holder learns only the id.
        if (
            not now_ms < parsed_card.not_after_ms <= now_ms + CARD_TTL_MS + CLOCK_MS_MAX
            or account.kind != "patient"
        ):
            raise Refused("patients.bad_card", "the card has expired, or is valid for too long")
        if managed.is_protected(state, parsed_card.patient) or not any(
            parsed_card.is_signed_by(key, self._chain_id, self.requests.require_wallet().identity)
            for key in account.keys
        ):
            raise Refused("patients.bad_card", "no key of this patient signed it for this institution")
        unexpired_cards = {
            stored_hash: stored_card
            for stored_hash, stored_card in self._cards.items()
            if stored_card.not_after_ms > now_ms
        }
        self._cards = {
            stored_hash: stored_card
            for stored_hash, stored_card in unexpired_cards.items()
            if stored_card.patient != parsed_card.patient
        }
        if len(self._cards) >= CARDS_MAX or key_hash in self._cards:
            raise Refused("patients.too_many_cards", f"{len(self._cards)} cards are already stored")
        self._cards[key_hash] = _StoredCard(parsed_card.patient, card, parsed_card.not_after_ms, None)

    async def take_card(self, question: SignedLookup, key_hash: bytes) -> str | None:
        """Return a stored patient card once, as `PatientDiscovery` describes. Repeating the same request returns the
        same card, in case a response was lost.
        """
        digest, _ = await asyncio.to_thread(self.requests.from_member, question, "patients.take", key_hash)
        stored_card = self._cards.get(key_hash)
        if (
            stored_card is None
            or stored_card.not_after_ms <= self._clock()
            or stored_card.taken_by not in (None, digest)
        ):
            return None
        self._cards[key_hash] = stored_card._replace(taken_by=digest)
        return stored_card.card

    def erase(self, patient: bytes) -> None:
        """Remove an erased patient from the index, its log and the links to enrolment tags. This blocks."""
        if self._has_index:
            self._with_directory(lambda index: index.erase(patient))
            self.tags.erase(patient)

    def expire(self, block_ms: int = 0) -> None:
        """Delete expired lookup log entries, and the links from identifiers to enrolment tags that the ledger does not
        use at block time `block_ms`. This blocks.
        """
        if self._has_index:
            self._with_directory(lambda index: index.expire(self._clock()))
            self.tags.expire(block_ms)

    # Blocking helpers

    @property
    def _has_index(self) -> bool:
        if self._database is None:
            return False
        return self._database.was_created or exists(self._folder / LEGACY_INDEX_FILE)

    def _with_directory[T](self, work: Callable[[Directory], T]) -> T:
        from consilium.node.services.patient_index.directory import Directory

        return self.requests.with_database(lambda database: work(Directory(database)))

    def installed_deals(self) -> tuple[Deal, ...]:
        """Return the contributions that define the tag key, or none if there is no key. This blocks."""
        installed_key = self._read_key()
        return () if installed_key is None else installed_key.deals

    def evaluate(self, key_digest: bytes, blinded_points: Sequence[bytes]) -> list[Partial]:
        """Return this institution's partial evaluations. The caller must limit the requests. This blocks."""
        share, key = self._share_of(key_digest)
        return [tagging.make_part(share, key, point) for point in blinded_points]

    def install(self, deals: Sequence[Deal], replace: bool) -> None:
        """Verify and store a tag key, as `install_key` does. This blocks."""
        wallet, state, now_ms = self.requests.require_wallet(), self._state(), self._clock()
        with self._lock:
            key = combine(
                deals, lambda signer, key: identity.key_standing(state, signer, key, now_ms) is None
            )
            if key.chain_id != self._chain_id:
                raise Refused("patients.bad_deal", "the deals are for another network")
            installed_key = self._load()
            is_different_key = installed_key is not None and installed_key.key.point != key.point
            if is_different_key and not replace:
                raise Refused(
                    "patients.other_key",
                    "replacing the key would make the patients who are registered here impossible to find",
                )
            share = share_of(deals, key, wallet.identity, wallet.encryption)
            if (
                is_different_key
            ):  # A failure here must leave the old key, so that the operator's retry clears the index.
                self._with_directory(lambda index: index.clear())
            write_deals(self._folder, deals, wallet)
            self._installed = _InstalledKey(tuple(deals), key, share)

    def _read_key(self) -> _InstalledKey | None:
        with self._lock:
            return self._load()

    def _load(self) -> _InstalledKey | None:
        if self._installed is None and self._wallet is not None:
            deals = read_deals(self._folder, self._wallet)
            if not deals:
                return None
            # The signers were checked at installation. Their keys may have been rotated since.
            key = combine(deals, lambda signer, key: True)
            share = share_of(deals, key, self._wallet.identity, self._wallet.encryption)
            self._installed = _InstalledKey(deals, key, share)
        return self._installed

    def _share_of(self, key_digest: bytes) -> tuple[Share, TagKey]:
        installed_key = self._read_key()
        if installed_key is None or installed_key.share is None:
            raise Refused("patients.no_share")
        if installed_key.key.digest() != key_digest:
            raise Refused(
                "patients.other_key", f"this node's tag key is {installed_key.key.digest().hex()[:16]}…"
            )
        return installed_key.share, installed_key.key

    def _evaluate_partial(self, request: SignedLookup, key_digest: bytes, blinded_point: bytes) -> Partial:
        share, key = self._share_of(key_digest)
        self.requests.from_member(request, "patients.part", key_digest + blinded_point)
        return tagging.make_part(share, key, blinded_point)

    def _look_up(self, request: SignedLookup, locator: bytes) -> bytes | None:
        digest, _ = self.requests.from_member(request, "patients.look", locator)
        index_match = self._with_directory(lambda index: index.look(digest, locator))
        if index_match is None or identity.standing(self._state(), index_match[0]) is not None:
            return None
        return None if patient_erased(self._state(), index_match[0]) else index_match[1]

    def _register(
        self, patient: bytes, locator: bytes, encrypted_patient_id: bytes, agreement: Agreed
    ) -> None:
        wallet, state = self.requests.require_wallet(), self._state()
        account = identity.require(state, patient)
        if account.kind != identity.PATIENT or account.sponsor != wallet.identity:
            raise Refused("patients.not_enrolled_here", patient.hex())
        if patient_erased(state, patient):
            raise Refused("erasure.erased", patient.hex())
        if len(encrypted_patient_id) != SEALED_PATIENT_BYTES:
            raise Refused(
                "codec.malformed", f"an encrypted patient id must have {SEALED_PATIENT_BYTES} bytes"
            )
        self._with_directory(
            lambda index: index.register(patient, locator, encrypted_patient_id, agreement, self._clock())
        )
        self.tags.assign(locator, patient)

    def _read_lookup_log(self, patient: bytes) -> tuple[int, list[LookupLogEntry]]:
        return self._with_directory(lambda index: (index.numbers(patient), index.lines(patient)))
