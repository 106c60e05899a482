"""Release one letter to one addressee with an ordinary consent, whose encrypted condition names the letter's records.

The institution tells the patient which consent id to use. It therefore recognises the release on the ledger without
reading the condition, also after a restore. `web/portal/letters/releases.ts` grants the same consent in the browser.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.envelope import reference_tag
from consilium.client.crypto.obligations import facts_of
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.charts.record_links import ChartLinks, links_of
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.consent.withholding_conditions import lasting_name
from consilium.client.operations.network.history import RecordLine
from consilium.client.session import Session
from consilium.contracts.access import consent
from consilium.contracts.access.consent import CONSENTS, PERMIT, Provision, RevokeConsent
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import REFERENCES_MAX, Condition
from consilium.contracts.records import records
from consilium.database import Database
from consilium.database.addressed_letters import AddressedLetter, Offer
from consilium.gateway.shared.core.requester import TREATMENT
from consilium.gateway.workflows.letters.withholdings import is_withheld, withholdings_of
from consilium.gateway.workflows.referrals.own_records import versions_of
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

RELEASE_MS: Final = 365 * DAY_MS
RELEASES_PER_VERSION_MAX: Final = 8
"""How often a patient can release the same version again after she has revoked it."""
CONSENTS_PER_ADDRESSEE_MAX: Final = consent.CONSENTS_PER_GRANTEE_MAX - 2
"""The other places stay free, so that the patient can always block the addressee."""
CONSENT_ID_BYTES: Final = 16


class Parts(NamedTuple):
    """A letter's newest version with its files. `names` is empty if no condition would select only these records."""

    lines: Sequence[RecordLine]
    names: tuple[bytes, ...]


class Releases(NamedTuple):
    """A letter's consents on the ledger. `next_id` is None if the patient cannot give another one."""

    used_ids: Sequence[bytes]
    active_ids: Sequence[bytes]
    next_id: bytes | None


async def parts_of(
    session: Session, patient: bytes, line: RecordLine, letter: OwnRecord, *, is_general: bool
) -> Parts:
    """Find what a release must cover. It leaves out the HL7 v2 message, which can hold other records."""
    links = await asyncio.to_thread(links_of, letter.header, letter.raw)
    if is_general and not (links.attachments or links.content_ids):
        return Parts([line], ())
    family = await family_of(session, patient, [line.record])
    chart = family.chart
    member_ids = chart.by_author_of(line.record, family.versions | family.files | family.content)
    file_ids = {file_id for url in links.attachments for file_id in chart.files(line.record, url)}
    newest_ids = sorted(
        record_id
        for record_id in chart.versions(file_ids) & member_ids
        if chart.lines[record_id].later is None
    )
    names = await asyncio.to_thread(_names, chart, [line.record, *newest_ids], member_ids)
    return Parts([line, *(chart.lines[record_id] for record_id in newest_ids)], names)


def _names(
    chart: ChartLinks, record_ids: Sequence[bytes], member_ids: Collection[bytes]
) -> tuple[bytes, ...]:
    """Return a name for each record that none of the author's other records has, or nothing if one lacks it."""
    taken_names = {
        name
        for other_id in chart.by_author_of(record_ids[0], chart.links)
        if other_id not in member_ids
        for name in facts_of(b"", chart.links[other_id].header).instances
    }
    names = set()
    for record_id in record_ids:
        if (links := chart.links.get(record_id)) is None:
            return ()
        candidates = (
            lasting_name(links.header),
            links.header.full_url and reference_tag(links.header.full_url),
        )
        if (name := next((name for name in candidates if name and name not in taken_names), None)) is None:
            return ()
        names.add(name)
    return tuple(sorted(names)) if len(names) <= REFERENCES_MAX else ()


