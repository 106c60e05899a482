"""An auditor's export: a ZIP archive with a table of accesses, and a proof for each row.

    manifest.json           the format, the exporter, the period, the table's hash, and what had not been loaded
    manifest.sig            the exporting institution's signature of the manifest
    accesses.csv            one row for each decision, local access and emergency summary
    receipts/KEY.receipt    a state receipt for each decision, emergency and signing key, and for the exporter
    reads/ENTRY.json        the log entries of a local access, each with the reader's signature

The proofs are receipts for state, which outlasts the pruning of blocks. The signature shows that nobody has
removed or changed a row since the export. Neither shows that the exporter has included every access.
"""

from __future__ import annotations

import hashlib
import zipfile
from codecs import BOM_UTF8
from collections.abc import Mapping, Sequence
from io import BytesIO
from typing import Final

import msgspec

from consilium.client.documents.package_files import PackageFiles
from consilium.client.format_version import refuse_newer
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.rpc.local_access_log import LINE_BYTES_MAX, OwnReading
from consilium.client.wallet import Wallet
from consilium.contracts.access.access import DECISIONS, operation_bytes
from consilium.contracts.access.emergency import GLASSES
from consilium.contracts.kernel.operation import ID_BYTES, KEY_BYTES
from consilium.contracts.people.identity import IDENTITIES, INSTITUTION, KEYS
from consilium.formats import csv_reader, csv_writer
from consilium.gateway.workflows.oversight import accesses
from consilium.gateway.workflows.oversight.accesses import Access, Part
from consilium.ledger import codec, crypto
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.receipt_format import RECEIPT_BYTES_MAX

FORMAT: Final = "consilium-audit"
VERSION: Final = 1
MANIFEST: Final = "manifest.json"
SIGNATURE: Final = "manifest.sig"
TABLE: Final = "accesses.csv"
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
PROVED_COLUMNS: Final = (
    *("entry", "source", "time", "reader", "institution", "patient"),
    *("purpose", "verdict", "basis", "records", "emergency"),
)
UNPROVED_COLUMNS: Final = ("released", "reader_name", "institution_name", "flags")
"""Only the exporter's signature covers these columns."""

_MANIFEST_TAG: Final = crypto.Tag("consilium/audit-export/1")


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The exporter's signed description of an export. `write` sets `institution`, `key` and `table_sha256`.

    Attributes:
        auditor: The id of the person who requested the export.
        entries: The number of rows.
        period_entries: The number of rows in the whole period, from which the auditor selected.
    """

    format: str = FORMAT
    version: int = VERSION
    institution: str = ""
    key: str = ""
    auditor: str
    exported: str
    first_day: str
    last_day: str
    entries: int
    period_entries: int
    gaps: list[str]
    table_sha256: str = ""


def rows_of(
    selected: Sequence[tuple[Access, Sequence[Part]]],
) -> tuple[list[Access], dict[str, list[OwnReading]]]:
    """Return the table's rows, newest first, and the log entries of each local row.

    Each decision of an opening has its own proof, and therefore its own row.
    """
    rows: list[Access] = []
    reads: dict[str, list[OwnReading]] = {}
    for access, parts in selected:
        if access.source == "local":
            # A log that was restored from a backup reuses the numbers of its lost entries.
            row_id = f"{access.id}.{len(reads)}" if access.id in reads else access.id
            reads[row_id] = [part.reading for part in parts if part.reading is not None]
            rows.append(msgspec.structs.replace(access, id=row_id))
        else:
            rows += [msgspec.structs.replace(accesses.combine([part]), flags=access.flags) for part in parts]
    return sorted(rows, key=lambda row: (row.time_ms, row.id), reverse=True), reads


def signer_keys(institution: Wallet) -> list[bytes]:
    """Return the state keys whose receipts prove that a signing key belongs to an institution."""
    return [KEYS.key(institution.signing.public), IDENTITIES.key(institution.identity)]


def state_keys(access: Access, reads: Mapping[str, Sequence[OwnReading]]) -> list[bytes]:
    """Return the state keys whose receipts prove an access."""
    if access.source == "local":
        return [KEYS.key(reading.reader_key) for reading in reads[access.id]]
    _, first_id_part, *other_id_parts = access.id.split("-")
    if access.source == "summary":
        return [GLASSES.key(bytes.fromhex(first_id_part))]
    return [DECISIONS.key(bytes.fromhex(first_id_part), operation_bytes(int(other_id_parts[0])))]


def write(
    institution: Wallet,
    chain_id: bytes,
    manifest: Manifest,
    rows: Sequence[Access],
    reads: Mapping[str, Sequence[OwnReading]],
    receipts: Mapping[bytes, bytes],
    names: Mapping[str, str],
) -> bytes:
    """Return the archive. `receipts` has one for each of the `signer_keys` and the rows' `state_keys`."""
    cells = [
        (
            *_proved_cells(access),
            access.released,
            names.get(access.reader),
            names.get(access.institution),
            " ".join(access.flags),
        )
        for access in rows
    ]
    table = BOM_UTF8 + csv_writer.write([(*PROVED_COLUMNS, *UNPROVED_COLUMNS), *cells])
    manifest = msgspec.structs.replace(
        manifest,
        institution=institution.identity.hex(),
        key=institution.signing.public.hex(),
        table_sha256=hashlib.sha256(table).hexdigest(),
    )
    raw_manifest, content = msgspec.json.format(msgspec.json.encode(manifest)), BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr(MANIFEST, raw_manifest)
        archive.writestr(SIGNATURE, institution.signing.sign(_MANIFEST_TAG.digest(chain_id, raw_manifest)))
        archive.writestr(TABLE, table)
        for key, receipt in receipts.items():
            archive.writestr(_receipt_file(key), receipt)
        for access in rows:
            if access.source == "local":
                entries = [codec.encode(entry) for entry in reads[access.id]]
                archive.writestr(f"reads/{access.id}.json", msgspec.json.encode(entries))
    return content.getvalue()


