"""Validate, classify, encrypt and record one patient's FHIR data in a single call.

    recorded = await import_bundle(hospital, ada, Path("ada.json").read_bytes(), custodians, save=keep)

This API is for programs that know the patient and hold their wallet, so it does not search for them. With `node`, it
runs `ingest.intake` like every other way in. Without it, it runs `ingest.driver` without a journal, and reads the
institution's records in the chart for the identity check, and to recognise duplicates and versions.
"""

from __future__ import annotations

import asyncio
import json
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path

from consilium.client.custody import institutions
from consilium.client.operations.records import records, writing
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records as charts
from consilium.formats.person_matching.check import check_identity, updated_traits
from consilium.formats.person_matching.names import NAMES_MAX
from consilium.formats.person_matching.traits import SALT_BYTES, Traits
from consilium.ingest import enrolment
from consilium.ingest.chart_import import ChartImport
from consilium.ingest.classification.links import SourcedResource, named_classes
from consilium.ingest.classification.part2 import Part2Lookup
from consilium.ingest.classification.table import Table, extended_table, network_table
from consilium.ingest.consent.choices import is_denial, review_reason
from consilium.ingest.driver import ImportDriver
from consilium.ingest.matching.chart_changes import UnresolvedChange
from consilium.ingest.matching.conflicts import KEPT_OUT
from consilium.ingest.matching.corrected_details import CORRECTION_REPLACED, RECORD_REPLACED
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.reconciliation import chart_fingerprints, own_lines, read_own_record
from consilium.ingest.matching.registrations import source_of
from consilium.ingest.matching.sender_instructions import OMITTED_DIAGNOSIS
from consilium.ingest.payloads import Prepared, prepare, with_record_ids
from consilium.ingest.readers.hl7v2 import opt_outs
from consilium.ingest.readers.input_files import read_chart
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.reclassification.without_journal import Protection, protect_chart, sensitive_names
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.problems import Problems
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class Recorded(Imported):
    """The result of an import.

    `records` has an id for each entry. For a skipped entry, it is that of the record in the chart. If all entries were
    skipped, `bundle` and `transactions` are empty.

    Attributes:
        classes: Each entry's sensitivity categories, as `contracts.kernel.classes` codes.
        unserved: Custodians without a key share. Sensitive records are unreadable until `records.deliver_shares`
            runs.
        left_out: The invalid entries that were skipped.
        sensitive: The categories of referenceable records. Pass it to the next import as `earlier`.
        skipped: The number of entries that the chart already had, in the same or a newer version.
        corrected: The number of entries that replaced an earlier version.
        unapplied: The HL7 v2 status changes and corrections whose earlier record was not found, which a person must
            check. It also lists each Consent or segment that restricts sharing, because this function only stores it.
            Without `node`, it lists each manual correction that an update has replaced.
        privacy_findings: What your privacy officer must assess because earlier records have become sensitive, such
            as another institution's read of them. With `node`, the review queue has these findings instead.
    """

    classes: tuple[tuple[int, ...], ...] = ()
    unserved: tuple[bytes, ...] = ()
    left_out: tuple[str, ...] = ()
    sensitive: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    skipped: int = 0
    corrected: int = 0
    unapplied: tuple[str, ...] = ()
    privacy_findings: tuple[str, ...] = ()


