"""Keep the images of a doubtful patient in the review queue, and store them once a reviewer has decided.

For example, an archive sends Ada's scan again under Eva's details. All of its files join one item. If the reviewer
assigns it to Eva, the study enters Eva's chart and leaves Ada's, and its later files follow that decision.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import msgspec

from consilium.client.session import Session
from consilium.database.imaging import ImagingStore
from consilium.formats.person_matching.check import check_identity, updated_traits
from consilium.gateway.protocols.dicomweb.patients import candidates, is_match, record_numbers
from consilium.gateway.protocols.dicomweb.recording import StudyConflict, StudyRecorder
from consilium.gateway.protocols.dicomweb.uploads import ReceivedFile, Upload
from consilium.gateway.shared.files.wiring import content_store
from consilium.ingest.matching.journal import Confirmation, IntakeJournal
from consilium.ingest.queue.api import IngestionQueue
from consilium.ingest.review import findings, items
from consilium.ingest.review.items import Decision, Finding, Item, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

SOURCE: Final = "DICOMweb"


class StatedStudy(msgspec.Struct, frozen=True):
    """A study's UID, and what its sender says about its patient. It is the original of a review item."""

    study_uid: str
    patient_id: str
    issuers: tuple[str, ...]
    demographics: dict[str, Any]

    @property
    def key(self) -> bytes:
        """The key of its review item."""
        return hashlib.sha256(b"study " + msgspec.json.encode(self)).digest()


class HeldStudies:
    """The DICOMweb items of the review queue. Methods block, and raise Refused `database.*`."""

    def __init__(self, queue: ReviewQueue) -> None:
        self._queue = queue
        self._journal = IntakeJournal(queue.database)

    def assigned_account(self, study: StatedStudy) -> bytes | None:
        """Return the account in which a reviewer has stored a study that came with these details, or None."""
        review_item = self._queue.find(study.key)
        return (
            review_item.description.assigned if review_item and review_item.state is State.RESOLVED else None
        )

    def hold(
        self, study: StatedStudy, upload: Upload, files: Sequence[ReceivedFile], refusal: Refused
    ) -> None:
        """Add refused files to their study's item, unless a reviewer has discarded it or the queue cannot take it."""
        queue, (accounts, _) = self._queue, self._candidates(study)
        finding = Finding(
            study.key,
            items.IDENTITY_CONFLICT,
            SOURCE,
            f"Study {study.study_uid}",
            items.DICOM,
            msgspec.json.format(msgspec.json.encode(study)),
            accounts=[*sorted(accounts), *(refusal.accounts if isinstance(refusal, StudyConflict) else ())],
            identifiers=[record_numbers(queue.systems, study.patient_id, study.issuers)],
        )
        finding = findings.rejected(finding, refusal)
        try:
            review_item = queue.get(queue.hold(finding))
            if review_item.state is State.RESOLVED:
                decision = Decision("reopen", SOURCE, "The archive has sent the study again.", wall_ms())
                review_item = queue.decide(review_item.number, decision, state=State.OPEN, finding=finding)
            for file in files if review_item.state is State.OPEN else ():
                pieces = upload.contents.read(file.content[: file.entry.size])
                queue.attach(review_item.number, file.entry.digest, file.entry.size, pieces)
        except Refused as error:  # The response lists the files as failed, so the sender keeps them.
            if error.code not in ("review.full", "review.unknown_item", "erasure.erased"):
                raise

    def account_for(self, review_item: Item, study: StatedStudy, reason: str) -> bytes:
        """Return the account for a replay. If a reviewer chose the number's patient, she keeps the study's name.

        Raises:
            Refused: `dicom.unmatched_patient`.
        """
        accounts, is_exact = self._candidates(study)
        checks = {
            person.identity: (person, person.traits, check_identity(person.traits, study.demographics))
            for person in map(self._journal.find_person, accounts)
            if person is not None and person.traits is not None and person.traits.names
        }
        if (assigned := review_item.description.assigned) is None:
            matches = [
                account for account, (_, _, check) in checks.items() if is_match(check, is_exact=is_exact)
            ]
            if len(matching_accounts := self._journal.one_per_patient(matches)) != 1:
                raise Refused("dicom.unmatched_patient")
            return matching_accounts.pop()
        if assigned in checks and checks[assigned][2].differing:
            person, traits, check = checks[assigned]
            self._journal.note_known(
                person._replace(
                    traits=updated_traits(traits, study.demographics, "record", is_confirmed=True)
                ),
                Confirmation(study.key, ", ".join(check.differing), reason, wall_ms()),
            )
        return assigned

    def _candidates(self, study: StatedStudy) -> tuple[set[bytes], bool]:
        return candidates(self._journal, self._queue.systems, study.patient_id, study.issuers)


async def replay_study(
    queue: ReviewQueue, ingestion: IngestionQueue, session: Session, review_item: Item, reason: str
) -> tuple[bytes, str]:
    """Store an item's files, and return their account and the outcome. `reason` is that of the item's assignment.

    Raises:
        Refused: As `StudyRecorder.add`.
    """
    database, is_assigned = queue.database, review_item.description.assigned is not None
    if database.config is None:
        raise Refused("cli.bad_value", "the replay of a study needs the node's folder")
    contents = content_store(session, database, database.config.folder)
    recorder, held_studies = await asyncio.to_thread(
        lambda: (StudyRecorder(session, ingestion, ImagingStore(database), contents), HeldStudies(queue))
    )
    study = msgspec.json.decode(await database.query(queue.original, review_item.number), type=StatedStudy)
    account = await asyncio.to_thread(held_studies.account_for, review_item, study, reason)
    files, missing_count, after = [], 0, b""
    async with recorder.upload(review_item.size) as upload:
        while attached := await database.query(queue.next_file, review_item.number, after):
            after, content = attached
            if content:
                files.append(await upload.receive(_as_pieces(content)))
            missing_count += not content
        if files and await recorder.add(None, account, upload, files, is_assigned=is_assigned):
            raise Refused("erasure.erased", "an erased study is not stored again")
    outcome = f"Files recorded: {len(files)}."
    if missing_count:
        outcome += (
            f" Files that the queue does not have, and that the archive must send again: {missing_count}."
        )
    if is_assigned and await recorder.withdraw_elsewhere(account, study.study_uid):
        outcome += (
            " The study has left the other patient's chart, so check that the archive has sent all of it."
        )
    return account, outcome


async def _as_pieces(content: bytes) -> AsyncIterator[bytes]:
    yield content
