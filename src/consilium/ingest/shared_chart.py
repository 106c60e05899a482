"""Run an SDK import through `ingest.intake`, with the journal and the review queue of the institution's node."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.ingest.classification.table import Table
from consilium.ingest.driver import ImportOutcome
from consilium.ingest.intake import BundleFile, Intake
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.payloads import Prepared
from consilium.ingest.queue.assigned_ids import has_record
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.reclassification.versions import content_writer
from consilium.ingest.reclassification.with_journal import protect_queued, reclassify
from consilium.ingest.review.files import ProgramFindings
from consilium.ingest.review.items import IDENTITY_CONFLICT, kind_of
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

LABEL: Final = "an SDK import"
CONFIRMED: Final = "The program passed confirm_person=True."


@dataclass(frozen=True, slots=True)
class ProgramImport:
    """A program's data, with the patient's wallet and category map, and the options of `import_bundle`."""

    original: bytes
    bundle: Bundle
    unconverted: Sequence[Unconverted]
    wallet: Wallet
    class_map: ClassMap
    table: Table
    vaults: Sequence[RpcClient]
    earlier_classes: Mapping[str, tuple[int, ...]]
    again: bool
    is_confirmed: bool


class _GivenWallet:
    """The wallet that the program has passed, whatever the patient key."""

    def __init__(self, wallet: Wallet) -> None:
        self._wallet = wallet

    def patient(self, key: PatientKey) -> Wallet:
        return self._wallet

    def find_account(self, key: PatientKey) -> bytes | None:
        return self._wallet.identity

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        raise ValueError("an import does not change the wallet of a patient whose account is already set up")


async def import_through_node(
    session: Session, node: Path, job: ProgramImport, check_chart: Callable[[], Awaitable[None]]
) -> tuple[Prepared, ImportOutcome]:
    """Import a program's data. If its patient is doubtful, put it in the review queue instead.

    `check_chart` runs the identity check against the chart, for a patient whose demographics the journal lacks.

    Raises:
        Refused: `bundle.another_patient`, `bundle.not_protected`, `config.*`, `review.full`, or as `Intake.take`.
    """
    config, patient = await asyncio.to_thread(node_config, node), job.wallet.identity
    with await asyncio.to_thread(open_database, config, session.wallet) as database:
        journal, queue = await asyncio.to_thread(lambda: (IntakeJournal(database), ReviewQueue(database)))
        findings = await asyncio.to_thread(ProgramFindings, queue, LABEL, job.original, job.bundle, patient)
        choice = OperatorChoice(patient, reason=CONFIRMED if job.is_confirmed else "")
        if job.again and not job.is_confirmed:
            choice = OperatorChoice(patient, basis="verified")
        intake = Intake(
            session.rpc,
            session.genesis,
            session.wallet,
            _GivenWallet(job.wallet),
            journal,
            vaults=job.vaults,
            systems=queue.systems,
            operator_choice=choice,
            table=job.table,
            recorder=session,
            class_map_cache={patient: job.class_map},
            lease=partial(import_lease, database),
            is_queued=partial(has_record, database),
        )
        digest = await asyncio.to_thread(lambda: hashlib.sha256(job.original).digest())
        file = BundleFile(Path(LABEL), job.bundle, digest)
        async with import_lease(database, patient):
            try:
                person = await asyncio.to_thread(journal.find_person, patient)
                if person is None or person.traits is None or not person.traits.names:
                    await check_chart()
                await asyncio.to_thread(intake.matcher.owner, file)
            except Refused as refusal:
                if kind_of(refusal.code) != IDENTITY_CONFLICT:
                    raise
                item_number = await asyncio.to_thread(findings.hold_doubtful, refusal)
                raise Refused(
                    "bundle.another_patient",
                    f"the data may be another patient's, so it waits in the review queue as item {item_number}. If it "
                    "is the same person, pass confirm_person=True",
                ) from None
            result = await intake.record(file, job.earlier_classes, again=job.again)
        await asyncio.to_thread(findings.note_imported, job.unconverted)
        store = content_writer(session, patient, job.class_map)
        run_pass = partial(reclassify, session, journal, intake, job.table, patient, job.class_map, store)
        await protect_queued(session, journal, patient, run_pass)
        return result
