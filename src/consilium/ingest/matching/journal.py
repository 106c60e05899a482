"""The import journal: the institution's record of its patients, imported files and records.

An import is journalled before its first transaction and again on completion. The completing transaction is saved
before it is sent, so that it can be resubmitted after a crash to learn its outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import (
    Database,
    DatabaseTransaction,
    PatientRef,
    care_plans,
    care_relationships,
    filings,
    following,
    inbox,
    recorded_deaths,
    staff_merges,
)
from consilium.database.exchange.schema import SCHEMA as EXCHANGE_SCHEMA
from consilium.database.managed_wallets import Fence
from consilium.database.suspensions import is_suspended
from consilium.formats.person_matching.traits import Traits
from consilium.ingest.matching import care_events, chart_summaries, dependencies, exchange_events
from consilium.ingest.matching.chart_summaries import ChartSummary
from consilium.ingest.matching.fingerprints import RecordFingerprint as RecordFingerprint
from consilium.ingest.matching.patient_index import accounts_query, add_terms, unindexed_query
from consilium.ingest.matching.search_terms import Term
from consilium.ingest.matching.tables import (
    ACCOUNTS,
    CATEGORIES,
    CONFIRMATIONS,
    CORRECTIONS,
    ENROLMENT,
    FINGERPRINTS,
    IMPORTS,
    NUMBERS,
    PLACEMENTS,
    RESTORED,
    SCHEMA,
)
from consilium.ingest.validation.patient_identifiers import PatientKey, RecordNumber
from consilium.ledger.errors import Refused

ACCOUNTS_AT_ONCE_MAX: Final = 500
"""The number of accounts whose keys one query loads."""
NAMES_PER_STATEMENT: Final = 500

_PATIENT: Final = sa.bindparam("of", type_=sa.LargeBinary)
_PERSON: Final = sa.select(ACCOUNTS.c.person).where(ACCOUNTS.c.patient == _PATIENT)
_PEOPLE_BY_NUMBER: Final = (
    sa.select(ACCOUNTS.c.person)
    .join(NUMBERS, NUMBERS.c.patient == ACCOUNTS.c.patient)
    .where(NUMBERS.c.number == sa.bindparam("number"))
)
_MARKS: Final = sa.select(CATEGORIES.c.mark).where(CATEGORIES.c.patient == _PATIENT)
_ANY_MARK: Final = _MARKS.limit(1)
_SOME_MARKS: Final = _MARKS.where(
    CATEGORIES.c.mark.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)
_FINISHED_FINGERPRINTS, _FINISHED_CORRECTIONS = (
    sa.select(column)
    .outerjoin(IMPORTS, IMPORTS.c.bundle == column.table.c.bundle)
    .where(column.table.c.patient == _PATIENT, IMPORTS.c.is_done | (column.table.c.bundle == b""))
    .order_by(column.table.c.position)
    for column in (FINGERPRINTS.c.fingerprints, CORRECTIONS.c.ids)
)
_FINISHED_BUNDLES: Final = _FINISHED_FINGERPRINTS.add_columns(FINGERPRINTS.c.bundle)
_FINISHED_ROWS: Final = _FINISHED_FINGERPRINTS.add_columns(FINGERPRINTS.c.position).where(
    FINGERPRINTS.c.position.in_(sa.bindparam("some", expanding=True, type_=sa.BigInteger))
)
_BUNDLE_FINGERPRINTS: Final = sa.select(FINGERPRINTS.c.fingerprints).where(
    FINGERPRINTS.c.patient == _PATIENT, FINGERPRINTS.c.bundle == sa.bindparam("bundle_key")
)
_SOME_PLACEMENTS: Final = PLACEMENTS.select().where(
    PLACEMENTS.c.url.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)
_IMPORTS_OF_FILE: Final = IMPORTS.select().where(IMPORTS.c.file == sa.bindparam("file"))
_UNSETTLED: Final = IMPORTS.select().where(
    IMPORTS.c.patient == _PATIENT, IMPORTS.c.is_done == sa.false(), IMPORTS.c.closing.is_not(None)
)
_IMPORT: Final = IMPORTS.select().where(IMPORTS.c.bundle == sa.bindparam("of"))
_UPDATE_IMPORT: Final = IMPORTS.update().where(IMPORTS.c.bundle == sa.bindparam("of"))
_FINISHED_IMPORT: Final = (
    sa.select(IMPORTS.c.bundle).where(IMPORTS.c.patient == _PATIENT, IMPORTS.c.is_done).limit(1)
)
_LAST_POSITION: Final = {
    table: sa.select(sa.func.max(table.c.position)).where(table.c.patient == _PATIENT)
    for table in (CONFIRMATIONS, CORRECTIONS)
}


class StartedImport(NamedTuple):
    """A started import: its bundle and patient ids (16 bytes each), and whether it finished.

    `closing` is the signed transaction that completes the bundle, or None if it is unsent or the import finished.
    """

    bundle: bytes
    patient: bytes
    is_done: bool
    closing: bytes | None = None


class Placement(NamedTuple):
    """The latest time at which a source said that the resource at a URL belongs to an account."""

    url: str
    identity: bytes
    updated_ms: int


class KnownPerson(NamedTuple):
    """The patient behind an account.

    `person` is the key that names their wallet, and `traits` may be unknown (None).
    """

    identity: bytes
    person: PatientKey
    numbers: tuple[RecordNumber, ...] = ()
    traits: Traits | None = None

    @property
    def keys(self) -> list[PatientKey]:
        """The patient's main key, and those of their record numbers."""
        return list(dict.fromkeys((self.person, *(number.key for number in self.numbers))))


