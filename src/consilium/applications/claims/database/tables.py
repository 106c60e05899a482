"""The queries of the claims store. `store.ClaimsDatabase` documents each one, and runs it in a transaction."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, TypeVar

import sqlalchemy as sa
from msgspec.structs import replace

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
    PAYMENTS,
    QUEUE,
    SETTINGS,
    STAGES,
    UNREAD,
)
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

ID_PREFIX_DIGITS: Final = 4
"""The length of the indexed prefix of an id, which is the shortest that users may type."""
OPEN_STATES: Final = frozenset(("denied", "failed", "granted", "open", "pended"))
"""The states in which a claim may still need action."""

_W = TypeVar("_W", bound=codec.Wire)


class ClaimsTables:
    """The claims store within one transaction."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction
        self._database = transaction.database
        self.queue = QueueTables(transaction, self._patient_of_cover)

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
        row = self._first(SETTINGS.select().where(SETTINGS.c.name == name))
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

    def keep_cover(self, known: KnownCover, called: Sequence[str] = ()) -> None:
        """Store a coverage. A stored card is never lost, and each name in `called` leaves any other coverage."""
        look, patient = known.view.look, self._database.patient_ref(known.text.person)
        before, former_patient = self.cover(look), self._patient_of_cover(look)
        view = known.view if before is None else before.view
        card = known.card or (None if before is None else before.card)
        secret = None if card is None else card.secret
        value = (look, view.payer, secret, view.own, view.point, known.version, codec.encode(known.text))
        row = {"key": self._key(look), "patient": patient, "coverage": self._transaction.pack(patient, value)}
        self._transaction.upsert(COVERAGES, row)
        if called:
            taken = COVERAGE_NAMES.c.name.in_(self._hashes("own", called))
            self._transaction.execute(COVERAGE_NAMES.delete().where(taken))
        names = {"own": called, "coverage": known.text.cover.names, "reference": [view.reference.hex()]}
        self._index(COVERAGE_NAMES, look, patient, {**names, "member": member_ids(known.text.cover)})
        if former_patient != patient:
            self._reassign(look, patient)

    def cover(self, look: bytes) -> KnownCover | None:
        """Return a coverage, or None."""
        row = self._first(COVERAGES.select().where(COVERAGES.c.key == self._key(look)))
        return None if row is None else self._cover(row)

    def hinted_cover(self, hint: bytes) -> KnownCover | None:
        """Return the coverage with this `reference` or `look`, or None."""
        return next(iter(self.covers([hint.hex()], "reference")), None) or self.cover(hint)

    def covers(self, names: Sequence[str], *kinds: str) -> list[KnownCover]:
        """Return the coverages that have one of these names, of any of the kinds."""
        hashes = [one for kind in kinds for one in self._hashes(kind, names)]
        named = sa.select(COVERAGE_NAMES.c.key).where(COVERAGE_NAMES.c.name.in_(hashes))
        rows = self._all(COVERAGES.select().where(COVERAGES.c.key.in_(named)).limit(NAMED_MAX))
        return sorted(map(self._cover, rows), key=lambda one: one.view.look)

    def covers_of_member(self, member: str) -> list[KnownCover]:
        """Return the registered cards that have this member id, and any that a user linked to it.

        A card that this institution issued as the payer counts only if it is linked.
        """
        plain = plain_member_id(member)
        found = [
            one
            for one in self.covers([plain], "member")
            if one.card is None and plain in member_ids(one.text.cover)
        ]
        found += self.covers([f"Coverage|{member}"], "own")
        return list({one.view.look: one for one in found}.values())

    def index_members(self) -> None:
        """Index every stored coverage under its member ids."""
        for page in self._transaction.pages(COVERAGES):
            for row in page:
                known = self._cover(row)
                names = {"member": member_ids(known.text.cover)}
                self._index(COVERAGE_NAMES, known.view.look, PatientRef(row.patient), names)

    def covers_of(self, patient: bytes) -> list[KnownCover]:
        """Return the coverages that name a patient."""
        return [self._cover(row) for row in self._transaction.rows_of(COVERAGES, patient)]

    def all_covers(self, limit: int) -> list[KnownCover]:
        """Return up to `limit` coverages."""
        return [self._cover(row) for row in self._all(COVERAGES.select().limit(limit))]

    def cards_of(self, look: bytes) -> list[KnownCover]:
        """Return a coverage under each of its cards: this one, those that it replaces and those that replace it."""
        rows = self._all(COVERAGES.select().where(COVERAGES.c.patient == self._patient_of_cover(look)))
        found = [self._cover(row) for row in rows]
        own = next((one for one in found if one.view.look == look), None)
        return [
            one
            for one in found
            if own is not None
            and one.view.payer == own.view.payer
            and (one is own or same(one.text.cover.names, own.text.cover.names))
        ]

    def looks_of(self, look: bytes) -> list[bytes]:
        """Return the provider-facing value of each card of a coverage, starting with `look`."""
        return [look, *(one.view.look for one in self.cards_of(look) if one.view.look != look)]

    def _reassign(self, look: bytes, patient: PatientRef) -> None:
        """Move everything on a coverage to the patient whom it now names, so that the right erasure reaches it."""
        claims = sa.select(CLAIMS.c.key).where(CLAIMS.c.coverage == self._key(look))
        for table, condition, encrypted in (
            (COVERAGE_NAMES, COVERAGE_NAMES.c.key == self._key(look), ()),
            (OUTBOX, OUTBOX.c.key == self._key(look), ("entry",)),
            (OUTBOX, OUTBOX.c.key.in_(claims), ("entry",)),
            (NAMES, NAMES.c.key.in_(claims), ()),
            (PART_NAMES, PART_NAMES.c.claim.in_(claims), ("names",)),
            (STAGES, STAGES.c.key.in_(claims), ("reply",)),
            (UNREAD, UNREAD.c.key.in_(claims), ("error",)),
            (HISTORIES, HISTORIES.c.coverage == self._key(look), ("history",)),
            (QUEUE, QUEUE.c.coverage == self._key(look), ("entry",)),
            (CLAIMS, CLAIMS.c.coverage == self._key(look), ("id", "claim", "reply")),
        ):
            for found in self._all(table.select().where(condition, table.c.patient != patient)):
                row = {**found._asdict(), "patient": patient}
                for name in filter(row.get, encrypted):
                    row[name] = self._transaction.encrypt(patient, self._transaction.decrypt(row[name]))
                self._transaction.upsert(table, row)

    # --- claims -------------------------------------------------------------------------------------------------------

    def keep_claim(self, known: KnownClaim, *, is_committed: bool) -> None:
        """Store a new claim, or else only the response to a stored one."""
        key, patient = self._key(known.id), self._patient_of_cover(known.look)
        reply = None if known.reply is None else self._transaction.encrypt(patient, codec.encode(known.reply))
        if self._first(sa.select(CLAIMS.c.key).where(CLAIMS.c.key == key)) is None:
            stage = self._first(sa.select(STAGES.c.is_open).where(STAGES.c.key == key))
            row = {
                "key": key,
                "patient": patient,
                "sequence": self._next_in_sequence(),
                "coverage": self._key(known.look),
                "provider": self._key(known.provider),
                "payer": self._key(known.payer),
                "number": known.number,
                "is_committed": is_committed,
                "is_open": stage is None or stage.is_open,
                "id": self._transaction.encrypt(patient, known.id),
                "claim": self._transaction.pack(patient, (*known[:5], codec.encode(known.text))),
                "reply": reply,
            }
            self._transaction.insert(CLAIMS, row)
        elif reply is not None:
            self._transaction.execute(CLAIMS.update().where(CLAIMS.c.key == key).values(reply=reply))
        bill, answer = known.text.bill, None if known.reply is None else known.reply.reply
        names: dict[str, Sequence[str]] = {
            "id": (known.id.hex()[:ID_PREFIX_DIGITS],),
            "line": [mark_of(one).hex() for one in known.text.proofs],
            "claim": bill.names,
            "number": bill.numbers,
            "reply": () if answer is None else (*answer.names, *filter(None, [answer.number])),
        }
        self._index(NAMES, known.id, patient, names)

    def claim(self, claim: bytes) -> KnownClaim | None:
        """Return a committed claim, or None."""
        return next(iter(self._claims(CLAIMS.c.key == self._key(claim))), None)

    def claims(self, names: Sequence[str], kind: str, provider: bytes | None = None) -> list[KnownClaim]:
        """Return the committed claims that have one of these names, of any provider or of the given one."""
        conditions = [] if provider is None else [CLAIMS.c.provider == self._key(provider)]
        return self._claims(CLAIMS.c.key.in_(self._named(kind, names)), *conditions, limit=NAMED_MAX)

    def on_cover(self, *looks: bytes) -> list[KnownClaim]:
        """Return the committed claims on these cards."""
        return self._claims(CLAIMS.c.coverage.in_([self._key(one) for one in looks]))

    def of_same_patient(self, look: bytes) -> list[KnownClaim]:
        """Return the committed claims on all coverages of the patient whom a coverage names."""
        return self._claims(CLAIMS.c.patient == self._patient_of_cover(look))

    def beginning(self, digits: str) -> list[KnownClaim]:
        """Return the committed claims whose ids start with these digits."""
        found = self._claims(CLAIMS.c.key.in_(self._named("id", [digits[:ID_PREFIX_DIGITS]])))
        return [one for one in found if one.id.hex().startswith(digits)][:NAMED_MAX]

    def next_number(self, look: bytes, provider: bytes) -> int:
        """Return the index after that of a provider's last claim on a coverage."""
        last = sa.select(sa.func.max(CLAIMS.c.number)).where(
            CLAIMS.c.coverage == self._key(look), CLAIMS.c.provider == self._key(provider)
        )
        number: int | None = self._transaction.execute(last).scalar()
        return 0 if number is None else number + 1

    def ids(self, side: Side, institution: bytes, *, only_open: bool) -> list[bytes]:
        """Return the ids of an institution's committed claims in one role."""
        query = sa.select(CLAIMS.c.id).where(CLAIMS.c[side] == self._key(institution), CLAIMS.c.is_committed)
        rows = self._all((query.where(CLAIMS.c.is_open) if only_open else query).order_by(CLAIMS.c.sequence))
        return [self._transaction.decrypt(row.id) for row in rows]

    # --- ledger synchronisation ---------------------------------------------------------------------------------------

    def keep_stage(self, claim: bytes, state: str, *, is_pending: bool, reply: bytes | None) -> None:
        """Store a claim's ledger state. `is_pending` says whether an appeal or a debt is outstanding."""
        key, patient, is_open = self._key(claim), self._patient_of(claim), is_pending or state in OPEN_STATES
        digest = None if reply is None else self._transaction.encrypt(patient, reply)
        self._transaction.upsert(
            STAGES, {"key": key, "patient": patient, "is_open": is_open, "reply": digest}
        )
        self._transaction.execute(CLAIMS.update().where(CLAIMS.c.key == key).values(is_open=is_open))

    def reply_seen(self, claim: bytes) -> bytes | None:
        """Return the digest of the last response that was seen for a claim."""
        row = self._first(sa.select(STAGES.c.reply).where(STAGES.c.key == self._key(claim)))
        return None if row is None or row.reply is None else self._transaction.decrypt(row.reply)

    def keep_unread(self, thing: bytes, code: str, detail: str) -> None:
        """Store why a claim or payment could not be read."""
        self._keep_in_sequence(UNREAD, "error", thing, (thing, code, detail))

    def mark_read(self, thing: bytes) -> None:
        """Delete the error of a claim or payment that has now been read."""
        self._transaction.execute(UNREAD.delete().where(UNREAD.c.key == self._key(thing)))

    def unread(self) -> list[tuple[bytes, str, str]]:
        """Return the id, the error code and the detail of everything that could not be read."""
        rows = self._all(UNREAD.select().order_by(UNREAD.c.sequence))
        return [self._transaction.unpack(row.error, tuple[bytes, str, str]) for row in rows]

    # --- payments -----------------------------------------------------------------------------------------------------

    def keep_payment(self, known: KnownPayment, *, is_committed: bool) -> None:
        """Store a payment with its parts and names."""
        remittance = known.text.remittance
        parts = list(remittance.parts)
        for place, (claim, part) in enumerate(zip(known.claims, remittance.parts, strict=False)):
            self.keep_part(known.id, place, claim, part.amount)
            patient = self._patient_of(claim)
            names = self._transaction.pack(patient, (part.claim, part.answer))
            self._transaction.insert_new(
                PART_NAMES,
                {
                    "payment": self._key(known.id),
                    "place": place,
                    "patient": patient,
                    "claim": self._key(claim),
                    "names": names,
                },
            )
            parts[place] = replace(part, claim=(), answer=())
        text = PaymentText(replace(remittance, parts=tuple(parts)))
        row = {
            "key": self._key(known.id),
            "sequence": self._next_in_sequence(),
            "is_committed": is_committed,
            "payment": self._transaction.pack(None, (*known[:3], codec.encode(text))),
        }
        self._transaction.insert_new(PAYMENTS, row)
        typed = [known.id.hex()[:ID_PREFIX_DIGITS], *(name.rpartition("|")[2] for name in remittance.names)]
        self._index(NAMES, known.id, None, {"payment": remittance.names, "typed payment": typed})

    def keep_part(self, payment: bytes, place: int, claim: bytes, amount: int) -> None:
        """Store one line of a payment. An amount of 0 may be unknown, so it never replaces a stored amount."""
        row = {
            "payment": self._key(payment),
            "place": place,
            "claim": self._key(claim),
            "part": self._transaction.pack(None, (claim, amount)),
        }
        (self._transaction.upsert if amount else self._transaction.insert_new)(PARTS, row)

    def payment(self, payment: bytes) -> KnownPayment | None:
        """Return a committed payment, or None."""
        return next(iter(self._payments(PAYMENTS.c.key == self._key(payment))), None)

    def payments(self, names: Sequence[str] | None = None) -> list[KnownPayment]:
        """Return all committed payments, or those that have one of these names."""
        return self._payments(
            sa.true() if names is None else PAYMENTS.c.key.in_(self._named("payment", names))
        )

    def payments_like(self, number: str, digits: str) -> list[KnownPayment]:
        """Return the committed payments that may have this number, or an id that starts with these digits."""
        if len(digits) < ID_PREFIX_DIGITS:
            return self.payments()
        return self._payments(
            PAYMENTS.c.key.in_(self._named("typed payment", [number, digits[:ID_PREFIX_DIGITS]]))
        )

    def paid(self, claim: bytes) -> int | None:
        """Return the sum of a claim's parts in committed payments, or None if there are none."""
        query = sa.select(PARTS.c.part).join(PAYMENTS, PAYMENTS.c.key == PARTS.c.payment)
        parts = self._parts(query.where(PARTS.c.claim == self._key(claim), PAYMENTS.c.is_committed))
        return sum(amount for _, amount in parts) if parts else None

    def claims_of(self, payment: bytes) -> tuple[bytes, ...]:
        """Return the ids of a payment's claims in order."""
        query = sa.select(PARTS.c.part).where(PARTS.c.payment == self._key(payment)).order_by(PARTS.c.place)
        return tuple(claim for claim, _ in self._parts(query))

    # --- histories from previous payers -------------------------------------------------------------------------------

    def keep_moved(self, moved: ImportedHistory) -> None:
        """Store a history, unless one from the same payer is at least as new."""
        if any(one.payer == moved.payer and one.made_ms >= moved.made_ms for one in self.moved(moved.look)):
            return
        patient = self._patient_of_cover(moved.look)
        row = {"coverage": self._key(moved.look), "payer": self._key(moved.payer), "patient": patient}
        self._transaction.upsert(HISTORIES, {**row, "history": self._transaction.pack(patient, moved)})

    def moved(self, look: bytes) -> list[ImportedHistory]:
        """Return the imported histories for a coverage."""
        rows = self._all(HISTORIES.select().where(HISTORIES.c.coverage == self._key(look)))
        return sorted(self._transaction.unpack(row.history, ImportedHistory) for row in rows)

    # --- outbox -------------------------------------------------------------------------------------------------------

    def keep_waiting(self, thing: bytes, act: Unfinished | None) -> None:
        """Store the outbox entry of a coverage, claim or payment, if there is one."""
        if act is not None:
            self._keep_in_sequence(OUTBOX, "entry", thing, (thing, codec.encode(act)))

    def waiting(self, thing: bytes | None) -> list[PendingEntry]:
        """Return all outbox entries, or that of one object."""
        query = OUTBOX.select() if thing is None else OUTBOX.select().where(OUTBOX.c.key == self._key(thing))
        rows = self._all(query.order_by(OUTBOX.c.sequence))
        entries = (self._transaction.unpack(row.entry, tuple[bytes, bytes]) for row in rows)
        return [PendingEntry(one, decoded(act, Unfinished)) for one, act in entries]

    def commit(self, thing: bytes) -> None:
        """Delete an object's outbox entry, and make the object visible."""
        key = self._key(thing)
        for table in (CLAIMS, PAYMENTS):
            self._transaction.execute(table.update().where(table.c.key == key).values(is_committed=True))
        self._transaction.execute(OUTBOX.delete().where(OUTBOX.c.key == key))

    def reject(self, thing: bytes) -> None:
        """Delete an object's outbox entry, and the object if it has never been committed."""
        key = self._key(thing)
        for table in (CLAIMS, PAYMENTS):
            if self._transaction.execute(
                table.delete().where(table.c.key == key, ~table.c.is_committed)
            ).rowcount:
                self._transaction.execute(NAMES.delete().where(NAMES.c.key == key))
                for parts in (PARTS, PART_NAMES):
                    self._transaction.execute(parts.delete().where(parts.c.payment == key))
        self._transaction.execute(OUTBOX.delete().where(OUTBOX.c.key == key))

    # --- names and keys -----------------------------------------------------------------------------------------------

    def add_name(self, kind: str, name: str, thing: bytes) -> None:
        """Index a stored object under another name."""
        if kind in ("coverage", "own"):
            self._index(COVERAGE_NAMES, thing, self._patient_of_cover(thing), {kind: [name]})
        else:
            self._index(NAMES, thing, self._patient_of(thing), {kind: [name]})

    def _index(
        self, table: sa.Table, thing: bytes, patient: PatientRef | None, names: Mapping[str, Sequence[str]]
    ) -> None:
        """Index an object under names of several kinds, and under the bare values of its claim and response numbers."""
        numbers = [one.split("|") for kind in ("number", "reply") for one in names.get(kind, ())]
        values = ["|".join(parts[start:]) for parts in numbers for start in range(1, len(parts))]
        hashes = {
            one for kind, some in {**names, "value": values}.items() for one in self._hashes(kind, some)
        }
        key = self._key(thing)
        self._transaction.insert_new(table, [{"name": one, "key": key, "patient": patient} for one in hashes])

    def _patient_of(self, thing: bytes) -> PatientRef | None:
        """Return the patient of a stored claim or coverage, or None for any other id."""
        key = self._key(thing)
        for table in (CLAIMS, COVERAGES):
            if row := self._first(sa.select(table.c.patient).where(table.c.key == key)):
                return PatientRef(row.patient)
        return None

    def _patient_of_cover(self, look: bytes) -> PatientRef:
        """Return a coverage's patient. Until the coverage is stored, its card stands for the patient."""
        row = self._first(sa.select(COVERAGES.c.patient).where(COVERAGES.c.key == self._key(look)))
        return self._database.patient_ref(look) if row is None else PatientRef(row.patient)

    def _key(self, thing: bytes) -> bytes:
        return self._database.lookup("claims.id", thing)

    def _hashes(self, kind: str, names: Iterable[str]) -> list[bytes]:
        return [
            self._database.lookup("claims.name", kind, one.encode("utf-8", "surrogatepass")) for one in names
        ]

    def _named(self, kind: str, names: Iterable[str]) -> sa.Select[tuple[bytes]]:
        return sa.select(NAMES.c.key).where(NAMES.c.name.in_(self._hashes(kind, names)))

    # --- rows ---------------------------------------------------------------------------------------------------------

    def _next_in_sequence(self) -> int:
        return self._transaction.next_number("claims")

    def _keep_in_sequence(self, table: sa.Table, column: str, thing: bytes, value: object) -> None:
        patient = self._patient_of(thing)
        row = {"key": self._key(thing), "patient": patient, "sequence": self._next_in_sequence()}
        self._transaction.upsert(table, {**row, column: self._transaction.pack(patient, value)})

    def _first(self, query: sa.Executable) -> sa.Row[Any] | None:
        return self._transaction.execute(query).first()

    def _all(self, query: sa.Executable) -> Sequence[sa.Row[Any]]:
        return self._transaction.execute(query).all()

    def _cover(self, row: sa.Row[Any]) -> KnownCover:
        return cover_of(*self._transaction.unpack(row.coverage, tuple[Any, ...]))

    def _claims(self, *conditions: sa.ColumnElement[bool], limit: int | None = None) -> list[KnownClaim]:
        query = sa.select(CLAIMS.c.claim, CLAIMS.c.reply).where(CLAIMS.c.is_committed, *conditions)
        return [
            claim_of(
                self._transaction.unpack(row.claim, tuple[Any, ...]),
                None if row.reply is None else self._transaction.decrypt(row.reply),
            )
            for row in self._all(query.order_by(CLAIMS.c.sequence).limit(limit))
        ]

    def _payments(self, condition: sa.ColumnElement[bool]) -> list[KnownPayment]:
        query = sa.select(PAYMENTS.c.payment).where(PAYMENTS.c.is_committed, condition)
        rows = self._all(query.order_by(PAYMENTS.c.sequence))
        found = [self._transaction.unpack(row.payment, tuple[bytes, bytes, bytes, bytes]) for row in rows]
        return [
            KnownPayment(
                one, payer, provider, self._with_names(one, decoded(text, PaymentText)), self.claims_of(one)
            )
            for one, payer, provider, text in found
        ]

    def _with_names(self, payment: bytes, text: PaymentText) -> PaymentText:
        """Put the names of claims back into a payment's lines. An erased patient's line has only its amount."""
        parts = list(text.remittance.parts)
        for row in self._all(PART_NAMES.select().where(PART_NAMES.c.payment == self._key(payment))):
            claim, answer = self._transaction.unpack(row.names, tuple[tuple[str, ...], tuple[str, ...]])
            parts[row.place] = replace(parts[row.place], claim=claim, answer=answer)
        return PaymentText(replace(text.remittance, parts=tuple(parts)))

    def _parts(self, query: sa.Executable) -> list[tuple[bytes, int]]:
        return [self._transaction.unpack(row.part, tuple[bytes, int]) for row in self._all(query)]


def cover_of(
    look: bytes, payer: bytes, secret: bytes | None, own: bytes, point: bytes, version: int, text: bytes
) -> KnownCover:
    """Build a coverage from its stored fields."""
    card = None if secret is None else Card(payer, secret)
    return KnownCover(card, ProviderView(payer, look, own, point), version, decoded(text, CoverText))


def claim_of(fields: Sequence[Any], reply: bytes | None) -> KnownClaim:
    """Build a claim from its stored fields, of which the last is its text, and from its response."""
    answered = None if reply is None else decoded(reply, SignedReply)
    text: BillText
    try:
        text = decoded(fields[-1], DetailedBillText)
    except Refused:
        text = decoded(fields[-1], BillText)
    return KnownClaim._make((*fields[:-1], text, answered))


def decoded(raw: bytes, kind: type[_W]) -> _W:
    """Decode a stored document. Raises Refused `codec.*`."""
    return codec.decode(raw, kind, OPEN_BYTES_MAX)
