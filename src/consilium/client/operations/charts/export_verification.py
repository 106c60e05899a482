"""Verify a patient's export offline, with only the genesis file.

The manifests reveal damage. Anyone can repair a manifest, so each record is also checked against the ledger's
receipts, and every file against the patient's signature.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from consilium.client.continuations import chain_links
from consilium.client.crypto.envelope import Context
from consilium.client.crypto.record_streams import Evidence, verify_payload
from consilium.client.documents import accounting_files, bag, export_format as layout
from consilium.client.documents.export_format import Entry, Facts, Index, Status
from consilium.client.documents.package_files import PackageFiles, open_package
from consilium.client.format_version import refuse_newer
from consilium.client.operations.charts import accounting_export, disclosures
from consilium.client.operations.records.corrections import newest_of
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.contracts.people.identity import KEYS
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger import crypto
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import Genesis, genesis_from_json
from consilium.ledger.receipt import verify_receipt

FILE_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The limit for the index, the keys and the receipts, which are read into memory."""
FAULTS_MAX: Final = 12
"""Verification stops after this many faults."""
NAME_CHARS_MAX: Final = 200

_BY_RANK: Final[tuple[Status, ...]] = ("current", "unconfirmed", "hidden")
_MISDESCRIBED: Final = "the index describes it differently from the evidence"
_T = TypeVar("_T")


def is_export(path: Path) -> bool:
    """Return whether a path looks like an export, without verifying it.

    Args:
        path: Any file or folder.

    Returns:
        True for a folder or a ZIP archive with an export's index, or with a BagIt declaration and a signature.
    """
    if path.is_dir():
        return _has_markers(lambda name: (path / name).is_file())
    try:
        with open_package(path) as files:
            return _has_markers(set(files.names()).__contains__)
    except Refused:
        return False


def _has_markers(has: Callable[[str], bool]) -> bool:
    return has(layout.INDEX_FILE) or (has(bag.DECLARATION_FILE) and has(layout.SIGNATURE_FILE))


def verify(path: Path, genesis: Genesis) -> Index:
    """Verify an export. This blocks on the disk and needs no network.

    Args:
        path: The export's folder, or a ZIP archive of it such as the portal saves.
        genesis: The network's genesis document, from another source than the export.

    Returns:
        The verified table of contents. Its `omissions` list what the export lacked from the start.

    Raises:
        Refused: `export.invalid`, which lists the faults; `codec.newer_version`; `cli.unreadable`.
    """
    with open_package(path) as files:
        if not is_export(path):
            raise Refused("export.invalid", f"{path} is not an export: it has no {layout.INDEX_FILE}")
        return _verified(files, genesis)


def _verified(files: PackageFiles, genesis: Genesis) -> Index:
    digests = bag.digests_of(files)
    faults = list(islice(bag.faults_of(files, digests), FAULTS_MAX))
    try:
        verifier = _Verifier(files, genesis, digests)
        faults += islice(verifier.faults(), FAULTS_MAX - len(faults))
    except Refused as refusal:
        if refusal.code == "codec.newer_version":
            raise
        raise Refused("export.invalid", "; ".join(dict.fromkeys([*faults, refusal.words]))) from None
    except InvariantBroken as broken:  # a proven state entry has a format that this release does not know
        raise Refused("codec.newer_version", str(broken)) from None
    if faults:
        raise Refused("export.invalid", "; ".join(dict.fromkeys(faults)))
    return msgspec.structs.replace(verifier.index, records=verifier.entries)


def statuses_of(facts: Mapping[bytes, Facts]) -> dict[bytes, Status]:
    """Return the status of each readable record of a chart.

    Args:
        facts: What the ledger says about each record, by id.

    Returns:
        The statuses, by id.
    """
    ranks = {identifier: one.rank for identifier, one in facts.items() if one.is_readable}
    later = {identifier: one.later for identifier, one in facts.items() if one.later is not None}
    owners = {one: (facts[one].patient, facts[one].record.author) for one in ranks}
    newest = newest_of(ranks, later | chain_links(later, owners))
    return {one: _BY_RANK[rank] if one in newest else "superseded" for one, rank in ranks.items()}


