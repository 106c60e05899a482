"""The queries of the claims store. `store.ClaimsDatabase` documents each one, and runs it in a transaction."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import sqlalchemy as sa
from msgspec.structs import replace

from consilium.appkit import people
from consilium.applications.claims.database.drafts import DraftTables
from consilium.applications.claims.database.patient_payments import PatientPaymentTables
from consilium.applications.claims.database.queue import QueueTables
from consilium.applications.claims.database.schema import (
    CLAIMS,
    COVERAGE_NAMES,
    COVERAGES,
    HISTORIES,
    NAMES,
    OUTBOX,
    PART_NAMES,
    PARTS,
    PATIENT_PAYMENTS,
    PAYMENT_PARTIES,
    PAYMENTS,
    QUEUE,
    SETTINGS,
    STAGES,
    UNREAD,
)
from consilium.applications.claims.database.unattended import UnattendedTables
from consilium.applications.claims.database.values import (
    NAMED_MAX,
    ImportedHistory,
    KnownClaim,
    KnownCover,
    KnownPayment,
    PendingEntry,
    Side,
)
from consilium.applications.claims.errors import ANOTHERS_BOOK
from consilium.applications.claims.formats.fhir_coverages import member_ids, plain_member_id
from consilium.applications.claims.model.cards import Card, ProviderView
from consilium.applications.claims.model.documents import same
from consilium.applications.claims.model.nullifiers import mark_of
from consilium.applications.claims.model.outbox import Unfinished
from consilium.applications.claims.model.private_data import (
    BillText,
    CoverText,
    DetailedBillText,
    PaymentText,
    SignedReply,
)
from consilium.client import OPEN_BYTES_MAX
from consilium.database import DatabaseTransaction, PatientRef
from consilium.ledger.api import Refused, codec

ROW_NUMBER_MAX: Final = 2**62
"""A larger offset or limit from a request would overflow the database's integers."""
ID_PREFIX_DIGITS: Final = 4
"""The length of the indexed prefix of an id, which is the shortest that users may type."""
OPEN_STATES: Final = frozenset(("denied", "failed", "granted", "open", "pended"))
"""The states in which a claim may still need action."""


