"""The interface between the RPC layer and the node.

`node/rpc/server.py` translates JSON to and from these calls, and `node/rpc/service.py` implements them. Methods
raise Refused with a catalogue code on failure. Values are bytes and Wire structs; only the RPC layer handles their
JSON form (hexadecimal ids and base64 blobs).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from consilium.appkit.policy.access import Access
from consilium.client.rpc.dependencies import Dependencies
from consilium.client.rpc.disclosure_log import Disclosure, PageValue, Part
from consilium.client.rpc.durability import RecordDurability
from consilium.client.rpc.local_access_log import LocalAccessRequest, ProvedReading
from consilium.client.rpc.patient_requests import SignedRequest
from consilium.client.rpc.readings import OwnPageValue, ReadsPage
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import AccountingRow, Committed, EventAt, Released, StoredBlock, Submission
from consilium.client.rpc.staff_names import SignedNames, StaffNamesRequest
from consilium.client.rpc.values import Cursor
from consilium.ledger.genesis import Genesis
from consilium.node.custody.emergency.api import EmergencyService
from consilium.node.rpc.chain_view import ChainView
from consilium.node.services.patient_data.service import Signed
from consilium.node.services.patient_index.api import PatientDiscovery, SignedLookup
from consilium.node.services.private_data.api import PrivateDataApi
from consilium.node.services.proxy.api import CallForwarder
from consilium.node.services.relay.api import RelayApi
from consilium.node.services.signaling.api import SignalingApi
from consilium.node.stores.erasure_backlog import ErasureBacklog
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX


class SubmitOutcome(NamedTuple):
    """The outcome of a submitted and awaited transaction.

    `committed` is None if it was rejected at admission or timed out.
    """

    submission: Submission
    committed: Committed | None


@dataclass(frozen=True, slots=True)
class AccountingPage:
    """A page of the accounting of disclosures, with the next cursor and whether it is the last."""

    rows: tuple[AccountingRow, ...]
    next: Cursor
    is_last: bool


@dataclass(frozen=True, slots=True)
class ReleasedPiece:
    """One record's encrypted partial decryption and a chunk of its envelope, whose total length is `size`."""

    sealed_partials: bytes
    size: int
    data: bytes