async def import_bundle(
    session: Session,
    patient: Wallet,
    bundle: bytes,
    custodians: Sequence[RpcClient] = (),
    *,
    save: Callable[[Wallet], None] | None = None,
    partial: bool = False,
    classification: bytes | None = None,
    earlier: Mapping[str, tuple[int, ...]] | None = None,
    again: bool = False,
    node: Path | None = None,
    screen_letters: bool = False,
    confirm_person: bool = False,
) -> Recorded:
    """Import one patient's FHIR data as the session's institution.

    A new patient is enrolled and gets a compartment for each sensitivity category. If an order makes an earlier
    result sensitive, that result is protected before the function returns. If that step fails, import the data again.

    Args:
        session: The institution's session.
        patient: The patient's wallet.
        bundle: A Bundle, a single resource or NDJSON.
        custodians: The custodians' nodes; those with a token get envelopes immediately. By default, custodians get
            key shares through the session's node and fetch the envelopes from it within seconds.
        save: Must durably store the wallet with its new compartment secrets. Needed only for a new patient.
        partial: Skip invalid entries instead of failing.
        classification: The contents of the institution's `classification_file`.
        screen_letters: Classify letters by their text, as the setting `[intake] screen_letters` does. You must tell
            patients with a standing consent yourself.
        confirm_person: Skip the identity check, because a person has verified that the data is this patient's.
        earlier: `sensitive` from the patient's earlier imports.
        again: Record every entry as new, without reading the chart for duplicates, versions or the identity check.
        node: The folder of the institution's node. The import then follows the rules of `consilium records import`:
            it takes turns with other sources, knows the names that reviewers have confirmed, withdraws a resource
            from the chart of its earlier patient, notes care and deaths, and fills the review queue.

    Returns:
        The recorded entries and their categories.

    Raises:
        Refused: `bundle.*` or `classification.bad_table` before anything is recorded, `records.unknown_compartment`
            for a new patient without `save`, `records.other_custodian`, `database.*`, or a ledger error.
    """
    table = network_table() if classification is None else extended_table(classification)
    table = table.with_screening(screen_letters)
    skipped_problems = Problems()
    unconverted: list[Unconverted] = []
    parsed_bundle = await asyncio.to_thread(
        read_chart, bundle, skipped_problems if partial else None, unconverted=unconverted
    )
    author = await Part2Lookup(session).author_of(parsed_bundle)
    prepared = with_record_ids(
        await asyncio.to_thread(prepare, parsed_bundle, table, author, earlier, obeys=node is not None)
    )
    other_custodians = await _open_chart(session, patient, custodians, save)
    class_map = await records.class_map_from(session, patient)

    async def open_account() -> ClassMap:
        return class_map

    async def check_chart(chart_records: Sequence[RecordFingerprint] | None = None) -> None:
        if not (confirm_person or again):
            chart_records = (
                await chart_fingerprints(session, patient.identity)
                if chart_records is None
                else chart_records
            )
            await _require_same_person(session, patient.identity, parsed_bundle, chart_records)

    vaults = [client for client in custodians if client.has_token and client is not session.rpc]
    protection = Protection()
    if node is None:
        existing_records = [] if again else await chart_fingerprints(session, patient.identity)
        await check_chart(existing_records)
        earlier_lines = await own_lines(session, patient.identity)
        if stored_names := await sensitive_names(session, patient.identity, earlier_lines, class_map, table):
            prepared = with_record_ids(
                await asyncio.to_thread(
                    prepare, parsed_bundle, table, author, stored_names | dict(earlier or {})
                )
            )
        job = ChartImport(
            patient.identity,
            parsed_bundle,
            lambda _: prepared,
            open_account,
            include_duplicates=again,
            existing_records=existing_records,
        )
        outcome = await ImportDriver(session, table, vaults=vaults).record(job)
        if earlier_lines and await _has_sensitive_records(session, patient.identity):
            protection = await protect_chart(session, patient.identity, class_map, table, earlier or {})
    else:
        # This module loads the database layer.
        from consilium.ingest.shared_chart import ProgramImport, import_through_node

        program_import = ProgramImport(
            bundle,
            parsed_bundle,
            unconverted,
            patient,
            class_map,
            table,
            vaults,
            earlier or {},
            again,
            confirm_person,
        )
        prepared, outcome = await import_through_node(session, node, program_import, check_chart)
    imported, changes, linked_count, _ = outcome
    payloads = prepared.payloads
    sensitive_classes = await asyncio.to_thread(_named_classes, parsed_bundle, prepared, table)
    classes_by_record = {payload.record: payload.classes for payload in (*payloads, *changes.payloads)}
    for payload in payloads:
        record_id = payload.record or b""
        while record_id in protection.later_ids:
            record_id = protection.later_ids[record_id]
            classes_by_record[payload.record] = protection.categories[record_id]
    full_result = await _with_skipped(
        session,
        imported,
        [payload.record or b"" for payload in payloads],
        {**changes.same, **protection.later_ids},
    )
    return Recorded(
        **{result_field.name: getattr(full_result, result_field.name) for result_field in fields(Imported)},
        classes=tuple(classes_by_record[payload.record] for payload in payloads),
        unserved=await enrolment.unserved(session, imported, other_custodians),
        left_out=tuple(map(str, skipped_problems.listed)),
        sensitive={**(earlier or {}), **sensitive_classes},
        skipped=changes.duplicates + changes.older + changes.erased,
        corrected=linked_count,
        unapplied=(
            *_unapplied_changes(changes.unresolved, has_review_queue=node is not None),
            *await asyncio.to_thread(_unapplied_choices, parsed_bundle),
            *(
                f"{content.location}: {content.reason}"
                for content in unconverted
                if content.reason == opt_outs.NOT_APPLIED
            ),
        ),
        privacy_findings=tuple(protection.findings),
    )


