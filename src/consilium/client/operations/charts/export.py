"""Export everything that the network holds about a patient as a BagIt folder (GDPR, Articles 15 and 20).

`export_verification` checks the folder offline. Whatever cannot be fetched is listed as an omission.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import counterpart
from consilium.client.crypto.envelope import SignedHeader
from consilium.client.crypto.record_streams import Evidence
from consilium.client.custody import institutions
from consilium.client.documents import bag, export_format as layout
from consilium.client.documents.export_format import Entry, Facts, Index, Omission
from consilium.client.documents.export_page import Names, page_pieces
from consilium.client.documents.package_files import Folder
from consilium.client.operations.charts import (
    accounting_export,
    charts,
    disclosures,
    files,
    linking,
    own_records,
    patient_data,
)
from consilium.client.operations.charts.export_verification import statuses_of
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.network.history import ConsentLine, consents_of, in_parts, records_of
from consilium.client.operations.records.records import class_map_from, general_compartment
from consilium.client.rpc.disclosure_log import DataItem, json_value
from consilium.client.session import Session
from consilium.client.user_files import private_folder, require_free
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.kernel.classes import GENERAL, NAMES, RESTRICTED
from consilium.contracts.people.identity import KEYS
from consilium.formats.fhir.strict_json import read_json
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_to_json
from consilium.ledger.receipt import Proved, verify_receipt

PURPOSE: Final = "PATRQT"
_DOWNLOADS: Final = "downloads"
_UNFINISHED: Final = Refused("export.incomplete", "its author had not finished recording it")
_LINKED: Final = Refused("export.incomplete", "it is linked to this account, and needs its own export")
_MERGED: Final = Refused(
    "export.incomplete", "staff have merged it with this account, and it needs its own export"
)
_ACCOUNT_ID: Final = re.compile(r"[0-9a-f]{32}")


async def create(
    session: Session,
    out: Path,
    names: Names = lambda identity: None,
    progress: Callable[[int, int], None] = lambda fetched_count, total: None,
    *,
    patient: bytes | None = None,
    only: Sequence[bytes] | None = None,
) -> Index:
    """Write a patient's export to a new folder, which only its owner can open.

    The folder is not encrypted. It appears under its name only when it is finished.

    Args:
        session: The session of the patient or of their guardian.
        out: The folder to create.
        names: Returns the display names for the page.
        progress: Called with the number of fetched records and their total.
        patient: The patient's id, if a guardian exports. A guardian gets only the general category.
        only: The ids of the only records to export, with their corrections and proofs.

    Returns:
        The table of contents. Check its `omissions` before you treat the export as complete.

    Raises:
        Refused: `cli.unwritable`, `records.unknown_compartment` if the wallet is no patient's,
            `consent.not_the_patient`, `cli.bad_value` for a record outside the chart, and the errors of the
            session's own node.
    """
    await asyncio.to_thread(require_free, out)
    patient = patient or session.identity
    class_map = await class_map_from(session, session.wallet) if patient == session.identity else None
    try:
        with tempfile.TemporaryDirectory(prefix=f".{out.name}.", dir=out.parent) as staging:
            folder = Path(staging) / "export"
            await asyncio.to_thread(private_folder, folder)
            index = await _Exporter(session, patient, folder, class_map).run(only, names, progress)
            await asyncio.to_thread(_publish, folder, out)
    except OSError as error:
        raise Refused("cli.unwritable", f"{out}: {error.strerror}") from None
    return index


def _publish(folder: Path, target: Path) -> None:
    """Sync the export to disk before renaming it to its final path, because the patient may request an erasure next."""
    for path in (*folder.rglob("*"), folder):
        _sync(path)
    folder.rename(target)
    _sync(target.parent)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class _Receipts:
    """A state source that keeps a verified receipt for each key. The first key fixes the height for all others."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._height: int | None = None
        self.by_key: dict[bytes, bytes] = {}

    async def prove(self, key: bytes) -> Proved:
        raw = await self._session.rpc.state_receipt(key, self._height)
        proof = await asyncio.to_thread(verify_receipt, raw, self._session.genesis)
        if proof.key != key or self._height not in (None, proof.height):
            raise Refused("receipt.invalid", "the node sent a receipt for another key or height")
        self._height, self.by_key[key] = proof.height, raw
        return proof

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        proof = await self.prove(key)
        return proof.value, proof.height


