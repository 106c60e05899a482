"""Synchronise denials between linked accounts, although the ledger itself knows nothing about links.

Each denial is copied as an ordinary consent of the other account. The copies are a function of both accounts'
current consents (`client.linking.denials`), so `keep_up` is idempotent. Their ids derive from the account's `end`, a
value that only its wallet and the link document hold while the link lasts. Both accounts therefore recognise a copy and
never copy it back. An id does not depend on the other account, so it confirms no guess about it (docs/adr/0234).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import denials
from consilium.client.linking.accounts import ends_of, links_of
from consilium.client.linking.denials import AccessRegion
from consilium.client.linking.document import LinkedAccount, verified_link_in
from consilium.client.operations.charts import access
from consilium.client.operations.identity.keys import former_keys
from consilium.client.operations.network.history import events_of, in_parts
from consilium.client.operations.records import records as recording
from consilium.client.session import Session, slices
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.derived_ids import legacy_shared_id
from consilium.contracts.access import consent, delegation, treatment
from consilium.contracts.access.consent import EVERYBODY, Consent, Provision
from consilium.contracts.kernel import settings
from consilium.contracts.people import choices, identity, representation
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader


@dataclass(frozen=True, slots=True)
class KeptUp:
    """The ids of the copied denials that a synchronisation granted and revoked.

    `conditional` counts the other account's denials with encrypted conditions, which are not copied and must be
    granted manually.
    """

    granted: tuple[bytes, ...]
    revoked: tuple[bytes, ...]
    conditional: int


async def keep_up(
    session: Session, other: bytes, other_wallet: Wallet | None = None, *, linked: LinkedAccount | None = None
) -> KeptUp:
    """Copy a linked account's denials to the session's account. Call it whenever either account's consents change.

    Denials that predate the link exempt what this account permitted then, while that permit lasts. Later denials
    apply in full. The call is idempotent.

    Args:
        session: The session of the patient's wallet, whether self-held or managed.
        other: The linked account's id.
        other_wallet: Its wallet. Without it, a denial of one sensitive category applies to all sensitive
            categories, and the link document may be read, which the access log shows.
        linked: The link, if the session's wallet cannot derive it (see `charts.links_in`).

    Returns:
        The copies that were granted and revoked.

    Raises:
        Refused: `links.unknown`.
    """
    account_id, now_ms = session.identity, await session.tip_ms()
    links = [linked] if linked is not None else await links_of(session, session.wallet)
    linked = next((link for link in links if link.account == other), None)
    if linked is None:
        raise Refused("links.unknown", f"accounts {account_id.hex()} and {other.hex()} are not linked")
    own_ends = [linked.end, *await ends_of(session, session.wallet, other)]
    own_copy_ids = await _copy_ids(session, other, account_id, own_ends)
    all_consents = await _consents(session, account_id)
    other_consents = await _original_denials(session, linked, other_wallet)
    own_consents = {
        consent_id: stored_consent
        for consent_id, stored_consent in all_consents.items()
        if consent_id not in {*own_copy_ids}
    }
    allowed_regions = await _allowed_regions(session, account_id, own_consents.values(), linked.since_ms)
    all_compartments, map_compartments = await _compartment_mapping(session, other, other_wallet)
    actors_overlap = await _overlap_predicate(
        session, [*own_consents.values(), *other_consents.values()], allowed_regions
    )
    denied_regions: list[AccessRegion] = []
    for other_consent in other_consents.values():
        regions = denials.denied(other_consent, map_compartments, actors_overlap)
        if other_consent.granted_ms <= linked.since_ms:
            regions = [
                remainder
                for region in regions
                for remainder in denials.subtract_regions(region, allowed_regions, actors_overlap)
            ]
        # One account may have blocked the other as a relative, but a consent cannot name its own patient.
        denied_regions += [region for region in regions if region.actor != account_id]
    wanted_provisions = denials.provisions(denied_regions, all_compartments, now_ms)
    return await _reconcile_copies(
        session,
        await _unused_ids(session, linked.end, len(wanted_provisions)),
        own_copy_ids,
        all_consents,
        wanted_provisions,
        now_ms,
        _count_conditional(other_consents.values()),
    )


async def drop_copies(
    session: Session, other: bytes, *, links: Sequence[LinkedAccount] = ()
) -> tuple[bytes, ...]:
    """Revoke all denials that were copied from `other` to the session's account, and return their ids.

    Args:
        other: The linked account's id.
        links: The links to it that the session's wallet cannot derive (see `charts.links_in`).

    Returns:
        The ids of the revoked consents.

    Raises:
        Refused: `consent.unknown`, `consent.already_revoked`, `consent.not_the_patient`, and as `Session.submit`.
    """
    ends = [*(link.end for link in links), *await ends_of(session, session.wallet, other)]
    copy_ids, consents_by_id = (
        await _copy_ids(session, other, session.identity, ends),
        await _consents(session, session.identity),
    )
    now_ms = await session.tip_ms()
    changes = await _reconcile_copies(session, (), copy_ids, consents_by_id, [], now_ms, 0)
    return changes.revoked


async def _reconcile_copies(
    session: Session,
    unused_ids: Sequence[bytes],
    copy_ids: Sequence[bytes],
    consents_by_id: Mapping[bytes, Consent],
    wanted_provisions: Sequence[Sequence[Provision]],
    now_ms: int,
    conditional_count: int,
) -> KeptUp:
    """Revoke outdated copies and grant missing ones, together in one transaction if they fit."""
    missing_provisions = {_normalise(provisions, now_ms): provisions for provisions in wanted_provisions}
    revoked_ids = []
    for copy_id in copy_ids:
        existing_copy = consents_by_id.get(copy_id)
        normalised_form = None if existing_copy is None else _normalise(existing_copy.provisions, now_ms)
        if normalised_form and missing_provisions.pop(normalised_form, None) is None:
            revoked_ids.append(copy_id)
    grants_by_id = dict(zip(unused_ids, missing_provisions.values(), strict=False))
    operations = [
        operation("consent.revoke", consent.RevokeConsent(consent_id)) for consent_id in revoked_ids
    ]
    operations += [
        operation("consent.grant", consent.GrantConsent(consent_id, session.identity, list(provisions)))
        for consent_id, provisions in grants_by_id.items()
    ]
    for batch in slices(operations):
        await session.submit(batch, certified=True)
    return KeptUp(tuple(grants_by_id), tuple(revoked_ids), conditional_count)


def _normalise(provisions: Sequence[Provision], now_ms: int) -> frozenset[tuple[object, ...]]:
    """Normalise denial provisions from `now_ms` on, for comparison."""
    return frozenset(
        (
            tuple(provision.actors or ()),
            tuple(provision.purposes or ()),
            tuple(provision.compartments or ()),
            max(provision.not_before, now_ms),
            provision.not_after,
        )
        for provision in provisions
        if provision.not_after > now_ms
    )


def _count_conditional(consents: Iterable[Consent]) -> int:
    return sum(
        any(
            provision.effect == consent.DENY and provision.conditional
            for provision in stored_consent.provisions
        )
        for stored_consent in consents
    )


async def _first_key(session: Session, account_id: bytes) -> bytes:
    """Return the first encryption key of an account's wallet, so that the copies' ids survive a key replacement."""
    account_state = await session.identity_of(account_id)
    old_keys = await former_keys(session, account_id, account_state)
    return old_keys[0].encryption_key if old_keys else account_state.encryption_key


async def _original_denials(
    session: Session, linked: LinkedAccount, other_wallet: Wallet | None
) -> dict[bytes, Consent]:
    """Return the linked account's consents that deny something, except those that it has copied from this account."""
    consents = {
        consent_id: stored_consent
        for consent_id, stored_consent in (await _consents(session, linked.account)).items()
        if any(provision.effect == consent.DENY for provision in stored_consent.provisions)
    }
    if not consents:
        return {}
    ends = [] if other_wallet is None else await ends_of(session, other_wallet, session.identity)
    if not ends and (other_end := linked.other_end or await _read_other_end(session, linked)):
        ends = [other_end]
    for copy_id in await _copy_ids(session, linked.account, linked.account, ends):
        consents.pop(copy_id, None)
    return consents


