"""Verify a patient's export offline, with only the genesis file.

The manifests reveal damage. Anyone can repair a manifest, so each record is also checked against the ledger's
receipts, and every file against the patient's signature.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.continuations import chain_links, standings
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
from consilium.contracts.writing.writing import confirmation_rank
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger import crypto
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import Genesis, genesis_from_json
from consilium.ledger.receipt import verify_receipt
from consilium.runtime.files import is_dir, is_file

FILE_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The limit for the index, the keys and the receipts, which are read into memory."""
FAULTS_MAX: Final = 12
"""Verification stops after this many faults."""
NAME_CHARS_MAX: Final = 200

_BY_RANK: Final[tuple[Status, ...]] = ("current", "unconfirmed", "hidden")
_MISDESCRIBED: Final = "the index describes it differently from the evidence"


def is_export(path: Path) -> bool:
    """Return whether a path looks like an export, without verifying it.

    Args:
        path: Any file or folder.

    Returns:
        True for a folder or a ZIP archive with an export's index, or with a BagIt declaration and a signature.
    """
    if is_dir(path):
        return _has_markers(lambda name: is_file(path / name))
    try:
        with open_package(path) as files:
            return _has_markers(set(files.names()).__contains__)
    except Refused:
        return False


def _has_markers(has_file: Callable[[str], bool]) -> bool:
    return has_file(layout.INDEX_FILE) or (has_file(bag.DECLARATION_FILE) and has_file(layout.SIGNATURE_FILE))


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
        return _verify_package(files, genesis)


def _verify_package(files: PackageFiles, genesis: Genesis) -> Index:
    digests = bag.digests_of(files)
    faults = list(islice(bag.faults_of(files, digests), FAULTS_MAX))
    try:
        verifier = _Verifier(files, genesis, digests)
        faults += islice(verifier.faults(), FAULTS_MAX - len(faults))
    except Refused as refusal:
        if refusal.code == "codec.newer_version":
            raise
        raise Refused("export.invalid", "; ".join(dict.fromkeys([*faults, refusal.words]))) from None
    except InvariantBroken as error:  # a proven state entry has a format that this release does not know
        raise Refused("codec.newer_version", str(error)) from None
    if faults:
        raise Refused("export.invalid", "; ".join(dict.fromkeys(faults)))
    return msgspec.structs.replace(verifier.index, records=verifier.entries)


def statuses_of(facts: Mapping[bytes, Facts], *, inherits: bool = True) -> dict[bytes, Status]:
    """Return the status of each readable record of a chart.

    Args:
        facts: What the ledger says about each record, by id.
        inherits: Whether a correction has the standing of its earlier version. In release 0.4.0, it had not.

    Returns:
        The statuses, by id.
    """
    ranks = {
        record_id: record_facts.rank for record_id, record_facts in facts.items() if record_facts.is_readable
    }
    next_versions = {
        record_id: record_facts.later
        for record_id, record_facts in facts.items()
        if record_facts.later is not None
    }
    owners = {record_id: (facts[record_id].patient, facts[record_id].record.author) for record_id in ranks}
    next_versions |= chain_links(next_versions, owners)
    if inherits:
        bases = {record_id: record_facts.written for record_id, record_facts in facts.items()}
        standing_by_record = standings(bases, next_versions)
        ranks = {record_id: confirmation_rank(standing_by_record[record_id]) for record_id in ranks}
    newest_ids = newest_of(ranks, next_versions)
    return {
        record_id: _BY_RANK[rank] if record_id in newest_ids else "superseded"
        for record_id, rank in ranks.items()
    }