class _Exporter:
    """Collects one patient's export in a staging folder. `class_map`, the patient's map of sensitivity categories, is
    None if a guardian exports.
    """

    def __init__(self, session: Session, patient: bytes, folder: Path, class_map: ClassMap | None) -> None:
        self._session = session
        self._patient = patient
        self._is_own = patient == session.identity
        self._folder = folder
        self._files = Folder(folder)
        self._class_map = class_map
        self._omissions: list[Omission] = []
        self._linked_accounts: list[bytes] = []
        self._headers: dict[bytes, SignedHeader] = {}
        self._evidence: dict[str, Evidence | None] = {}

    async def run(
        self, selected_ids: Sequence[bytes] | None, name_of: Names, progress: Callable[[int, int], None]
    ) -> Index:
        session, receipts = self._session, _Receipts(self._session)
        # Nodes prove only recent heights, so all receipts are fetched before the first record.
        await session.rpc.certified_height()
        proof = await receipts.prove(KEYS.key(session.wallet.signing.public))
        state, patient = CertifiedState(receipts), self._patient
        is_guardian = partial(
            layout.is_guardian, identity_id=session.identity, patient=patient, time_ms=proof.time_ms
        )
        if not self._is_own and not await state.judge(is_guardian):
            raise Refused("consent.not_the_patient", "only the patient and a guardian can create an export")
        account = (
            await state.judge(partial(layout.account_of, patient=patient)) if selected_ids is None else None
        )
        death = await state.judge(partial(layout.death_of, patient=patient)) if selected_ids is None else {}
        facts = await self._facts(state, selected_ids)
        await self._fetch(
            [record_id for record_id, record_facts in facts.items() if record_facts.is_readable], progress
        )
        for linked_account in (await linking.accounts_of(patient, self._links_in)).unreached:
            self._omit("account", linked_account, _LINKED)
        entries = await asyncio.to_thread(self._entries, facts)
        sections = {} if account is None else await self._sections(account, death)
        scope: layout.Scope = (
            "selection" if selected_ids is not None else "whole" if self._is_own else "general"
        )
        index = Index(
            layout.FORMAT,
            session.chain_id.hex(),
            patient.hex(),
            proof.height,
            proof.time_ms,
            entries,
            self._omissions,
            scope,
        )
        await self._save(layout.INDEX_FILE, index)
        await self._save(layout.KEYS_FILE, self._evidence)
        await self._save(layout.RECEIPTS_FILE, list(receipts.by_key.values()))
        await self._write(layout.GENESIS_FILE, genesis_to_json(session.genesis))
        await asyncio.to_thread(self._finish, index, sections, name_of)
        return index

    async def _sections(self, account: object, death: Mapping[str, object]) -> dict[str, object]:
        """Save all sections except the records. The accounting is fetched after the records, so that it includes this
        export's own requests.
        """
        sections = {
            "Preferences and representatives": await self._save(layout.ACCOUNT_FILE, account),
            "Consents": await self._save(layout.CONSENTS_FILE, await self._consents()),
            "Requests for your records": await self._accounting(),
        }
        if any(death.values()):
            sections["Executor and reports of death"] = await self._save(layout.DEATH_FILE, death)
        if self._is_own:  # Members answer these requests only for the patient.
            for heading, name, collect in (
                ("Data in applications", layout.APPLICATIONS_FILE, self._applications),
                ("Reads of an institution's own records", layout.LOCAL_READS_FILE, self._local_reads),
                ("Disclosures by applications", layout.DISCLOSURES_FILE, self._disclosures),
                ("Reads by staff", layout.STAFF_READS_FILE, self._staff_reads),
            ):
                sections[heading] = await self._save(name, await collect())
        return sections

    def _finish(self, index: Index, sections: Mapping[str, object], name_of: Names) -> None:
        folder, signing_key = self._folder, self._session.wallet.signing
        shutil.rmtree(folder / _DOWNLOADS, ignore_errors=True)
        for name, entries in layout.bundles_of(index.records).items():
            bag.write(folder, name, layout.bundle_pieces(self._files, entries))
        bag.write(folder, layout.PAGE_FILE, page_pieces(self._files, index, sections, name_of))
        digests = bag.digests_of(self._files)
        signature = signing_key.sign(layout.manifest_digest(self._session.chain_id, digests))
        signature_json = msgspec.json.encode(layout.Signature(signing_key.public, signature))
        bag.finish(folder, digests, {layout.SIGNATURE_FILE: signature_json})

    def _omit(self, part: layout.Part, subject: bytes, refusal: Refused) -> None:
        # A member that is down fails both requests of the part `applications`.
        if part != "applications" or not any(
            (omission.part, omission.subject) == (part, subject.hex()) for omission in self._omissions
        ):
            self._omissions.append(Omission(part, subject.hex(), refusal.code, refusal.words))

    async def _write(self, name: str, raw: bytes) -> None:
        await asyncio.to_thread(bag.write, self._folder, name, (raw,))

    async def _save(self, name: str, value: object) -> object:
        await self._write(
            name, await asyncio.to_thread(lambda: msgspec.json.format(msgspec.json.encode(value)))
        )
        return value

    # --- records ------------------------------------------------------------------------------------------------------

    async def _records_in_scope(self, selected_ids: Sequence[bytes] | None) -> list[bytes]:
        """Return the records in the export's scope. Each comes with its corrections, which prove its status."""
        lines_by_record = {
            line.record: line for line in await records_of(self._session.rpc, self._patient, with_parts=True)
        }
        included_ids = set(lines_by_record)
        if not self._is_own:
            general_id, *_ = await general_compartment(self._session, self._patient)
            included_ids = {
                record_id for record_id, line in lines_by_record.items() if line.compartment == general_id
            }
        if selected_ids is not None:
            if unknown_ids := [record_id for record_id in selected_ids if record_id not in included_ids]:
                raise Refused(
                    "cli.bad_value", f"record {unknown_ids[0].hex()} is not among those that you can export"
                )
            family = await family_of(self._session, self._patient, selected_ids)
            included_ids &= {*selected_ids, *family.select("export").taken - family.versions}
        unvisited = list(included_ids)
        while unvisited:
            line = lines_by_record[unvisited.pop()]
            next_versions = {line.later, counterpart(line.record)}
            added_ids = [
                record_id
                for record_id in next_versions
                if record_id is not None and record_id in lines_by_record and record_id not in included_ids
            ]
            included_ids.update(added_ids)
            unvisited += added_ids
        return [record_id for record_id in lines_by_record if record_id in included_ids]

    async def _facts(self, state: CertifiedState, selected_ids: Sequence[bytes] | None) -> dict[bytes, Facts]:
        record_ids = await self._records_in_scope(selected_ids)
        all_facts = await in_parts(
            record_ids, lambda record_id: state.judge(partial(layout.facts_of, identifier=record_id))
        )
        for record_id, facts in zip(record_ids, all_facts, strict=True):
            if facts is not None and facts.is_erased:
                self._omit("record", record_id, Refused(layout.ERASED, "it was erased"))
            elif facts is None or facts.bundle_size is None:
                self._omit("record", record_id, _UNFINISHED)
        return {
            record_id: facts
            for record_id, facts in zip(record_ids, all_facts, strict=True)
            if facts is not None
        }

    async def _fetch(self, record_ids: Sequence[bytes], progress: Callable[[int, int], None]) -> None:
        session = self._session
        reasons: dict[bytes | None, Refused] = {}
        default_error = Refused("access.not_allowed", "the ledger or the custodians did not release it")
        await asyncio.to_thread(private_folder, self._folder / layout.RECORDS_FOLDER)
        try:
            async for slice_ in charts.read_records(
                session, (), PURPOSE, record_ids, with_files=True, with_evidence=True
            ):
                reasons |= {
                    withheld_record.record: withheld_record.refusal for withheld_record in slice_.withheld
                }
                for opened_record in slice_.opened:
                    await self._write(
                        layout.file_of(opened_record.record, opened_record.header), opened_record.payload
                    )
                    self._headers[opened_record.record], self._evidence[opened_record.record.hex()] = (
                        opened_record.header,
                        opened_record.evidence,
                    )
                if self._is_own:
                    links = await linking.found(session, slice_.opened)
                    self._linked_accounts += [link.other for link in links if link.stands]
                for record_id in slice_.files:
                    try:
                        await self._download(record_id, slice_)
                    except Refused as refusal:
                        reasons[record_id] = refusal
                progress(len(self._headers), len(record_ids))
        except Refused as refusal:
            default_error = refusal
        missing_ids = [record_id for record_id in record_ids if record_id not in self._headers]
        for record_id in missing_ids:
            self._omit("record", record_id, reasons.get(record_id, default_error))

    async def _links_in(self, account: bytes) -> list[bytes] | None:
        """Return the links of the exported account. An export opens no other account."""
        return self._linked_accounts if account == self._patient else None

    async def _download(self, record_id: bytes, slice_: charts.Slice) -> None:
        target = self._folder / _DOWNLOADS / record_id.hex()
        await asyncio.to_thread(private_folder, target.parent)
        file = await files.read(self._session, (), PURPOSE, record_id, target, asked=slice_.asked)
        await asyncio.to_thread(target.rename, self._folder / layout.file_of(record_id, file.header))
        self._headers[record_id], self._evidence[record_id.hex()] = file.header, file.evidence

    def _entries(self, facts: Mapping[bytes, Facts]) -> list[Entry]:
        statuses, entries = statuses_of(facts), []
        for record_id, record_facts in facts.items():
            if (header := self._headers.get(record_id)) is not None:
                compartments = (record_facts.record.compartment, *record_facts.record.also)
                codes = () if self._class_map is None else map(self._class_map.class_of, compartments)
                sensitive_codes = {RESTRICTED if code is None else code for code in codes} - {GENERAL}
                categories = tuple(NAMES[code] for code in sorted(sensitive_codes) or [GENERAL])
                entries.append(
                    layout.entry_of(
                        self._files, record_id, header, record_facts, statuses[record_id], categories
                    )
                )
        return entries

    # --- everything else ----------------------------------------------------------------------------------------------

    async def _consents(self) -> list[object]:
        session, time_ms = self._session, await self._session.tip_ms()
        lines = await consents_of(session.rpc, self._patient)
        return [await self._consent(line, time_ms) for line in lines if line.patient == self._patient]

    async def _consent(self, line: ConsentLine, time_ms: int) -> object:
        session = self._session
        consent_fields: dict[str, Any] = {"status": line.standing(time_ms), **asdict(line)}
        try:
            consent = await session.state(CONSENTS, line.consent)
            if consent is None:
                raise Refused("consent.unknown", "the ledger does not hold its provisions")
            consent_fields["provisions"] = consent.provisions
            if consent.obligations is not None:
                consent_fields["conditions"] = await self._conditions(line.consent)
        except Refused as refusal:
            self._omit("consent", line.consent, refusal)
        return json_value(consent_fields)

    async def _conditions(self, consent_id: bytes) -> object:
        if not self._is_own:
            raise Refused("export.incomplete", "only the patient can decrypt its conditions")
        return await patient_data.conditions_of(self._session, consent_id)

    async def _accounting(self) -> object:
        try:
            accounting = await disclosures.consult(self._session, self._patient, None, self._class_map)
        except Refused as refusal:
            self._omit("accounting", self._patient, refusal)
            return []
        await self._write(layout.ACCOUNTING_PROOF_FILE, accounting.to_json())
        await self._write(layout.ACCOUNTING_TABLE_FILE, accounting_export.to_csv(accounting))
        return accounting_export.rows(accounting)

    async def _applications(self) -> list[object]:
        responses = await patient_data.data_of(self._session)
        exported_items: list[object] = []
        for institution, data_items in responses.items.items():
            try:
                exported_items += [
                    {"institution": institution.hex(), **_checked_json(data_item)} for data_item in data_items
                ]
            except Refused as refusal:
                responses.errors[institution] = refusal
        for institution, error in responses.errors.items():
            self._omit("applications", institution, error)
        named_accounts = {omission.subject for omission in self._omissions if omission.part == "account"}
        merged_accounts = {
            str(data_item.value.get("account"))
            for data_items in responses.items.values()
            for data_item in data_items
            if data_item.application == "merges" and isinstance(data_item.value, dict)
        }
        for account in sorted(filter(_ACCOUNT_ID.fullmatch, merged_accounts - named_accounts)):
            self._omit("account", bytes.fromhex(account), _MERGED)
        return exported_items

    async def _disclosures(self) -> list[object]:
        responses = await patient_data.disclosures_of(self._session)
        for institution, refusal in responses.errors.items():
            self._omit("disclosures", institution, refusal)
        return [
            _with_proof(disclosure)
            for institution_disclosures in responses.items.values()
            for disclosure in institution_disclosures
        ]

    async def _staff_reads(self) -> list[object]:
        responses = await patient_data.staff_reads_of(self._session)
        for institution, refusal in responses.errors.items():
            self._omit("applications", institution, refusal)
        return [
            {"institution": institution.hex(), **msgspec.to_builtins(read)}
            for institution, reads in responses.items.items()
            for read in reads
        ]

    async def _local_reads(self) -> list[object]:
        local_reads: list[object] = []
        for institution, node in (await institutions.all_members(self._session.rpc)).items():
            try:
                local_reads += map(_with_proof, await own_records.readings_of(self._session, node))
            except Refused as refusal:
                if refusal.code != patient_data.NO_LOG:
                    self._omit("local reads", institution, refusal)
        return local_reads


def _with_proof(entry: patient_data.Disclosed | own_records.Reading) -> object:
    return json_value({**asdict(entry), "proof": codec.encode(entry.proof)})


def _checked_json(item: DataItem) -> dict[str, object]:
    """Return an item as JSON. Raises Refused `codec.malformed` if its member sent anything else."""
    try:
        raw = msgspec.json.encode(item)
        read_json(raw, layout.RESOURCE_DEPTH_MAX, len(raw))
    except TypeError, RecursionError, Refused:
        raise Refused("codec.malformed", "an item is not JSON, or is nested too deeply") from None
    return msgspec.json.decode(raw, type=dict[str, object])