# The frequent statements are constants, because building one costs more than SQLite needs to execute it.
_KEY: Final = sa.bindparam("object_key", type_=sa.LargeBinary)
_PATIENT: Final = sa.bindparam("patient_ref", type_=sa.LargeBinary)
_HASHES: Final = sa.bindparam("hashes", expanding=True, type_=sa.LargeBinary)
_SETTING: Final = SETTINGS.select().where(SETTINGS.c.name == sa.bindparam("name"))
_COVERAGE: Final = COVERAGES.select().where(COVERAGES.c.key == _KEY)
_COVERAGES_OF_PATIENT: Final = COVERAGES.select().where(COVERAGES.c.patient == _PATIENT)
_COVERAGES_BY_NAME: Final = (
    COVERAGES.select()
    .where(COVERAGES.c.key.in_(sa.select(COVERAGE_NAMES.c.key).where(COVERAGE_NAMES.c.name.in_(_HASHES))))
    .limit(NAMED_MAX)
)
_PATIENT_OF_COVERAGE: Final = sa.select(COVERAGES.c.patient).where(COVERAGES.c.key == _KEY)
_PATIENT_OF_CLAIM: Final = sa.select(CLAIMS.c.patient).where(CLAIMS.c.key == _KEY)
_STAGE: Final = STAGES.select().where(STAGES.c.key == _KEY)
_UPDATE_CLAIM: Final = CLAIMS.update().where(CLAIMS.c.key == _KEY)
_UPDATE_PAYMENT: Final = PAYMENTS.update().where(PAYMENTS.c.key == _KEY)
_DELETE_UNREAD: Final = UNREAD.delete().where(UNREAD.c.key == _KEY)
_DELETE_OUTBOX_ENTRY: Final = OUTBOX.delete().where(OUTBOX.c.key == _KEY)
_OUTBOX_ENTRIES: Final = OUTBOX.select().order_by(OUTBOX.c.sequence)
_OUTBOX_ENTRY: Final = _OUTBOX_ENTRIES.where(OUTBOX.c.key == _KEY)
_HISTORIES: Final = HISTORIES.select().where(HISTORIES.c.coverage == _KEY)
_PAID_PARTS: Final = (
    sa.select(PARTS.c.part)
    .join(PAYMENTS, PAYMENTS.c.key == PARTS.c.payment)
    .where(PARTS.c.claim == _KEY, PAYMENTS.c.is_committed)
)
_PARTS_OF_PAYMENT: Final = sa.select(PARTS.c.part).where(PARTS.c.payment == _KEY).order_by(PARTS.c.place)
_CLAIMS: Final = (
    sa.select(CLAIMS.c.claim, CLAIMS.c.reply).where(CLAIMS.c.is_committed).order_by(CLAIMS.c.sequence)
)
_CLAIM: Final = _CLAIMS.where(CLAIMS.c.key == _KEY)
_CLAIMS_ON_COVERAGES: Final = _CLAIMS.where(CLAIMS.c.coverage.in_(_HASHES))
_CLAIMS_OF_PATIENT: Final = _CLAIMS.where(CLAIMS.c.patient == _PATIENT)
_CLAIMS_BY_NAME: Final = _CLAIMS.where(
    CLAIMS.c.key.in_(sa.select(NAMES.c.key).where(NAMES.c.name.in_(_HASHES)))
)
_FIRST_CLAIMS_BY_NAME: Final = _CLAIMS_BY_NAME.limit(NAMED_MAX)
_FIRST_PROVIDER_CLAIMS_BY_NAME: Final = _FIRST_CLAIMS_BY_NAME.where(CLAIMS.c.provider == _KEY)
_CLAIM_KEYS: Final = sa.select(CLAIMS.c.key).where(CLAIMS.c.coverage == _KEY)
_ROWS_TO_REASSIGN: Final = tuple(
    (table, table.select().where(condition, table.c.patient != _PATIENT), encrypted_columns)
    for table, condition, encrypted_columns in (
        (COVERAGE_NAMES, COVERAGE_NAMES.c.key == _KEY, ()),
        (OUTBOX, OUTBOX.c.key == _KEY, ("entry",)),
        (OUTBOX, OUTBOX.c.key.in_(_CLAIM_KEYS), ("entry",)),
        (NAMES, NAMES.c.key.in_(_CLAIM_KEYS), ()),
        (PART_NAMES, PART_NAMES.c.claim.in_(_CLAIM_KEYS), ("names",)),
        (STAGES, STAGES.c.key.in_(_CLAIM_KEYS), ("reply",)),
        (UNREAD, UNREAD.c.key.in_(_CLAIM_KEYS), ("error",)),
        (HISTORIES, HISTORIES.c.coverage == _KEY, ("history",)),
        (PATIENT_PAYMENTS, PATIENT_PAYMENTS.c.coverage == _KEY, ("payment",)),
        (QUEUE, QUEUE.c.coverage == _KEY, ("entry",)),
        (CLAIMS, CLAIMS.c.coverage == _KEY, ("id", "claim", "reply")),
    )
)
"""Each table with rows of a coverage, the query for those of another patient, and the table's encrypted columns."""
_ROWS_TO_ADOPT: Final = tuple(
    (claim_column, table.select().where(claim_column == _KEY, table.c.patient.is_(None)), encrypted_columns)
    for table, claim_column, encrypted_columns in (
        (PART_NAMES, PART_NAMES.c.claim, ("names",)),
        (STAGES, STAGES.c.key, ("reply",)),
        (UNREAD, UNREAD.c.key, ("error",)),
    )
)
"""Each column by which a row can refer to a claim that is not stored yet, the query for a claim's rows that have no
patient, and the table's encrypted columns.
"""


