"""Decide what a caller of the portal listener may learn about patients from the ledger.

The caller proves control of a signing key with a token that they sign themselves. `other_members` limits the members
and their staff. Patients may read about themselves, and representatives, relatives, executors and guests about the
patients whose records they manage or read. The functions are pure, so that `CertifiedState.judge` can run them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from consilium.appkit import plugins
from consilium.client.linking.blocks import Extent
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.portal_client import token_digest
from consilium.contracts.access import access, death, relatives
from consilium.contracts.access.consent import EVERYBODY
from consilium.contracts.custody import managed
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import PURPOSES
from consilium.contracts.people import foreign, identity, licences, representation, suspensions, vital_status
from consilium.contracts.records import records
from consilium.contracts.registry import default_registry
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.portal.other_members import Visitor, patients_among
from consilium.runtime.clock import NodeClock

TOKEN_PATTERN: Final = r"\A(?:[0-9a-f]{64}\.[0-9]{1,15}\.[0-9a-f]{128})?\Z"
"""A token is `KEY.TIME_MS.SIGNATURE`, or empty for an anonymous caller."""
TOKEN_AGE_MS_MAX: Final = 60 * 60 * 1000
"""The largest difference between a token's time and the node's. A phone's clock may be wrong."""
STAFF_PREFIXES: Final = (
    *(keys.REVIEWS, keys.OPENINGS, keys.UNFOUNDED, keys.GLASS_TIMES),
    *(keys.ADDED, keys.ALLOWANCE, keys.SESSIONS),
)
"""State entries that are stored under an institution or a clinician, but lead to patients or show when care happens."""
LOG_PREFIXES: Final = (keys.READING_LOG, keys.READING_BATCH)
"""The commitments to an institution's log of reads. They show when care happens, and every patient verifies them."""
CARER_PREFIXES: Final = (keys.GRANTS, keys.TREATING, keys.TIES, keys.SUMMARY, keys.MANDATED, keys.GLASSES_OF)
"""State entries that are stored under a patient and a second party, who may treat that patient."""
AUTHOR_PREFIXES: Final = (keys.KEEPERS, keys.ERASED_COMPARTMENT, keys.QUIET_EPOCH)
"""State entries that are stored under a compartment, and lead to its erasures or its records' authors."""
PART_ALIGNMENT_BYTES: Final = 8

_CREDENTIAL_KINDS: Final = frozenset({"credential.issued", "credential.revoked"})
_SHARED_KINDS: Final = frozenset(
    kind for kind in default_registry().events if not kind.startswith("erasure.")
)


class Credentials(NamedTuple):
    """A signing key whose control the caller has proved, or None, and the node's time and institution."""

    key: bytes | None
    time_ms: int
    host: bytes | None = None
    graph_of: Callable[[bytes], AccountGraph] | None = None


def verify_token(token: str, chain_id: bytes, clock: NodeClock) -> Credentials:
    """Verify a token that matches TOKEN_PATTERN. Raises Refused `portal.unauthorised`."""
    if not token:
        return Credentials(None, clock())
    key_hex, time_text, signature_hex = token.split(".")
    if clock.apart_ms(int(time_text)) > TOKEN_AGE_MS_MAX:
        raise Refused("portal.unauthorised", "the token has expired, or this device's clock is wrong")
    public_key = bytes.fromhex(key_hex)
    if not verify(
        public_key, token_digest(chain_id, public_key, int(time_text)), bytes.fromhex(signature_hex)
    ):
        raise Refused("portal.unauthorised", "the token's signature is invalid")
    return Credentials(public_key, clock())


