"""Data entry at a site. The ledger cannot see the encrypted entries, so the site and each reader enforce the rules.

No data is added for a participant who has withdrawn, lacks valid consent, or has come of age without giving their
own. Existing entries can be corrected, with a reason, until the data lock.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from nacl.utils import random

from consilium.appkit import monotonic_s
from consilium.applications.trials.client import queries
from consilium.applications.trials.contract import participants
from consilium.applications.trials.contract.data import DATA_LETTER
from consilium.applications.trials.contract.trial import LOCKED, NOT_YOURS, Course, number_key
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.errors import BAD_TEXT, BROKEN_TRAIL, ENTERED_ALREADY, NOT_OF_AGE, OF_AGE
from consilium.applications.trials.model import audit_trail, participant_key as slips
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.applications.trials.model.private_data import DataText, Entry, unseal
from consilium.client import (
    Carried,
    RpcClient,
    Session,
    Wallet,
    carried,
    private_data,
    reading_private_data as reading,
    require_not_erased,
)
from consilium.contracts.api import DAY_MS, identity, is_quarter_day

OWN_CONSENT_MS: Final = 400 * DAY_MS
"""The minimum time for which the signed consent of a participant who has come of age can be submitted."""
CACHE_TTL_S: Final = 1.0


class ParticipantCache:
    """A one-second cache of one participant's ledger state, so that an import does not query it for every value."""

    def __init__(self) -> None:
        self._cached: dict[bytes, tuple[participants.Participant, Course, int]] = {}
        self._until_s = 0.0

    async def of(
        self, session: Session, participant_id: bytes
    ) -> tuple[participants.Participant, Course, int]:
        """Return the participant, the trial's progress and the time. Raises `trials.not_yours` or `trials.locked`."""
        if participant_id not in self._cached or monotonic_s() >= self._until_s:
            self._cached = {participant_id: await _load_site_participant(session, participant_id)}
            self._until_s = monotonic_s() + CACHE_TTL_S
        return self._cached[participant_id]


async def enter(
    session: Session,
    book: SiteLog,
    participant: bytes,
    what: str,
    value: str,
    *,
    by: str,
    reason: str = "",
    signer: Wallet | None = None,
    recent: ParticipantCache | None = None,
) -> Entry:
    """Add a participant's value to the site's log. `by` names who enters it, and `signer` optionally signs it.

    `reason` is for a value that already was a correction in the system that it comes from.

    Raises:
        Refused: `trials.locked`, `trials.left`, `trials.no_consent`, `trials.of_age`, `trials.entered_already` or
            `erasure.erased`.
    """
    ledger_participant, progress, now_ms = await (recent or ParticipantCache()).of(session, participant)
    participants.require_taking_part(ledger_participant, progress, now_ms)
    await recover_entries(session, ledger_participant.trial, book)
    require_own_consent(book, participant, now_ms)
    _require_new(book, participant, what)
    for patient in book.accounts_of([participant]):
        await require_not_erased(session, patient)
    return await _add(
        book,
        signer,
        participant=participant,
        item_name=what,
        value=value,
        reason=reason,
        author=by,
        at_ms=now_ms,
    )


async def correct(
    session: Session,
    book: SiteLog,
    number: int,
    value: str,
    *,
    by: str,
    reason: str,
    signer: Wallet | None = None,
    recent: ParticipantCache | None = None,
) -> Entry:
    """Add a correction and keep the original entry. Repeating the same correction has no effect.

    Raises:
        Refused: `trials.no_reason`, `trials.locked` or `trials.broken_trail`.
    """
    if not 0 < number <= len(book.entries):
        raise BROKEN_TRAIL(f"there is no entry {number}; the log has {len(book.entries)}")
    original_entry = book.entries[number - 1]
    ledger_participant, _, now_ms = await (recent or ParticipantCache()).of(
        session, original_entry.participant
    )
    await recover_entries(session, ledger_participant.trial, book)
    latest_entry = book.current_entries[original_entry.participant, original_entry.what]
    if (latest_entry.of, latest_entry.value, latest_entry.reason, latest_entry.by) == (
        number,
        value,
        reason.strip(),
        by,
    ):
        return latest_entry
    return await _add(
        book,
        signer,
        participant=original_entry.participant,
        item_name=original_entry.what,
        value=value,
        corrected_number=number,
        reason=reason.strip(),
        author=by,
        at_ms=now_ms,
    )