class _Verifier:
    """Checks one export. It is also the state that the export's receipts prove."""

    def __init__(self, files: PackageFiles, genesis: Genesis, digests: dict[str, str]) -> None:
        self._files = files
        self.entries: list[Entry] = []
        self._genesis = genesis
        self._digests = digests
        refuse_newer(self._read(layout.INDEX_FILE), "the export", layout.FORMAT)
        self.index = index = self._json(layout.INDEX_FILE, Index)
        if index.format != layout.FORMAT:
            raise Refused("export.invalid", f"{layout.INDEX_FILE} has an unknown format")
        own = genesis_from_json(self._read(layout.GENESIS_FILE))
        if (index.network, own.chain_id) != (genesis.chain_id.hex(), genesis.chain_id):
            raise Refused("export.invalid", "the export and the genesis file are from different networks")
        self._patient = bytes.fromhex(index.patient)
        self._evidence = self._json(layout.KEYS_FILE, dict[str, Evidence])
        self._state: dict[bytes | None, bytes | None] = {}
        for raw in self._json(layout.RECEIPTS_FILE, list[bytes]):
            proved = verify_receipt(raw, genesis)
            if (proved.height, proved.time_ms) != (index.height, index.as_of_ms):
                raise Refused("export.invalid", "a receipt is for another block than the export")
            self._state[proved.key] = proved.value

    def get(self, key: bytes) -> bytes | None:
        if key not in self._state:
            raise Refused("export.invalid", "a receipt is missing")
        return self._state[key]

    def faults(self) -> Iterator[str]:
        index = self.index
        omitted = {one.subject: one.code for one in index.omissions if one.part == "record"}
        listed = Counter([*(one.record for one in index.records), *omitted])
        yield from (f"record {one} is listed twice" for one, count in listed.items() if count > 1)
        facts: dict[bytes, Facts] = {}
        for record in listed:
            yield from _fault(f"record {record}", self._prove, record, omitted.get(record), facts)
        statuses = statuses_of(facts)
        for entry in index.records:
            if (identifier := bytes.fromhex(entry.record)) in facts:
                yield from _fault(
                    _printable(entry.file), self._check_record, entry, facts[identifier], statuses
                )
        yield from _missing_corrections(facts)
        if index.scope == "whole":
            yield from _missing_records(facts)
        expected = {one.file for one in index.records}
        for name, entries in layout.bundles_of(index.records).items():
            expected.add(name)
            yield from _fault(name, self._check_bundle, name, entries)
        for name in self._digests:
            if name.startswith((layout.RECORDS_FOLDER, layout.FHIR_FOLDER)) and name not in expected:
                yield f"{name!r} is not one of this patient's exported records"
            elif not name.startswith(bag.PAYLOAD) and name not in layout.TAG_FILES:
                yield f"{name!r} is outside the signed payload"
        if index.scope != "selection" or layout.ACCOUNT_FILE in self._digests:
            yield from _fault(layout.ACCOUNT_FILE, self._check_account)
        if layout.DEATH_FILE in self._digests:
            yield from _fault(layout.DEATH_FILE, self._check_death)
        is_promised = index.scope != "selection" and all(one.part != "accounting" for one in index.omissions)
        if is_promised or layout.ACCOUNTING_PROOF_FILE in self._digests:
            yield from _fault("the accounting", self._check_accounting)
        yield from _fault(layout.SIGNATURE_FILE, self._check_signature)

    def _prove(self, record: str, omission: str | None, facts: dict[bytes, Facts]) -> None:
        """Add the facts about a listed record to `facts`, if it is the patient's."""
        known = layout.facts_of(self, bytes.fromhex(record))
        if known is not None and known.patient != self._patient:
            raise Refused("export.invalid", "it belongs to another patient")
        if omission == layout.ERASED and not (known and known.is_erased):
            raise Refused("export.invalid", "it is listed as erased, but the ledger still has it")
        if omission is None and not (known and known.is_readable):
            raise Refused("export.invalid", "it is not in the patient's chart")
        if known is not None:
            facts[bytes.fromhex(record)] = known

    def _check_record(self, entry: Entry, facts: Facts, statuses: dict[bytes, Status]) -> None:
        identifier, record = bytes.fromhex(entry.record), facts.record
        if entry.record not in self._evidence:
            raise Refused("export.invalid", "its data key is missing")
        context = Context(self._genesis.chain_id, identifier, record.compartment, record.epoch, record.author)
        pieces = self._files.pieces(self._existing(entry.file))
        header = verify_payload(pieces, self._evidence[entry.record], context, record.anchor)
        sensitive = set(entry.categories) - {NAMES[GENERAL]}
        if (
            entry.file != layout.file_of(identifier, header)
            or identifier not in statuses
            or facts.is_general == bool(sensitive)
            or not sensitive <= set(NAMES.values())
        ):
            raise Refused("export.invalid", _MISDESCRIBED)
        proven = layout.entry_of(
            self._files, identifier, header, facts, statuses[identifier], entry.categories
        )
        # A browser's parser accepts some JSON that ours rejects, such as a repeated key. That record counts as a file.
        if proven != (entry if proven.resource_type else msgspec.structs.replace(entry, resource_type="")):
            raise Refused("export.invalid", _MISDESCRIBED)
        self.entries.append(proven)

    def _check_bundle(self, name: str, entries: list[Entry]) -> None:
        for file in (name, *(one.file for one in entries)):
            self._existing(file)
        if bag.sha256_of(layout.bundle_pieces(self._files, entries)) != self._digests[name]:
            raise Refused("export.invalid", "it differs from the records")

    def _check_account(self) -> None:
        if self._json(layout.ACCOUNT_FILE, dict[str, object]) != layout.account_of(self, self._patient):
            raise Refused("export.invalid", "it differs from the ledger")

    def _check_death(self) -> None:
        if self._json(layout.DEATH_FILE, dict[str, object]) != layout.death_of(self, self._patient):
            raise Refused("export.invalid", "it differs from the ledger")

    def _check_accounting(self) -> None:
        found = disclosures.verify(self._read(layout.ACCOUNTING_PROOF_FILE), self._genesis)
        if found.patient != self._patient:
            raise Refused("export.invalid", "it belongs to another patient")
        if found.time_ms < self.index.as_of_ms:
            raise Refused("export.invalid", "it is older than the export")
        if layout.ACCOUNTING_TABLE_FILE not in self._digests:
            return  # The portal writes no table.
        unread = {one.digest.hex() for one in found.entries if one.unread is not None}
        table = self._read(layout.ACCOUNTING_TABLE_FILE)
        accounting_files.compare_csv(accounting_export.to_csv(found), table, unread)

    def _check_signature(self) -> None:
        signed = self._json(layout.SIGNATURE_FILE, layout.Signature)
        key = KEYS.get(self, signed.key)
        if key is None or key.revoked_ms is not None or not self._may_sign(key.identity):
            raise Refused("export.invalid", "the key is not the patient's")
        digest = layout.manifest_digest(self._genesis.chain_id, self._digests)
        if not crypto.verify(signed.key, digest, signed.signature):
            raise Refused(
                "export.invalid", "files were changed, added or removed after the patient signed them"
            )

    def _may_sign(self, who: bytes) -> bool:
        """Return whether this is the patient, or their guardian if the export does not claim to be whole."""
        index = self.index
        return who == self._patient or (
            index.scope != "whole" and layout.is_guardian(self, who, self._patient, index.as_of_ms)
        )

    def _existing(self, name: str) -> str:
        """Return a name if its file was found in the package, so that no name can lead outside it."""
        if name not in self._digests:
            raise Refused("export.invalid", f"{_printable(name)} is missing")
        return name

    def _read(self, name: str) -> bytes:
        return self._files.read(self._existing(name), FILE_BYTES_MAX)

    def _json(self, name: str, kind: type[_T]) -> _T:
        raw = self._read(name)
        refuse_repeated(raw, name)
        try:
            return msgspec.json.decode(raw, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused("export.invalid", f"{name} is malformed: {error}") from None


def _printable(name: str) -> str:
    """Shorten a name from the index, and escape its control characters."""
    return repr(name[:NAME_CHARS_MAX])[1:-1]


def _fault(subject: str, check: Callable[..., None], *arguments: object) -> Iterator[str]:
    """Run a check, and yield its error as a sentence about `subject`."""
    try:
        check(*arguments)
    except Refused as refusal:
        yield refusal.words if refusal.words.startswith(subject) else f"{subject}: {refusal.words}"


def _missing_records(facts: dict[bytes, Facts]) -> Iterator[str]:
    """Yield the gaps that the ledger reveals: it counts each bundle's records."""
    listed = Counter((one.record.author, one.record.bundle) for one in facts.values())
    counts = {
        (one.record.author, one.record.bundle): one.bundle_size for one in facts.values() if one.is_readable
    }
    for place, count in counts.items():
        if listed[place] != count:
            yield f"records are missing: bundle {place[1].hex()} has {count}, and the export lists {listed[place]}"


def _missing_corrections(facts: dict[bytes, Facts]) -> Iterator[str]:
    for record, one in facts.items():
        if one.later is not None and one.later not in facts:
            yield f"record {one.later.hex()} is missing, which corrects record {record.hex()}"
