"""The custodian, which stores envelopes and key shares and releases them according to committed access decisions.

It makes no decisions itself. It releases only what a committed *allow* verdict names, and only while that remains
valid: the decision is certified by the next header, a quorum has just confirmed the tip, the window is open, and
the reader's key, credential, consent and the compartment's epoch are unchanged. Every release is therefore logged
first. The custodian also journals each release and attests it on the ledger (`release_reporter`), so the accounting
of disclosures shows both decisions and releases.

Key shares are stored as received, encrypted for the institution's key.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from typing import Final, NamedTuple, Protocol, runtime_checkable

import msgspec

from consilium.client.content_ids import is_content
from consilium.client.crypto import boxes, sharing, wallet_shares
from consilium.client.crypto.envelope import (
    Context,
    EnvelopeHead,
    envelope_digest,
    open_header_as_custodian,
    parse_anchored,
)
from consilium.client.crypto.listing_types import described_type
from consilium.client.crypto.obligations import facts_of, open_conditions
from consilium.client.crypto.part_tags import is_untagged_original
from consilium.client.crypto.record_streams import split_head
from consilium.client.crypto.release import (
    RecordPartial,
    make_partial,
    seal_release,
)
from consilium.client.crypto.segments import make_segment_partial
from consilium.client.crypto.sharing import PARCEL_BYTES_MAX, CompartmentKey, ShareParcel
from consilium.client.operations.charts.access import REPLACED, release_digest
from consilium.client.operations.consent.withholding_conditions import is_withholding
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Released
from consilium.client.wallet import Wallet
from consilium.contracts.access import access
from consilium.contracts.access.access import (
    Decision,
    Verdict,
)
from consilium.contracts.access.accounting import RELEASED_RECORDS_MAX
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.custody import managed
from consilium.contracts.kernel.conditions import Conditions, RecordFacts
from consilium.contracts.people import identity
from consilium.contracts.records import records, sharings
from consilium.contracts.writing.segments import Segment
from consilium.ledger import codec
from consilium.ledger.block import Header
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.release_page import Page, PermittedRecord, decode_position, encode_position
from consilium.node.custody.replaced_records import ReplacedRecords, later_version
from consilium.node.custody.withheld_parts import ChartHeaders, Described
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import WALLET, StagedShare
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX

SHARES_CACHED_MAX: Final = 4_096
WALLET_SHARE_MS: Final = 60 * 60 * 1000
"""How long a custodian keeps a share that a wallet has delivered for the repair of a re-shared key."""


class Ledger(Protocol):
    """The chain data that the custodian reads. Methods block, so call them in a thread."""

    def tip(self) -> Header:
        """Return the newest committed header."""
        ...

    def tip_state(self) -> StateReader:
        """Return the state after the newest block."""
        ...

    def certified_state(self) -> StateReader:
        """Return the state whose root the newest header certifies."""
        ...

    def certified(self, key: bytes) -> bytes | None:
        """Return the value under a key, or None, verified against the newest header's state root."""
        ...

    def records_in(self, patient: bytes, compartment: bytes) -> Iterable[bytes]:
        """Return the ids of the records anchored in a compartment, oldest first."""
        ...

    def erasures_of(self, patient: bytes) -> Iterable[bytes]:
        """Return the ids of the erasures that were requested in a patient's chart."""
        ...

    def versions_in(self, patient: bytes) -> Collection[bytes] | None:
        """Return the ids of a chart's records that have other versions, or None if they are unknown."""
        ...


class ShareStore(Protocol):
    """Stores encrypted key shares by compartment and epoch. `put_shares` is durable on return."""

    def put_shares(self, parcels: Mapping[tuple[bytes, int], bytes]) -> None: ...

    def share(self, compartment: bytes, epoch: int) -> bytes | None: ...

    def compartment_count(self) -> int: ...


class Received(Protocol):
    """The store of key shares and header keys that a custodian has received from other custodians
    (`node.custody.resharing`). `ShareVault` implements this protocol.
    """

    def candidates(self, compartment: bytes, epoch: int) -> list[bytes]: ...

    def handed_key(self, digest: bytes) -> bytes | None: ...

    def staged(self, epoch_id: tuple[bytes, int] | None = None) -> list[StagedShare]: ...

    def stage(self, shares: Sequence[StagedShare]) -> None: ...

    def settle(self, adopted: Sequence[StagedShare], dropped: Sequence[StagedShare]) -> None: ...


class Envelopes(Protocol):
    """Read access to the envelope vault."""

    def get(self, digest: bytes) -> bytes | None: ...