def may_read_state(credentials: Credentials, key: bytes, state: StateReader) -> bool:
    """Return whether the caller may read a state entry.

    An entry that concerns no patient is public, or is stored under a random id that only those involved know. A
    patient's identity is not public, because it names the institution that enrolled her.
    """
    possible_ids, patients = _possible_ids(key), patients_of_key(state, key)
    if not patients and not key.startswith((*STAFF_PREFIXES, *LOG_PREFIXES)):
        return True
    if credentials.key is None:
        return False
    key_entry = identity.KEYS.get(state, credentials.key)
    if key_entry is not None and key == identity.IDENTITIES.key(key_entry.identity):
        return True  # A replaced key, or a managed account's key, needs this entry for a recovery or a claim.
    caller = caller_of(credentials, state)
    if key.startswith(keys.DECISION):  # It concerns several patients, so only its reader sees it.
        decision = access.DECISIONS.decode(state.get(key) or b"")
        return caller is not None and caller in (decision.reader, decision.institution)
    # A permit for a partner's hospital outlasts the block of one of its clinicians. An entry can also concern a
    # second patient, such as the caller herself, and another patient's block must not hide it.
    open_patients = [patient for patient in patients if not _has_shut_out(credentials, patient, state)]
    if patients and not open_patients:
        return False
    visitor = visitor_of(credentials, state)
    if key.startswith(AUTHOR_PREFIXES) and caller is not None and caller != patients[0]:
        if visitor is None and not _acts_for(state, caller, patients[0], credentials):
            return False
        return (visitor or _invited(state, caller, credentials)).may_see_authors(state, key, patients[0])
    if visitor is not None:
        return visitor.may_read_state(state, key, possible_ids, patients)
    if not patients:
        is_patient = _identity_kind(state, caller) == identity.PATIENT
        return caller in possible_ids or (is_patient and key.startswith(LOG_PREFIXES))
    if key.startswith(CARER_PREFIXES) and invited_reader(credentials, patients[0], state):
        party = possible_ids[-1]
        if party != EVERYBODY and _identity_kind(state, party) not in (identity.PATIENT, identity.GUEST):
            return False
    return any(_acts_for(state, caller, patient, credentials) for patient in open_patients)


def _has_shut_out(credentials: Credentials, patient: bytes, state: StateReader) -> bool:
    reader = invited_reader(credentials, patient, state)
    return reader is not None and reader.is_fully_blocked(state, patient)


def patients_of_key(state: StateReader, key: bytes) -> list[bytes]:
    """Return the patients whom a state entry concerns.

    A segment lists other records than the one in its key, and a decision can name other patients than the one who
    knows its id. Both therefore count as entries about their patients.
    """
    possible_ids = _possible_ids(key)
    if (
        key.startswith(keys.SEGMENT)
        and possible_ids
        and (record := records.RECORDS.get(state, possible_ids[0]))
    ):
        return [records.patient_of(state, record)]
    is_under_compartment = key.startswith(AUTHOR_PREFIXES) and possible_ids
    if is_under_compartment and (compartment := records.COMPARTMENTS.get(state, possible_ids[0])):
        return [compartment.patient]
    if key.startswith(keys.DECISION):
        verdicts = [] if (raw := state.get(key)) is None else access.DECISIONS.decode(raw).verdicts
        patients = sorted({verdict.patient for verdict in verdicts if verdict.patient is not None})
        return patients if len(patients) > 1 else []
    return patients_among(state, possible_ids)


def _possible_ids(key: bytes) -> list[bytes]:
    start = keys.APPLICATION_PREFIX_BYTES if key.startswith(keys.APPLICATION) else 1
    return [
        key[offset : offset + ID_BYTES]
        for offset in range(start, len(key) - ID_BYTES + 1, PART_ALIGNMENT_BYTES)
    ]


def may_read_events(
    credentials: Credentials, subject: bytes | None, kinds: Collection[str] | None, state: StateReader
) -> bool:
    """Return whether the caller may read the events that these filters select."""
    if subject is not None and kinds and _identity_kind(state, subject) is None:
        private_kinds = set(kinds) - plugins.public_events()
        # The subject is a random id, such as that of a prescription or an erasure, unless a public list names it.
        if _SHARED_KINDS.isdisjoint(kinds) and not _is_listed(state, subject, private_kinds):
            return True
    if (
        _identity_kind(state, subject) == identity.INSTITUTION
        and kinds
        and plugins.public_events().issuperset(kinds)
    ):
        return True
    if (
        _identity_kind(state, subject) == identity.PRACTITIONER
        and kinds
        and _CREDENTIAL_KINDS.issuperset(kinds)
    ):
        return True  # The co-signer of an emergency looks up their licence without logging in.
    if visitor := visitor_of(credentials, state):
        return visitor.may_query(state, subject, kinds)
    return subject is not None and _acts_for(state, caller_of(credentials, state), subject, credentials)


