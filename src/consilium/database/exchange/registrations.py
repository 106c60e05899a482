"""What the institution knows about each of its patients for discovery, and the index by which others find her."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final, Literal

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import people
from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import work
from consilium.database.exchange.schema import REGISTRATIONS, TERMS
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics, Grade

Outcome = Literal["waiting", "indexed", "searched", "linked", "doubtful", "refused"]
"""How far discovery has come for a patient. `indexed` means that others can find her, and that she was not searched."""

SOURCES_MAX: Final = 8
PATIENTS_PER_LOCATOR_MAX: Final = 20
RECEPTION: Final = "reception"
"""The source of the details that reception has asked for."""
SEARCH_AGAIN_AFTER_MS: Final = DAY_MS
COUNTED_MIN: Final = 64
COMMON_SHARE: Final = 0.005
"""A name that more of the registrations have is not counted further, and counts as having `COMMON_FREQUENCY`."""
COMMON_FREQUENCY: Final = 0.05
_COUNTER: Final = "exchange.registrations"

_GET: Final = sa.select(REGISTRATIONS.c.value).where(REGISTRATIONS.c.patient == sa.bindparam("of"))
_WITH_TERM: Final = (
    sa.select(TERMS.c.patient)
    .where(TERMS.c.term == sa.bindparam("term"))
    .limit(sa.bindparam("most", type_=sa.Integer))
)
_COUNT: Final = sa.select(sa.func.count()).select_from(_WITH_TERM.subquery())


class Source(msgspec.Struct, frozen=True):
    """The demographics in one Patient resource. `record` is its newest version, whose erasure deletes them."""

    demographics: Demographics
    record: bytes = b""
    is_confidential: bool = False


class SearchResult(msgspec.Struct, frozen=True):
    """A provider's last answer, and the round of searches that it belongs to.

    `is_provisional` means that the provider found nobody while it was still indexing its patients.
    """

    grade: Grade
    round: int
    time_ms: int
    is_provisional: bool = False


class Join(msgspec.Struct, frozen=True):
    """A request to join a merged account's link to `other`, which `member` holds. `round` is None until the answer."""

    other: bytes
    member: bytes
    round: int | None = None


class Refuser(msgspec.Struct, frozen=True):
    """The account at another provider whose refusal is certainly this patient's."""

    account: bytes
    member: bytes
    is_private: bool


class Announcement(msgspec.Struct, frozen=True):
    """The choice that the institution has announced under `id`, and the providers that have it since `time_ms`."""

    id: bytes
    content: bytes
    time_ms: int
    members: tuple[bytes, ...] = ()


class Ending(msgspec.Struct, frozen=True):
    """A link that has ended here, and whose consequences the gateway has yet to carry out.

    `is_wrong` means that the accounts are two people's. `is_told` means that the other provider knows, and
    `is_applied` that nothing else remains to be done.
    """

    link: bytes
    member: bytes
    time_ms: int
    is_wrong: bool
    is_told: bool = False
    is_applied: bool = False


class Registration(msgspec.Struct, frozen=True):
    """One account that the institution holds.

    Attributes:
        sources: The demographics from each of the account's Patient resources, the newest last.
        indexed_keys: A keyed hash of the keys and the tag key from which `tags` were computed.
        round: Grows whenever the patient should be searched again. It is 0 if nothing has asked for a search.
        is_round_sensitive: Whether only sensitive care has asked for the search, so that it needs her agreement.
        results: Each provider's last answer.
        joins: The requests to join the links of merged accounts, by the record of each link.
        refusers: The accounts whose refusals were copied. Such a refusal outlasts its link and its account.
        is_treated: Whether the exchange has ever attested a treatment for the patient.
        is_loaded: Whether the registration includes the records that the chart had before it was created.
        admitted_day: The last day on which a feed reported her as an inpatient, counted from 1970, or else 0.
    """

    account: bytes
    sources: dict[str, Source] = {}
    has_general_care: bool = False
    has_sensitive_care: bool = False
    indexed_keys: bytes = b""
    tags: tuple[bytes, ...] = ()
    round: int = 0
    round_ms: int = 0
    is_round_sensitive: bool = False
    results: dict[bytes, SearchResult] = {}
    joins: dict[bytes, Join] = {}
    refusers: tuple[Refuser, ...] = ()
    is_treated: bool = False
    announcement: Announcement | None = None
    endings: tuple[Ending, ...] = ()
    outcome: Outcome = "waiting"
    is_loaded: bool = False
    admitted_day: int = 0

    @property
    def demographics(self) -> Demographics:
        """The demographics of all sources."""
        return discovery.combined([source.demographics for source in self.sources.values()])

    @property
    def is_hidden(self) -> bool:
        """Whether the patient is flagged as confidential, or has had only sensitive care here."""
        is_confidential = any(source.is_confidential for source in self.sources.values())
        return is_confidential or (self.has_sensitive_care and not self.has_general_care)


def find(transaction: DatabaseTransaction, account: bytes) -> Registration | None:
    """Return an account's registration, or None."""
    value = transaction.execute(_GET, {"of": transaction.database.patient_ref(account)}).scalar()
    return None if value is None else transaction.unpack(value, Registration)


def change(
    transaction: DatabaseTransaction, account: bytes, changed: Callable[[Registration], Registration]
) -> Registration | None:
    """Store a change to a registration, which this creates if necessary. Return None for an erased patient."""
    owner, stored = transaction.database.patient_ref(account), find(transaction, account)
    if not transaction.admits(REGISTRATIONS, owner):
        return None
    if (registration := changed(stored or Registration(account))) != stored:
        row = {
            "patient": owner,
            "outcome": registration.outcome,
            "admitted_day": registration.admitted_day,
            "value": transaction.pack(owner, registration),
        }
        transaction.upsert(REGISTRATIONS, row)
    return registration


