"""Client functions for the operations of a clinical trial.

    key = participant_key.new()  # the participant's code
    await client.consent(site, key.consent(chain_id, trial, site.identity, 1, until_ms=soon))
    await client.enrol(site, key.participant)
    await client.randomise(site, key.participant)
    await client.assign(keeper, trial)
    arm = await unblinded.arm(pharmacy, key.participant)

Queries are in `queries`, data entry in `data_entry`, and emergency unblinding in `emergency`. Each function returns
once its operation is certified. If a response is lost, repeating the call reports what is already recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from consilium.applications.trials import contract
from consilium.applications.trials.client import (
    emergency,
    national_identifiers,
    publishing,
    queries,
    recruiting,
    unblinded,
)
from consilium.applications.trials.client.data_entry import recover_entries
from consilium.applications.trials.client.national_identifiers import Tagger
from consilium.applications.trials.client.recruiting import PatientInvitation
from consilium.applications.trials.contract import (
    data,
    documents,
    participants,
    randomisation,
    recruitment,
    trial,
    version_2,
)
from consilium.applications.trials.contract.trial import Apart, Drawing, number_key
from consilium.applications.trials.database.store import Batch, SavedInvitation, SiteLog
from consilium.applications.trials.errors import BAD_BOOK, BAD_CRITERIA, ELSEWHERE
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.applications.trials.model.private_data import (
    REPORT_CHARS_MAX,
    DataText,
    Entry,
    ReachText,
    ReportText,
    SeedText,
    require_text,
    seal,
)
from consilium.client import (
    Carried,
    CertifiedState,
    Committed,
    Disclosure,
    Registry,
    Session,
    carried,
    carry,
    contract_version,
    deposits,
    erased_patients,
    letter_digest,
    log_disclosure,
    new_id,
    private_data,
    registry,
    rehearse,
)
from consilium.contracts.api import DAY_MS, MediaType
from consilium.formats import terminology
from consilium.ledger.api import Refused, codec

DAYS_IF_FATAL: Final = 7
DAYS: Final = 15
TEXT: Final[MediaType] = "text/plain"

numbers: Final = national_identifiers
"""An alias for `national_identifiers`, which was called `numbers` in release ef180154."""

_RULES_BY_VERSION: Final = {
    trials_contract.version: Registry((*registry.CONTRACTS, trials_contract))
    for trials_contract in (contract.CONTRACT, version_2.CONTRACT)
}


# --- the sponsor ------------------------------------------------------------------------------------------------------


async def begin(
    session: Session,
    committee: bytes,
    drawn: Drawing | None,
    *,
    numbered: bool = True,
    apart: Sequence[Apart] = (),
    identifier: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Create a trial as its sponsor.

    Args:
        committee: The ethics committee's id.
        drawn: The design and roles of the randomisation, or None if the trial has none.
        numbered: Whether enrolment requires a tag of the participant's national identifier.
        apart: The trials whose participants are excluded.
        identifier: The trial's id. The default is a random one.

    Returns:
        The trial's 16-byte id and the committed transaction.

    Raises:
        Refused: `trials.unknown` if a trial in `apart` does not exist, because that exclusion would have no effect
            and could not be corrected.
    """
    for exclusion in apart:
        if await session.state(trial.TRIALS, exclusion.trial) is None:
            raise trial.UNKNOWN(f"trial {exclusion.trial.hex()}")
    trial_id = identifier or new_id()
    body = trial.Begin(trial_id, committee, numbered, list(apart), drawn)
    return trial_id, await _submit(session, "begin", body)


async def admit(session: Session, which: bytes, site: bytes, dispenser: bytes | None = None) -> Committed:
    """Add a site to a trial.

    Args:
        which: The trial's id.
        site: The site's id.
        dispenser: The institution that receives the site's allocations. The default is the site itself.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.locked`, `identity.not_an_institution`,
            `trials.not_apart`, and as `Session.submit`.
    """
    return await _submit(session, "admit", trial.Admit(which, site, dispenser or site))


async def dismiss(session: Session, which: bytes, site: bytes) -> Committed:
    """Close a site to new enrolment.

    Args:
        which: The trial's id.
        site: The site's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, and as `Session.submit`.
    """
    return await _submit(session, "dismiss", trial.Dismiss(which, site))