def _is_listed(state: StateReader, subject: bytes, kinds: Collection[str]) -> bool:
    """Return whether the application of one of these kinds of event publishes the id, as it does for a trial."""
    applications = {kind.partition(".")[0] for kind in kinds}
    return any(
        state.get(keys.prefix_of(application, slot_name) + subject) is not None
        for application, slot_name in plugins.listed_ids()
        if application in applications
    )


def visitor_of(credentials: Credentials, state: StateReader) -> Visitor | None:
    """Return the caller if they are a member or one of its active practitioners."""
    caller = caller_of(credentials, state)
    if caller is None or not _is_staff(state, caller, credentials):
        return None
    member = identity.require(state, caller).sponsor or caller
    return Visitor(
        caller,
        member,
        credentials.time_ms,
        graph_of=credentials.graph_of,
        is_own_staff=member == credentials.host,
    )


def invited_reader(credentials: Credentials, subject: bytes | None, state: StateReader) -> Visitor | None:
    """Return the caller if they can be at most the subject's guest, relative or reader from a partner network."""
    caller, time_ms = caller_of(credentials, state), credentials.time_ms
    if (
        caller is None
        or subject is None
        or caller == subject
        or _identity_kind(state, caller) not in (identity.PATIENT, identity.GUEST)
        or representation.capacity_of(state, caller, subject, time_ms) is not None
        or death.executor_access(state, caller, subject, time_ms) is not None
    ):
        return None
    return _invited(state, caller, credentials)


def representative_of(credentials: Credentials, subject: bytes | None, state: StateReader) -> Visitor | None:
    """Return a caller who is neither staff nor an invited reader, unless they are the subject."""
    caller = caller_of(credentials, state)
    return None if caller is None or caller == subject else _invited(state, caller, credentials)


def _invited(state: StateReader, caller: bytes, credentials: Credentials) -> Visitor:
    employer = foreign.employer(state, caller) or caller
    return Visitor(caller, employer, credentials.time_ms, is_invited=True, graph_of=credentials.graph_of)


def _identity_kind(state: StateReader, identity_id: bytes | None) -> str | None:
    stored_identity = None if identity_id is None else identity.IDENTITIES.get(state, identity_id)
    return None if stored_identity is None else stored_identity.kind


def caller_of(credentials: Credentials, state: StateReader) -> bytes | None:
    """Return the identity for which the key may sign. A suspended or erased patient still sees their own history."""
    key_entry = None if credentials.key is None else identity.KEYS.get(state, credentials.key)
    if (
        key_entry is None
        or key_entry.revoked_ms is not None
        or managed.is_protected(state, key_entry.identity)
    ):
        return None
    return (
        key_entry.identity
        if key_entry.not_after is None or credentials.time_ms < key_entry.not_after
        else None
    )


def _is_staff(state: StateReader, caller: bytes | None, credentials: Credentials) -> bool:
    if caller is None or _identity_kind(state, caller) not in (identity.INSTITUTION, identity.PRACTITIONER):
        return False
    is_active = identity.standing(state, caller) is None
    return is_active and not licences.has_lapsed(state, caller, credentials.time_ms)


def _acts_for(state: StateReader, caller: bytes | None, subject: bytes, credentials: Credentials) -> bool:
    caller_identity = None if caller is None else identity.IDENTITIES.get(state, caller)
    if (
        caller is None
        or caller_identity is None
        or caller_identity.kind not in (identity.PATIENT, identity.GUEST)
    ):
        return False
    time_ms = credentials.time_ms
    if caller == subject or death.executor_access(state, caller, subject, time_ms) is not None:
        return True
    reader = _invited(state, caller, credentials)
    if reader.graph_of is not None and _identity_kind(state, subject) == identity.PATIENT:
        has_other_accounts = reader.graph_of(subject).other_accounts(subject)
        if has_other_accounts and all(
            reader.other_block(state, subject, purpose) == Extent.ALL for purpose in PURPOSES
        ):
            return False
    if vital_status.has_died(state, subject, time_ms) or vital_status.has_died(state, caller, time_ms):
        return False
    is_invited = (
        caller_identity.kind == identity.GUEST
        and caller_identity.sponsor == subject
        and not suspensions.predates_loss(state, subject, caller_identity.since_ms)
    )
    return (
        is_invited
        or representation.capacity_of(state, caller, subject, time_ms) is not None
        or (
            identity.standing(state, caller) is None
            and relatives.is_permitted(state, caller, subject, time_ms)
        )
    )
