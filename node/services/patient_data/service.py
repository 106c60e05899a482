"""Log the disclosures of an institution's applications, and answer patients through the applications' privacy hooks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final

import msgspec

from consilium.appkit import plugins
from consilium.client.crypto import boxes
from consilium.client.crypto.obligations import is_sealed_conditions
from consilium.client.rpc import patient_call_format, secret_calls
from consilium.client.rpc.deposit_calls import SEALED_BYTES_MAX, Deposit, Ticket, deposit_request_digest
from consilium.client.rpc.disclosure_log import (
    DataItem,
    Disclosure,
    DisclosureEntry,
    LoggedDisclosure,
    PageValue,
    Part,
    ProvedDisclosure,
    ResearchUse,
    data_request_digest,
    json_value,
    log_request_digest,
)
from consilium.contracts.access import access, accounting, readings
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.access.disclosures import CONSULTATIONS, Consultation, consultation_problem
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.purposes import require_purpose
from consilium.contracts.people.representation import require_patient, require_writable
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import patient_erased
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.crypto import Digest
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.runtime.clock import NodeClock

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

PAGE_BYTES: Final = 1024 * 1024
"""A page ends with the item that reaches this size."""
DISCLOSURES_PER_PAGE_MAX: Final = 64
"""The maximum number of disclosures in a page. The proof of each disclosure reads a whole batch of the log."""
RESEARCH: Final = "HRESCH"


@dataclass(frozen=True, slots=True)
class Signed:
    """The key, time and signature of a request."""

    key: bytes
    asked_ms: int
    signature: bytes


class PatientDataService:
    """The service behind `disclosures.log`, `patients.data`, `patients.call` and deposits. Its methods block."""

    def __init__(
        self,
        *,
        reads: LocalReadService,
        database: LazyDatabase,
        envelope: Callable[[bytes], bytes | None],
        chain_id: bytes,
        state: Callable[[], StateReader],
        clock: NodeClock,
    ) -> None:
        self._reads = reads
        self._database = database
        self._envelope = envelope
        self._chain_id = chain_id
        self._state = state
        self._clock = clock

    def log(self, disclosure: Disclosure, patients: list[bytes], signed: Signed) -> int:
        """Durably log a disclosure that the institution has signed, and return the number of new entries.

        Raises Refused `readings.*`, `identity.*`, `database.*`, `consent.unknown_purpose`, `erasure.erased`.
        """
        from consilium.node.services.patient_data import tables

        digest = log_request_digest(self._chain_id, disclosure, patients, signed.asked_ms)
        self._reads.require_signed(
            self._reads.institution, signed.key, signed.asked_ms, digest, signed.signature
        )
        require_purpose(disclosure.purpose)
        database = self._database()
        database.prepare(tables.SCHEMA)
        with database.write() as transaction:
            # This check holds the write lock, so that no entry can follow the deletion of the patient's rows.
            if erased_patients := [patient for patient in patients if patient_erased(self._state(), patient)]:
                raise Refused("erasure.erased", erased_patients[0].hex())
            return tables.append(transaction, disclosure, patients, self._write_leaves)

    def page(
        self,
        patient: bytes,
        part: Part,
        after: int,
        ephemeral: bytes,
        signed: Signed,
        selector: bytes | None = None,
    ) -> PageValue:
        """Return one encrypted page of a patient's data, disclosures, consent conditions, research uses or staff's
        reads, skipping the first `after` items. The patient must sign the request.

        For the part `conditions`, `selector` is the consent's id. For the part `research`, it is the transaction of a
        `disclosure.consult` operation, whose sender signs the request in place of the patient. The part
        `reads` may have such a selector too. The part `retained` says what the institution's retention rules
        have kept. Only the patient may sign for it, because the answer can reveal a trial or a clinic.

        Raises Refused `readings.*`, `identity.*`, `database.*`, `sealing.*`, `accounting.*`, `access.window_closed`.
        """
        digest = data_request_digest(
            chain_id=self._chain_id,
            institution=self._reads.institution,
            patient=patient,
            part=part,
            asked_ms=signed.asked_ms,
            ephemeral=ephemeral,
        )
        if part == "retained":
            items = self._retained(patient, digest, signed)[after:]
            return PageValue(boxes.seal_to(ephemeral, msgspec.msgpack.encode(items)), False)
        is_consulted = part == "research" or (part == "reads" and selector is not None)
        consultation = self._consultation(patient, selector, signed.key) if is_consulted else None
        signer = patient if consultation is None else consultation.reader
        self._reads.require_signed(signer, signed.key, signed.asked_ms, digest, signed.signature)
        if part == "reads":
            items, has_more = self._staff_reads(patient, after, consultation)
            return PageValue(boxes.seal_to(ephemeral, msgspec.msgpack.encode(items)), has_more)
        if consultation is not None:
            items, has_more = _page_of(
                map(msgspec.json.encode, self._research_uses(consultation)[after:]), None
            )
            return PageValue(boxes.seal_to(ephemeral, msgspec.msgpack.encode(items)), has_more)
        if part == "conditions":
            items = self._conditions(patient, selector)
            return PageValue(boxes.seal_to(ephemeral, msgspec.msgpack.encode(items)), False)
        from consilium.database import staff_merges
        from consilium.node.services.patient_index import directory, tag_table

        database = self._database()
        for schema in (directory.SCHEMA, tag_table.SCHEMA, *plugins.schemas()):
            database.prepare(schema)
        with database.read() as transaction:
            if part == "merges":
                merged_accounts = staff_merges.other_accounts(transaction, patient)[after:]
                items, has_more = _page_of(map(msgspec.json.encode, merged_accounts), None)
            elif part == "data":
                data_items = islice(_data(transaction, patient), after, None)
                items, has_more = _page_of(map(msgspec.json.encode, data_items), None)
            else:
                proved_disclosures = self._disclosures(transaction, patient, after)
                items, has_more = _page_of(map(codec.encode, proved_disclosures), DISCLOSURES_PER_PAGE_MAX)
        return PageValue(boxes.seal_to(ephemeral, msgspec.msgpack.encode(items)), has_more)

    def _retained(self, patient: bytes, digest: Digest, signed: Signed) -> list[bytes]:
        from consilium.node.services.patient_data import retained

        self._reads.require_signed(patient, signed.key, signed.asked_ms, digest, signed.signature)
        entries = retained.retained_data(self._database(), self._state(), self._reads.institution, patient)
        return [retained.encode_entry(entry) for entry in entries]

    def _consultation(self, patient: bytes, transaction_id: bytes | None, key: bytes) -> Consultation:
        """Return the ledger's decision that this key may currently read the patient's accounting."""
        state = self._state()
        first_operation = access.operation_bytes(0)
        consultation = (
            None if transaction_id is None else CONSULTATIONS.get(state, transaction_id, first_operation)
        )
        if consultation is None:
            raise Refused("accounting.unknown", (transaction_id or b"").hex())
        if (consultation.patient, consultation.key) != (patient, key):
            raise Refused("accounting.denied", "the request was for another patient, or from another key")
        # The block's time may be slightly ahead of this node's clock.
        if (
            problem := consultation_problem(state, consultation, max(self._clock(), consultation.time_ms))
        ) is not None:
            raise Refused(problem)
        return consultation

    def _staff_reads(
        self, patient: bytes, after: int, consultation: Consultation | None
    ) -> tuple[list[bytes], bool]:
        """Return a page of staff's reads. Anyone but the patient gets only the openings of general records.

        They get no stated reasons, because a reason can name a sensitive topic. For the same reason, their entries name
        only care that is in the general records.
        """
        from consilium.database import care_relationships, staff_reads

        is_patient = consultation is None or consultation.basis == accounting.PATIENT
        database = self._database()
        database.prepare(staff_reads.SCHEMA)
        database.prepare(care_relationships.SCHEMA)
        with database.read() as transaction:
            relationships = [
                relationship
                for relationship in care_relationships.of_patients(transaction, [patient], 0)[patient]
                if is_patient or (relationship.is_general and self._are_general(relationship.records))
            ]
            reads = (
                read if is_patient else msgspec.structs.replace(read, reason="")
                for read in staff_reads.reads_of(transaction, patient)
                if is_patient or read.is_general
            )
            named_reads = (staff_reads.with_care(read, relationships) for read in islice(reads, after, None))
            return _page_of(map(msgspec.json.encode, named_reads), None)

    def _are_general(self, record_ids: Sequence[bytes]) -> bool:
        """Return whether records are still in the general compartment, which a patient can move them out of."""
        state = self._state()
        return all(
            (record := records.RECORDS.get(state, record_id)) is not None
            and (compartment := records.COMPARTMENTS.get(state, record.compartment)) is not None
            and compartment.general
            and not records.is_erased(state, record)
            for record_id in record_ids
        )

    def _research_uses(self, consultation: Consultation) -> list[ResearchUse]:
        from consilium.node.services.patient_data import tables

        database = self._database()
        database.prepare(tables.SCHEMA)
        with database.read() as transaction:
            entries = list(tables.entries_of(transaction, consultation.patient))
        uses = []
        for entry, sequence in entries:
            if entry.disclosure.purpose != RESEARCH:
                continue
            leaf = self._leaf(entry, sequence)
            time_ms = None if leaf is None else leaf.entry.read_ms
            if consultation.basis == accounting.REPRESENTATIVE:
                uses.append(ResearchUse(None if time_ms is None else time_ms - time_ms % DAY_MS, None))
            else:
                uses.append(ResearchUse(time_ms, entry.disclosure.recipient.hex()))
        return uses

    def _conditions(self, patient: bytes, consent_id: bytes | None) -> list[bytes]:
        stored_consent = None if consent_id is None else CONSENTS.get(self._state(), consent_id)
        if stored_consent is None or stored_consent.patient != patient or stored_consent.obligations is None:
            return []
        # A patient chooses the digest freely, so it may be that of another patient's record.
        raw = self._envelope(stored_consent.obligations)
        return [raw] if raw is not None and is_sealed_conditions(raw) else []

    def deposit(self, ciphertext: bytes, signed: Signed) -> bool:
        """Durably store or delete the text of the patient who signed the request, and return whether one is stored.

        Raises Refused `readings.*`, `identity.*`, `records.not_a_patient`, `database.*`, `sealing.*`, `codec.*`,
        `letters.full`, `erasure.erased`, `death.in_effect`.
        """
        from consilium.node.services.patient_data import deposits

        deposit = codec.decode(self._decrypt(ciphertext), Deposit, SEALED_BYTES_MAX)
        digest = deposit_request_digest(self._chain_id, self._reads.institution, deposit, signed.asked_ms)
        self._reads.require_signed(deposit.patient, signed.key, signed.asked_ms, digest, signed.signature)
        require_patient(self._state(), deposit.patient)
        require_writable(self._state(), deposit.patient, deposit.patient, self._clock())
        database = self._database()
        database.prepare(deposits.SCHEMA)
        with database.write() as transaction:
            if deposit.text and patient_erased(self._state(), deposit.patient):
                raise Refused("erasure.erased", deposit.patient.hex())
            deposits.put(transaction, deposit, self._clock())
        return bool(deposit.text)

    def deposited(self, ciphertext: bytes) -> bytes | None:
        """Return a deposit's text, encrypted for the holder of its ticket, or None if there is none.

        Raises Refused `database.*`, `sealing.*`, `codec.*`.
        """
        from consilium.node.services.patient_data import deposits

        ticket_request = codec.decode(self._decrypt(ciphertext), Ticket, SEALED_BYTES_MAX)
        database = self._database()
        database.prepare(deposits.SCHEMA)
        with database.read() as transaction:
            text = deposits.text_of(transaction, ticket_request.ticket, self._clock())
        return None if text is None else boxes.seal_to(ticket_request.reply_to, text.encode())

    def call(self, ciphertext: bytes) -> bytes:
        """Run the call of a patient or representative to an application, and return its encrypted result.

        Raises Refused `sealing.*`, `codec.*`, `readings.*`, and as `calls.run`.
        """
        from consilium.node.services.patient_data import calls

        plaintext, key_pair = boxes.open_sealed_with_pair(self._reads.wallet.encryption, ciphertext)
        signed_call = codec.decode(
            plaintext, patient_call_format.SignedCall, patient_call_format.SEALED_BYTES_MAX
        )
        call, institution = signed_call.call, self._reads.institution
        digest = patient_call_format.call_digest(self._chain_id, institution, call)
        self._reads.require_signed(call.signer, call.key, call.asked_ms, digest, signed_call.signature)
        encoded_result = calls.run(call, institution, self._database(), self._state, self._clock())
        return boxes.seal_between(key_pair, call.reply_to, encoded_result)

    def secrets(self, ciphertext: bytes) -> bytes:
        """Answer the institution's request for secrets. Raises Refused `sealing.*`, `codec.*`, `database.*`."""
        plaintext = boxes.unlock(self._reads.wallet.secrets_for(secret_calls.KEY_PURPOSE)[0], ciphertext)
        request = codec.decode(plaintext, secret_calls.SecretsRequest, secret_calls.REQUEST_BYTES_MAX)
        secrets: list[bytes] = []
        if self._database.was_created or request.account is not None:
            from consilium.database import patient_secrets

            database = self._database()
            database.prepare(patient_secrets.SCHEMA)
            with database.read() if request.account is None else database.write() as transaction:
                secrets = patient_secrets.find(transaction, request.store, request.labels, request.account)
        return boxes.lock(request.reply_key, msgspec.msgpack.encode(secrets))

    def expire(self) -> None:
        """Delete the expired deposits. Raises Refused `database.*`."""
        if self._database.was_created:
            from consilium.node.services.patient_data import deposits

            database = self._database()
            database.prepare(deposits.SCHEMA)
            with database.write() as transaction:
                deposits.expire(transaction, self._clock())

    def _decrypt(self, ciphertext: bytes) -> bytes:
        return boxes.open_sealed(self._reads.wallet.encryption, ciphertext)

    def _write_leaves(self, entries: Sequence[DisclosureEntry]) -> Sequence[int]:
        committed_position = readings.log_of(self._state(), self._reads.institution)
        digests = [entry.digest for entry in entries]
        return self._reads.log.write_disclosures(
            digests, self._clock(), self._reads.wallet.signing, committed_position
        )

    def _disclosures(
        self, transaction: DatabaseTransaction, patient: bytes, after: int
    ) -> Iterator[ProvedDisclosure]:
        """Yield a patient's entries in the disclosure log, and then the unlogged disclosures that the applications
        report from their own stores.
        """
        from consilium.node.services.patient_data import tables

        entries = list(tables.entries_of(transaction, patient))
        hashes_by_batch: dict[int, list[bytes]] = {}
        yield from (self._with_proof(entry, sequence, hashes_by_batch) for entry, sequence in entries[after:])
        logged_disclosures = {entry.disclosure for entry, _ in entries}
        accounting_hooks = (hooks.account for hooks in plugins.privacy_hooks().values() if hooks.account)
        app_disclosures = dict.fromkeys(
            disclosure
            for accounting_hook in accounting_hooks
            for disclosure in accounting_hook(transaction, patient)
        )
        unlogged_disclosures = [
            disclosure for disclosure in app_disclosures if disclosure not in logged_disclosures
        ]
        yield from map(ProvedDisclosure, unlogged_disclosures[max(0, after - len(entries)) :])

    def _with_proof(
        self, entry: DisclosureEntry, sequence: int, hashes_by_batch: dict[int, list[bytes]]
    ) -> ProvedDisclosure:
        """Return a disclosure entry with its signed leaf from the hash-chained log and its inclusion proof, unless a
        restore of the node's stores has lost them.
        """
        without_proof = ProvedDisclosure(entry.disclosure, entry)
        if (leaf := self._leaf(entry, sequence)) is None:
            return without_proof
        try:
            return ProvedDisclosure(
                entry.disclosure, entry, leaf, *self._reads.proof_of(sequence, hashes_by_batch)
            )
        except Refused as refusal:
            if refusal.code != "readings.bad_log":
                raise
            return without_proof

    def _leaf(self, entry: DisclosureEntry, sequence: int) -> LoggedDisclosure | None:
        """Return a disclosure entry's signed leaf from the hash-chained log, or None if a restore of the node's stores
        has lost it.
        """
        try:
            log_record = self._reads.log.line(sequence)
        except Refused as refusal:
            if refusal.code != "readings.bad_log":
                raise
            return None
        return (
            log_record
            if isinstance(log_record, LoggedDisclosure) and log_record.entry.entry == entry.digest
            else None
        )