async def submit(
    session: Session, which: bytes, paper: documents.Kind, content: bytes, media_type: MediaType = TEXT
) -> tuple[int, Committed]:
    """Submit the next version of the consent form or protocol to the ethics committee, and return its number.

    A form is published and a protocol is not.

    Args:
        which: The trial's id.
        paper: Whether the document is the consent form or the protocol.
        content: The file's content.
        media_type: The file's media type.

    Returns:
        The version number and the committed transaction.

    Raises:
        Refused: `trials.not_next` if the latest version is identical; otherwise as `Session.submit`.
    """
    progress = await queries.course(session, which)
    if paper == "form":
        version = progress.drafts + 1
        document_digest = await publishing.publish(session, "form", content, media_type)
    else:
        version = progress.protocols + 1
        document_digest = publishing.protocol_digest(session.identity, version, media_type, content)
    latest_version = await session.state(documents.PAPERS, *documents.paper_key(which, paper, version - 1))
    if latest_version is not None and latest_version.revoked_ms is None:
        digest_as_latest = document_digest
        if paper == "protocol":
            digest_as_latest = publishing.protocol_digest(session.identity, version - 1, media_type, content)
        if latest_version.document == digest_as_latest:
            raise documents.NOT_NEXT(f"{paper} {version - 1} is identical to this file")
    return version, await _submit(session, "submit", documents.Submit(which, paper, version, document_digest))


async def enforce(
    session: Session, which: bytes, version: int, *, from_ms: int = 0, again_by_ms: int | None = None
) -> Committed:
    """Make an approved consent form current from `from_ms`, with an optional deadline for re-consent.

    Args:
        which: The trial's id.
        version: The document's version number.
        from_ms: The start time, in milliseconds since 1970. A time in the past means now.
        again_by_ms: The time by which participants who signed an older form must sign this one. None requires no
            re-consent.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.not_approved`, `trials.form_over`, `trials.too_soon`,
            `trials.not_next`, and as `Session.submit`.
    """
    return await _submit(session, "enforce", documents.Enforce(which, version, from_ms, again_by_ms))


async def register(
    session: Session,
    which: bytes,
    content: bytes,
    outcomes: Sequence[str],
    media_type: MediaType = "application/json",
) -> Committed:
    """Publish the trial's registration, with the texts of its primary outcomes.

    Args:
        which: The trial's id.
        content: The file's content.
        outcomes: The texts of the primary outcomes.
        media_type: The file's media type.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.locked`, `documents.withdrawn`, and as
            `Session.submit`.
    """
    document_digest = await publishing.publish(session, "registration", content, media_type)
    body = documents.Register(which, document_digest, documents.outcomes_of(list(outcomes)))
    return await _submit(session, "register", body)


async def plan(session: Session, which: bytes, content: bytes) -> Committed:
    """Record the hash of the final statistical analysis plan.

    Args:
        which: The trial's id.
        content: The file's content.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.locked`, and as `Session.submit`.
    """
    return await _submit(session, "plan", data.Plan(which, sha256(content).digest()))


async def lock(session: Session, which: bytes) -> Committed:
    """Lock the data of all sites permanently.

    Args:
        which: The trial's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.locked`, and as `Session.submit`.
    """
    return await _submit(session, "lock", data.Lock(which))


async def report(
    session: Session, which: bytes, content: bytes, outcomes: Sequence[str], media_type: MediaType = TEXT
) -> Committed:
    """Publish results with the texts of their primary outcomes.

    The checks run first, so a rejected report stays private.

    Args:
        which: The trial's id.
        content: The file's content.
        outcomes: The texts of the primary outcomes.
        media_type: The file's media type.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.not_ready`, `trials.unknown`, `trials.not_yours`, `trials.other_outcomes`,
            `documents.withdrawn`, and as `Session.submit`.
    """
    outcomes_digest = documents.outcomes_of(list(outcomes))
    overview = await queries.look(session, which)
    if overview.trial.owner != session.identity:
        raise trial.NOT_YOURS(f"the sponsor is {overview.trial.owner.hex()}")
    data.require_ready(overview.trial, overview.course)
    if overview.course.outcomes != outcomes_digest:
        raise data.OTHER_OUTCOMES()
    document_digest = await publishing.publish(session, "report", content, media_type)
    return await _submit(session, "report", data.Report(which, document_digest, outcomes_digest))