def offer_for(
    database: Database, letter: AddressedLetter, compartments: Collection[bytes], names: tuple[bytes, ...]
) -> Offer:
    """Return the release of these records. Another category or another file gives it other consent ids."""
    terms = (letter.patient, letter.addressee, b"".join(sorted(compartments)), b"".join(names))
    consent_ids = (
        database.lookup("addressed_letters.release", *terms, str(number))[:CONSENT_ID_BYTES]
        for number in range(RELEASES_PER_VERSION_MAX)
    )
    return Offer(tuple(sorted(compartments)), names, tuple(consent_ids))


async def releases_of(session: Session, letter: AddressedLetter) -> Releases:
    """Look up a letter's releases. Raises Refused `rpc.*`."""
    now_ms = session.clock_ms

    def read(state: StateReader) -> Releases:
        entries = {consent_id: CONSENTS.get(state, consent_id) for consent_id in letter.consent_ids}
        used = {consent_id: entry for consent_id, entry in entries.items() if entry is not None}
        live_count = sum(
            entry.not_after > now_ms and consent.stands(state, entry)
            for _, entry in consent.consents_between(state, letter.patient, letter.addressee)
        )
        offered_ids = (
            letter.offer.consent_ids if letter.offer and live_count < CONSENTS_PER_ADDRESSEE_MAX else ()
        )
        return Releases(
            list(used),
            [consent_id for consent_id, entry in used.items() if consent.permits_still(state, entry, now_ms)],
            next((consent_id for consent_id in offered_ids if consent_id not in used), None),
        )

    return await CertifiedState(session.rpc).judge(read)


def is_released(letter: AddressedLetter, releases: Releases) -> bool:
    """Return whether a release of the letter's present records is in force."""
    return letter.offer is not None and not set(letter.offer.consent_ids).isdisjoint(releases.active_ids)


async def grant(institution: Session, patient: Session, letter: AddressedLetter) -> None:
    """Release a letter with the patient's managed wallet, unless it is released.

    Raises:
        Refused: `letters.not_releasable`, `gateway.unreachable`, and as `Session.submit`.
    """
    releases, offer = await releases_of(institution, letter), letter.offer
    if is_released(letter, releases):
        return
    if offer is None or releases.next_id is None or letter.state in ("blocked", "ended"):
        raise Refused("letters.not_releasable")
    (history, *_) = await versions_of(institution, letter.patient, [letter.record]) or [[]]
    if await is_withheld(institution, await withholdings_of(patient, letter), history):
        raise Refused("letters.not_releasable", "the patient has withheld this letter")
    until_ms, unreached = patient.clock_ms + RELEASE_MS, set[bytes]()
    await grant_provisions(
        patient,
        [Provision(0, PERMIT, [letter.addressee], [TREATMENT], list(offer.compartments), 0, until_ms, True)],
        conditions=[Condition(0, instances=list(offer.names), institutions=[institution.identity])],
        identifier=releases.next_id,
        on_undelivered=unreached.update,
    )
    if unreached and not await _has_enough_custodians(institution, offer, unreached):
        await patient.act("consent.revoke", RevokeConsent(releases.next_id), certified=True)
        raise Refused("gateway.unreachable", "too few custodians have received the release; try again later")


async def revoke(institution: Session, patient: Session, letter: AddressedLetter) -> None:
    """Revoke a letter's releases with the patient's managed wallet. Raises as `Session.submit`."""
    for consent_id in (await releases_of(institution, letter)).active_ids:
        await patient.act("consent.revoke", RevokeConsent(consent_id), certified=True)


async def _has_enough_custodians(session: Session, offer: Offer, unreached: set[bytes]) -> bool:
    for compartment_id in offer.compartments:
        compartment = await session.state(records.COMPARTMENTS, compartment_id)
        epoch = compartment and await session.state(
            records.EPOCHS, compartment_id, records.epoch_bytes(compartment.epoch)
        )
        if epoch and len(set(epoch.custodians) - unreached) < len(epoch.commitments):
            return False
    return True