async def grown(
    session: Session, book: SiteLog, participant: bytes, *, by: str, form: int | None = None
) -> ParticipantKey:
    """Record that a participant who has come of age has consented in person, and return their new key.

    The key becomes valid on the ledger when `own_consent` is submitted. Submit those together on the first day of a
    quarter, so that no date reveals a birthday. `form` is the version that they signed.

    Raises:
        Refused: `trials.locked`, `trials.left`, `trials.form_over` or `trials.not_of_age`.
    """
    ledger_participant, progress, now_ms = await _load_site_participant(session, participant)
    if ledger_participant.state == "left":
        raise participants.LEFT(f"at {ledger_participant.since_ms} ms")
    await recover_entries(session, ledger_participant.trial, book)
    person = book.people.get(participant)
    if person is None or person.of_age_ms is None:
        raise NOT_OF_AGE("the site's log has no date on which they come of age")
    if now_ms < person.of_age_ms:
        raise NOT_OF_AGE(f"{person.name} comes of age at {person.of_age_ms} ms")
    version = queries.form_to_sign(progress, form, now_ms)
    new_key, until_ms = slips.new(), _quarter_day_after(now_ms + OWN_CONSENT_MS)
    signed_consent = new_key.consent(
        session.chain_id,
        ledger_participant.trial,
        ledger_participant.site,
        version,
        until_ms=until_ms,
        participant=participant,
    )
    consent_text = carried.write(signed_consent).decode()
    await _add(
        book,
        None,
        participant=participant,
        item_name=OWN_CONSENT,
        value=consent_text,
        author=by,
        at_ms=now_ms,
    )
    return new_key


def _quarter_day_after(time_ms: int) -> int:
    """Return the next first day of a quarter.

    A signature's expiry is public, and a fixed offset would reveal a birthday.
    """
    day_ms = time_ms - time_ms % DAY_MS + DAY_MS
    while not is_quarter_day(day_ms):
        day_ms += DAY_MS
    return day_ms


def own_consent(site_log: SiteLog, participant_id: bytes) -> Carried[participants.Consent]:
    """Return the signed consent of a participant who has come of age. Raises `trials.no_consent` if there is none."""
    consent_entries = [
        entry
        for entry in site_log.entries
        if (entry.participant, entry.what) == (participant_id, OWN_CONSENT)
    ]
    if not consent_entries:
        raise participants.NO_CONSENT(f"{participant_id.hex()} has not consented in person")
    return carried.read(consent_entries[-1].value.encode(), "trials.consent", participants.Consent)


def require_own_consent(site_log: SiteLog, participant_id: bytes, now_ms: int) -> None:
    """Raise `trials.of_age` if a participant has come of age and has only a parent's consent."""
    person = site_log.people.get(participant_id)
    if person is None or person.of_age_ms is None or now_ms < person.of_age_ms:
        return
    if (participant_id, OWN_CONSENT) not in site_log.current_entries:
        raise OF_AGE(person.name)


async def _load_site_participant(
    session: Session, participant_id: bytes
) -> tuple[participants.Participant, Course, int]:
    """Return a participant of this site, the progress of their unlocked trial, and the current block time."""
    ledger_participant = await queries.participant(session, participant_id, is_for_site=True)
    if ledger_participant.site != session.identity:
        raise NOT_YOURS(f"their site is {ledger_participant.site.hex()}")
    progress = await queries.course(session, ledger_participant.trial)
    if progress.locked_ms is not None:
        raise LOCKED(f"since {progress.locked_ms} ms")
    return ledger_participant, progress, await session.tip_ms()


def _require_new(site_log: SiteLog, participant_id: bytes, item_name: str) -> None:
    """Reject a second entry for the same item, which would count twice and change the value without a reason."""
    if item_name == OWN_CONSENT:
        raise BAD_TEXT(f"`{item_name}` is written by `consilium trials grown`: give the value another name")
    existing_entry = site_log.current_entries.get((participant_id, item_name))
    if existing_entry is not None:
        raise ENTERED_ALREADY(f"{item_name}, by entry {existing_entry.number}")