@runtime_checkable
class EnvelopesInPieces(Protocol):
    """A vault that serves envelopes of any size in chunks, like `storage.vault.port.EnvelopeStore`."""

    def piece(self, digest: bytes, number: int) -> bytes | None: ...

    def size(self, digest: bytes) -> int | None: ...


class ReleasedFile(NamedTuple):
    """One record's partial decryption, encrypted for the request's key, with its envelope's digest and size."""

    sealed_partials: bytes
    envelope: bytes
    size: int


class _OwedConditions(NamedTuple):
    """The decrypted conditions of a verdict, and the facts of the withheld record to which each part belongs."""

    by_digest: dict[bytes, Conditions]
    withheld_owners: Mapping[bytes, RecordFacts]


class ShareCache:
    """A thread-safe in-memory cache of decrypted key shares. The eraser also removes entries from it."""

    def __init__(self) -> None:
        self._shares: dict[tuple[bytes, int], ShareParcel] = {}
        self._deposits: dict[tuple[bytes, int], tuple[bytes, bytes]] = {}
        """The encrypted form of the shares that were deposited, and the public key that each was encrypted to."""
        self._lock = threading.Lock()

    def deposited(
        self, epoch_id: tuple[bytes, int], ciphertext: bytes, public_key: bytes
    ) -> ShareParcel | None:
        """Return the cached key share if it was deposited as exactly this ciphertext for this public key, or
        else None.
        """
        with self._lock:
            return (
                self._shares.get(epoch_id)
                if self._deposits.get(epoch_id) == (ciphertext, public_key)
                else None
            )

    def get(self, compartment: bytes, epoch: int) -> ShareParcel | None:
        """Return a cached share, or None."""
        return self._shares.get((compartment, epoch))

    def remember(
        self, compartment: bytes, epoch: int, share: ShareParcel, deposit: tuple[bytes, bytes] = (b"", b"")
    ) -> None:
        """Cache a key share, evicting the oldest if the cache is full.

        `deposit` is the share's ciphertext and the public key that it was encrypted to, by which a repeated deposit is
        recognised.
        """
        with self._lock:
            if len(self._shares) >= SHARES_CACHED_MAX:
                oldest_epoch_id = next(iter(self._shares))
                del self._shares[oldest_epoch_id], self._deposits[oldest_epoch_id]
            self._shares[compartment, epoch], self._deposits[compartment, epoch] = share, deposit

    def forget(self, compartment: bytes, epoch: int) -> None:
        """Remove an erased share from the cache."""
        with self._lock:
            self._shares.pop((compartment, epoch), None)
            self._deposits.pop((compartment, epoch), None)