class NodeApi(Protocol):
    """The operations that a running node offers to the RPC layer."""

    @property
    def genesis(self) -> Genesis:
        """The network's genesis document."""
        ...

    @property
    def chain(self) -> ChainView:
        """The decoded view of the chain."""
        ...

    @property
    def erasure_backlog(self) -> ErasureBacklog:
        """The erasure requests that may still be pending."""
        ...

    @property
    def desk(self) -> EmergencyService:
        """The emergency access service."""
        ...

    @property
    def patients(self) -> PatientDiscovery:
        """The patient discovery service."""
        ...

    @property
    def letters(self) -> PrivateDataApi:
        """The private data service."""
        ...

    @property
    def calls(self) -> CallForwarder:
        """The service that forwards encrypted calls to other institutions."""
        ...

    @property
    def carrying(self) -> RelayApi:
        """The service that relays home users' operations."""
        ...

    @property
    def rooms(self) -> SignalingApi:
        """The signaling service."""
        ...

    async def open_own(self, request: LocalAccessRequest) -> bytes:
        """Log a practitioner's local read of the institution's records, then return their encrypted data keys.

        Raises Refused `readings.not_yours`, and the errors of `LocalReadService.open`.
        """
        ...

    async def own_page(self, request: LocalAccessRequest) -> OwnPageValue:
        """Log a local read as `open_own` does, and also return the records' state entries and envelopes.

        Raises Refused `readings.not_yours`, and the errors of `LocalReadService.page`.
        """
        ...

    async def discovery_call(self, question: SignedLookup, body: bytes) -> bytes:
        """Answer another provider's request. Raises Refused as `ExchangeService.call`."""
        ...

    async def log_disclosure(self, disclosure: Disclosure, patients: list[bytes], signed: Signed) -> int:
        """Log an application's disclosure. Raises Refused `readings.not_yours`, and as `PatientDataService.log`."""
        ...

    async def patient_data(
        self,
        patient: bytes,
        part: Part,
        after: int,
        ephemeral: bytes,
        signed: Signed,
        selector: bytes | None = None,
    ) -> PageValue:
        """Return one encrypted page of a patient's data or disclosures. Raises Refused `readings.not_yours`, and as
        `PatientDataService.page`.
        """
        ...

    async def deposit(self, sealed: bytes, signed: Signed) -> bool:
        """Store or delete a text that a patient deposits for an application. Raises Refused `readings.not_yours`, and
        as `PatientDataService.deposit`.
        """
        ...

    async def patient_call(self, sealed: bytes) -> bytes:
        """Run a patient's encrypted call to an application. Raises Refused `readings.not_yours`, and as
        `PatientDataService.call`.
        """
        ...

    async def patient_secrets(self, sealed: bytes) -> bytes:
        """Find patients' secrets. Raises Refused `readings.not_yours`, and as `PatientDataService.secrets`."""
        ...

    async def deposited(self, sealed: bytes) -> bytes | None:
        """Return a text that a patient has deposited, encrypted for the holder of its ticket. Raises Refused
        `readings.not_yours`, and as `PatientDataService.deposited`.
        """
        ...

    async def patient_request(self, method: str, request: SignedRequest) -> object:
        """Answer a signed request about uploads, corrections or notifications. Raises Refused `readings.not_yours`, and
        as `PatientRequests.answer`.
        """
        ...

    async def gateway_clients(self) -> Sequence[object]:
        """List the gateway's client applications. Raises Refused `config.missing` or `database.*`."""
        ...

    async def gateway_staff(self) -> Sequence[object]:
        """List the gateway's staff logins. Raises Refused `config.missing` or `database.*`."""
        ...

    async def require_visitor_role(self, practitioner: bytes, key: bytes, employer: bytes) -> None:
        """Check that another member lets its practitioner read. Raises Refused `policy.denied` or `rpc.busy`."""
        ...

    def check_copies(self) -> None:
        """Start a new check that each item of private data has a second copy."""
        ...

    async def staff_access(self, practitioner: bytes, key: bytes) -> Access:
        """Return what roles allow a key. They limit only this institution's staff. Raises Refused `rpc.busy`."""
        ...

    async def unassigned_staff(self) -> Sequence[object]:
        """List the staff logins that never had a role or a licence. Raises Refused `database.*`."""
        ...

    async def own_readings(
        self, patient: bytes, key: bytes, request_ms: int, signature: bytes, after: int
    ) -> tuple[bytes, list[ProvedReading]]:
        """Return the institution's id and its local read log entries about the patient who signed the request.

        Raises Refused `readings.*`, `identity.*`.
        """
        ...

    async def staff_names(self, request: StaffNamesRequest) -> SignedNames:
        """Return the names of the institution's staff that the requester is entitled to see.

        Raises Refused `staff.*`, `identity.*`.
        """
        ...

    def status(self) -> dict[str, Any]:
        """Return the node's status as JSON values.

        The keys are `node_id`, `name`, `role`, `institution`, `network`, `chain_id`, `version`, `height`,
        `tip_hash`, `tip_time_ms`, `certified_height`, `view`, `phase`, `primary`, `validators`, `peers`, `mempool`,
        `vault`, `storage`, `custodian`, `emergencies`, `own_readings`, `evidence`, `voting`, `rules`, `rpc`, `log`,
        `failing`, `clock`, `clock_ahead_ms` (for a test network), `portal` (its URL), `uptime_s`, `healthy` and
        `reason`. A section that fails contains only `error`.
        """
        ...

    def tip_status(self) -> dict[str, Any]:
        """Return the parts of `status` that describe the newest block, and its section `recovery`."""
        ...

    def healthy(self) -> tuple[bool, str]:
        """Return whether the node is serving and following the chain, with the reason if not, or any warning."""
        ...

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """Admit raw transactions to the mempool. One rejection does not affect the others."""
        ...

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> Committed:
        """Wait until a transaction is committed (and, if asked, certified by the next header).

        Raises Refused `rpc.timeout`, or `transaction.expired` once it can no longer be included."""
        ...

    async def newest(self, nonce: bytes) -> list[bytes]:
        """Return validators' encoded `consensus.freshness.Newest` responses for a random 16-byte nonce, from a quorum
        if one is reachable.
        """
        ...

    async def settle(self, transactions: Sequence[bytes], timeout_s: float) -> list[SubmitOutcome]:
        """Admit raw transactions, and wait until each is committed or expired, or the timeout passes.

        A transaction that was already admitted is awaited like the others.
        """
        ...

    async def transaction(self, transaction: bytes) -> Committed:
        """Return a committed transaction.

        Raises Refused `transaction.unknown`, or `chain.before_snapshot` if the node started from a snapshot and
        cannot tell.
        """
        ...

    async def block(self, height: int) -> StoredBlock:
        """Return a stored block. Raises Refused `chain.unknown_height`."""
        ...

    async def height_of(self, block_hash: bytes) -> int | None:
        """Return the height of the block with this hash, or None."""
        ...

    async def history(self, since_ms: int) -> list[dict[str, Any]]:
        """Return the node's progress since a time, as `node.rpc.history.points_of` describes it."""
        ...

    async def local_reads(self, since_ms: int, after: int) -> ReadsPage:
        """Return a page of the log of local reads. Raises Refused `readings.bad_log`, `readings.not_yours`."""
        ...

    async def committed_states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """Return what `states` returns, but after the newest block, which is final although no header certifies it."""
        ...

    async def states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """Return the values under several state keys at the newest certified height, and that height."""
        ...

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """Return the value under a state key at the newest certified height, and that height."""
        ...

    async def require_understood(self, key: bytes) -> None:
        """Check that an outdated client can use a state key. Raises as `outdated_clients.require_understood`."""
        ...

    async def exposed_patients(
        self, institution: bytes, until_ms: int, after: bytes
    ) -> tuple[list[bytes], bytes | None]:
        """Search one page of the state for patients with a compartment whose whole secret an institution held.

        Also return where the next page begins, or None.
        """
        ...

    async def state_receipt(self, key: bytes, height: int | None, since: int | None = None) -> bytes:
        """Return an encoded receipt for a key's value or absence at `height` (by default the newest certified).

        In all receipt methods, `since` is the height of a trusted header from which the receipt starts instead of
        genesis.
        """
        ...

    async def verdict_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """Return a receipt for a transaction's outcome.

        Raises Refused `transaction.unknown`, `receipt.not_certified`.
        """
        ...

    async def transaction_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """Return a receipt that proves that a transaction is in a block."""
        ...

    async def extend_receipt(self, receipt: bytes, to_height: int | None, since: int | None = None) -> bytes:
        """Extend a receipt to the header at `to_height`, by default the trusted header or else the tip.

        Raises Refused `receipt.*`, `chain.*`, `codec.*`.
        """
        ...

    async def events(
        self, after: Cursor, limit: int, kinds: frozenset[str] | None, subject: bytes | None
    ) -> list[EventAt]:
        """Return at most `limit` events of committed blocks after the cursor, in order."""
        ...

    @property
    def part2_programmes(self) -> Sequence[bytes]:
        """The ids of the institution or the practitioners that `intake.part2_programmes` names."""
        ...

    async def institutions(self) -> list[bytes]:
        """Return the ids of all institutions, in the order in which they joined."""
        ...

    def subscribe(
        self, after: Cursor, kinds: frozenset[str] | None, subject: bytes | None
    ) -> AsyncIterator[EventAt]:
        """Yield every event after the cursor exactly once: first the past events, then new ones as they are committed.

        The iterator pulls from the store, so a slow reader uses no memory on the node.
        """
        ...

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        """Store envelopes durably, and return their digests. Only the node's own institution may call this."""
        ...

    async def get_envelope(self, digest: bytes) -> bytes:
        """Return an envelope by its digest, to the node's own institution only. Raises Refused `vault.unknown`."""
        ...

    async def deposit_share(self, parcel: bytes, *more_parcels: bytes) -> None:
        """Store shares of compartments' keys, encrypted for this institution."""
        ...

    async def deposit_conditions(self, consent: bytes, sealed: bytes) -> None:
        """Store a committed consent's conditions, if they are encrypted for this institution."""
        ...

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int = ENVELOPE_BYTES_MAX,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """Release the records that a committed decision allows, from position `start`.

        `signature` covers the decision and is made with the key that requested access. Envelopes larger than
        `envelope_bytes_max` are only listed, for streaming. Without `proofs`, the partial decryptions have blank
        proofs. `only` narrows the release to some types or authors. Raises Refused if nothing can be released.
        """
        ...

    async def release_piece(
        self, transaction: bytes, operation: int, signature: bytes, record: bytes, start: int, bytes_max: int
    ) -> ReleasedPiece:
        """Release one record of any size like `release`, returning its envelope's bytes from offset `start`."""
        ...

    async def dependencies(self, institution: bytes) -> Dependencies | None:
        """Count what depends on an institution, or return None while the scan runs. Raises Refused `rpc.busy`."""
        ...

    async def durability(self, records: Sequence[bytes]) -> list[RecordDurability]:
        """Ask the records' custodians whether they hold the envelopes and key shares. Raises Refused `rpc.busy`."""
        ...

    async def accounting(
        self, transaction: bytes, operation: int, signature: bytes, after: Cursor, limit: int
    ) -> AccountingPage:
        """Return a page of a patient's accounting of disclosures for a committed consultation.

        `signature` covers the consultation and is made with the key that submitted it. Raises Refused
        `accounting.*`, `access.window_closed`, `identity.*`.
        """
        ...