def with_patient(
    registration: Registration,
    name: str,
    record_id: bytes,
    resource: Mapping[str, Any] | None,
    *,
    is_confidential: bool,
) -> Registration:
    """Return a registration with a new version of one Patient resource. None withdraws that resource."""
    sources = dict(registration.sources)
    earlier = sources.pop(name, None)
    if resource is not None:
        demographics = discovery.demographics_of(resource)
        if earlier is not None:
            demographics = discovery.updated(earlier.demographics, demographics)
            if discovery.changes_identity(earlier.demographics, demographics):
                sources.pop(RECEPTION, None)  # Reception may have asked another person.
                registration = replace(registration, refusers=())
        sources[name] = Source(demographics, record_id, is_confidential)
    return replace(registration, sources=dict(list(sources.items())[-SOURCES_MAX:]))


def with_search(
    registration: Registration, now_ms: int, *, is_sensitive: bool = False, is_news: bool = True
) -> Registration:
    """Return a registration that needs a search. Without news, a search of the same day suffices."""
    is_recent = registration.round > 0 and now_ms < registration.round_ms + SEARCH_AGAIN_AFTER_MS
    if is_recent and not is_news and (is_sensitive or not registration.is_round_sensitive):
        return registration
    is_sensitive = is_sensitive and (registration.is_round_sensitive or not is_recent)
    return replace(
        registration, round=registration.round + 1, round_ms=now_ms, is_round_sensitive=is_sensitive
    )


def note_care(
    transaction: DatabaseTransaction, account: bytes, now_ms: int, *, is_sensitive: bool = False
) -> None:
    """Ask for a search and a treatment, because a referral or a family doctor's registration has changed."""
    for own_account in people.person_in(transaction, account).accounts:
        if find(transaction, own_account) is not None:
            change(
                transaction,
                own_account,
                lambda stored: with_search(stored, now_ms, is_sensitive=is_sensitive, is_news=False),
            )
            work.request(transaction, own_account)


def search_again(transaction: DatabaseTransaction, account: bytes, now_ms: int) -> None:
    """Repeat an account's last search, under the same conditions."""
    change(transaction, account, lambda stored: replace(stored, round=stored.round + 1, round_ms=now_ms))
    work.request(transaction, account)


def index(transaction: DatabaseTransaction, registration: Registration, locator_ids: Iterable[bytes]) -> None:
    """Replace the terms by which the node finds a registration."""
    owner = transaction.database.patient_ref(registration.account)
    if not transaction.execute(TERMS.delete().where(TERMS.c.patient == owner)).rowcount:
        transaction.next_number(_COUNTER)
    terms = {term_of(transaction, locator_id) for locator_id in locator_ids}
    terms |= {term_of(transaction, name) for name in discovery.name_terms(registration.demographics)}
    transaction.insert_new(TERMS, [{"term": term, "patient": owner} for term in sorted(terms)])


def with_locators(transaction: DatabaseTransaction, locator_ids: Collection[bytes]) -> list[Registration]:
    """Return the registrations that have any of the locators."""
    owners = {
        owner: None
        for locator_id in locator_ids
        for owner in transaction.execute(
            _WITH_TERM, {"term": term_of(transaction, locator_id), "most": PATIENTS_PER_LOCATOR_MAX}
        )
        .scalars()
        .all()
    }
    values = (transaction.execute(_GET, {"of": owner}).scalar() for owner in owners)
    return [transaction.unpack(value, Registration) for value in values if value is not None]


def frequency(transaction: DatabaseTransaction, term: str) -> float:
    """Return the share of the registrations that have a name. It counts only so many that its cost stays small."""
    total = transaction.counter_value(_COUNTER)
    count_max = max(COUNTED_MIN, round(total * COMMON_SHARE))
    count: int = transaction.execute(
        _COUNT, {"term": term_of(transaction, term), "most": count_max}
    ).scalar_one()
    share = (count + 1) / (total + 1)
    return max(share, COMMON_FREQUENCY) if count == count_max else share


def term_of(transaction: DatabaseTransaction, term: bytes | str) -> bytes:
    """Return the keyed hash of a locator or a name."""
    return transaction.database.lookup("exchange.term", term)


def outcome_counts(transaction: DatabaseTransaction, admitted_since_ms: int = 0) -> dict[str, int]:
    """Return the number of registrations with each outcome. Without a time, this reads a whole index."""
    query = sa.select(REGISTRATIONS.c.outcome, sa.func.count()).group_by(REGISTRATIONS.c.outcome)
    if admitted_since_ms:
        query = query.where(REGISTRATIONS.c.admitted_day >= admitted_since_ms // DAY_MS)
    return dict(map(tuple, transaction.execute(query).all()))


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Delete the demographics whose Patient record was erased. The gateway then indexes those that remain."""
    if (registration := find(transaction, patient)) is None:
        return
    erased_names = {
        name for name, source in registration.sources.items() if source.record and is_erased(source.record)
    }
    if erased_names:
        sources = {
            name: source
            for name, source in registration.sources.items()
            if name not in {*erased_names, RECEPTION}
        }
        change(
            transaction, patient, lambda stored: replace(stored, sources=sources, indexed_keys=b"", tags=())
        )
        transaction.execute(
            TERMS.delete().where(TERMS.c.patient == transaction.database.patient_ref(patient))
        )
        work.request(transaction, patient)