async def _read_other_end(session: Session, linked: LinkedAccount) -> bytes | None:
    """Read the other account's `end` from the link document, or return None if the document is unavailable.

    A denial must not wait for the custodians. Without the document, copies are copied back until the next
    synchronisation, which denies too much rather than too little.
    """
    try:
        request = await access.request(session, "PATRQT", record_ids=[linked.record], automated=True)
        opened_records = (await access.fetch(session, request)).opened
    except Refused:
        return None
    for record in opened_records:
        link = await verified_link_in(session, record.record, record.header.fields, record.payload)
        if link is not None:
            return link.link.end_in(linked.account)
    return None


async def _unused_ids(session: Session, end: bytes, count: int) -> list[bytes]:
    first_number = len(await _used_ids(session, partial(denials.copy_id, end)))
    return [denials.copy_id(end, denials.encoded(first_number + index)) for index in range(count)]


async def _copy_ids(
    session: Session, other_account_id: bytes, account_id: bytes, ends: Sequence[bytes]
) -> list[bytes]:
    """Return the ids of the denials that were copied to `account_id`, which is the session's account or the other one.

    `ends` belong to that account's halves of the links between the two.
    """
    other_first_key = await _first_key(session, other_account_id)
    copy_ids = await _used_ids(
        session, partial(legacy_shared_id, session.wallet, other_first_key, "copied denial", account_id)
    )
    for end in dict.fromkeys(ends):
        copy_ids += await _used_ids(session, partial(denials.copy_id, end))
    return copy_ids


