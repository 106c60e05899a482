"""Answer a clinician's emergency search from the institution's registrations. The functions here block.

Emergency access overrides a refusal to share, so this search also finds a patient who has refused or was never asked.
It changes nothing except her log. A Part 2 programme answers *none*, because it must judge each emergency itself.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.discovery import queries
from consilium.client.discovery.messages import EmergencySearch
from consilium.client.discovery.queries import CANDIDATE_ACCOUNTS_MAX, NO_MATCH, Candidate, EmergencyAnswer
from consilium.contracts.people import credentials, identity
from consilium.contracts.people.attestation import institution_of
from consilium.contracts.people.preferences import preferences_of
from consilium.contracts.records.tombstones import patient_erased
from consilium.database import DatabaseTransaction, people
from consilium.database.exchange import matches, registrations, schema
from consilium.database.exchange.registrations import Registration
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics, Grade, NationalNumber
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry

NUMBER_END_CHARS: Final = 4


def require_clinician(state: StateReader, request: EmergencySearch, member: bytes, now_ms: int) -> None:
    """Check that a member's request names one of its licensed staff. Raises Refused `discovery.bad_request`."""
    clinician = request.clinician
    if (
        identity.standing(state, clinician) is not None
        or institution_of(state, clinician) != member
        or credentials.problem_of(state, request.licence, clinician, credentials.LICENCE, now_ms) is not None
    ):
        raise Refused("discovery.bad_request", "an emergency search needs a licensed clinician of the sender")


def answer(
    transaction: DatabaseTransaction,
    state: StateReader,
    own_id: bytes,
    request: EmergencySearch,
    digest: bytes,
    entry: LookupLogEntry,
) -> bytes:
    """Grade a search, add `entry` to the logs of the patients whom it concerns, and return the encrypted answer."""
    found = registrations.with_locators(transaction, [locator.id for locator in request.locators])
    tags = [tag for registration in found for tag in registration.tags]
    if (opened := queries.open_query(own_id, tags, request.locators, request.query)) is None:
        return queries.encrypt_answer(None, NO_MATCH)
    query, key = opened
    patients: dict[bytes, Registration] = {}
    for registration in sorted(found, key=lambda patient: patient.account):
        if _exists(state, registration.account):
            patients.setdefault(people.person_in(transaction, registration.account).survivor, registration)
    grade, accounts = discovery.decide(
        query.demographics,
        {account: patient.demographics for account, patient in patients.items()},
        partial(registrations.frequency, transaction),
    )
    for account in accounts:
        directory.add_match(transaction, account, digest, entry)
    if schema.setting(transaction, schema.PART_2):
        return queries.encrypt_answer(None, NO_MATCH)
    if any(_was_mistaken(transaction, account) for account in accounts):
        grade = "doubtful"
    candidates = [_candidate(transaction, state, patients[account], grade) for account in accounts]
    # A refusal is reported only for a certain match, in which case it must close her other accounts too.
    candidates = [candidate for candidate in candidates if candidate.accounts or grade == "certain"]
    return queries.encrypt_answer(key, EmergencyAnswer(grade if candidates else "none", candidates))


def _was_mistaken(transaction: DatabaseTransaction, account: bytes) -> bool:
    """Return whether a patient was wrongly linked, which proves that her details also fit another person."""
    accounts = people.person_in(transaction, account).merged
    return any(match.was_undone for merged in accounts for match in matches.of_account(transaction, merged))


def _candidate(
    transaction: DatabaseTransaction, state: StateReader, patient: Registration, grade: Grade
) -> Candidate:
    person, demographics = people.person_in(transaction, patient.account, state), patient.demographics
    if any(preferences_of(state, account).emergency_deny for account in person.accounts):
        return Candidate([], Demographics())
    # The requester needs the end of a number only to see whether two providers know different people.
    number_ends = tuple(
        NationalNumber(number.scheme, number.text[-NUMBER_END_CHARS:]) for number in demographics.numbers
    )
    demographics = replace(
        demographics,
        names=demographics.names[:1],
        addresses=(),
        telephones=(),
        numbers=number_ends if grade == "certain" else (),
    )
    accounts = [account for account in person.merged or [patient.account] if _exists(state, account)]
    return Candidate(accounts[:CANDIDATE_ACCOUNTS_MAX], demographics)


def _exists(state: StateReader, account: bytes) -> bool:
    return identity.standing(state, account) is None and not patient_erased(state, account)