async def _has_sensitive_records(session: Session, patient: bytes) -> bool:
    general_id, _, _ = await records.general_compartment(session, patient)
    return any(line.compartment != general_id for line in await own_lines(session, patient))


def _unapplied_changes(notices: Sequence[UnresolvedChange], *, has_review_queue: bool) -> list[str]:
    """Describe the changes that need a person. A review queue alone reports the replacement of a corrected record."""
    return [
        f"{notice.label}: "
        + (
            notice.reason
            if notice.reason in (CORRECTION_REPLACED, RECORD_REPLACED, KEPT_OUT, OMITTED_DIAGNOSIS)
            else "no earlier record was changed"
        )
        for notice in notices
        if not (has_review_queue and notice.reason == RECORD_REPLACED)
    ]


def _unapplied_choices(bundle: Bundle) -> list[str]:
    consents = (json.loads(entry.raw) for entry in bundle.entries if entry.resource_type == "Consent")
    return [
        f"Consent {consent.get('id', 'without an id')}: the choice about sharing was stored but not applied"
        for consent in consents
        if is_denial(consent) or review_reason(consent)
    ]


async def _require_same_person(
    session: Session, account: bytes, bundle: Bundle, records_in_chart: Sequence[RecordFingerprint]
) -> None:
    """Raise Refused `bundle.another_patient` if a bundle fails the identity check against the chart's Patients."""
    versions = [record for record in records_in_chart if record.kind == "Patient" and record.record]
    # Versions are grouped by resource, so a replaced name may follow its replacement. The newest Patient decides.
    recorded_ms = {line.record: line.anchored_ms for line in await own_lines(session, account)}
    first_version = versions[0] if versions else None
    versions.sort(key=lambda version: (recorded_ms.get(version.record, 0), bool(version.earlier)))
    traits, patient = Traits(secrets.token_bytes(SALT_BYTES)), json.loads(bundle.patient.raw)
    is_own_patient = False
    for version in versions[-NAMES_MAX:]:
        if (stored := await read_own_record(session, version.record)) is not None and stored.resource:
            traits = updated_traits(traits, stored.resource, "update", is_confirmed=True)
            if version is first_version and not version.essence and "id" in patient:
                is_own_patient = stored.resource.get("id") == patient["id"]
    is_update = is_own_patient and source_of(bundle, is_own_patient=False) == "registration"
    check = check_identity(traits, patient, source_of(bundle, is_own_patient=is_update))
    if check.is_doubtful:
        raise Refused(
            "bundle.another_patient",
            f"the chart's patient has another {' and '.join(check.differing)}. If it is the same person, "
            "pass confirm_person=True",
        )


