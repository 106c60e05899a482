"""The node's services that answer patients, adapted to a member that may not read their entries on the ledger."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, cast

from consilium.client.rpc import remote_members
from consilium.client.rpc.staff_names import StaffNamesRequest
from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.config.staff_names import StaffNames
from consilium.contracts.access import access, readings
from consilium.contracts.access.disclosures import CONSULTATIONS, Consultation
from consilium.contracts.people import identity
from consilium.database import staff_reads
from consilium.database.lazy import LazyDatabase
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.node.portal.remote_members import NOT_AUTHORISED
from consilium.node.remote.ledger import RemoteLedger
from consilium.node.services.patient_data.service import PatientDataService
from consilium.node.services.staff_directory.service import StaffDirectory
from consilium.runtime.clock import NodeClock
from consilium.storage.kv import KeyValue


class PatientServices(NamedTuple):
    """The log, the service behind `patients.data` and `disclosures.log`, and the staff's names. All of them block."""

    reads: LocalReadService
    data: PatientDataService
    staff: StaffDirectory


def open_services(
    config: Config,
    ledger: RemoteLedger,
    chain_id: bytes,
    wallet: Wallet,
    database: LazyDatabase,
    log_store: KeyValue,
    clock: NodeClock,
) -> PatientServices:
    """Build the services. This blocks, and needs a validator, because the log continues from its last commitment."""

    def state() -> StateReader:
        return ledger

    def logged_readers(patient: bytes) -> set[bytes]:
        database().prepare(staff_reads.SCHEMA)
        with database().read() as transaction:
            return {bytes.fromhex(read.reader) for read in staff_reads.reads_of(transaction, patient)}

    def require_key(signer: bytes, key: bytes, consultation: bytes | None) -> None:
        _require_key(ledger, signer, key, consultation)

    log = OwnReadingLog(log_store, wallet.identity, readings.log_of(ledger, wallet.identity))
    reads = _Reads(log=log, wallet=wallet, chain_id=chain_id, state=state, vault=cast("Any", {}), clock=clock)
    data = _PatientData(
        reads=reads,
        database=database,
        envelope=lambda digest: None,
        chain_id=chain_id,
        state=state,
        clock=clock,
    )
    staff = _Staff(
        names=StaffNames(config.folder),
        wallet=wallet,
        chain=cast("Any", _Chain(ledger)),
        chain_id=chain_id,
        readings=None,
        clock=clock,
        logged_readers=logged_readers,
    )
    reads.require_key = data.require_key = require_key
    staff.reads = reads
    return PatientServices(reads, data, staff)


def _require_key(ledger: RemoteLedger, signer: bytes, key: bytes, consultation: bytes | None) -> None:
    """Check that a key may sign. If no receipt ties the key to the signer, two validators must confirm it."""
    key_entry = identity.KEYS.get(ledger, key)
    if key_entry is not None and (key_entry.identity != signer or key_entry.revoked_ms is not None):
        raise Refused(NOT_AUTHORISED, signer.hex())
    params = {"signer": signer.hex(), "key": key.hex(), "consultation": consultation and consultation.hex()}
    code = ledger.blocking(
        ledger.ask_all(
            remote_members.CHECK_KEY, params, remote_members.CheckValue, needs_two=key_entry is None
        )
    ).code
    if code is not None:
        raise Refused(code if code in CATALOGUE else NOT_AUTHORISED, signer.hex())


class _Chain(NamedTuple):
    state: StateReader


class _Reads(LocalReadService):
    require_key: Callable[[bytes, bytes, bytes | None], None]

    def require_signed(
        self, signer: bytes, key: bytes, request_ms: int, digest: Digest, signature: bytes
    ) -> None:
        self._require_clock(request_ms)
        if not verify(key, digest, signature):
            raise Refused("readings.bad_signature", signer.hex())
        self.require_key(signer, key, None)


class _PatientData(PatientDataService):
    require_key: Callable[[bytes, bytes, bytes | None], None]

    def _consultation(self, patient: bytes, transaction_id: bytes | None, key: bytes) -> Consultation:
        consultation = transaction_id and CONSULTATIONS.get(
            self._state(), transaction_id, access.operation_bytes(0)
        )
        if not consultation:
            raise Refused("accounting.unknown", (transaction_id or b"").hex())
        if (consultation.patient, consultation.key) != (patient, key) or not consultation.allow:
            raise Refused("accounting.denied", "the request was for another patient, or from another key")
        self.require_key(consultation.reader, key, transaction_id)
        return consultation


class _Staff(StaffDirectory):
    """Names only the staff in the patient's own log of reads, because a remote member's staff open no charts."""

    reads: LocalReadService

    def _require_signed(self, request: StaffNamesRequest, digest: Digest, state: StateReader) -> None:
        self.reads.require_signed(request.asker, request.key, request.asked_ms, digest, request.signature)

    def _find_actors(self, request: StaffNamesRequest, state: StateReader) -> set[bytes]:
        return set()