async def alert(
    session: Session, which: bytes, *, fatal: bool, reaction: bytes | None = None
) -> tuple[bytes, Committed]:
    """Record an unexpected serious adverse reaction and return its id.

    Its report is due in 7 days if it was `fatal` or life-threatening, and otherwise in 15.

    Args:
        which: The trial's id.
        fatal: Whether the reaction was fatal or life-threatening.
        reaction: The reaction's id. The default is a random one.

    Returns:
        The reaction's id and the committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.taken`, and as `Session.submit`.
    """
    reaction_id = reaction or new_id()
    body = data.Alert(which, reaction_id, DAYS_IF_FATAL if fatal else DAYS)
    return reaction_id, await _submit(session, "alert", body)


async def notify(session: Session, reaction: bytes, text: str) -> Committed:
    """Send the ethics committee a report or follow-up on a reaction.

    Args:
        reaction: The id from `alert`.
        text: The report, of at most REPORT_CHARS_MAX characters.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.bad_text` for invalid text, `trials.unknown`, `trials.not_yours`, and as `Session.submit`.
    """
    require_text("the report", text, REPORT_CHARS_MAX)
    ledger_reaction = await session.state(data.REACTIONS, reaction)
    if ledger_reaction is None:
        raise trial.UNKNOWN(f"reaction {reaction.hex()}")
    ciphertext = await _encrypt_for(
        session, [ledger_reaction.committee, ledger_reaction.owner], ReportText(text)
    )
    body = data.Notify(reaction, letter_digest(ciphertext))
    return await _submit_with_private_data(
        session, "notify", body, data.REACTION_LETTER, reaction, ciphertext
    )


# --- the ethics committee ---------------------------------------------------------------------------------------------


async def approve(session: Session, which: bytes, paper: documents.Kind, version: int) -> Committed:
    """Approve a version of the protocol or consent form.

    Args:
        which: The trial's id.
        paper: Whether the document is the consent form or the protocol.
        version: The document's version number.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.not_yours`, `trials.unknown`, `trials.approved_already`, and as `Session.submit`.
    """
    return await _submit(session, "approve", documents.Approve(which, paper, version))


async def revoke(session: Session, which: bytes, paper: documents.Kind, version: int) -> Committed:
    """Revoke an approval, so that no participant can be enrolled under that version.

    Args:
        which: The trial's id.
        paper: Whether the document is the consent form or the protocol.
        version: The document's version number.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.not_yours`, `trials.unknown`, `trials.not_approved`, and as `Session.submit`.
    """
    return await _submit(session, "revoke", documents.Revoke(which, paper, version))


# --- participants and sites -------------------------------------------------------------------------------------------


async def consent(session: Session, signed: Carried[participants.Consent]) -> Committed:
    """Submit a participant's signed consent. Only their site can submit the first one.

    A consent with a new key counts only after a waiting period, which `queries.waiting_replacement` returns.

    Args:
        signed: The consent that the participant signed.

    Returns:
        The committed transaction.

    Raises:
        Refused: `carried.*` or `trials.*`.
    """
    await _dry_run(session, "consent", signed.body)
    return await _relay(session, signed)


async def leave(session: Session, signed: Carried[participants.Leave]) -> Committed:
    """Relay a participant's signed withdrawal. Any network member can do this.

    Args:
        signed: The withdrawal that the participant signed.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.no_consent`, `carried.other_carrier`, `carried.over`, `carried.bad_signature`,
            `carried.used_already`, `trials.left`, and as `Session.submit`.
    """
    await _dry_run(session, "leave", signed.body)
    return await _relay(session, signed)


async def veto(session: Session, signed: Carried[version_2.Veto]) -> Committed:
    """Relay a participant's signed veto against the replacement of their key. Any network member can do this.

    Args:
        signed: The veto that the participant signed with their current key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.no_consent`, `trials.no_replacement`, `carried.*`, and as `Session.submit`.
    """
    await _dry_run(session, "veto", signed.body)
    return await _relay(session, signed)