async def _used_ids(session: Session, derive_id: Callable[[bytes], bytes]) -> list[bytes]:
    """Return the ids of a numbered series of consents, up to the first that the ledger does not have."""
    copy_ids: list[bytes] = []
    while len(copy_ids) < denials.COPIES_MAX:
        copy_id = derive_id(denials.encoded(len(copy_ids)))
        if await session.state(consent.CONSENTS, copy_id) is None:
            break
        copy_ids.append(copy_id)
    return copy_ids


async def _consents(session: Session, patient: bytes) -> dict[bytes, Consent]:
    """Return a patient's consents that are in force. A consent granted before the patient claimed the account keeps
    only its denials.
    """
    consent_ids: list[bytes] = []
    async for event_entry in events_of(
        session.rpc, (consent.GRANTED.name, delegation.PASSED_ON.name), patient
    ):
        if event_entry.event.subjects[0] != patient:
            continue
        if event_entry.event.kind == consent.GRANTED.name:
            consent_ids.append(
                codec.decode(event_entry.event.data, consent.GrantConsent, EVENT_BYTES_MAX).consent
            )
        else:
            consent_ids.append(
                codec.decode(event_entry.event.data, delegation.PassOn, EVENT_BYTES_MAX).consent
            )
    state = CertifiedState(session.rpc)
    consents = await in_parts(
        consent_ids, lambda consent_id: state.judge(partial(_consent_in_force, consent_id=consent_id))
    )
    return {
        consent_id: stored_consent
        for consent_id, stored_consent in zip(consent_ids, consents, strict=True)
        if stored_consent is not None
    }


def _consent_in_force(state: StateReader, consent_id: bytes) -> Consent | None:
    stored_consent = consent.CONSENTS.get(state, consent_id)
    if stored_consent is None or not consent.stands(state, stored_consent):
        return None
    return stored_consent if consent.opens(state, stored_consent) else consent.without_permits(stored_consent)


async def _allowed_regions(
    session: Session, account_id: bytes, own_consents: Iterable[Consent], since_ms: int
) -> list[AccessRegion]:
    """Return the scopes of access that the account already permitted when it was linked to another account, and that it
    still permits through a consent, the network's policy or a guardianship.
    """
    patient_state = await session.state(records.PATIENTS, account_id)
    all_compartments = frozenset(patient_state.compartments if patient_state is not None else ())
    regions = [
        region
        for stored_consent in own_consents
        if stored_consent.granted_ms <= since_ms
        for region in denials.permitted(
            stored_consent,
            lambda compartments: all_compartments if compartments is None else frozenset(compartments),
        )
    ]
    general_id, _, _ = await recording.general_compartment(session, account_id)
    institutions: dict[bytes, None] = {}
    async for event_entry in events_of(session.rpc, (treatment.ATTESTED.name,), account_id):
        institutions[event_entry.event.subjects[1]] = None
    state = CertifiedState(session.rpc)
    now_ms = await session.tip_ms()
    for institution in institutions:
        regions += await state.judge(
            partial(
                _treatment_regions,
                account_id=account_id,
                institution=institution,
                general_compartment_id=general_id,
                since_ms=since_ms,
            )
        )
    regions += await state.judge(
        partial(_guardian_regions, account_id=account_id, general_compartment_id=general_id, now_ms=now_ms)
    )
    return regions