class Confirmation(NamedTuple):
    """An operator's confirmation that a file belongs to a patient despite differing demographics."""

    file: bytes
    differing: str
    reason: str
    at_ms: int


class IntakeJournal:
    """The import journal in the institution's database. Methods block and raise Refused `database.*`.

    Args:
        database: The institution's database. The journal prepares its store, unless `is_prepared` is set.
        fence: Runs inside each write that leads to a ledger transaction, and raises an exception to prevent it.
    """

    def __init__(self, database: Database, fence: Fence | None = None, *, is_prepared: bool = False) -> None:
        if not is_prepared:
            for schema in (
                SCHEMA,
                filings.SCHEMA,
                care_plans.SCHEMA,
                care_relationships.SCHEMA,
                EXCHANGE_SCHEMA,
                following.SCHEMA,
                inbox.SCHEMA,
                recorded_deaths.SCHEMA,
                staff_merges.SCHEMA,
            ):
                database.prepare(schema)
        self.database = database
        self._fence: Fence = fence or (lambda transaction, patient: None)

    # --- patients -----------------------------------------------------------------------------------------------------

    def require_enrolment_open(self) -> None:
        """Raise Refused `records.enrolment_suspended` if a restore has suspended the enrolment of new patients."""
        with self.database.read() as transaction:
            if is_suspended(transaction, ENROLMENT):
                raise Refused("records.enrolment_suspended")

    def require_same_person(self, identity: bytes, patient_key: PatientKey) -> None:
        """Raise Refused `bundle.another_patient` if the account is registered under a different patient key."""
        if self.person(identity) not in (None, patient_key):
            raise _another_patient_error(identity)

    def person(self, identity: bytes) -> PatientKey | None:
        """Return an account's patient key, or None if the account is unknown."""
        known_person = self.find_person(identity)
        return None if known_person is None else known_person.person

    def find_person(self, identity: bytes) -> KnownPerson | None:
        """Return the patient behind an account, or None if the account is unknown."""
        with self.database.read() as transaction:
            packed_person = transaction.execute(_PERSON, {"of": self.database.patient_ref(identity)}).scalar()
            return None if packed_person is None else transaction.unpack(packed_person, KnownPerson)

    def known_by(self, patient_key: PatientKey) -> list[KnownPerson]:
        """Return the patients that have this key, as their main key or as a medical record number."""
        with self.database.read() as transaction:
            rows = (
                transaction.execute(_PEOPLE_BY_NUMBER, {"number": self._number(patient_key)}).scalars().all()
            )
            return sorted(
                (transaction.unpack(packed_person, KnownPerson) for packed_person in rows),
                key=lambda known_person: known_person.identity,
            )

    def one_per_patient(self, accounts: Collection[bytes]) -> set[bytes]:
        """Count accounts that staff have merged as one, and prefer the surviving account."""
        if len(accounts) <= 1:
            return set(accounts)
        with self.database.read() as transaction:
            return staff_merges.one_per_patient(accounts, staff_merges.patients_among(transaction, accounts))

    def search(self, groups: Sequence[Collection[Term]], limit: int) -> list[bytes]:
        """Return at most `limit` accounts that match at least one search term in each group. Pass the most selective
        group first.
        """
        return sorted(self._accounts(accounts_query(self.database, groups, limit)))

    def unindexed(self, after: bytes, limit: int) -> list[bytes]:
        """Return at most `limit` accounts that lack the current search terms, in the order of their `PatientRef` and
        starting after `after`.
        """
        return self._accounts(unindexed_query(self.database, after, limit))

    def without_vital_status(self, after: bytes, limit: int) -> list[bytes]:
        """Return accounts like `unindexed`, but those whose Patient records were never checked for a death."""
        is_checked = sa.exists().where(recorded_deaths.PATIENTS.c.patient == ACCOUNTS.c.patient)
        query = ACCOUNTS.select().where(ACCOUNTS.c.patient > after, ~is_checked)
        return self._accounts(query.order_by(ACCOUNTS.c.patient).limit(limit))

    def with_failed_imports(self, after: bytes, limit: int) -> list[bytes]:
        """Return accounts like `unindexed`, but those for which an import began and has not finished."""
        has_failed = sa.exists().where(
            IMPORTS.c.patient == ACCOUNTS.c.patient, IMPORTS.c.is_done == sa.false()
        )
        query = ACCOUNTS.select().where(ACCOUNTS.c.patient > after, has_failed)
        return self._accounts(query.order_by(ACCOUNTS.c.patient).limit(limit))

    def restored(self, after: bytes, limit: int) -> list[bytes]:
        """Return accounts like `unindexed`, but those that have not been compared with the ledger since a restore."""
        query = ACCOUNTS.select().join(RESTORED, RESTORED.c.patient == ACCOUNTS.c.patient)
        return self._accounts(
            query.where(RESTORED.c.patient > after).order_by(RESTORED.c.patient).limit(limit)
        )

    def note_compared(self, identity: bytes) -> None:
        """Durably take an account off the list that `restored` returns."""
        with self.database.write() as transaction:
            transaction.execute(
                RESTORED.delete().where(RESTORED.c.patient == self.database.patient_ref(identity))
            )

    def accounts(self) -> list[bytes]:
        """Return every account for which the institution has imported records."""
        with self.database.read() as transaction:
            patient_refs = transaction.execute(sa.select(ACCOUNTS.c.patient)).scalars().all()
        return [
            identity
            for start in range(0, len(patient_refs), ACCOUNTS_AT_ONCE_MAX)
            for identity in self._accounts(
                ACCOUNTS.select().where(
                    ACCOUNTS.c.patient.in_(patient_refs[start : start + ACCOUNTS_AT_ONCE_MAX])
                )
            )
        ]

    def _accounts(self, query: sa.Executable) -> list[bytes]:
        with self.database.read() as transaction:
            rows = transaction.execute(query).all()
            transaction.load_keys([row.patient for row in rows])
            return [transaction.unpack(row.person, KnownPerson).identity for row in rows]

    def note_known(
        self, known_person: KnownPerson, confirmation: Confirmation | None = None, resource: bytes = b""
    ) -> None:
        """Durably store a patient's numbers, demographics and any confirmation, and index their Patient `resource`.

        Raises the same errors as `require_same_person`.
        """
        patient_ref = self.database.patient_ref(known_person.identity)
        with self.database.write() as transaction:
            self._fence(transaction, patient_ref)
            if (stored_person := self.find_person(known_person.identity)) is not None:
                if stored_person.person != known_person.person:
                    raise _another_patient_error(known_person.identity)
                numbers = {
                    record_number.key: record_number
                    for record_number in (*stored_person.numbers, *known_person.numbers)
                }
                for key in self._keys_of_merged(transaction, stored_person, numbers):
                    del numbers[key]
                known_person = known_person._replace(
                    numbers=tuple(numbers.values()), traits=known_person.traits or stored_person.traits
                )
            if known_person != stored_person:
                transaction.upsert(
                    ACCOUNTS, {"patient": patient_ref, "person": transaction.pack(patient_ref, known_person)}
                )
                transaction.insert_new(
                    NUMBERS,
                    [
                        {"number": self._number(person_key), "patient": patient_ref}
                        for person_key in known_person.keys
                    ],
                )
            if resource:
                add_terms(transaction, patient_ref, resource)
            if confirmation is not None:
                row = {
                    "patient": patient_ref,
                    "position": _next_position(transaction, CONFIRMATIONS, patient_ref),
                    "confirmation": transaction.pack(patient_ref, confirmation),
                }
                transaction.insert(CONFIRMATIONS, row)

    def _keys_of_merged(
        self, transaction: DatabaseTransaction, known_person: KnownPerson, keys: Iterable[PatientKey]
    ) -> set[PatientKey]:
        """Return the new keys that belong to a merged account. After an undo, they must lead only to that account."""
        if not (new_keys := set(keys).difference(known_person.keys)):
            return new_keys
        accounts = staff_merges.patient_of(transaction, known_person.identity).accounts
        people = filter(None, map(self.find_person, accounts))
        return new_keys.intersection(key for person in people for key in person.keys)

    def confirmations(self, identity: bytes) -> list[Confirmation]:
        """Return an account's confirmations, oldest first."""
        query = (
            sa.select(CONFIRMATIONS.c.confirmation)
            .where(CONFIRMATIONS.c.patient == self.database.patient_ref(identity))
            .order_by(CONFIRMATIONS.c.position)
        )
        with self.database.read() as transaction:
            return [
                transaction.unpack(packed_confirmation, Confirmation)
                for packed_confirmation in transaction.execute(query).scalars().all()
            ]

    # --- records ------------------------------------------------------------------------------------------------------

    def has_fingerprints(self, identity: bytes) -> bool:
        """Return whether the journal has any record of an account, apart from those of an import in progress."""
        parameters = {"of": self.database.patient_ref(identity)}
        with self.database.read() as transaction:
            return transaction.execute(_FINISHED_FINGERPRINTS.limit(1), parameters).first() is not None

    def has_marks(self, identity: bytes) -> bool:
        """Return whether `mark` has stored any hash for an account."""
        with self.database.read() as transaction:
            return (
                transaction.execute(_ANY_MARK, {"of": self.database.patient_ref(identity)}).first()
                is not None
            )

    def marks(self, identity: bytes, candidates: Sequence[bytes]) -> frozenset[bytes]:
        """Return those of the keyed hashes that record the sensitivity categories of an account's imported records
        (`ingest/matching/earlier_records.py`).
        """
        patient_ref = self.database.patient_ref(identity)
        with self.database.read() as transaction:
            return frozenset(
                category_hash
                for start in range(0, len(candidates), NAMES_PER_STATEMENT)
                for category_hash in transaction.execute(
                    _SOME_MARKS, {"of": patient_ref, "some": candidates[start : start + NAMES_PER_STATEMENT]}
                ).scalars()
            )

    def mark(
        self,
        identity: bytes,
        category_hashes: Iterable[bytes],
        names: Collection[str] = (),
        *,
        has_dependents: bool = False,
    ) -> None:
        """Durably add keyed hashes that record the sensitivity categories of an account's imported records.

        If a hash is new, and stored records may inherit from one of `names`, the chart is classified again.
        """
        patient_ref = self.database.patient_ref(identity)
        if rows := [{"patient": patient_ref, "mark": category_hash} for category_hash in category_hashes]:
            with self.database.write() as transaction:
                self._fence(transaction, patient_ref)
                may_affect_others = has_dependents or (
                    names and dependencies.may_have_dependents(transaction, identity, names)
                )
                hashes = [row["mark"] for row in rows]
                if may_affect_others and not self.marks(identity, hashes).issuperset(hashes):
                    dependencies.queue(transaction, identity)
                transaction.insert_new(CATEGORIES, rows)

    def note_dependencies(self, identity: bytes, names: Collection[str]) -> None:
        """Durably store the names from which an account's records inherit categories."""
        with self.database.write() as transaction:
            self._fence(transaction, self.database.patient_ref(identity))
            dependencies.note(transaction, identity, names)

    def queue_reclassification(self, identity: bytes) -> None:
        """Durably request that a chart's records be classified again."""
        with self.database.write() as transaction:
            dependencies.queue(transaction, identity)

    def note_filed(self, identity: bytes, types: Iterable[str], now_ms: int) -> None:
        """Notify the applications' worklists that resources of these types have changed in a chart."""
        with self.database.write() as transaction:
            self._fence(transaction, self.database.patient_ref(identity))
            filings.note(transaction, identity, types, now_ms)

    def note_care(
        self,
        identity: bytes,
        versions: Sequence[care_events.Version],
        creator: bytes,
        now_ms: int,
        is_live: bool = True,
    ) -> None:
        """Durably store what records say about a patient's care and death. Older records are not `is_live`."""
        with self.database.write() as transaction:
            self._fence(transaction, self.database.patient_ref(identity))
            is_new_chart = not self.has_records(identity)
            care_events.note(transaction, identity, versions, creator, now_ms, is_new_chart=is_new_chart)
            exchange_events.note(transaction, identity, versions, now_ms, is_live=is_live)

    def death_reports(self, identity: bytes) -> frozenset[bytes]:
        """Return the ids of the records in which an import has noted a patient's death."""
        with self.database.read() as transaction:
            return recorded_deaths.records_of(transaction, identity) or frozenset()

    def forget_unwritten_deaths(
        self, identity: bytes, is_queued: Callable[[bytes], bool], now_ms: int
    ) -> None:
        """Forget the deaths that only failed imports have noted. The journal must know the whole chart."""
        with self.database.write() as transaction:
            self._fence(transaction, self.database.patient_ref(identity))
            written_ids = {fingerprint.record for fingerprint in self.recorded(identity)}
            care_events.forget_unwritten_deaths(
                transaction,
                identity,
                lambda record_id: record_id in written_ids or is_queued(record_id),
                now_ms,
            )

    def change_deaths(
        self, identity: bytes, added_ids: Collection[bytes], removed_ids: Collection[bytes], now_ms: int
    ) -> None:
        """Durably change which records report a patient's death."""
        with self.database.write() as transaction:
            self._fence(transaction, self.database.patient_ref(identity))
            care_events.change_deaths(transaction, identity, added_ids, removed_ids, now_ms)

    def recorded(self, identity: bytes) -> list[RecordFingerprint]:
        """Return the fingerprints of an account's records from finished imports, oldest first."""
        with self.database.read() as transaction:
            rows = transaction.execute(_FINISHED_FINGERPRINTS, {"of": self.database.patient_ref(identity)})
            bundles = [
                transaction.unpack(packed_fingerprints, list[RecordFingerprint])
                for packed_fingerprints in rows.scalars().all()
            ]
        return [fingerprint for bundle in bundles for fingerprint in bundle]

    def recorded_by_bundle(
        self, identity: bytes, bundle_ids: Iterable[bytes]
    ) -> dict[bytes, list[RecordFingerprint]]:
        """Group the result of `recorded` by these bundles. All other fingerprints have the empty key."""
        bundle_by_hash = {self._bundle(bundle_id): bundle_id for bundle_id in bundle_ids}
        by_bundle: dict[bytes, list[RecordFingerprint]] = {}
        with self.database.read() as transaction:
            for row in transaction.execute(
                _FINISHED_BUNDLES, {"of": self.database.patient_ref(identity)}
            ).all():
                fingerprints = transaction.unpack(row[0], list[RecordFingerprint])
                by_bundle.setdefault(bundle_by_hash.get(row.bundle, b""), []).extend(fingerprints)
        return by_bundle

    def recorded_in(self, identity: bytes, bundle_id: bytes) -> list[RecordFingerprint]:
        """Return the fingerprints of one bundle, even if its import has not yet learned that it is complete."""
        values = {"of": self.database.patient_ref(identity), "bundle_key": self._bundle(bundle_id)}
        with self.database.read() as transaction:
            packed_lists = transaction.execute(_BUNDLE_FINGERPRINTS, values).scalars().all()
            bundles = [transaction.unpack(packed, list[RecordFingerprint]) for packed in packed_lists]
        return [fingerprint for bundle in bundles for fingerprint in bundle]

    def rows_with(
        self, identity: bytes, keys: Collection[bytes], skipped_positions: Collection[int]
    ) -> dict[int, list[RecordFingerprint]]:
        """Return the rows of `recorded` that have one of these keys, by position. The chart must have its marks."""
        patient_ref = self.database.patient_ref(identity)
        with self.database.read() as transaction:
            all_positions = set(chart_summaries.positions_of(transaction, patient_ref, keys))
            positions = sorted(all_positions.difference(skipped_positions))
            return {
                row.position: transaction.unpack(row.fingerprints, list[RecordFingerprint])
                for start in range(0, len(positions), NAMES_PER_STATEMENT)
                for row in transaction.execute(
                    _FINISHED_ROWS,
                    {"of": patient_ref, "some": positions[start : start + NAMES_PER_STATEMENT]},
                ).all()
            }

    def patient_records(self, identity: bytes) -> set[bytes]:
        """Return the ids of an account's Patient versions. The chart's summary saves reading every fingerprint."""
        summary = self.summary(identity)
        if summary is not None and summary.patient_records is not None:
            return set(summary.patient_records)
        return set(chart_summaries.patient_records_in(self.recorded(identity)))

    def summary(self, identity: bytes) -> ChartSummary | None:
        """Return the summary of an account's fingerprints, or None if the next import must rebuild it."""
        with self.database.read() as transaction:
            return chart_summaries.read_summary(transaction, self.database.patient_ref(identity))

    def may_have(self, identity: bytes, fingerprints: Iterable[RecordFingerprint]) -> bool:
        """Return whether a chart that has a summary may have the name, content or URN of one of these resources."""
        with self.database.read() as transaction:
            return chart_summaries.has_any(transaction, self.database.patient_ref(identity), fingerprints)

    def note_recorded(
        self,
        identity: bytes,
        bundle_id: bytes,
        new_fingerprints: Iterable[RecordFingerprint],
        old_ids_by_new_id: Mapping[bytes, bytes],
        reconciled: str = "",
    ) -> None:
        """Durably store a bundle's fingerprints and version replacements.

        They take effect when the import finishes, or at once if `bundle_id` is empty. `reconciled` goes into the
        chart's summary.
        """
        patient_ref = self.database.patient_ref(identity)
        shared_columns = {"patient": patient_ref, "bundle": bundle_id and self._bundle(bundle_id)}
        with self.database.write() as transaction:
            self._fence(transaction, patient_ref)
            if fingerprints := list(new_fingerprints):
                row = {
                    "position": chart_summaries.extend_summary(
                        transaction, patient_ref, fingerprints, reconciled
                    ),
                    "fingerprints": transaction.pack(patient_ref, fingerprints),
                }
                transaction.insert(FINGERPRINTS, shared_columns | row)
            if old_ids_by_new_id:
                first_position = _next_position(transaction, CORRECTIONS, patient_ref)
                rows = [
                    {
                        "record": self._record(id_pair[0]),
                        "position": position,
                        "ids": transaction.pack(patient_ref, id_pair),
                    }
                    for position, id_pair in enumerate(old_ids_by_new_id.items(), first_position)
                ]
                transaction.upsert(CORRECTIONS, [shared_columns | row for row in rows])

    def forget(self, identity: bytes, record_ids: Collection[bytes]) -> None:
        """Durably remove records' fingerprints and their pending version replacements."""
        patient_ref = self.database.patient_ref(identity)
        with self.database.write() as transaction:
            self._fence(transaction, patient_ref)
            chart_summaries.discard_summary(transaction, patient_ref)
            patient_filter = FINGERPRINTS.c.patient == patient_ref
            for row in transaction.execute(FINGERPRINTS.select().where(patient_filter)).all():
                stored_fingerprints = transaction.unpack(row.fingerprints, list[RecordFingerprint])
                if (
                    remaining_fingerprints := [
                        fingerprint
                        for fingerprint in stored_fingerprints
                        if fingerprint.record not in record_ids
                    ]
                ) != stored_fingerprints:
                    update = FINGERPRINTS.update().where(
                        patient_filter, FINGERPRINTS.c.position == row.position
                    )
                    transaction.execute(
                        update.values(fingerprints=transaction.pack(patient_ref, remaining_fingerprints))
                    )
            delete_statement = CORRECTIONS.delete().where(CORRECTIONS.c.record == sa.bindparam("of"))
            transaction.execute(
                delete_statement, [{"of": self._record(record_id)} for record_id in record_ids]
            )

    def corrections(self, identity: bytes) -> dict[bytes, bytes]:
        """Map each new version to the record that it must still replace, for finished imports, oldest first."""
        with self.database.read() as transaction:
            rows = transaction.execute(_FINISHED_CORRECTIONS, {"of": self.database.patient_ref(identity)})
            return dict(
                transaction.unpack(packed_ids, tuple[bytes, bytes]) for packed_ids in rows.scalars().all()
            )

    def corrected(self, *record_ids: bytes) -> None:
        """Durably mark the replacements by these new versions as done."""
        with self.database.write() as transaction:
            delete_statement = CORRECTIONS.delete().where(CORRECTIONS.c.record == sa.bindparam("of"))
            transaction.execute(
                delete_statement, [{"of": self._record(record_id)} for record_id in record_ids]
            )

    def place(self, identity: bytes, updated_ms_by_url: Mapping[str, int]) -> list[Placement]:
        """Durably record that the resources at these source URLs belonged to this patient's account at these times.

        Return the entries that assign the same URLs to other accounts.
        """
        patient_ref = self.database.patient_ref(identity)
        urls_by_hash = {self.database.lookup("intake.url", url): url for url in updated_ms_by_url}
        url_hashes, newest_ms_by_url, other_placements = list(urls_by_hash), dict(updated_ms_by_url), []
        with self.database.write() as transaction:
            self._fence(transaction, patient_ref)
            for start in range(0, len(url_hashes), NAMES_PER_STATEMENT):
                values = {"some": url_hashes[start : start + NAMES_PER_STATEMENT]}
                for row in transaction.execute(_SOME_PLACEMENTS, values).all():
                    placement = Placement(
                        urls_by_hash[row.url], *transaction.unpack(row.placement, tuple[bytes, int])
                    )
                    if placement.identity == identity:
                        newest_ms_by_url[placement.url] = max(
                            newest_ms_by_url[placement.url], placement.updated_ms
                        )
                    else:
                        other_placements.append(placement)
            rows = [
                {
                    "url": url_hash,
                    "patient": patient_ref,
                    "placement": transaction.pack(patient_ref, (identity, newest_ms_by_url[url])),
                }
                for url_hash, url in urls_by_hash.items()
            ]
            transaction.upsert(PLACEMENTS, rows)
        return other_placements

    # --- imports ------------------------------------------------------------------------------------------------------

    def imports(self, file_digest: bytes) -> list[StartedImport]:
        """Return the started imports of a file, given its SHA-256."""
        with self.database.read() as transaction:
            rows = transaction.execute(_IMPORTS_OF_FILE, {"file": self._file(file_digest)}).all()
            return [_started_import(transaction, row) for row in rows]

    def unsettled(self, identity: bytes) -> list[StartedImport]:
        """Return an account's imports whose completing transaction is saved, but has no known outcome."""
        with self.database.read() as transaction:
            rows = transaction.execute(_UNSETTLED, {"of": self.database.patient_ref(identity)}).all()
            return [_started_import(transaction, row) for row in rows]

    def has_finished(self, bundle_ids: Iterable[bytes]) -> bool:
        """Return whether all these bundles belong to finished imports."""
        with self.database.read() as transaction:
            rows = (
                transaction.execute(_IMPORT, {"of": self._bundle(bundle_id)}).first()
                for bundle_id in bundle_ids
            )
            return all(row is not None and row.is_done for row in rows)

    def has_started(self, bundle_id: bytes) -> bool:
        """Return whether an import has written a bundle, or is writing it."""
        with self.database.read() as transaction:
            return transaction.execute(_IMPORT, {"of": self._bundle(bundle_id)}).first() is not None

    def has_records(self, identity: bytes) -> bool:
        """Return whether an import for an account has finished."""
        with self.database.read() as transaction:
            finished_imports = transaction.execute(
                _FINISHED_IMPORT, {"of": self.database.patient_ref(identity)}
            )
            return finished_imports.first() is not None

    def is_legacy(self, started_import: StartedImport) -> bool:
        """Return whether release ef180154 made an import. Its fingerprints have no resource type."""
        query = sa.select(FINGERPRINTS.c.fingerprints).where(
            FINGERPRINTS.c.patient == self.database.patient_ref(started_import.patient),
            FINGERPRINTS.c.bundle == self._bundle(started_import.bundle),
        )
        with self.database.read() as transaction:
            row = transaction.execute(query).scalar()
            return row is not None and not any(
                fingerprint.kind for fingerprint in transaction.unpack(row, list[RecordFingerprint])
            )

    def count_imports(self, identity: bytes) -> int:
        """Return the number of an account's imports."""
        query = sa.select(sa.func.count()).where(IMPORTS.c.patient == self.database.patient_ref(identity))
        with self.database.read() as transaction:
            return int(transaction.execute(query).scalar_one())

    def begin(self, file_digest: bytes, patient: bytes, bundle_id: bytes) -> None:
        """Durably record the start of an import."""
        patient_ref = self.database.patient_ref(patient)
        with self.database.write() as transaction:
            self._fence(transaction, patient_ref)
            row = {
                "bundle": self._bundle(bundle_id),
                "file": self._file(file_digest),
                "patient": patient_ref,
                "is_done": False,
            }
            transaction.upsert(IMPORTS, {**row, "ids": transaction.pack(patient_ref, (bundle_id, patient))})

    def close(self, bundle_id: bytes, raw_transaction: bytes) -> None:
        """Durably save the signed transaction that completes a bundle, before it is sent.

        Raises Refused `database.erased` if the patient was erased after `begin`.
        """
        import_params = {"of": self._bundle(bundle_id)}
        with self.database.write() as transaction:
            if (row := transaction.execute(_IMPORT, import_params).first()) is None:
                raise Refused("database.erased")
            self._fence(transaction, row.patient)
            transaction.execute(
                _UPDATE_IMPORT,
                {**import_params, "closing": transaction.encrypt(row.patient, raw_transaction)},
            )

    def abandon(self, bundle_id: bytes) -> None:
        """Remove the transaction that `close` saved, because it will never take effect. Durable on return."""
        with self.database.write() as transaction:
            transaction.execute(_UPDATE_IMPORT, {"of": self._bundle(bundle_id), "closing": None})

    def finish(self, *bundle_ids: bytes) -> None:
        """Durably mark imports as finished."""
        with self.database.write() as transaction:
            rows = [
                {"of": self._bundle(bundle_id), "closing": None, "is_done": True} for bundle_id in bundle_ids
            ]
            transaction.execute(_UPDATE_IMPORT, rows)

    def _number(self, key: PatientKey) -> bytes:
        return self.database.lookup("intake.number", key)

    def _bundle(self, bundle_id: bytes) -> bytes:
        return self.database.lookup("intake.bundle", bundle_id)

    def _file(self, digest: bytes) -> bytes:
        return self.database.lookup("intake.file", digest)

    def _record(self, record_id: bytes) -> bytes:
        return self.database.lookup("intake.record", record_id)


def _started_import(transaction: DatabaseTransaction, row: sa.Row[Any]) -> StartedImport:
    bundle_id, patient_id = transaction.unpack(row.ids, tuple[bytes, bytes])
    return StartedImport(bundle_id, patient_id, row.is_done, row.closing and transaction.decrypt(row.closing))


def _next_position(transaction: DatabaseTransaction, table: sa.Table, patient: PatientRef) -> int:
    last_position = transaction.execute(_LAST_POSITION[table], {"of": patient})
    return (last_position.scalar() or 0) + 1


def _another_patient_error(identity: bytes) -> Refused:
    return Refused("bundle.another_patient", f"the account {identity.hex()} belongs to another person")