async def replace_code(session: Session, signed: Carried[version_2.ReplaceCode]) -> Committed:
    """Relay a participant's own replacement of their key. Any network member can do this.

    Args:
        signed: The replacement that the participant signed with their current key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.no_consent`, `trials.taken`, `carried.*`, and as `Session.submit`.
    """
    await _dry_run(session, "replace_code", signed.body)
    return await _relay(session, signed)


async def leave_with_old_code(session: Session, signed: Carried[version_2.LeaveWithOldCode]) -> Committed:
    """Relay a withdrawal that a participant signed with a replaced key. Any network member can do this.

    Args:
        signed: The withdrawal that the participant signed.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.no_consent`, `trials.left`, `carried.*`, and as `Session.submit`.
    """
    await _dry_run(session, "leave_with_old_code", signed.body)
    return await _relay(session, signed)


async def discharge(session: Session, participant: bytes) -> Committed:
    """Withdraw a participant, as their site.

    Args:
        participant: The participant's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.no_consent`, `trials.not_yours`, `trials.left`, and as `Session.submit`.
    """
    return await _submit(session, "discharge", participants.Discharge(participant))


async def enrol(
    session: Session, participant: bytes, tag: Tagger | None = None, *, protocol: int | None = None
) -> Committed:
    """Enrol a participant who has consented, under the approved protocol or the given version.

    Args:
        participant: The participant's id.
        tag: Computes tags of the participant's national identifier, which are checked against the trials that
            exclude this one (see `national_identifiers.tagger`).
        protocol: The protocol version. The default is the approved one.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.elsewhere` if they are in such a trial.
    """
    ledger_participant = await queries.participant(session, participant)
    overview = await queries.look(session, ledger_participant.trial)
    latest_protocol = max(1, overview.course.protocols)  # if none is approved, the ledger reports that
    version = protocol or overview.course.protocol or latest_protocol
    enrolment_tag, exclusions = None, []
    if tag is not None:
        # Skip the lookups if the ledger would reject the enrolment anyway.
        await _dry_run(session, "enrol", participants.Enrol(participant, version, new_id() + new_id()))
        exclusions = await national_identifiers.excluding(session, ledger_participant.trial, overview.trial)
        await national_identifiers.require_apart(session, exclusions, tag, await session.tip_ms())
        enrolment_tag = await tag(ledger_participant.trial)
    body = participants.Enrol(participant, version, enrolment_tag)
    await _dry_run(session, "enrol", body)
    transaction = await _submit(session, "enrol", body)
    if tag is not None and exclusions:
        # The person may have been enrolled elsewhere concurrently. The later enrolment is withdrawn.
        try:
            await national_identifiers.require_apart(
                session, exclusions, tag, transaction.time_ms, before_ms=transaction.time_ms
            )
        except Refused as refusal:
            if refusal.code == ELSEWHERE.code:
                await discharge(session, participant)
            raise
    return transaction


async def randomise(session: Session, participant: bytes, stratum: int = 0) -> Committed:
    """Give an enrolled participant the next position in their stratum's allocation list.

    Args:
        participant: The participant's id.
        stratum: The stratum's number, from 0.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.not_yours`, `trials.unknown`, `trials.locked`, `trials.left`, `trials.no_consent`,
            `trials.assigned_already`, `trials.full`, and as `Session.submit`.
    """
    return await _submit(session, "randomise", randomisation.Randomise(participant, stratum))