async def _with_skipped(
    session: Session,
    import_result: Imported,
    assigned_ids: Sequence[bytes],
    existing_by_assigned: Mapping[bytes, bytes],
) -> Imported:
    """Return an import's result with one record for each assigned id. A skipped entry gets the id of the existing
    record.
    """
    compartment_by_record = dict(zip(import_result.records, import_result.compartments, strict=True))
    record_ids = list(assigned_ids)
    while not existing_by_assigned.keys().isdisjoint(
        record_ids
    ):  # A version may be skipped for one that is skipped in turn.
        record_ids = [existing_by_assigned.get(record_id, record_id) for record_id in record_ids]
    existing_ids = [record_id for record_id in record_ids if record_id not in compartment_by_record]
    for existing_id, record in zip(
        existing_ids, await session.states(charts.RECORDS, existing_ids), strict=True
    ):
        compartment_by_record[existing_id] = b"" if record is None else record.compartment
    return replace(
        import_result,
        records=tuple(record_ids),
        compartments=tuple(compartment_by_record[record_id] for record_id in record_ids),
    )


async def open_chart(
    session: Session, patient: Session, save: Callable[[Wallet], None], custodians: Sequence[RpcClient] = ()
) -> Wallet:
    """Enrol a patient as the session's institution, with a compartment for each sensitivity category.

    Args:
        patient: The patient's session.
        save: Stores the wallet with its new secrets durably.
        custodians: The other custodians' nodes. If it is empty, all that the session's node can reach are used.

    Returns:
        The wallet that was passed to `save`.

    Raises:
        Refused: as `Session.submit` and `records.open_compartments`.
    """
    return await _enrol_and_open(session, patient, save, await _other_institutions(session, custodians))


async def _enrol_and_open(
    session: Session,
    patient_session: Session,
    save: Callable[[Wallet], None],
    other_custodians: Mapping[bytes, RpcClient],
) -> Wallet:
    share_holders = await enrolment.admit(session, patient_session.wallet, other_custodians)
    return await records.open_compartments(
        patient_session, patient_session.wallet, session.identity, save, others=share_holders
    )


def _keep_nothing(_: Wallet) -> None:
    """Do nothing. An existing patient gets no new secrets to save."""


async def _open_chart(
    session: Session, patient: Wallet, custodians: Sequence[RpcClient], save: Callable[[Wallet], None] | None
) -> dict[bytes, RpcClient]:
    """Enrol a new patient, let the institution write to her chart, and return the other custodians."""
    patient_session = Session(session.rpc, session.genesis, patient, clock_ms=lambda: session.clock_ms)
    if save is None and await session.state(charts.PATIENTS, patient.identity) is None:
        detail = (
            f"patient {patient.identity.hex()} has no compartments yet: pass `save` to store their new "
            "secrets"
        )
        raise Refused("records.unknown_compartment", detail)
    other_custodians = await _other_institutions(session, custodians)
    await _enrol_and_open(session, patient_session, save or _keep_nothing, other_custodians)
    await writing.invite(patient_session, session.identity)
    return other_custodians


async def _other_institutions(session: Session, custodians: Sequence[RpcClient]) -> dict[bytes, RpcClient]:
    """Return the other institutions' clients: those given, or else all that the session's node can reach."""
    if not custodians:
        available_clients = await institutions.available_custodians(session.rpc)
        return {
            institution_id: client
            for institution_id, client in available_clients.items()
            if institution_id != session.identity
        }
    clients_by_institution: dict[bytes, RpcClient] = {}
    for custodian in custodians:
        institution = (await custodian.status())["institution"]
        if institution not in (None, session.identity.hex()):
            clients_by_institution[bytes.fromhex(institution)] = custodian
    return clients_by_institution


def _named_classes(bundle: Bundle, prepared: Prepared, table: Table) -> dict[str, tuple[int, ...]]:
    """Return the categories of the records that later ones may reference. This is CPU-heavy."""
    resources = [SourcedResource(entry.full_url, json.loads(entry.raw)) for entry in bundle.entries]
    return named_classes(resources, [classification.classes for classification in prepared.classified], table)