class _Verifier:
    """Checks one export, and acts as a state reader over the entries that the export's receipts prove."""

    def __init__(self, files: PackageFiles, genesis: Genesis, digests: dict[str, str]) -> None:
        self._files = files
        self.entries: list[Entry] = []
        self._genesis = genesis
        self._digests = digests
        refuse_newer(self._read(layout.INDEX_FILE), "the export", layout.FORMAT)
        self.index = index = self._json(layout.INDEX_FILE, Index)
        if index.format != layout.FORMAT:
            raise Refused("export.invalid", f"{layout.INDEX_FILE} has an unknown format")
        export_genesis = genesis_from_json(self._read(layout.GENESIS_FILE))
        if (index.network, export_genesis.chain_id) != (genesis.chain_id.hex(), genesis.chain_id):
            raise Refused("export.invalid", "the export and the genesis file are from different networks")
        self._patient = bytes.fromhex(index.patient)
        self._evidence = self._json(layout.KEYS_FILE, dict[str, Evidence])
        self._state: dict[bytes | None, bytes | None] = {}
        for raw in self._json(layout.RECEIPTS_FILE, list[bytes]):
            proof = verify_receipt(raw, genesis)
            if (proof.height, proof.time_ms) != (index.height, index.as_of_ms):
                raise Refused("export.invalid", "a receipt is for another block than the export")
            self._state[proof.key] = proof.value

    def get(self, key: bytes) -> bytes | None:
        if key not in self._state:
            raise Refused("export.invalid", "a receipt is missing")
        return self._state[key]

    def faults(self) -> Iterator[str]:
        index = self.index
        omission_codes = {
            omission.subject: omission.code for omission in index.omissions if omission.part == "record"
        }
        listing_counts = Counter([*(entry.record for entry in index.records), *omission_codes])
        yield from (
            f"record {record_hex} is listed twice"
            for record_hex, count in listing_counts.items()
            if count > 1
        )
        facts: dict[bytes, Facts] = {}
        for record_hex in listing_counts:
            yield from _fault(
                f"record {record_hex}", self._prove, record_hex, omission_codes.get(record_hex), facts
            )
        statuses = statuses_of(facts, inherits=False)  # An earlier release may have written the export.
        if any(statuses.get(bytes.fromhex(entry.record)) != entry.status for entry in index.records):
            statuses = statuses_of(facts)
        for entry in index.records:
            if (record_id := bytes.fromhex(entry.record)) in facts:
                yield from _fault(
                    _printable(entry.file), self._check_record, entry, facts[record_id], statuses
                )
        yield from _missing_corrections(facts)
        if index.scope == "whole":
            yield from _missing_records(facts)
        expected_files = {entry.file for entry in index.records}
        for name, entries in layout.bundles_of(index.records).items():
            expected_files.add(name)
            yield from _fault(name, self._check_bundle, name, entries)
        for name in self._digests:
            if name.startswith((layout.RECORDS_FOLDER, layout.FHIR_FOLDER)) and name not in expected_files:
                yield f"{name!r} is not one of this patient's exported records"
            elif not name.startswith(bag.PAYLOAD) and name not in layout.TAG_FILES:
                yield f"{name!r} is outside the signed payload"
        if index.scope != "selection" or layout.ACCOUNT_FILE in self._digests:
            yield from _fault(layout.ACCOUNT_FILE, self._check_account)
        if layout.DEATH_FILE in self._digests:
            yield from _fault(layout.DEATH_FILE, self._check_death)
        expects_accounting = index.scope != "selection" and all(
            omission.part != "accounting" for omission in index.omissions
        )
        if expects_accounting or layout.ACCOUNTING_PROOF_FILE in self._digests:
            yield from _fault("the accounting", self._check_accounting)
        yield from _fault(layout.SIGNATURE_FILE, self._check_signature)

    def _prove(self, record_hex: str, omission_code: str | None, facts: dict[bytes, Facts]) -> None:
        """Look up a record that the export lists in the ledger entries that its receipts prove. Add the result to
        `facts` if the record is the patient's.
        """
        record_facts = layout.facts_of(self, bytes.fromhex(record_hex))
        if record_facts is not None and record_facts.patient != self._patient:
            raise Refused("export.invalid", "it belongs to another patient")
        if omission_code == layout.ERASED and not (record_facts and record_facts.is_erased):
            raise Refused("export.invalid", "it is listed as erased, but the ledger still has it")
        if omission_code is None and not (record_facts and record_facts.is_readable):
            raise Refused("export.invalid", "it is not in the patient's chart")
        if record_facts is not None:
            facts[bytes.fromhex(record_hex)] = record_facts

    def _check_record(self, entry: Entry, facts: Facts, statuses: dict[bytes, Status]) -> None:
        record_id, record = bytes.fromhex(entry.record), facts.record
        if entry.record not in self._evidence:
            raise Refused("export.invalid", "its data key is missing")
        context = Context(self._genesis.chain_id, record_id, record.compartment, record.epoch, record.author)
        pieces = self._files.pieces(self._existing(entry.file))
        header = verify_payload(pieces, self._evidence[entry.record], context, record.anchor)
        sensitive_categories = set(entry.categories) - {NAMES[GENERAL]}
        if (
            entry.file != layout.file_of(record_id, header)
            or record_id not in statuses
            or facts.is_general == bool(sensitive_categories)
            or not sensitive_categories <= set(NAMES.values())
        ):
            raise Refused("export.invalid", _MISDESCRIBED)
        proven_entry = layout.entry_of(
            self._files, record_id, header, facts, statuses[record_id], entry.categories
        )
        # A browser's parser accepts some JSON that ours rejects, such as a repeated key. That record counts as a file.
        if proven_entry != (
            entry if proven_entry.resource_type else msgspec.structs.replace(entry, resource_type="")
        ):
            raise Refused("export.invalid", _MISDESCRIBED)
        self.entries.append(proven_entry)

    def _check_bundle(self, name: str, entries: list[Entry]) -> None:
        for file in (name, *(entry.file for entry in entries)):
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
        accounting = disclosures.verify(self._read(layout.ACCOUNTING_PROOF_FILE), self._genesis)
        if accounting.patient != self._patient:
            raise Refused("export.invalid", "it belongs to another patient")
        if accounting.time_ms < self.index.as_of_ms:
            raise Refused("export.invalid", "it is older than the export")
        if layout.ACCOUNTING_TABLE_FILE not in self._digests:
            return  # The portal writes no table.
        unread_digests = {entry.digest.hex() for entry in accounting.entries if entry.unread is not None}
        table = self._read(layout.ACCOUNTING_TABLE_FILE)
        accounting_files.compare_csv(accounting_export.to_csv(accounting), table, unread_digests)

    def _check_signature(self) -> None:
        export_signature = self._json(layout.SIGNATURE_FILE, layout.Signature)
        key_entry = KEYS.get(self, export_signature.key)
        if key_entry is None or key_entry.revoked_ms is not None or not self._may_sign(key_entry.identity):
            raise Refused("export.invalid", "the key is not the patient's")
        digest = layout.manifest_digest(self._genesis.chain_id, self._digests)
        if not crypto.verify(export_signature.key, digest, export_signature.signature):
            raise Refused(
                "export.invalid", "files were changed, added or removed after the patient signed them"
            )

    def _may_sign(self, signer_id: bytes) -> bool:
        """Return whether an identity may sign the export. The patient always may, and a guardian may if the export's
        scope is not `whole`.
        """
        index = self.index
        return signer_id == self._patient or (
            index.scope != "whole" and layout.is_guardian(self, signer_id, self._patient, index.as_of_ms)
        )

    def _existing(self, name: str) -> str:
        """Return a file name after checking that the package contains it, so that a name cannot point outside the
        package.
        """
        if name not in self._digests:
            raise Refused("export.invalid", f"{_printable(name)} is missing")
        return name

    def _read(self, name: str) -> bytes:
        return self._files.read(self._existing(name), FILE_BYTES_MAX)

    def _json[T](self, name: str, json_type: type[T]) -> T:
        raw = self._read(name)
        refuse_repeated(raw, name)
        try:
            return msgspec.json.decode(raw, type=json_type)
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
    """Yield a message for each record that the ledger shows to be missing from the export. The ledger stores each
    bundle's record count.
    """
    listed_counts = Counter(
        (record_facts.record.author, record_facts.record.bundle) for record_facts in facts.values()
    )
    ledger_counts = {
        (record_facts.record.author, record_facts.record.bundle): record_facts.bundle_size
        for record_facts in facts.values()
        if record_facts.is_readable
    }
    for bundle_key, count in ledger_counts.items():
        if listed_counts[bundle_key] != count:
            yield (
                f"records are missing: bundle {bundle_key[1].hex()} has {count}, "
                f"and the export lists {listed_counts[bundle_key]}"
            )


def _missing_corrections(facts: dict[bytes, Facts]) -> Iterator[str]:
    for record_id, record_facts in facts.items():
        if record_facts.later is not None and record_facts.later not in facts:
            yield f"record {record_facts.later.hex()} is missing, which corrects record {record_id.hex()}"