def _treatment_regions(
    state: StateReader, account_id: bytes, institution: bytes, general_compartment_id: bytes, since_ms: int
) -> list[AccessRegion]:
    if not choices.is_shared(state, account_id, institution):
        return []
    purposes = denials.covered(settings.current(state).policy_purposes)
    return [
        AccessRegion(
            institution,
            purposes,
            frozenset((general_compartment_id,)),
            relationship.begun_ms,
            relationship.not_after,
        )
        for _, relationship in treatment.relationships_between(state, account_id, institution)
        if relationship.ended_ms is None and relationship.begun_ms <= since_ms
    ]


def _guardian_regions(
    state: StateReader, account_id: bytes, general_compartment_id: bytes, now_ms: int
) -> list[AccessRegion]:
    account_state = representation.account_of(state, account_id)
    return [
        AccessRegion(
            guardian.identity,
            denials.covered(("PATRQT",)),
            frozenset((general_compartment_id,)),
            0,
            guardian.not_after,
        )
        for guardian in representation.current(account_state, representation.GUARDIAN, now_ms)
    ]


async def _compartment_mapping(
    session: Session, other_account_id: bytes, other_wallet: Wallet | None
) -> tuple[frozenset[bytes], denials.CompartmentMapper]:
    """Return this account's compartments, and a function that maps the other account's compartments to them."""
    patient_state = await session.state(records.PATIENTS, session.identity)
    all_compartments = frozenset(patient_state.compartments if patient_state is not None else ())
    general_id, _, _ = await recording.general_compartment(session, session.identity)
    other_general_id, _, _ = await recording.general_compartment(session, other_account_id)
    own_map = await _class_map(session, session.wallet)
    other_map = None if other_wallet is None else await _class_map(session, other_wallet)

    def map_compartments(compartments: Sequence[bytes] | None) -> frozenset[bytes]:
        if compartments is None:
            return all_compartments
        if own_map is None or other_map is None:
            sensitive_ids = (
                all_compartments - {general_id}
                if any(compartment != other_general_id for compartment in compartments)
                else frozenset()
            )
            return sensitive_ids | ({general_id} if other_general_id in compartments else frozenset())
        category_codes = [other_map.class_of(compartment) for compartment in compartments]
        return frozenset(own_map.compartment(code) for code in category_codes if code is not None)

    return all_compartments, map_compartments


async def _class_map(session: Session, wallet: Wallet) -> ClassMap | None:
    """Return the map from sensitivity categories to the patient's compartments, or None if this wallet cannot derive it
    because another wallet created the compartments.
    """
    try:
        return await recording.class_map_from(session, wallet)
    except Refused as refusal:
        if refusal.code != "records.class_map_wrong":
            raise
        return None


async def _overlap_predicate(
    session: Session, consents: Sequence[Consent], allowed_regions: Sequence[AccessRegion]
) -> denials.ActorsOverlap:
    """Build a function that returns whether two grantee ids may cover the same reader.

    For example, an institution's id also covers its staff. A team is assumed to overlap with every grantee.
    """
    actors = {actor for stored_consent in consents for actor in consent.actors_of(stored_consent.provisions)}
    actors |= {region.actor for region in allowed_regions}
    actor_ids = sorted(actors - {EVERYBODY})
    identities = await in_parts(actor_ids, lambda actor: session.state(identity.IDENTITIES, actor))
    employers = {
        actor: actor_state.sponsor if actor_state.kind == identity.PRACTITIONER else None
        for actor, actor_state in zip(actor_ids, identities, strict=True)
        if actor_state is not None
    }

    def actors_overlap(first_actor: bytes, second_actor: bytes) -> bool:
        if first_actor == second_actor or EVERYBODY in (first_actor, second_actor):
            return True
        if first_actor not in employers or second_actor not in employers:  # a team
            return True
        return employers[first_actor] == second_actor or employers[second_actor] == first_actor

    return actors_overlap