def _data(transaction: DatabaseTransaction, patient: bytes) -> Iterator[DataItem]:
    from consilium.database import (
        addressed_letters,
        care_plans,
        care_relationships,
        chart_entries,
        following,
        inbox,
        referrals,
        staff_merges,
    )
    from consilium.database.exchange import exports
    from consilium.ingest.review import correction_requests, held_files
    from consilium.node.services.notifications import store as notifications
    from consilium.node.services.patient_data import deposits
    from consilium.node.services.patient_index import directory, tag_table

    for section, value in (*directory.export(transaction, patient), *tag_table.export(transaction, patient)):
        yield DataItem("patient_index", section, json_value(value))
    for deposit in deposits.of_patient(transaction, patient):
        yield DataItem(
            deposit.application, "deposits", {"reference": deposit.reference.hex(), "text": deposit.text}
        )
    for section, value in notifications.export(transaction, patient):
        yield DataItem("notifications", section, json_value(value))
    for request in correction_requests.requests_of(transaction, patient):
        yield DataItem("corrections", "requests", json_value(request))
    for section, value in held_files.export(transaction, patient):
        yield DataItem("review", section, json_value(value))
    for section, value in chart_entries.export(transaction, patient):
        yield DataItem("filing", section, json_value(value))
    for section, value in care_plans.export(transaction, patient):
        yield DataItem("care_plans", section, json_value(value))
    for section, value in care_relationships.export(transaction, patient):
        yield DataItem("care", section, json_value(value))
    for section, value in following.export(transaction, patient):
        yield DataItem("following", section, json_value(value))
    for section, value in inbox.export(transaction, patient):
        yield DataItem("inbox", section, json_value(value))
    for section, value in referrals.export(transaction, patient):
        yield DataItem("referrals", section, json_value(value))
    for section, value in addressed_letters.export(transaction, patient):
        yield DataItem("referrals", section, json_value(value))
    for section, value in exports.export(transaction, patient):
        yield DataItem("sharing", section, json_value(value))
    for merged_account in staff_merges.other_accounts(transaction, patient):
        yield DataItem("merges", "accounts", json_value(merged_account))
    for application, hooks in plugins.privacy_hooks().items():
        for section, value in hooks.export(transaction, patient):
            yield DataItem(application, section, json_value(value))


def _page_of(items: Iterable[bytes], count_max: int | None) -> tuple[list[bytes], bool]:
    """Take items until a page is full, and return them and whether more follow."""
    page: list[bytes] = []
    size = 0
    for encoded_item in items:
        if size >= PAGE_BYTES or len(page) == count_max:
            return page, True
        page.append(encoded_item)
        size += len(page[-1])
    return page, False