def verify(files: PackageFiles, genesis: Genesis) -> Manifest:
    """Check every row against its proof, and the whole table against the signed manifest.

    Raises Refused `accounting.broken`, `export.invalid`, `receipt.*`, `codec.*`.
    """
    proofs = _Proofs(files, genesis)
    raw_manifest = proofs.read(MANIFEST, FILE_BYTES_MAX)
    refuse_newer(raw_manifest, "the export", FORMAT, VERSION)
    table = proofs.read(TABLE, FILE_BYTES_MAX)
    try:
        manifest = msgspec.json.decode(raw_manifest, type=Manifest)
        header, *rows = csv_reader.read_exact(table.removeprefix(BOM_UTF8))
    except (msgspec.DecodeError, ValueError) as error:
        raise Refused("export.invalid", f"{MANIFEST} or {TABLE} is malformed: {error}") from None
    if manifest.format != FORMAT or list(header) != [*PROVED_COLUMNS, *UNPROVED_COLUMNS]:
        raise Refused("export.invalid", "the archive is not an export of the audit workspace")
    if any(len(row) != len(header) for row in rows):
        raise Refused("export.invalid", f"a row of {TABLE} does not have {len(header)} columns")
    if not len(rows) == len({row[0] for row in rows}) == manifest.entries:
        raise Refused("accounting.broken", f"{TABLE} does not have {manifest.entries} different entries")
    for row_number, row in enumerate(rows, 1):
        proved_access = proofs.access(row[0])
        if proved_access is None:
            raise Refused("accounting.broken", f"row {row_number} has no valid proof")
        for column, expected_cell, actual_cell in zip(
            PROVED_COLUMNS, _proved_cells(proved_access), row, strict=False
        ):
            if expected_cell != actual_cell:
                raise Refused("accounting.broken", f"row {row_number}: {column} differs from the proof")
    if not proofs.is_signed(manifest, raw_manifest):
        raise Refused("accounting.broken", f"{MANIFEST} is not signed by the institution that it names")
    if hashlib.sha256(table).hexdigest() != manifest.table_sha256:
        raise Refused("accounting.broken", f"{TABLE} has changed since the export")
    return manifest


def _proved_cells(access: Access) -> tuple[str, ...]:
    return (
        *(
            access.id,
            access.source,
            instant(access.time_ms),
            access.reader,
            access.institution,
            access.patient,
            access.purpose,
        ),
        "allow" if access.allowed else "deny",
        " ".join(access.bases),
        "all" if access.records is None else str(access.records),
        access.emergency,
    )