async def record(session: Session, which: bytes, book: SiteLog) -> list[Committed]:
    """Submit the entries of a site's log that are not yet on the ledger. It is safe to retry after a failure.

    Args:
        which: The trial's id.
        book: The site's log for this trial.

    Returns:
        One committed transaction for each new batch of entries.

    Raises:
        Refused: `trials.bad_book` if the log is an outdated copy.
    """
    overview = await queries.look(session, which)
    reader_ids = [overview.trial.owner, session.identity]
    reader_ids += [overview.trial.drawing.monitors] if overview.trial.drawing else []
    transactions: list[Committed] = []
    site = overview.sites.get(session.identity) or trial.Site(session.identity, 0)
    await recover_entries(session, which, book)
    if site.entries > len(book.entries):
        raise BAD_BOOK(
            f"the ledger has {site.entries} entries, and {book.path} {len(book.entries)}: an older copy?"
        )
    # the batch was committed, but its private data may not have been stored
    if last_batch := book.batches.get(site.batches):
        data_key = which + session.identity + number_key(last_batch.number)
        await private_data.leave(session, (), data.DATA_LETTER, data_key, last_batch.sealed)
    batch_number, submitted_count = site.batches, site.entries
    await _require_same_trial(session, which, book, submitted_count)
    # A participant may have been linked after their entries were sent. Logging is idempotent.
    linked_accounts = book.accounts_of(entry.participant for entry in book.entries[:submitted_count])
    await _log_batch(session, which, reader_ids, linked_accounts)
    while submitted_count < len(book.entries):
        batch_number += 1
        batch = book.batches.get(batch_number)
        if batch is None:
            batch = await _encrypt_batch(
                session, reader_ids, batch_number, book.entries[submitted_count:], submitted_count
            )
            await book.save_batch(batch)
        entries = book.entries[submitted_count : batch.entries]
        body = data.Record(
            trial=which,
            number=batch_number,
            entries=len(entries),
            corrections=sum(entry.of is not None for entry in entries),
            root=audit_trail.root(entries),
            sealed=letter_digest(batch.sealed),
        )
        if accounts := book.accounts_of(entry.participant for entry in entries):
            await _dry_run(session, "record", body)  # A refused batch must not appear in a patient's log.
            await _log_batch(session, which, reader_ids, accounts)
        data_key = which + session.identity + number_key(batch_number)
        transactions.append(
            await _submit_with_private_data(session, "record", body, data.DATA_LETTER, data_key, batch.sealed)
        )
        submitted_count = batch.entries
    return transactions


async def _require_same_trial(
    session: Session, trial_id: bytes, site_log: SiteLog, submitted_count: int
) -> None:
    """Reject the log of another trial, which would disclose that trial's data to this sponsor."""
    participant_ids = list({entry.participant for entry in site_log.entries[submitted_count:]})
    for participant in (
        await session.states(participants.PARTICIPANTS, participant_ids) if participant_ids else ()
    ):
        if participant is not None and participant.trial != trial_id:
            raise BAD_BOOK(
                f"{site_log.path} has data of trial {participant.trial.hex()}: each trial needs its own log"
            )


async def _encrypt_batch(
    session: Session,
    reader_ids: Sequence[bytes],
    batch_number: int,
    pending_entries: Sequence[Entry],
    submitted_count: int,
) -> Batch:
    """Encrypt a batch of the pending entries, halving it until it fits the private data size limit."""
    count = min(len(pending_entries), data.ENTRIES_MAX)
    while True:
        try:
            ciphertext = await _encrypt_for(session, reader_ids, DataText(tuple(pending_entries[:count])))
        except ValueError:
            if count == 1:
                raise
            count = (count + 1) // 2
        else:
            return Batch(batch_number, submitted_count + count, ciphertext)


# --- randomisation ----------------------------------------------------------------------------------------------------


async def commit(session: Session, which: bytes) -> Committed:
    """Commit to a randomisation seed derived from the wallet, as one of the trial's two seed providers.

    Args:
        which: The trial's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.taken`, and as `Session.submit`.
    """
    randomisation_setup = trial.drawing_of((await queries.look(session, which)).trial)
    seed = unblinded.own_seed(session.wallet, which)
    ciphertext = await _encrypt_for(session, [randomisation_setup.keeper], SeedText(seed))
    body = randomisation.Commit(which, sha256(seed).digest(), letter_digest(ciphertext))
    return await _submit_with_private_data(
        session, "commit", body, randomisation.SEED_LETTER, which + session.identity, ciphertext
    )


async def draw(session: Session, which: bytes) -> Committed:
    """Generate the allocation list from both seeds and commit to its root, as the unblinded statistician.

    Args:
        which: The trial's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.taken`, and as `Session.submit`.
    """
    await _dry_run(session, "draw", randomisation.Draw(which, bytes(32)))  # reports whose seed is missing
    allocation_list = await unblinded.own_list(session, which)
    return await _submit(session, "draw", randomisation.Draw(which, allocation_list.root))