class Custodian:
    """Releases records on committed decisions.

    Methods block on disk and cryptography (0.5 ms a record), so use a thread.
    """

    def __init__(
        self,
        *,
        wallet: Wallet,
        chain_id: bytes,
        ledger: Ledger,
        shares: ShareStore,
        envelopes: Envelopes,
        journal: ReleaseJournal,
        staleness_max_ms: int,
        clock_ms: Callable[[], int],
        share_cache: ShareCache | None = None,
        require_current: Callable[[int], None] | None = None,
        received_store: Received | None = None,
        suspect_share: Callable[[bytes, int], None] = lambda compartment, epoch: None,
        is_withheld: Callable[[StateReader, bytes, bytes], bool] = lambda state, record_id, reader: False,
    ) -> None:
        """`require_current` rejects a tip that a quorum has not recently confirmed.

        Pass it if possible; without it, the tip's time is compared with the local clock, which must then be
        correct. `suspect_share` is told the compartment and epoch of a share that may need repair. `is_withheld`
        returns whether a record is the remainder of an erased one, which this reader must not get.
        """
        self._wallet = wallet
        self._chain_id = chain_id
        self._ledger = ledger
        self._shares = shares
        self._received_store = received_store
        self._suspect_share = suspect_share
        self._is_withheld = is_withheld
        self._chart_headers = ChartHeaders()
        self._envelopes = envelopes
        # Check once, because a runtime protocol check takes longer than reading an envelope.
        self._chunked_vault = envelopes if isinstance(envelopes, EnvelopesInPieces) else None
        self._journal = journal
        self._staleness_max_ms = staleness_max_ms
        self._clock_ms = clock_ms
        self._share_cache = ShareCache() if share_cache is None else share_cache
        self._require_current = require_current or self._require_recent

    def deposit(self, *encrypted_shares: bytes) -> None:
        """Store key shares, if the chain assigns them to this institution and they match the committed polynomials.

        They are durable on return. A share of a sharing that has since been replaced is accepted and discarded. A
        `WalletShare` is staged for the next re-sharing. Raises Refused `custodian.not_ours`, and the errors of
        `sharing.verify_key_share`.
        """
        new_shares = [
            (encrypted_share, *verified_share)
            for encrypted_share in encrypted_shares
            if (verified_share := self._verify_deposit(encrypted_share)) is not None
        ]
        if new_shares:
            self._shares.put_shares(
                {
                    (share.key.compartment, share.key.epoch): encrypted_share
                    for encrypted_share, share, _ in new_shares
                }
            )
        for encrypted_share, share, public_key in new_shares:
            self._share_cache.remember(
                share.key.compartment, share.key.epoch, share, (encrypted_share, public_key)
            )

    def _verify_deposit(self, encrypted_share: bytes) -> tuple[ShareParcel, bytes] | None:
        """Verify a deposit. If its share must be stored, return it and the public key that it was encrypted to."""
        if len(encrypted_share) > PARCEL_BYTES_MAX + boxes.BOX_OVERHEAD_BYTES:
            raise Refused(
                "codec.oversized", f"an encrypted key share may have at most {PARCEL_BYTES_MAX} bytes"
            )
        plaintext, key_pair = boxes.open_sealed_with_pair(self._wallet.encryption, encrypted_share)
        deposited_share = wallet_shares.decode_deposit(plaintext)
        if isinstance(deposited_share, wallet_shares.WalletShare):
            self._stage(deposited_share)
            return None
        claimed_key = deposited_share.key
        epoch_id = (claimed_key.compartment, claimed_key.epoch)
        epoch = self._epoch(*epoch_id)
        if self._is_replaced(claimed_key, epoch):
            return None
        verified_share = sharing.verify_key_share(
            deposited_share, *self._assignment_in(epoch, *epoch_id), test_points=False
        )
        if self._share_cache.get(*epoch_id) == verified_share and self._matches_share(
            self._shares.share(*epoch_id), verified_share
        ):
            return None  # Deposits are unauthenticated, so a duplicate must not cost a write.
        return verified_share, key_pair.public

    def _stage(self, share: wallet_shares.WalletShare) -> None:
        """Stage a key share from a patient's wallet beside the stored share, replacing any earlier share from a
        wallet.
        """
        epoch_id = share.parcel.key.compartment, share.parcel.key.epoch
        wallet_shares.verify_wallet_share(share, self._assignment(*epoch_id)[0])
        self._shares.share(*epoch_id)  # This checks that the epoch is not erased.
        if self._received_store is None:
            return
        earlier_shares = [
            staged_share
            for staged_share in self._received_store.staged(epoch_id)
            if staged_share.sender == WALLET
        ]
        expires_ms = self._ledger.tip().time_ms + WALLET_SHARE_MS
        recent_shares = [
            staged_share
            for staged_share in earlier_shares
            if staged_share.expires_ms > expires_ms - WALLET_SHARE_MS // 2
        ]
        if any(
            self._matches_share(staged_share.encrypted_share, share.parcel) for staged_share in recent_shares
        ):
            return
        ciphertext = boxes.seal_to(self._wallet.encryption.public, codec.encode(share.parcel))
        self._received_store.settle([], earlier_shares)
        self._received_store.stage([StagedShare(*epoch_id, WALLET, expires_ms, ciphertext)])
        self._suspect_share(*epoch_id)

    def _matches_share(self, ciphertext: bytes | None, expected_share: ShareParcel) -> bool:
        """Return whether a stored key share is undamaged and equal to `expected_share`."""
        try:
            return boxes.open_sealed(self._wallet.encryption, ciphertext or b"") == codec.encode(
                expected_share
            )
        except Refused:
            return False

    def check_conditions(self, consent: bytes, sealed: bytes) -> None:
        """Check that a committed consent references these conditions and that this institution can decrypt them.

        Raises Refused `consent.unknown`, and the errors of `open_conditions`.
        """
        stored_consent = CONSENTS.get(self._ledger.tip_state(), consent)
        if stored_consent is None or stored_consent.obligations is None:
            raise Refused("consent.unknown", f"no consent {consent.hex()} with conditions is committed here")
        open_conditions(
            sealed, stored_consent.obligations, self._chain_id, [consent], self._wallet.encryption
        )

    def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int = ENVELOPE_BYTES_MAX,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """Release one page of an access decision's records, from position `start`.

        `signature` is the requester's signature over `release_digest`. The release is durably journalled before
        returning. Without `proofs`, the partial decryptions have blank proofs.

        Raises Refused `custodian.stale`, `custodian.no_decision`, `custodian.bad_signature`,
        `custodian.nothing_allowed` or `custodian.untold`. If a single reason blocks every record, it raises that:
        `custodian.not_ours`, `custodian.no_share`, `custodian.no_conditions`, `vault.*`, or a code of
        `access.still_stands`.
        """
        decision, state, now_ms = self._validate_request(transaction, operation, signature)
        page = Page(envelope_bytes_max=envelope_bytes_max, proofs=proofs, only=only or ReleaseFilter())
        self._fill_page(page, decision, state, now_ms, start)
        page.refuse_empty(start)
        return self._journal_and_encrypt(page, transaction, operation, decision, now_ms)

    def release_file(
        self, transaction: bytes, operation: int, signature: bytes, record_id: bytes
    ) -> ReleasedFile:
        """Release one record whose envelope is streamed in chunks. Raises the same errors as `release`.

        Only the envelope's head is checked here, because the partial decryption depends on it. The reader verifies
        the chunks against the anchor.
        """
        decision, state, now_ms = self._validate_request(transaction, operation, signature)
        record, is_erased = records.known_record(state, record_id)
        last_refusal = Refused(
            "access.not_allowed", f"the access decision does not cover record {record_id.hex()}"
        )
        for verdict_index, verdict in enumerate(decision.verdicts):
            if record is None or not access.opens(verdict, record, record_id):
                continue
            denial_code = access.still_stands(state, decision, verdict, now_ms)
            if denial_code is not None:
                last_refusal = Refused(denial_code)
                continue
            if is_erased:
                raise Refused("erasure.erased", f"record {record_id.hex()}")
            page = Page()
            if not self._is_custodian_of(record, page.custody_by_epoch):
                raise Refused("custodian.not_ours", f"record {record_id.hex()}")
            head, size = self._read_head(record)
            context = Context(self._chain_id, record_id, record.compartment, record.epoch, record.author)
            conditions = self._conditions(state, decision, verdict, now_ms)
            if not self._permits(record, head, context, decision, verdict, state, now_ms, conditions):
                continue
            if not self._version_check(state, decision, verdict, now_ms)(record_id, record):
                last_refusal = Refused("access.not_allowed", REPLACED[1])
                continue
            partial_decryption = make_partial(
                self._load_share(record.compartment, record.epoch), head, context
            )
            indexed_ids = enumerate(islice(self._record_ids(verdict), RELEASED_RECORDS_MAX))
            position = next(
                (position for position, indexed_record_id in indexed_ids if indexed_record_id == record_id),
                None,
            )
            if position is None:
                continue
            page.add(
                verdict_index,
                RecordPartial(record_id, partial_decryption),
                [PermittedRecord(record_id, position, record, b"")],
            )
            released_page = self._journal_and_encrypt(page, transaction, operation, decision, now_ms)
            return ReleasedFile(released_page.sealed_partials, record.envelope, size)
        raise last_refusal

    def _validate_request(
        self, transaction_id: bytes, operation_index: int, signature: bytes
    ) -> tuple[Decision, StateReader, int]:
        """Validate a release request, and return its decision, the state to check it against, and the time."""
        tip = self._ledger.tip()
        agreed_ms: int | None = getattr(self._ledger, "agreed_ms", None)
        now_ms = self._clock_ms() if agreed_ms is None else agreed_ms
        if agreed_ms is None:  # Otherwise a quorum has already confirmed the ledger view and the time.
            self._require_current(tip.height)
        decision = self._decision(transaction_id, operation_index)
        fetching_keys = managed.fetching_keys(
            self._ledger.tip_state(), decision.reader, decision.key, max(now_ms, tip.time_ms)
        )
        digest = release_digest(self._chain_id, transaction_id, operation_index)
        if not any(verify(key, digest, signature) for key in fetching_keys):
            raise Refused("custodian.bad_signature")
        if not any(verdict.allow for verdict in decision.verdicts):
            raise Refused(
                "custodian.nothing_allowed", ", ".join(verdict.basis for verdict in decision.verdicts)
            )
        # Honour revocations since the decision, even if the next header has not certified them yet.
        now_ms, state = max(now_ms, tip.time_ms), self._ledger.tip_state()
        error_code = identity.standing(state, self._wallet.identity)
        if error_code is not None:
            raise Refused(error_code, "this custodian would not be able to attest the release")
        return decision, state, now_ms

    def _journal_and_encrypt(
        self, page: Page, transaction_id: bytes, operation_index: int, decision: Decision, now_ms: int
    ) -> Released:
        """Journal a page, and return it encrypted for the requester."""
        self._journal.note(list(page.notes(transaction_id, operation_index, decision, now_ms)))
        encrypted_release = seal_release(page.release(transaction_id), decision.ephemeral)
        return Released(encrypted_release, tuple(page.envelopes), tuple(page.withheld), page.next)

    @property
    def compartments(self) -> int:
        """The number of compartments with at least one stored key share."""
        return self._shares.compartment_count()

    @property
    def untold(self) -> int:
        """The number of verdicts with releases that are not yet attested on the ledger."""
        return self._journal.waiting

    @property
    def untold_since_ms(self) -> int | None:
        """The local time of the oldest unattested release, or None if there is none."""
        return self._journal.waiting_since_ms

    def _require_recent(self, height: int) -> None:
        tip, now_ms = self._ledger.tip(), self._clock_ms()
        if abs(now_ms - tip.time_ms) > self._staleness_max_ms:
            # A clock that is this far behind the chain cannot distinguish an old tip from a fresh one.
            raise Refused("custodian.stale", f"the newest block is {(now_ms - tip.time_ms) // 1000} s old")

    def _decision(self, transaction_id: bytes, operation_index: int) -> Decision:
        raw = self._ledger.certified(access.decision_key(transaction_id, operation_index))
        if raw is None:
            raise Refused("custodian.no_decision", f"{transaction_id.hex()} operation {operation_index}")
        return access.DECISIONS.decode(raw)

    def _fill_page(self, page: Page, decision: Decision, state: StateReader, now_ms: int, start: int) -> None:
        first_verdict, offset = decode_position(start)
        for verdict_index, verdict in enumerate(decision.verdicts[first_verdict:], first_verdict):
            start_position, offset = offset, 0
            if not verdict.allow:
                continue
            denial_code = access.still_stands(state, decision, verdict, now_ms)
            if denial_code is not None:
                page.withhold(verdict_index, None, Refused(denial_code))
                continue
            try:
                self._add_verdict(page, verdict_index, start_position, decision, state, now_ms)
            except Refused as refusal:
                page.withhold(verdict_index, None, refusal)
            for segment, permitted_records in page.take_permitted():
                self._add_partials(page, verdict_index, segment, permitted_records)
            if page.next is not None:
                break

    def _add_partials(
        self,
        page: Page,
        verdict_index: int,
        segment: Segment | None,
        permitted_records: Sequence[PermittedRecord],
    ) -> None:
        """Add one partial decryption for a segment, or else one for each record."""
        if segment is not None:
            with suppress(Refused):  # Each record's own wrap may still be valid.
                share, context = self._share_and_context(page, permitted_records[0])
                segment_partial = make_segment_partial(
                    share, context, segment.records, segment.point, segment.proof
                )
                page.add(verdict_index, segment_partial, permitted_records)
                return
        for record in permitted_records:
            try:
                share, context = self._share_and_context(page, record)
                envelope = record.envelope or self._read_envelope(
                    record.record_id, record.entry.envelope, page.envelope_bytes_max
                )
                head = parse_anchored(envelope, context, record.entry.anchor).head
                partial_decryption = make_partial(share, head, context, with_proof=page.proofs)
            except Refused as refusal:
                page.withhold(verdict_index, record.record_id, refusal)
            else:
                page.add(verdict_index, RecordPartial(record.record_id, partial_decryption), [record])

    def _share_and_context(self, page: Page, record: PermittedRecord) -> tuple[ShareParcel, Context]:
        epoch_id = record.entry.compartment, record.entry.epoch
        if epoch_id not in page.shares:
            page.shares[epoch_id] = self._load_share(*epoch_id)
        return page.shares[epoch_id], Context(
            self._chain_id, record.record_id, *epoch_id, record.entry.author
        )

    def _add_verdict(
        self,
        page: Page,
        verdict_index: int,
        start_position: int,
        decision: Decision,
        state: StateReader,
        now_ms: int,
    ) -> None:
        """Permit a verdict's records from position `start_position`, until the page is full.

        Raises Refused if the whole verdict cannot be served here.
        """
        verdict = decision.verdicts[verdict_index]
        record_ids = islice(self._record_ids(verdict), start_position, RELEASED_RECORDS_MAX)
        try:
            conditions = self._conditions(state, decision, verdict, now_ms)
        except Refused:
            # Only the patient's custodians get the conditions, so their absence elsewhere is not an error.
            stored_records = (records.RECORDS.get(state, record_id) for record_id in record_ids)
            if any(
                record is not None and self._is_custodian_of(record, page.custody_by_epoch)
                for record in stored_records
            ):
                raise
            return
        permits_version = self._version_check(state, decision, verdict, now_ms)
        for position, record_id in enumerate(record_ids, start_position):
            if _is_held_elsewhere(verdict, page.custody_by_epoch):
                return
            has_room = not page.ends_before(record_id)
            if has_room:
                page.examined_count += 1
                try:
                    has_room = self._add_record(
                        page,
                        verdict_index,
                        position,
                        record_id,
                        decision,
                        state,
                        now_ms,
                        conditions,
                        permits_version,
                    )
                except Refused as refusal:
                    page.withhold(verdict_index, record_id, refusal)
            if not has_room:
                page.next = encode_position(verdict_index, position)
                return

    def _add_record(
        self,
        page: Page,
        verdict_index: int,
        position: int,
        record_id: bytes,
        decision: Decision,
        state: StateReader,
        now_ms: int,
        conditions: _OwedConditions | None,
        permits_version: Callable[[bytes, records.Record], bool],
    ) -> bool:
        """Permit a record if the reader may have it and this custodian holds it. Return False if the page has no space.

        Raises Refused if the record cannot be released.
        """
        verdict = decision.verdicts[verdict_index]
        if verdict.records is None and is_content(record_id):
            return True  # A reader who opens a file or a study names its content records.
        record, is_erased = page.known_record(state, record_id)
        if record is None or not access.opens(verdict, record, record_id):
            return True
        if not self._is_custodian_of(record, page.custody_by_epoch):
            return True
        if record.author == page.only.without_author:
            return True
        if is_erased and verdict.records is None:
            return True  # A compartment-wide verdict silently omits erased records.
        if is_erased:
            raise Refused("erasure.erased", f"record {record_id.hex()}")
        if not permits_version(record_id, record):
            if verdict.records is None:
                return True
            raise Refused(*REPLACED)
        needs_header = bool(page.only.types) or conditions is not None
        if self._chunked_vault is not None and not needs_header and not page.needs_envelope(record_id):
            # The size shows that the vault has not erased the record, and gives every custodian the same pages.
            size = self._chunked_vault.size(record.envelope)
            if size is not None and size <= page.envelope_bytes_max:
                return page.permit(PermittedRecord(record_id, position, record, b""), size, state)
        context = Context(self._chain_id, record_id, record.compartment, record.epoch, record.author)
        try:
            envelope = self._read_envelope(record_id, record.envelope, page.envelope_bytes_max)
        except Refused as refusal:
            if refusal.code == "vault.oversized" and conditions is not None:
                # Never mention a record that the patient's conditions withhold, whatever its size.
                head, _ = self._read_head(record)
                if not self._permits(record, head, context, decision, verdict, state, now_ms, conditions):
                    return True
            raise
        if needs_header:
            head = parse_anchored(envelope, context, record.anchor).head
            if page.only.types and not self._has_type(record, head, context, page.only.types):
                return True
            if not self._permits(record, head, context, decision, verdict, state, now_ms, conditions):
                return True
        return page.permit(PermittedRecord(record_id, position, record, envelope), len(envelope), state)

    def _version_check(
        self, state: StateReader, decision: Decision, verdict: Verdict, now_ms: int
    ) -> Callable[[bytes, records.Record], bool]:
        """Return a check that fails if a record was withdrawn, or restricted to a category that the reader lacks."""
        replaced = ReplacedRecords(self._ledger, state, decision, verdict)

        @cache
        def widen(further_ids: tuple[bytes, ...]) -> tuple[Verdict, _OwedConditions | None] | None:
            wider_verdict = msgspec.structs.replace(verdict, also=[*verdict.also, *further_ids])
            if not access.permits_record(state, decision, wider_verdict, now_ms, None, None):
                return None
            return wider_verdict, self._conditions(state, decision, wider_verdict, now_ms)

        def permits(record_id: bytes, record: records.Record) -> bool:
            if self._is_withheld(state, record_id, decision.reader):
                return False
            if not (further_ids := replaced.further_compartments(record_id, record)):
                return further_ids is not None
            if (widened := widen(further_ids)) is None:
                return False
            wider_verdict, conditions = widened
            context = Context(self._chain_id, record_id, record.compartment, record.epoch, record.author)
            return conditions is None or self._permits(
                record,
                self._read_head(record)[0],
                context,
                decision,
                wider_verdict,
                state,
                now_ms,
                conditions,
            )

        return permits

    def _read_envelope(self, record_id: bytes, digest: bytes, bytes_max: int) -> bytes:
        """Read a whole envelope. Raises Refused `vault.oversized` if it must be streamed, and the vault's errors."""
        if self._chunked_vault is not None:
            size = self._chunked_vault.size(digest)
            if size is not None and size > bytes_max:
                raise Refused("vault.oversized", f"the envelope has {size} bytes; stream it as a file")
        envelope = self._envelopes.get(digest)
        # A vault with chunks is one of the node's own, which verify what they return.
        if envelope is None or (self._chunked_vault is None and envelope_digest(envelope) != digest):
            raise Refused("vault.unknown", f"the envelope of record {record_id.hex()} is missing")
        return envelope

    def _read_head(self, record: records.Record) -> tuple[EnvelopeHead, int]:
        """Return an envelope's head and total length. Raises Refused `vault.unknown`, `vault.oversized`."""
        if self._chunked_vault is None:
            raise Refused("vault.oversized", "this custodian's vault does not support streaming")
        size = self._chunked_vault.size(record.envelope)
        first_chunk = self._chunked_vault.piece(record.envelope, 0)
        if size is None or first_chunk is None:
            raise Refused("vault.unknown", f"the envelope {record.envelope.hex()}")
        return split_head((first_chunk,)).head, size

    def _has_type(
        self, record: records.Record, head: EnvelopeHead, context: Context, types: frozenset[str]
    ) -> bool:
        """Return whether a record's header names one of these resource types, or names none."""
        header = open_header_as_custodian(
            head, context, self._wallet.encryption, self._handed_key(record.envelope)
        )
        return not header.fields.resource_type or described_type(header.fields) in types

    def _permits(
        self,
        record: records.Record,
        head: EnvelopeHead,
        context: Context,
        decision: Decision,
        verdict: Verdict,
        state: StateReader,
        now_ms: int,
        conditions: _OwedConditions | None,
    ) -> bool:
        """Return whether the patient's consent conditions, if any, permit releasing this record."""
        if conditions is None:
            return True
        header = open_header_as_custodian(
            head, context, self._wallet.encryption, self._handed_key(record.envelope)
        )
        record_facts = facts_of(context.author, header.fields)
        return all(
            access.permits_record(state, decision, verdict, now_ms, facts, conditions.by_digest)
            for facts in {record_facts, conditions.withheld_owners.get(context.record, record_facts)}
        )

    def _conditions(
        self, state: StateReader, decision: Decision, verdict: Verdict, now_ms: int
    ) -> _OwedConditions | None:
        """Return the decrypted consent conditions that the verdict depends on, or None if there are none.

        Raises Refused `custodian.no_conditions` if they are not stored here, and as `Ledger.records_in` if the parts of
        withheld records cannot be found, so that the release fails closed.
        """
        consents_by_digest = access.owed_conditions(state, decision, verdict, now_ms)
        if not consents_by_digest:
            return None
        conditions_by_digest: dict[bytes, Conditions] = {}
        for digest, consent_ids in consents_by_digest.items():
            raw = self._envelopes.get(digest)
            if raw is None:
                raise Refused("custodian.no_conditions", digest.hex())
            conditions_by_digest[digest] = open_conditions(
                raw, digest, self._chain_id, consent_ids, self._wallet.encryption, self._handed_key(digest)
            )
        withholding_conditions = [
            condition
            for digest, (consent_id, *_) in consents_by_digest.items()
            if (consent := CONSENTS.get(state, consent_id)) and is_withholding(consent)
            for condition in conditions_by_digest[digest].conditions
        ]
        if not withholding_conditions or verdict.patient is None:
            return _OwedConditions(conditions_by_digest, {})
        account = records.PATIENTS.get(state, verdict.patient)
        record_ids = [
            record_id
            for compartment in (account.compartments if account else ())
            for record_id in self._ledger.records_in(verdict.patient, compartment)
        ]
        owners = self._chart_headers.withheld_owners(
            verdict.patient,
            record_ids,
            partial(self._describe, state),
            withholding_conditions,
            partial(later_version, state),
        )
        return _OwedConditions(conditions_by_digest, owners)

    def _describe(self, state: StateReader, record_id: bytes) -> Described | None:
        """Return what a record's header says, or None if the record is erased, or not held by this custodian."""
        record, is_erased = records.known_record(state, record_id)
        if record is None or is_erased:
            return None
        context = Context(self._chain_id, record_id, record.compartment, record.epoch, record.author)
        try:
            head, _ = self._read_head(record)
            header = open_header_as_custodian(
                head, context, self._wallet.encryption, self._handed_key(record.envelope)
            )
        except Refused:
            return None
        return Described(
            facts_of(record.author, header.fields), record.bundle, is_untagged_original(header.fields)
        )

    def _handed_key(self, digest: bytes) -> bytes | None:
        return None if self._received_store is None else self._received_store.handed_key(digest)

    def _is_custodian_of(
        self, record: records.Record, custody_by_epoch: dict[tuple[bytes, int], bool]
    ) -> bool:
        """Return whether this institution is a custodian of the record's compartment and epoch."""
        epoch_id = (record.compartment, record.epoch)
        if epoch_id not in custody_by_epoch:
            encoded_epoch = records.epoch_bytes(record.epoch)
            epoch = records.EPOCHS.get(self._ledger.certified_state(), record.compartment, encoded_epoch)
            custody_by_epoch[epoch_id] = epoch is not None and self._wallet.identity in epoch.custodians
        return custody_by_epoch[epoch_id]

    def _record_ids(self, verdict: Verdict) -> Iterable[bytes]:
        if verdict.records is not None:
            return verdict.records
        if verdict.patient is None or verdict.compartment is None:
            return ()
        return self._ledger.records_in(verdict.patient, verdict.compartment)

    def _load_share(self, compartment: bytes, epoch: int) -> ShareParcel:
        """Return the share of the certified sharing, which may still be staged right after a re-sharing."""
        key, custodian_index = self._assignment(compartment, epoch)
        cached_share = self._share_cache.get(compartment, epoch)
        if cached_share is not None and cached_share.key == key:
            return cached_share
        stored_share = self._shares.share(compartment, epoch)  # This also checks that the share may be used.
        encrypted_shares = (
            [stored_share]
            if self._received_store is None
            else self._received_store.candidates(compartment, epoch)
        )
        for encrypted_share in filter(None, encrypted_shares):
            try:
                decrypted_share = sharing.decrypt_key_share(
                    encrypted_share, self._wallet.encryption, key, custodian_index
                )
            except Refused as refusal:
                if refusal.code in ("sealing.bad_share", "sealing.wrong_key"):
                    continue  # It belongs to another generation, or it is damaged.
                raise
            self._share_cache.remember(compartment, epoch, decrypted_share)
            return decrypted_share
        self._suspect_share(compartment, epoch)
        raise Refused("custodian.no_share", f"compartment {compartment.hex()} epoch {epoch}")

    def _assignment(self, compartment: bytes, epoch_number: int) -> tuple[CompartmentKey, int]:
        """Return an epoch's key and this custodian's index, from committed state and never from a depositor."""
        return self._assignment_in(self._epoch(compartment, epoch_number), compartment, epoch_number)

    def _assignment_in(
        self, epoch: records.Epoch | None, compartment: bytes, epoch_number: int
    ) -> tuple[CompartmentKey, int]:
        if epoch is None or self._wallet.identity not in epoch.custodians:
            raise Refused("custodian.not_ours", f"compartment {compartment.hex()} epoch {epoch_number}")
        key = CompartmentKey(self._chain_id, compartment, epoch_number, tuple(epoch.commitments))
        return key, epoch.custodians.index(self._wallet.identity) + 1

    def _is_replaced(self, claimed_key: CompartmentKey, epoch: records.Epoch | None) -> bool:
        if (
            epoch is None
            or epoch.point != claimed_key.point
            or tuple(epoch.commitments) == claimed_key.commitments
        ):
            return False
        return (
            sharings.generation(self._ledger.certified_state(), claimed_key.compartment, claimed_key.epoch)
            > 0
        )

    def _epoch(self, compartment: bytes, epoch_number: int) -> records.Epoch | None:
        if epoch_number > records.EPOCH_MAX:
            return None
        return records.EPOCHS.get(
            self._ledger.certified_state(), compartment, records.epoch_bytes(epoch_number)
        )


def _is_held_elsewhere(verdict: Verdict, custody_by_epoch: Mapping[tuple[bytes, int], bool]) -> bool:
    """Return whether every epoch of a verdict's compartment is already known to have other custodians."""
    return not all(custody_by_epoch.values()) and all(
        custody_by_epoch.get((verdict.compartment or b"", epoch)) is False
        for epoch in range(verdict.epoch + 1)
    )