def _receipt_file(key: bytes) -> str:
    return f"receipts/{key.hex()}.receipt"


class _Proofs:
    """The proofs in an export. It is a `StateReader` for the entries that the receipts prove."""

    def __init__(self, files: PackageFiles, genesis: Genesis) -> None:
        self._files, self._names, self._genesis = files, frozenset(files.names()), genesis
        self._state: dict[bytes, bytes | None] = {}
        self._signatures: set[bytes] = set()

    def read(self, name: str, bytes_max: int) -> bytes:
        if name not in self._names:
            raise Refused("export.invalid", f"{name!r} is missing")
        return self._files.read(name, bytes_max)

    def get(self, key: bytes) -> bytes | None:
        if key not in self._state:
            proved_entry = verify_receipt(self.read(_receipt_file(key), RECEIPT_BYTES_MAX), self._genesis)
            if proved_entry.key != key:
                raise Refused("accounting.broken", f"{_receipt_file(key)} is not a receipt for its state key")
            self._state[key] = proved_entry.value
        return self._state[key]

    def is_signed(self, manifest: Manifest, raw: bytes) -> bool:
        """Return whether the institution that a manifest names has signed it with one of its keys."""
        try:
            institution, key = bytes.fromhex(manifest.institution), bytes.fromhex(manifest.key)
        except ValueError:
            return False
        if (len(institution), len(key)) != (ID_BYTES, KEY_BYTES):
            return False
        key_entry, owner = KEYS.get(self, key), IDENTITIES.get(self, institution)
        if key_entry is None or owner is None or key_entry.revoked_ms is not None:
            return False
        digest = _MANIFEST_TAG.digest(self._genesis.chain_id, raw)
        is_institution_key = (key_entry.identity, owner.kind) == (institution, INSTITUTION)
        return is_institution_key and crypto.verify(key, digest, self.read(SIGNATURE, FILE_BYTES_MAX))

    def access(self, access_id: str) -> Access | None:
        """Return the access that the proofs show for an id, or None."""
        try:
            match access_id.split("-"):
                case ["ledger", transaction, operation, patient]:
                    return self._decision(bytes.fromhex(transaction), int(operation), bytes.fromhex(patient))
                case ["summary", glass]:
                    return self._summary(bytes.fromhex(glass))
                case ["local", _]:
                    return self._visit(access_id)
        except ValueError, OverflowError, msgspec.DecodeError:
            pass
        return None

    def _decision(self, transaction_id: bytes, operation_index: int, patient: bytes) -> Access | None:
        decision = DECISIONS.get(self, transaction_id, operation_bytes(operation_index))
        return (
            None
            if decision is None
            else accesses.from_decision(transaction_id, operation_index, patient, decision)
        )

    def _summary(self, emergency_id: bytes) -> Access | None:
        glass_state = GLASSES.get(self, emergency_id)
        if (
            glass_state is None or glass_state.not_after != glass_state.declared_ms
        ):  # A summary's emergency ends as it begins.
            return None
        return accesses.from_summary(
            emergency_id,
            glass_state.declared_ms,
            glass_state.clinician,
            glass_state.institution,
            glass_state.patient,
        )

    def _visit(self, access_id: str) -> Access | None:
        entries = msgspec.json.decode(self.read(f"reads/{access_id}.json", FILE_BYTES_MAX), type=list[bytes])
        reads = [codec.decode(encoded_entry, OwnReading, LINE_BYTES_MAX) for encoded_entry in entries]
        for reading in reads:
            key = KEYS.get(self, reading.reader_key)
            digest = reading.request.digest(self._genesis.chain_id, reading.institution)
            is_signed = (
                key
                and key.identity == reading.reader
                and crypto.verify(reading.reader_key, digest, reading.signature)
            )
            if not is_signed or reading.signature in self._signatures:
                return None
        # A retry repeats a signature within an access, but one request must not prove two accesses.
        self._signatures.update(reading.signature for reading in reads)
        if len(accesses.visits(reads)) != 1:
            return None
        access = accesses.from_visit(reads)
        return (
            msgspec.structs.replace(access, id=access_id) if access_id.startswith(f"{access.id}.") else access
        )