async def assign(session: Session, which: bytes, again: Sequence[bytes] = ()) -> list[bytes]:
    """Send new allocations to their pharmacies and the emergency service, as the unblinded statistician.

    Args:
        which: The trial's id.
        again: The participants whose allocation must be resent.

    Returns:
        The ids of the participants whose allocations were sent.

    Raises:
        Refused: `trials.no_consent`, `trials.unknown`, `trials.not_yours`, and as `Session.submit`.
    """
    overview = await queries.look(session, which)
    emergency_service_id = trial.drawing_of(overview.trial).desk
    allocation_list = await unblinded.own_list(session, which)
    assigned_ids: list[bytes] = []
    for participant_id, participant in (await queries.people(session, which)).items():
        if (
            participant.place is None
            or participant.state == "left"
            or (participant.sealed is not None and participant_id not in again)
        ):
            continue
        ciphertext = await _encrypt_for(
            session,
            [participant.dispenser or participant.site, emergency_service_id],
            unblinded.allocation_of(allocation_list, participant_id, participant),
        )
        body = randomisation.Assign(participant_id, letter_digest(ciphertext))
        await _submit_with_private_data(
            session, "assign", body, participants.ASSIGNMENT, participant_id, ciphertext
        )
        assigned_ids.append(participant_id)
    return assigned_ids


async def unblind(session: Session, folder: Path) -> list[bytes]:
    """Record the emergency unblindings from a folder on the ledger, and return the newly recorded participants.

    Args:
        folder: The folder in which the emergency service saved its unblindings.

    Returns:
        The ids of the newly recorded participants.

    Raises:
        Refused: `trials.no_consent`, `trials.unknown`, `trials.not_yours`, `trials.bad_hour`,
            `trials.opened_already`, and as `Session.submit`.
    """
    recorded_ids: list[bytes] = []
    for unblinding in await asyncio.to_thread(emergency.openings, folder):
        if await session.state(randomisation.OPENINGS, unblinding.participant) is None:
            body = randomisation.Unblind(
                unblinding.participant, unblinding.hour_ms, letter_digest(unblinding.sealed)
            )
            await _submit(session, "unblind", body)
            recorded_ids.append(unblinding.participant)
        await private_data.leave(
            session, (), randomisation.OPENING_LETTER, unblinding.participant, unblinding.sealed
        )
    return recorded_ids


async def interim(session: Session, which: bytes) -> Committed:
    """Send all allocations so far to the monitors only, as the unblinded statistician.

    Args:
        which: The trial's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.not_yours`, `trials.not_next`, and as `Session.submit`.
    """
    overview = await queries.look(session, which)
    monitors_id = trial.drawing_of(overview.trial).monitors
    allocation_list = await unblinded.own_list(session, which)
    allocations = unblinded.allocations_so_far(allocation_list, await queries.people(session, which))
    ciphertext = await _encrypt_for(session, [monitors_id], allocations)
    interim_number = overview.course.interims + 1
    body = randomisation.Interim(which, interim_number, letter_digest(ciphertext))
    return await _submit_with_private_data(
        session, "interim", body, randomisation.INTERIM_LETTER, which + number_key(interim_number), ciphertext
    )


async def reveal(session: Session, which: bytes, seeder: bytes | None = None) -> Committed:
    """Reveal the session's seed or, as the unblinded statistician, that of a `seeder` who fails to.

    With both seeds revealed, anyone can verify the randomisation (`unblinded.check`).

    Args:
        which: The trial's id.
        seeder: The id of the seed provider. The default is the session's identity.

    Returns:
        The committed transaction.

    Raises:
        Refused: `trials.unknown`, `trials.no_plan`, `trials.not_yours`, `trials.other_seed`, `trials.taken`, and as
            `Session.submit`.
    """
    seeder_id = seeder or session.identity
    if seeder_id == session.identity:
        seed = await unblinded.committed_seed(session, which)
    else:
        seed = await unblinded.sealed_seed(session, which, seeder_id)
    await _dry_run(session, "reveal", randomisation.Reveal(which, seeder_id, seed))
    return await _submit(session, "reveal", randomisation.Reveal(which, seeder_id, seed))