async def _add(
    site_log: SiteLog,
    signer: Wallet | None,
    *,
    participant: bytes,
    item_name: str,
    value: str,
    corrected_number: int | None = None,
    reason: str = "",
    author: str,
    at_ms: int,
) -> Entry:
    entry = Entry(
        len(site_log.entries) + 1,
        participant,
        item_name,
        value,
        corrected_number,
        reason,
        author,
        at_ms,
        random(16),
    )
    entry = entry if signer is None else audit_trail.signed(entry, signer.signing)
    await site_log.add(entry)
    return entry


# --- reading ----------------------------------------------------------------------------------------------------------


async def read(session: Session, trial: bytes, site: bytes, clients: Sequence[RpcClient] = ()) -> list[Entry]:
    """Fetch and verify all of a site's data against the ledger, as the sponsor, a monitor or the site itself.

    Raises:
        Refused: `trials.broken_trail`, `trials.no_reason` (detected by the reader), `letters.*` or
            `trials.unreadable`.
    """
    verified_entries: list[Entry] = []
    for batch_number, batch in enumerate(await queries.batches(session, trial, site), start=1):
        data_key = trial + site + number_key(batch_number)
        ciphertext = await private_data.fetch(session, clients, DATA_LETTER, data_key, digest=batch.sealed)
        entries = unseal(session.wallet, ciphertext, DataText).entries
        with reading():
            if audit_trail.root(entries) != batch.root or len(entries) != batch.entries:
                raise BROKEN_TRAIL(f"batch {batch_number} does not match its record on the ledger")
            if sum(entry.of is not None for entry in entries) != batch.corrections:
                raise BROKEN_TRAIL(
                    f"batch {batch_number} has a different number of corrections than the ledger records"
                )
            for entry in entries:
                audit_trail.require_next(verified_entries, entry)
                verified_entries.append(entry)
    with reading():
        await _require_staff(session, site, verified_entries)
    return verified_entries


async def recover_entries(session: Session, trial_id: bytes, site_log: SiteLog) -> None:
    """Fetch the submitted entries that a restore has lost, so that no new entry takes one of their numbers.

    Raises Refused as `read` does.
    """
    if not site_log.may_lack_batches:
        return
    submitted_count = sum(
        batch.entries for batch in await queries.batches(session, trial_id, session.identity)
    )
    if submitted_count > len(site_log.entries):
        submitted_entries = await read(session, trial_id, session.identity)
        if (
            submitted_entries[: len(site_log.entries)] == site_log.entries
        ):  # Otherwise it is another trial's log.
            for entry in submitted_entries[len(site_log.entries) :]:
                await site_log.add(entry)
    site_log.may_lack_batches = False


async def _require_staff(session: Session, site_id: bytes, entries: Sequence[Entry]) -> None:
    """Raise `trials.broken_trail` unless each signature is by the site's staff, with a key that was valid then."""
    keys = list(dict.fromkeys(entry.key for entry in entries if entry.key is not None))
    key_entries = dict(zip(keys, await session.states(identity.KEYS, keys) if keys else (), strict=True))
    signer_ids = list(
        dict.fromkeys(key_entry.identity for key_entry in key_entries.values() if key_entry is not None)
    )
    signers = await session.states(identity.IDENTITIES, signer_ids) if signer_ids else []
    staff_ids = {
        signer_id
        for signer_id, signer in zip(signer_ids, signers, strict=True)
        if signer and site_id in (signer_id, signer.sponsor)
    }
    for entry in entries:
        key_entry = key_entries.get(entry.key) if entry.key is not None else None
        if entry.key is not None and (
            key_entry is None or key_entry.identity not in staff_ids or not _was_valid(key_entry, entry.at_ms)
        ):
            raise BROKEN_TRAIL(f"entry {entry.number} was not signed with a valid key of the site's staff")


def _was_valid(key_entry: identity.KeyEntry, at_ms: int) -> bool:
    end_times = [end_ms for end_ms in (key_entry.revoked_ms, key_entry.not_after) if end_ms is not None]
    return key_entry.added_ms <= at_ms < min(end_times, default=at_ms + 1)