class ClaimsTables:
    """The claims store within one transaction."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction
        self._database = transaction.database
        self.queue = QueueTables(transaction, self._patient_of_cover)
        self.drafts = DraftTables(transaction)
        self.patient_payments = PatientPaymentTables(
            transaction, self._patient_of_cover, self.of_same_patient
        )

    def person(self, account: bytes) -> people.Person:
        """Return the person who has an account."""
        return people.person_in(self._transaction, account)

    def unattended(self, payer: bytes) -> UnattendedTables:
        """Return the queries of a payer's unattended mode."""
        return UnattendedTables(self._transaction, self._key(payer))

    # --- settings -----------------------------------------------------------------------------------------------------

    def require_owner(self, institution: bytes) -> None:
        """Record the store's owner if it has none. Raises Refused `claims.anothers_book` if it has another."""
        owner = self.setting("owner")
        if owner is None:
            self.set("owner", institution)
        elif owner != institution:
            raise ANOTHERS_BOOK(f"{self._database.backend.name} holds the claims of {owner.hex()}")

    def setting(self, name: str) -> bytes | None:
        """Return a setting's value, or None."""
        row = self._first(_SETTING, name=name)
        return None if row is None else self._transaction.decrypt(row.value)

    def set(self, name: str, value: bytes | None) -> None:
        """Store a setting, or delete it if the value is None."""
        if value is None:
            self._transaction.execute(SETTINGS.delete().where(SETTINGS.c.name == name))
        else:
            self._transaction.upsert(
                SETTINGS, {"name": name, "value": self._transaction.encrypt(None, value)}
            )

    # --- coverages ----------------------------------------------------------------------------------------------------

    def keep_cover(self, known_cover: KnownCover, local_names: Sequence[str] = ()) -> None:
        """Store a coverage, and keep its stored member card if the new version has none.

        Each name in `local_names` is linked to this coverage and unlinked from any other.
        """
        card_code, patient = known_cover.view.look, self._database.patient_ref(known_cover.text.person)
        stored_cover, former_patient = self.cover(card_code), self._patient_of_cover(card_code)
        view = known_cover.view if stored_cover is None else stored_cover.view
        card = known_cover.card or (None if stored_cover is None else stored_cover.card)
        secret = None if card is None else card.secret
        cover_fields = (
            card_code,
            view.payer,
            secret,
            view.own,
            view.point,
            known_cover.version,
            codec.encode(known_cover.text),
        )
        row = {
            "key": self._key(card_code),
            "patient": patient,
            "coverage": self._transaction.pack(patient, cover_fields),
        }
        self._transaction.upsert(COVERAGES, row)
        if local_names:
            has_local_name = COVERAGE_NAMES.c.name.in_(self._hashes("own", local_names))
            self._transaction.execute(COVERAGE_NAMES.delete().where(has_local_name))
        names = {
            "own": local_names,
            "coverage": known_cover.text.cover.names,
            "reference": [view.reference.hex()],
        }
        self._index(
            COVERAGE_NAMES, card_code, patient, {**names, "member": member_ids(known_cover.text.cover)}
        )
        if former_patient != patient:
            self._reassign(card_code, patient)

    def cover(self, card_code: bytes) -> KnownCover | None:
        """Return the coverage with this provider-facing card code, or None."""
        row = self._first(_COVERAGE, object_key=self._key(card_code))
        return None if row is None else self._decode_cover(row)

    def hinted_cover(self, coverage_reference: bytes) -> KnownCover | None:
        """Return the coverage whose reference or provider-facing card code equals `coverage_reference`, or None."""
        return next(iter(self.covers([coverage_reference.hex()], "reference")), None) or self.cover(
            coverage_reference
        )

    def drop_if_erased(self, claim_id: bytes, coverage_reference: bytes) -> None:
        """Treat a new claim as erased if an erasure has deleted its coverage, so that nothing retries it."""
        keys = [*self._hashes("reference", [coverage_reference.hex()]), self._key(coverage_reference)]
        if any(map(self._erased_owner, keys)):
            claim_key = self._key(claim_id)
            self._transaction.refuse_children([claim_key])
            for table in (STAGES, UNREAD):
                self._transaction.execute(table.delete().where(table.c.key == claim_key))

    def covers(self, names: Sequence[str], *kinds: str) -> list[KnownCover]:
        """Return the coverages that are indexed under one of these identifiers, for any of the given kinds of
        identifier.
        """
        hashes = [name_hash for kind in kinds for name_hash in self._hashes(kind, names)]
        rows = self._all(_COVERAGES_BY_NAME, hashes=hashes)
        return sorted(map(self._decode_cover, rows), key=lambda known_cover: known_cover.view.look)

    def covers_of_member(self, member: str) -> list[KnownCover]:
        """Return the registered coverages that have this member id, and any that a user has linked to it.

        A card that this institution issued as the payer counts only if it is linked.
        """
        member_id = plain_member_id(member)
        matching_covers = [
            known_cover
            for known_cover in self.covers([member_id], "member")
            if known_cover.card is None and member_id in member_ids(known_cover.text.cover)
        ]
        matching_covers += self.covers([f"Coverage|{member}"], "own")
        return list({known_cover.view.look: known_cover for known_cover in matching_covers}.values())

    def index_members(self) -> None:
        """Index every stored coverage under its member ids."""
        for page in self._transaction.pages(COVERAGES):
            for row in page:
                known_cover = self._decode_cover(row)
                names = {"member": member_ids(known_cover.text.cover)}
                self._index(COVERAGE_NAMES, known_cover.view.look, PatientRef(row.patient), names)

    def covers_of(self, patient: bytes) -> list[KnownCover]:
        """Return the coverages that name a patient."""
        return [self._decode_cover(row) for row in self._transaction.rows_of(COVERAGES, patient)]

    def all_covers(self, limit: int) -> list[KnownCover]:
        """Return up to `limit` coverages."""
        return [self._decode_cover(row) for row in self._all(COVERAGES.select().limit(limit))]

    def cards_of(self, card_code: bytes) -> list[KnownCover]:
        """Return the stored coverage for this card, and for each card that it replaces or that replaces it."""
        rows = self._all(_COVERAGES_OF_PATIENT, patient_ref=self._patient_of_cover(card_code))
        patient_covers = [self._decode_cover(row) for row in rows]
        card_cover = next(
            (known_cover for known_cover in patient_covers if known_cover.view.look == card_code), None
        )
        return [
            known_cover
            for known_cover in patient_covers
            if card_cover is not None
            and known_cover.view.payer == card_cover.view.payer
            and (known_cover is card_cover or same(known_cover.text.cover.names, card_cover.text.cover.names))
        ]

    def card_codes_of(self, card_code: bytes) -> list[bytes]:
        """Return the provider-facing code of each card of a coverage, starting with `card_code`."""
        return [
            card_code,
            *(
                known_cover.view.look
                for known_cover in self.cards_of(card_code)
                if known_cover.view.look != card_code
            ),
        ]

    def _reassign(self, card_code: bytes, patient: PatientRef) -> None:
        """Re-encrypt all of a coverage's rows for the patient whom it now names, so that erasing that patient covers
        them.
        """
        key = self._key(card_code)
        for table, query, encrypted_columns in _ROWS_TO_REASSIGN:
            self._give(
                patient, table, self._all(query, object_key=key, patient_ref=patient), encrypted_columns
            )

    def adopt_earlier_rows(self) -> None:
        """Give each row that was written before its claim to that claim's patient."""
        for claim_column, _, _ in _ROWS_TO_ADOPT:
            claim_keys = sa.select(claim_column).where(claim_column.table.c.patient.is_(None))
            for claim in self._all(
                sa.select(CLAIMS.c.key, CLAIMS.c.patient).where(CLAIMS.c.key.in_(claim_keys))
            ):
                self._adopt(claim.key, claim.patient)

    def _adopt(self, claim_key: bytes, patient: PatientRef) -> None:
        for claim_column, query, encrypted_columns in _ROWS_TO_ADOPT:
            self._give(patient, claim_column.table, self._all(query, object_key=claim_key), encrypted_columns)

    def _give(
        self,
        patient: PatientRef,
        table: sa.Table,
        rows: Sequence[sa.Row[Any]],
        encrypted_columns: Sequence[str],
    ) -> None:
        for old_row in rows:
            row = {**old_row._asdict(), "patient": patient}
            for column in filter(row.get, encrypted_columns):
                row[column] = self._transaction.encrypt(patient, self._transaction.decrypt(row[column]))
            self._transaction.upsert(table, row)

    # --- claims -------------------------------------------------------------------------------------------------------

    def keep_claim(self, known_claim: KnownClaim, *, is_committed: bool) -> None:
        """Store a new claim. If the claim is already stored, update only its response."""
        key, patient = self._key(known_claim.id), self._patient_of_cover(known_claim.look)
        encrypted_reply = (
            None
            if known_claim.reply is None
            else self._transaction.encrypt(patient, codec.encode(known_claim.reply))
        )
        if self._first(_PATIENT_OF_CLAIM, object_key=key) is None:
            stage = self._first(_STAGE, object_key=key)
            row = {
                "key": key,
                "patient": patient,
                "sequence": self._next_in_sequence(),
                "coverage": self._key(known_claim.look),
                "provider": self._key(known_claim.provider),
                "payer": self._key(known_claim.payer),
                "number": known_claim.number,
                "is_committed": is_committed,
                "is_open": stage is None or stage.is_open,
                "may_be_due": stage is None or stage.is_open,
                "id": self._transaction.encrypt(patient, known_claim.id),
                "claim": self._transaction.pack(patient, (*known_claim[:5], codec.encode(known_claim.text))),
                "reply": encrypted_reply,
            }
            self._transaction.insert(CLAIMS, row)
            self._adopt(key, patient)
        elif encrypted_reply is not None:
            self._transaction.execute(_UPDATE_CLAIM, {"object_key": key, "reply": encrypted_reply})
        bill, answer = known_claim.text.bill, None if known_claim.reply is None else known_claim.reply.reply
        names: dict[str, Sequence[str]] = {
            "id": (known_claim.id.hex()[:ID_PREFIX_DIGITS],),
            "line": [mark_of(proof).hex() for proof in known_claim.text.proofs],
            "claim": bill.names,
            "number": bill.numbers,
            "reply": () if answer is None else (*answer.names, *filter(None, [answer.number])),
        }
        self._index(NAMES, known_claim.id, patient, names)

    def claim(self, claim_id: bytes) -> KnownClaim | None:
        """Return a committed claim, or None."""
        return next(iter(self._select_claims(_CLAIM, object_key=self._key(claim_id))), None)

    def claims(self, names: Sequence[str], kind: str, provider: bytes | None = None) -> list[KnownClaim]:
        """Return the committed claims that have one of these identifiers. If `provider` is given, return only that
        provider's claims.
        """
        hashes = self._hashes(kind, names)
        if provider is None:
            return self._select_claims(_FIRST_CLAIMS_BY_NAME, hashes=hashes)
        return self._select_claims(
            _FIRST_PROVIDER_CLAIMS_BY_NAME, hashes=hashes, object_key=self._key(provider)
        )

    def on_cover(self, *card_codes: bytes) -> list[KnownClaim]:
        """Return the committed claims on the coverages with these provider card codes."""
        return self._select_claims(
            _CLAIMS_ON_COVERAGES, hashes=[self._key(card_code) for card_code in card_codes]
        )

    def of_same_patient(self, card_code: bytes) -> list[KnownClaim]:
        """Return the committed claims on all coverages of the patient whom a coverage names."""
        return self._select_claims(_CLAIMS_OF_PATIENT, patient_ref=self._patient_of_cover(card_code))

    def claims_by_prefix(self, id_prefix: str) -> list[KnownClaim]:
        """Return the committed claims whose ids start with these digits."""
        candidate_claims = self._select_claims(
            _CLAIMS_BY_NAME, hashes=self._hashes("id", [id_prefix[:ID_PREFIX_DIGITS]])
        )
        return [
            known_claim for known_claim in candidate_claims if known_claim.id.hex().startswith(id_prefix)
        ][:NAMED_MAX]

    def next_number(self, card_code: bytes, provider: bytes) -> int:
        """Return the next unused claim number for a provider on a coverage, starting at 0."""
        last_number_query = sa.select(sa.func.max(CLAIMS.c.number)).where(
            CLAIMS.c.coverage == self._key(card_code), CLAIMS.c.provider == self._key(provider)
        )
        last_number: int | None = self._transaction.execute(last_number_query).scalar()
        return 0 if last_number is None else last_number + 1

    def ids(
        self,
        side: Side,
        institution: bytes,
        *,
        only_open: bool,
        limit: int | None = None,
        newest_first: bool = False,
    ) -> list[bytes]:
        """Return the ids of the committed claims in which the institution is the payer or the provider (`side`)."""
        query = (
            sa.select(CLAIMS.c.sequence, CLAIMS.c.id)
            .where(CLAIMS.c[side] == self._key(institution), CLAIMS.c.is_committed)
            .order_by(CLAIMS.c.sequence.desc() if newest_first else CLAIMS.c.sequence)
            .limit(None if limit is None else min(limit, ROW_NUMBER_MAX))
        )
        # The index keeps the open and the closed claims apart, each in order.
        rows = list(self._all(query.where(CLAIMS.c.is_open)))
        if not only_open:
            rows += self._all(query.where(~CLAIMS.c.is_open))
        rows.sort(key=lambda row: row.sequence, reverse=newest_first)
        return [self._transaction.decrypt(row.id) for row in rows[:limit]]

    def due_ids(self, payer: bytes) -> list[bytes]:
        """Return the ids of a payer's claims that may have been due at the last synchronisation, oldest first."""
        query = sa.select(CLAIMS.c.sequence, CLAIMS.c.id).where(
            CLAIMS.c.may_be_due, CLAIMS.c.payer == self._key(payer), CLAIMS.c.is_committed
        )
        rows = sorted(self._all(query), key=lambda row: row.sequence)
        return [self._transaction.decrypt(row.id) for row in rows]

    # --- ledger synchronisation ---------------------------------------------------------------------------------------

    def keep_stage(
        self,
        claim_id: bytes,
        state: str,
        *,
        is_pending: bool,
        reply_digest: bytes | None,
        may_be_due: bool = True,
    ) -> None:
        """Store a claim's ledger state. `is_pending` says whether an appeal or a debt is outstanding."""
        key, patient, is_open = (
            self._key(claim_id),
            self._patient_of(claim_id),
            is_pending or state in OPEN_STATES,
        )
        if not self._transaction.admits(STAGES, patient):
            return
        encrypted_digest = None if reply_digest is None else self._transaction.encrypt(patient, reply_digest)
        self._transaction.upsert(
            STAGES, {"key": key, "patient": patient, "is_open": is_open, "reply": encrypted_digest}
        )
        self._transaction.execute(
            _UPDATE_CLAIM, {"object_key": key, "is_open": is_open, "may_be_due": is_open and may_be_due}
        )

    def reply_seen(self, claim_id: bytes) -> bytes | None:
        """Return the digest of the last response that was seen for a claim."""
        row = self._first(_STAGE, object_key=self._key(claim_id))
        return None if row is None or row.reply is None else self._transaction.decrypt(row.reply)

    def save_read_error(self, object_id: bytes, code: str, detail: str) -> None:
        """Store why a claim or payment could not be read, unless it has been erased."""
        if self._transaction.admits(UNREAD, self._patient_of(object_id)):
            self._save_in_sequence(UNREAD, "error", object_id, (object_id, code, detail))

    def mark_read(self, object_id: bytes) -> None:
        """Delete the error of a claim or payment that has now been read."""
        self._transaction.execute(_DELETE_UNREAD, {"object_key": self._key(object_id)})

    def unread(self) -> list[tuple[bytes, str, str]]:
        """Return the id, the error code and the detail of everything that could not be read."""
        rows = self._all(UNREAD.select().order_by(UNREAD.c.sequence))
        return [self._transaction.unpack(row.error, tuple[bytes, str, str]) for row in rows]

    # --- payments -----------------------------------------------------------------------------------------------------

    def keep_payment(self, known_payment: KnownPayment, *, is_committed: bool) -> None:
        """Store a payment with its parts and names. The line of an erased claim keeps only its amount."""
        remittance = known_payment.text.remittance
        parts = list(remittance.parts)
        for line_index, (claim_id, part) in enumerate(
            zip(known_payment.claims, remittance.parts, strict=False)
        ):
            self.keep_part(known_payment.id, line_index, claim_id, part.amount)
            parts[line_index] = replace(part, claim=(), answer=())
            patient = self._patient_of(claim_id)
            if not self._transaction.admits(PART_NAMES, patient):
                continue
            encrypted_names = self._transaction.pack(patient, (part.claim, part.answer))
            self._transaction.insert_new(
                PART_NAMES,
                {
                    "payment": self._key(known_payment.id),
                    "place": line_index,
                    "patient": patient,
                    "claim": self._key(claim_id),
                    "names": encrypted_names,
                },
            )
        redacted_payment = PaymentText(replace(remittance, parts=tuple(parts)))
        row: dict[str, Any] = {
            "key": self._key(known_payment.id),
            "sequence": self._next_in_sequence(),
            "is_committed": is_committed,
            "payment": self._transaction.pack(None, (*known_payment[:3], codec.encode(redacted_payment))),
        }
        if self._transaction.insert_new(PAYMENTS, row):
            self._index_parties(row["key"], row["sequence"], known_payment.payer, known_payment.provider)
        search_terms = [
            known_payment.id.hex()[:ID_PREFIX_DIGITS],
            *(name.rpartition("|")[2] for name in remittance.names),
        ]
        self._index(
            NAMES, known_payment.id, None, {"payment": remittance.names, "typed payment": search_terms}
        )

    def index_payment_parties(self) -> None:
        """Index the payments that an earlier release has stored by their payers and providers."""
        for page in self._transaction.pages(PAYMENTS):
            for row in page:
                _, payer, provider, _ = self._transaction.unpack(
                    row.payment, tuple[bytes, bytes, bytes, bytes]
                )
                self._index_parties(row.key, row.sequence, payer, provider)

    def _index_parties(self, payment_key: bytes, sequence: int, payer: bytes, provider: bytes) -> None:
        parties = self._party_key("payer", payer), self._party_key("provider", provider)
        self._transaction.upsert(
            PAYMENT_PARTIES,
            [{"payment": payment_key, "party": party, "sequence": sequence} for party in parties],
        )

    def _party_key(self, side: Side, institution: bytes) -> bytes:
        return self._database.lookup("claims.party", side, institution)

    def keep_part(self, payment_id: bytes, line_index: int, claim_id: bytes, amount: int) -> None:
        """Store one line of a payment. An amount of 0 may be unknown, so it never replaces a stored amount."""
        row = {
            "payment": self._key(payment_id),
            "place": line_index,
            "claim": self._key(claim_id),
            "part": self._transaction.pack(None, (claim_id, amount)),
        }
        (self._transaction.upsert if amount else self._transaction.insert_new)(PARTS, row)

    def payment(self, payment_id: bytes) -> KnownPayment | None:
        """Return a committed payment, or None."""
        return next(iter(self._select_payments(PAYMENTS.c.key == self._key(payment_id))), None)

    def payments(self, names: Sequence[str] | None = None) -> list[KnownPayment]:
        """Return all committed payments, or only those that have one of the identifiers in `names`."""
        return self._select_payments(
            sa.true() if names is None else PAYMENTS.c.key.in_(self._keys_by_name("payment", names))
        )

    def payment_page(self, offset: int, limit: int) -> list[KnownPayment]:
        """Return a page of the committed payments, oldest first."""
        query = sa.select(PAYMENTS.c.payment).where(PAYMENTS.c.is_committed).order_by(PAYMENTS.c.sequence)
        return self._payments_of(query.offset(min(offset, ROW_NUMBER_MAX)).limit(limit))

    def newest_payments(self, side: Side, institution: bytes, limit: int) -> list[KnownPayment]:
        """Return the newest committed payments in which the institution is the payer or the provider (`side`)."""
        query = (
            sa.select(PAYMENTS.c.payment)
            .join_from(PAYMENT_PARTIES, PAYMENTS, PAYMENTS.c.key == PAYMENT_PARTIES.c.payment)
            .where(PAYMENT_PARTIES.c.party == self._party_key(side, institution), PAYMENTS.c.is_committed)
        )
        return self._payments_of(query.order_by(PAYMENT_PARTIES.c.sequence.desc()).limit(limit))

    def payments_like(self, number: str, id_prefix: str) -> list[KnownPayment]:
        """Return the committed payments that may have this number, or an id that starts with these digits."""
        if len(id_prefix) < ID_PREFIX_DIGITS:
            return self.payments()
        return self._select_payments(
            PAYMENTS.c.key.in_(self._keys_by_name("typed payment", [number, id_prefix[:ID_PREFIX_DIGITS]]))
        )

    def paid(self, claim_id: bytes) -> int | None:
        """Return the total that committed payments have paid for a claim, in minor units, or None if there are none."""
        parts = self._select_parts(_PAID_PARTS, claim_id)
        return sum(amount for _, amount in parts) if parts else None

    def claims_of(self, payment_id: bytes) -> tuple[bytes, ...]:
        """Return the ids of a payment's claims in order."""
        return tuple(claim_id for claim_id, _ in self._select_parts(_PARTS_OF_PAYMENT, payment_id))

    # --- histories from previous payers -------------------------------------------------------------------------------

    def save_history(self, history: ImportedHistory) -> None:
        """Store an imported claims history, unless a history from the same payer is stored that is at least as new."""
        if any(
            stored_history.payer == history.payer and stored_history.made_ms >= history.made_ms
            for stored_history in self.imported_histories(history.look)
        ):
            return
        patient = self._patient_of_cover(history.look)
        row = {"coverage": self._key(history.look), "payer": self._key(history.payer), "patient": patient}
        self._transaction.upsert(HISTORIES, {**row, "history": self._transaction.pack(patient, history)})

    def imported_histories(self, card_code: bytes) -> list[ImportedHistory]:
        """Return the imported histories for a coverage."""
        rows = self._all(_HISTORIES, object_key=self._key(card_code))
        return sorted(self._transaction.unpack(row.history, ImportedHistory) for row in rows)

    # --- outbox -------------------------------------------------------------------------------------------------------

    def save_outbox_entry(self, object_id: bytes, outbox_entry: Unfinished | None) -> None:
        """Store the outbox entry of a coverage, claim or payment, if there is one."""
        if outbox_entry is not None:
            self._save_in_sequence(OUTBOX, "entry", object_id, (object_id, codec.encode(outbox_entry)))

    def waiting(self, object_id: bytes | None) -> list[PendingEntry]:
        """Return the outbox entry of one object, or all entries if `object_id` is None."""
        if object_id is None:
            rows = self._all(_OUTBOX_ENTRIES)
        else:
            rows = self._all(_OUTBOX_ENTRY, object_key=self._key(object_id))
        entries = (self._transaction.unpack(row.entry, tuple[bytes, bytes]) for row in rows)
        return [PendingEntry(entry_id, decoded(raw_entry, Unfinished)) for entry_id, raw_entry in entries]

    def commit(self, object_id: bytes) -> None:
        """Delete an object's outbox entry, and make the object visible."""
        key = self._key(object_id)
        for update in (_UPDATE_CLAIM, _UPDATE_PAYMENT):
            self._transaction.execute(update, {"object_key": key, "is_committed": True})
        self._transaction.execute(_DELETE_OUTBOX_ENTRY, {"object_key": key})

    def reject(self, object_id: bytes) -> None:
        """Delete an object's outbox entry, and the object if it has never been committed."""
        key = self._key(object_id)
        for table in (CLAIMS, PAYMENTS):
            if self._transaction.execute(
                table.delete().where(table.c.key == key, ~table.c.is_committed)
            ).rowcount:
                self._transaction.execute(NAMES.delete().where(NAMES.c.key == key))
                for parts_table in (PARTS, PART_NAMES, PAYMENT_PARTIES):
                    self._transaction.execute(parts_table.delete().where(parts_table.c.payment == key))
        self._transaction.execute(_DELETE_OUTBOX_ENTRY, {"object_key": key})

    # --- names and keys -----------------------------------------------------------------------------------------------

    def add_name(self, kind: str, name: str, object_id: bytes) -> None:
        """Index a stored claim, coverage or payment under an additional identifier."""
        if kind in ("coverage", "own"):
            self._index(COVERAGE_NAMES, object_id, self._patient_of_cover(object_id), {kind: [name]})
        else:
            self._index(NAMES, object_id, self._patient_of(object_id), {kind: [name]})

    def _index(
        self,
        table: sa.Table,
        object_id: bytes,
        patient: PatientRef | None,
        names: Mapping[str, Sequence[str]],
    ) -> None:
        """Add an object to a name index. `names` maps each kind of name to the object's names of that kind.

        Claim and response numbers are also indexed without their identifier system.
        """
        numbers = [number.split("|") for kind in ("number", "reply") for number in names.get(kind, ())]
        values = ["|".join(parts[start:]) for parts in numbers for start in range(1, len(parts))]
        hashes = {
            name_hash
            for kind, kind_names in {**names, "value": values}.items()
            for name_hash in self._hashes(kind, kind_names)
        }
        key = self._key(object_id)
        self._transaction.insert_new(
            table, [{"name": name_hash, "key": key, "patient": patient} for name_hash in hashes]
        )

    def _patient_of(self, object_id: bytes) -> PatientRef | None:
        """Return the patient of a stored or erased claim or coverage, or None for any other id."""
        key = self._key(object_id)
        for query in (_PATIENT_OF_CLAIM, _PATIENT_OF_COVERAGE):
            if row := self._first(query, object_key=key):
                return PatientRef(row.patient)
        return self._erased_owner(key)

    def _erased_owner(self, key: bytes) -> PatientRef | None:
        """Return an owner whose rows the database refuses, if an erasure has deleted this claim or coverage."""
        return None if self._transaction.admits(CLAIMS, PatientRef(key)) else PatientRef(key)

    def _patient_of_cover(self, card_code: bytes) -> PatientRef:
        """Return the reference of a coverage's patient. Until the coverage is stored, it is derived from the card
        code.
        """
        key = self._key(card_code)
        if row := self._first(_PATIENT_OF_COVERAGE, object_key=key):
            return PatientRef(row.patient)
        return self._erased_owner(key) or self._database.patient_ref(card_code)

    def _key(self, object_id: bytes) -> bytes:
        return self._database.lookup("claims.id", object_id)

    def _hashes(self, kind: str, names: Iterable[str]) -> list[bytes]:
        return [
            self._database.lookup("claims.name", kind, name.encode("utf-8", "surrogatepass"))
            for name in names
        ]

    def _keys_by_name(self, kind: str, names: Iterable[str]) -> sa.Select[tuple[bytes]]:
        return sa.select(NAMES.c.key).where(NAMES.c.name.in_(self._hashes(kind, names)))

    # --- rows ---------------------------------------------------------------------------------------------------------

    def _next_in_sequence(self) -> int:
        return self._transaction.next_number("claims")

    def _save_in_sequence(self, table: sa.Table, column: str, object_id: bytes, value: object) -> None:
        patient = self._patient_of(object_id)
        row = {"key": self._key(object_id), "patient": patient, "sequence": self._next_in_sequence()}
        self._transaction.upsert(table, {**row, column: self._transaction.pack(patient, value)})

    def _first(self, query: sa.Executable, **values: object) -> sa.Row[Any] | None:
        return self._transaction.execute(query, values).first()

    def _all(self, query: sa.Executable, **values: object) -> Sequence[sa.Row[Any]]:
        return self._transaction.execute(query, values).all()

    def _decode_cover(self, row: sa.Row[Any]) -> KnownCover:
        return cover_of(*self._transaction.unpack(row.coverage, tuple[Any, ...]))

    def _select_claims(self, query: sa.Executable, **values: object) -> list[KnownClaim]:
        return [
            claim_of(
                self._transaction.unpack(row.claim, tuple[Any, ...]),
                None if row.reply is None else self._transaction.decrypt(row.reply),
            )
            for row in self._all(query, **values)
        ]

    def _select_payments(self, condition: sa.ColumnElement[bool]) -> list[KnownPayment]:
        query = sa.select(PAYMENTS.c.payment).where(PAYMENTS.c.is_committed, condition)
        return self._payments_of(query.order_by(PAYMENTS.c.sequence))

    def _payments_of(self, query: sa.Select[tuple[bytes]]) -> list[KnownPayment]:
        rows = self._all(query)
        payment_fields = [
            self._transaction.unpack(row.payment, tuple[bytes, bytes, bytes, bytes]) for row in rows
        ]
        return [
            KnownPayment(
                payment_id,
                payer,
                provider,
                self._with_names(payment_id, decoded(encoded_payment, PaymentText)),
                self.claims_of(payment_id),
            )
            for payment_id, payer, provider, encoded_payment in payment_fields
        ]

    def _with_names(self, payment_id: bytes, redacted_payment: PaymentText) -> PaymentText:
        """Restore the claim references in a payment's lines. The line of an erased patient keeps only its amount."""
        parts = list(redacted_payment.remittance.parts)
        for row in self._all(PART_NAMES.select().where(PART_NAMES.c.payment == self._key(payment_id))):
            claim_names, response_names = self._transaction.unpack(
                row.names, tuple[tuple[str, ...], tuple[str, ...]]
            )
            parts[row.place] = replace(parts[row.place], claim=claim_names, answer=response_names)
        return PaymentText(replace(redacted_payment.remittance, parts=tuple(parts)))

    def _select_parts(self, query: sa.Executable, object_id: bytes) -> list[tuple[bytes, int]]:
        rows = self._all(query, object_key=self._key(object_id))
        return [self._transaction.unpack(row.part, tuple[bytes, int]) for row in rows]


def cover_of(
    card_code: bytes,
    payer: bytes,
    secret: bytes | None,
    provider_secret: bytes,
    provider_public_key: bytes,
    version: int,
    encoded_cover: bytes,
) -> KnownCover:
    """Build a coverage from its stored fields."""
    card = None if secret is None else Card(payer, secret)
    return KnownCover(
        card,
        ProviderView(payer, card_code, provider_secret, provider_public_key),
        version,
        decoded(encoded_cover, CoverText),
    )


def claim_of(fields: Sequence[Any], encoded_reply: bytes | None) -> KnownClaim:
    """Build a claim from its stored fields and its encoded response. The last field is the encoded claim document."""
    signed_reply = None if encoded_reply is None else decoded(encoded_reply, SignedReply)
    bill_text: BillText
    try:
        bill_text = decoded(fields[-1], DetailedBillText)
    except Refused:
        bill_text = decoded(fields[-1], BillText)
    return KnownClaim._make((*fields[:-1], bill_text, signed_reply))


def decoded[W: codec.Wire](raw: bytes, document_type: type[W]) -> W:
    """Decode a stored document. Raises Refused `codec.*`."""
    return codec.decode(raw, document_type, OPEN_BYTES_MAX)