# --- recruitment ------------------------------------------------------------------------------------------------------


async def count(
    session: Session,
    document: bytes,
    patients: Sequence[bytes],
    *,
    tables: terminology.Tables | None = None,
    report: Callable[[recruiting.Screening], None] = lambda screening: None,
) -> tuple[int, Committed]:
    """Publish a lower bound on how many of these patients are eligible and consent to research, or 0 if under 11.

    Args:
        document: The digest of the published recruitment call.
        patients: The ids of the patients to consider.
        tables: The institution's value sets and drug tables.
        report: Receives the screening's result, with the patients whose eligibility is unknown.

    Returns:
        The published lower bound and the committed transaction.

    Raises:
        Refused: `trials.locked`, `trials.unknown`, `trials.no_call`, `identity.not_an_institution`,
            `trials.small_count`, `trials.taken`, `trials.bad_criteria` if a value set is not loaded, and
            as `Session.submit`.
    """
    recruitment_notice = await recruiting.call_of(session, document)
    # fail before any chart is read
    await _dry_run(session, "count", recruitment.Count(recruitment_notice.trial, document, 0))
    terms = (*recruitment_notice.criteria.who.terms, *recruitment_notice.criteria.without.terms)
    if missing_sets := terminology.Matcher(tables).missing_value_sets(terms):
        raise BAD_CRITERIA(
            f"a count is final, so load the value set {missing_sets[0]} with `terminology load` first"
        )
    report(screening := await recruiting.screen(session, recruitment_notice, patients, tables))
    lower_bound = recruitment.at_least(len(screening.eligible))
    return lower_bound, await _submit(
        session, "count", recruitment.Count(recruitment_notice.trial, document, lower_bound)
    )


async def invite(
    session: Session,
    document: bytes,
    patients: Sequence[bytes],
    book: SiteLog,
    *,
    tables: terminology.Tables | None = None,
    report: Callable[[recruiting.Screening], None] = lambda screening: None,
    include_unknown: bool = False,
) -> int:
    """Invite the patients who are eligible, consent to research and have not been invited to this trial before.

    A repeated call resumes after a failure.

    Args:
        document: The digest of the published recruitment call.
        patients: The ids of the patients to consider.
        book: The site's log for this trial.
        tables: The institution's value sets and drug tables.
        report: Receives the screening's result, with the patients whose eligibility is unknown.
        include_unknown: Whether to invite those patients too.

    Returns:
        The number of patients invited, which is not disclosed to others.

    Raises:
        Refused: `trials.unknown`, `trials.no_call`, `identity.not_an_institution`, `trials.locked`,
            `trials.not_approved`, `trials.taken`, and as `Session.submit`.
    """
    recruitment_notice = await recruiting.call_of(session, document)
    await recruiting.send_last(session, recruitment_notice.trial, book)  # it may have been saved but not sent
    invitation_id = new_id()
    body = recruitment.Invite(
        invitation_id,
        recruitment_notice.trial,
        document,
        recruiting.opening_key(invitation_id).public,
        bytes(32),
    )
    await _dry_run(session, "invite", body)
    # Read every chart each time, because omitting a patient from the access requests would reveal their invitation.
    already_invited = recruiting.already_invited(book)
    report(screening := await recruiting.screen(session, recruitment_notice, patients, tables))
    candidates = [*screening.eligible, *(screening.unknown if include_unknown else ())]
    invitees = [patient for patient in candidates if patient not in already_invited]
    for start in range(0, len(invitees) or 1, recruiting.SLOTS_MAX):
        batch = invitees[start : start + recruiting.SLOTS_MAX]
        await book.save_invitation(
            SavedInvitation(new_id(), document, await recruiting.build_invitation(session, batch), batch)
        )
        await recruiting.send_last(session, recruitment_notice.trial, book)
    return len(invitees)


