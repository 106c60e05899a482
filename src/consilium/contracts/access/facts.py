"""Collect from state, by key lookups only, everything that an access decision needs about one reader and one patient.

This module makes no decisions. A request gathers one set of facts per patient, so every collection in it is
bounded.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from consilium.contracts.access import (
    consent,
    death,
    emergency,
    mandates,
    relatives,
    treatment,
)
from consilium.contracts.access.consent import (
    EVERYBODY,
    Consent,
)
from consilium.contracts.access.emergency import Glass
from consilium.contracts.access.mandates import Mandate
from consilium.contracts.access.treatment import Relationship
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import (
    blocks,
    choices,
    foreign,
    identity,
    licences,
    preferences,
    representation,
    teams,
    vital_status,
)
from consilium.contracts.records import tombstones
from consilium.ledger.state import StateReader


@dataclass(frozen=True, slots=True)
class Facts:
    """The state that an access decision about one reader and one patient depends on.

    `is_in_good_standing` is False if the reader, its employer or the patient is unknown or suspended. `parties` are the
    ids by which a consent may name the reader. `consents`, `mandates`, `glasses` and `relationships` are unrevoked, but
    may not match the time or purpose. `lease_ms` is the end of the reader's guardianship, if any. `unlicensed` means
    that the reader's last licence has ended. `death_ms` is when the death of the patient or the reader ends the
    reader's permissions. `executor` is the patient's choice and its end time, if the reader is now the executor.
    `opt_out` means that a treatment gives this reader no access (`choices.is_shared`).
    """

    patient: bytes
    reader: bytes
    is_in_good_standing: bool
    parties: tuple[bytes, ...] = ()
    consents: tuple[tuple[bytes, Consent], ...] = ()
    mandates: tuple[tuple[bytes, Mandate], ...] = ()
    glasses: tuple[tuple[bytes, Glass], ...] = ()
    relationships: tuple[tuple[bytes, Relationship], ...] = ()
    policy_purposes: tuple[str, ...] = ()
    emergency_deny: bool = False
    opt_out: bool = False
    is_patient: bool = False
    lease_ms: int | None = None
    erased: bool = False
    unlicensed: bool = False
    death_ms: int | None = None
    executor: tuple[death.ExecutorChoice, int] | None = None

    @property
    def count(self) -> int:
        """The total number of parties, consents, mandates, emergencies and relationships, used for metering."""
        collections = (self.parties, self.consents, self.mandates, self.glasses, self.relationships)
        return sum(map(len, collections))


def gather(state: StateReader, reader: bytes, patient: bytes, time_ms: int) -> Facts:
    """Read the facts about a reader and a patient. `time_ms` is used to drop expired guardianships and emergencies."""
    is_in_good_standing = (
        identity.standing(state, reader) is None and identity.standing(state, patient) is None
    )
    reader_identity = identity.IDENTITIES.get(state, reader)
    patient_preferences = preferences.preferences_of(state, patient)
    if reader_identity is None:
        return Facts(patient, reader, False)
    if reader_identity.kind == identity.PATIENT and reader == patient:
        is_erased = tombstones.patient_erased(state, patient)
        return Facts(
            patient,
            reader,
            is_in_good_standing,
            is_patient=True,
            emergency_deny=patient_preferences.emergency_deny,
            erased=is_erased,
        )
    death_ms = vital_status.status_of(state, patient).effective_ms
    if reader_identity.kind == identity.PATIENT:
        # Only permits that name a relative count, but a denial to everyone excludes relatives and representatives.
        applicable_consents = relatives.consents_for(state, reader, patient, time_ms)
        is_named = any(
            relatives.names_reader(patient_consent, reader) for _, patient_consent in applicable_consents
        )
        is_named = is_named and teams.TEAMS.get(state, reader) is None
        death_times_ms = [
            effective_ms
            for effective_ms in (death_ms, vital_status.status_of(state, reader).effective_ms)
            if effective_ms is not None
        ]
        guardians = representation.current(
            representation.account_of(state, patient), representation.GUARDIAN, time_ms
        )
        guardianship_ends_ms = [guardian.not_after for guardian in guardians if guardian.identity == reader]
        if guardianship_ends_ms and has_strict_powers(state, time_ms):
            if representation.powers_of(state, reader, patient, time_ms).is_blocked:
                guardianship_ends_ms = []
            else:
                applicable_consents = tuple(
                    (consent_id, patient_consent)
                    for consent_id, patient_consent in applicable_consents
                    if blocks.binds(state, patient_consent, reader)
                )
        return Facts(
            patient,
            reader,
            is_in_good_standing,
            parties=(reader, EVERYBODY) if is_named else (EVERYBODY,),
            consents=applicable_consents,
            death_ms=min(death_times_ms, default=None),
            executor=death.executor_access(state, reader, patient, time_ms),
            lease_ms=guardianship_ends_ms[0] if guardianship_ends_ms else None,
            emergency_deny=patient_preferences.emergency_deny,
            erased=tombstones.patient_erased(state, patient),
        )
    if reader_identity.kind == identity.GUEST:
        # Only consents that name the guest can permit, and a denial to everyone still applies.
        if actors := foreign.actors(state, reader):
            applicable_consents = relatives.consents_for(state, reader, patient, time_ms)
        else:
            guest_consents = relatives.guest_consents(state, reader, patient, time_ms)
            applicable_consents = guest_consents + _consents(
                state, patient, (EVERYBODY,), allow_permits=False
            )
        return Facts(
            patient,
            reader,
            is_in_good_standing,
            parties=(*(actors or (reader,)), EVERYBODY),
            consents=applicable_consents,
            death_ms=death_ms,
            emergency_deny=patient_preferences.emergency_deny,
            erased=tombstones.patient_erased(state, patient),
        )
    employer_id = (
        reader_identity.sponsor
        if reader_identity.kind == identity.PRACTITIONER and reader_identity.sponsor is not None
        else None
    )
    institution = employer_id or reader
    reader_ids = [reader] if employer_id is None else [reader, employer_id]
    parties = (*reader_ids, *teams.teams_of(state, reader), EVERYBODY)
    applicable_consents = _consents(state, patient, parties, allow_permits=True)
    if employer_id is not None:
        applicable_consents = tuple(
            (consent_id, _within_own_rights(state, patient_consent, reader, time_ms))
            for consent_id, patient_consent in applicable_consents
        )
    return Facts(
        patient=patient,
        reader=reader,
        is_in_good_standing=is_in_good_standing,
        parties=parties,
        consents=applicable_consents,
        mandates=tuple(
            (mandate_id, mandate)
            for party in reader_ids
            for mandate_id, mandate in mandates.mandates_between(state, patient, party)
            if mandates.is_accredited(state, mandate)
        ),
        glasses=tuple(
            (emergency_id, emergency_access)
            for emergency_id, emergency_access in emergency.glasses_between(state, patient, reader)
            if emergency.is_valid(state, emergency_access, time_ms)
        ),
        relationships=tuple(treatment.relationships_between(state, patient, institution)),
        policy_purposes=tuple(settings.current(state).policy_purposes),
        emergency_deny=patient_preferences.emergency_deny,
        opt_out=not choices.is_shared(state, patient, institution),
        death_ms=death_ms,
        unlicensed=employer_id is not None and licences.has_lapsed(state, reader, time_ms),
        erased=tombstones.patient_erased(state, patient),
    )


def _within_own_rights(
    state: StateReader, patient_consent: Consent, practitioner: bytes, time_ms: int
) -> Consent:
    """Return a consent as it applies to a practitioner who may have signed it as the patient's representative.

    For example, a doctor is her nephew's guardian, and permits her own hospital. From protocol version 7, that permit
    opens only the general records to her, and only while she has a guardian's powers. Her colleagues are unaffected.
    """
    is_own = patient_consent.granted_by == practitioner and patient_consent.parent is None
    if not is_own or not has_strict_powers(state, time_ms):
        return patient_consent
    expired_consent = consent.without_permits(patient_consent)
    capacity = representation.capacity_of(state, practitioner, patient_consent.patient, time_ms)
    if capacity != representation.GUARDIAN:
        return expired_consent
    provisions = [
        expired_provision if consent.reaches_beyond_general(state, provision) else provision
        for provision, expired_provision in zip(
            patient_consent.provisions, expired_consent.provisions, strict=True
        )
    ]
    return msgspec.structs.replace(patient_consent, provisions=provisions)


def _consents(
    state: StateReader, patient: bytes, parties: tuple[bytes, ...], *, allow_permits: bool
) -> tuple[tuple[bytes, Consent], ...]:
    """Return the patient's consents in force that name any of these parties.

    A consent's permit provisions are disabled unless `allow_permits` is set and they are still valid. Its denials
    always apply.
    """
    consents_by_id = {
        consent_id: patient_consent
        for party in parties
        for consent_id, patient_consent in consent.consents_between(state, patient, party)
        if consent.stands(state, patient_consent)
    }
    return tuple(
        (
            consent_id,
            patient_consent
            if allow_permits and consent.opens(state, patient_consent)
            else consent.without_permits(patient_consent),
        )
        for consent_id, patient_consent in consents_by_id.items()
    )