async def answer(
    session: Session, invited: PatientInvitation, reach: str | None, site: bytes | None = None
) -> Committed | None:
    """Accept an invitation with contact details in `reach`, replacing any earlier answer.

    A `reach` of None declines. That withdraws an earlier acceptance, and otherwise sends nothing, so a refusal
    leaves no trace.

    Args:
        invited: The patient's invitation.
        reach: The contact details, or None to decline.
        site: The site that receives the contact details. With None, `recruiting.site_for` chooses it.

    Returns:
        The committed transaction, or None if nothing was sent.

    Raises:
        Refused: `trials.*`, `carried.*`, `carrying.*`.
    """
    key, ciphertext = invited.own, None
    if reach is None:
        if invited.said is None or invited.said.sealed is None:
            return None
        site_id = invited.said.site
    else:
        site_id = await recruiting.site_for(session, invited.about, site)
        ciphertext = await _encrypt_for(
            session, [site_id], ReachText(await _deposit(session, site_id, key, reach))
        )
    digest = None if ciphertext is None else letter_digest(ciphertext)
    body = recruitment.Answer(invited.id, site_id, key.signing.public, digest, carried.UNSIGNED)
    until_ms = await session.tip_ms() + DAY_MS
    signed_answer = carried.sign(key.signing, session.chain_id, "trials.answer", body, not_after_ms=until_ms)
    transaction = await carry(session.rpc, [signed_answer])
    if ciphertext is not None:
        await private_data.leave(
            session,
            (),
            recruitment.ANSWER_LETTER,
            key.participant,
            ciphertext,
            key=key.signing,
            recipient=site_id,
        )
    if invited.said is not None and (reach is None or invited.said.site != site_id):
        await _deposit(session, invited.said.site, key, "")
    return transaction


# --- internal ---------------------------------------------------------------------------------------------------------


async def _submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    return await session.act(f"trials.{operation_name}", body, certified=True)


async def _deposit(session: Session, site_id: bytes, key: ParticipantKey, contact_details: str) -> str:
    """Store a volunteer's contact details at a trial site, and return a pointer to them. If they could not be stored
    there, return the details themselves.
    """
    ticket, until_ms = new_id(), await session.tip_ms() + DAY_MS + recruitment.ANSWERED_MS
    deposit = deposits.Deposit(session.identity, "trials", key.participant, ticket, contact_details, until_ms)
    return deposits.pointer(ticket) if await deposits.store(session, site_id, deposit) else contact_details


async def _log_batch(
    session: Session, trial_id: bytes, reader_ids: Sequence[bytes], patients: Sequence[bytes]
) -> None:
    """Log the disclosure of the linked patients' trial data to these readers. Erased patients are skipped."""
    erased_ids = await erased_patients(session, patients) if patients else []
    patients_to_log = [patient for patient in patients if patient not in erased_ids]
    for reader_id in reader_ids if patients_to_log else ():
        if reader_id != session.identity:
            await log_disclosure(
                session, Disclosure("trials", trial_id, reader_id, "CLINTRCH"), patients_to_log
            )


async def _relay(session: Session, signed_operation: Carried[Any]) -> Committed:
    transaction = await carried.hand_in(session, signed_operation)
    return await session.rpc.wait(transaction.id, certified=True)


async def _dry_run(session: Session, operation_name: str, body: codec.Wire) -> None:
    """Dry-run an operation that carries personal data or a seed, because a rejected transaction stays in the chain."""
    operations = [registry.operation(f"trials.{operation_name}", body)]
    now_ms = await session.tip_ms()
    version = await contract_version(session, "trials", now_ms)
    rules = _RULES_BY_VERSION.get(version, _RULES_BY_VERSION[version_2.CONTRACT.version])
    await rehearse(session, rules, operations, CertifiedState(session.rpc), now_ms)


async def _submit_with_private_data(
    session: Session,
    operation_name: str,
    body: codec.Wire,
    data_kind: Any,
    data_key: bytes,
    ciphertext: bytes,
) -> Committed:
    """Submit an operation and then store the private data that it refers to."""
    transaction = await _submit(session, operation_name, body)
    await private_data.leave(session, (), data_kind, data_key, ciphertext)
    return transaction


async def _encrypt_for(session: Session, reader_ids: Sequence[bytes], plaintext: codec.Wire) -> bytes:
    """Encrypt private data for these readers. Raises ValueError if it is too large."""
    identities = [await session.identity_of(reader_id) for reader_id in dict.fromkeys(reader_ids)]
    return await asyncio.to_thread(seal, [reader.encryption_key for reader in identities], plaintext)
