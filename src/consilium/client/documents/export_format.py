"""The layout of a patient's export, and the facts that its writer and its verifier both derive from ledger state.

See docs/guides/users/export.md. `web/portal/export/` writes the same format in the browser.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, Final, Literal, NamedTuple

import msgspec

from consilium.client.crypto.envelope import SignedHeader
from consilium.client.documents import bag, part2_notice
from consilium.client.documents.package_files import PackageFiles
from consilium.contracts.access import death
from consilium.contracts.people import preferences, representation, vital_status
from consilium.contracts.records import records
from consilium.contracts.writing import corrections, writing
from consilium.formats.fhir.strict_json import BYTE_ORDER_MARK, read_json
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

FORMAT: Final = "consilium-export/1"
INDEX_FILE: Final = "data/export.json"
PAGE_FILE: Final = "data/index.html"
GENESIS_FILE: Final = "data/genesis.json"
CONSENTS_FILE: Final = "data/consents.json"
ACCOUNT_FILE: Final = "data/account.json"
DEATH_FILE: Final = "data/death.json"
APPLICATIONS_FILE: Final = "data/applications.json"
KEYS_FILE: Final = "data/evidence/keys.json"
RECEIPTS_FILE: Final = "data/evidence/receipts.json"
ACCOUNTING_PROOF_FILE: Final = "data/accounting/accounting.proof.json"
ACCOUNTING_TABLE_FILE: Final = "data/accounting/accounting.csv"
DISCLOSURES_FILE: Final = "data/accounting/disclosures.json"
STAFF_READS_FILE: Final = "data/accounting/staff_reads.json"
LOCAL_READS_FILE: Final = "data/accounting/local_reads.json"
SIGNATURE_FILE: Final = "signature.json"
TAG_FILES: Final = (
    bag.DECLARATION_FILE,
    bag.INFO_FILE,
    bag.MANIFEST_FILE,
    bag.TAG_MANIFEST_FILE,
    SIGNATURE_FILE,
)
RECORDS_FOLDER: Final = "data/records/"
FHIR_FOLDER: Final = "data/fhir/"

ERASED: Final = "erasure.erased"
"""The error code of an item that is omitted because it was erased. Repeating the export cannot recover it."""
RESOURCE_BYTES_MAX: Final = 32 * 1024 * 1024
RESOURCE_DEPTH_MAX: Final = 100
RESOURCE_VALUES_MAX: Final = 1_000_000

_MANIFEST: Final = Tag("consilium/export-manifest/1")
_SUFFIXES: Final = {
    "application/dicom": "dcm",
    "application/fhir+json": "json",
    "application/json": "json",
    "application/pdf": "pdf",
    "image/jpeg": "jpg",
    "image/png": "png",
    "text/plain": "txt",
}
"""Any other media type gets `bin`, so that an author cannot put an executable file on the patient's computer."""

HexId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
Part = Literal["record", "consent", "accounting", "applications", "disclosures", "local reads", "account"]
Scope = Literal["whole", "general", "selection"]
"""What an export was meant to contain: everything, what a guardian may read, or chosen records."""
SCOPE_NOTES: Final[Mapping[Scope, str]] = {
    "general": "A guardian created this export. It leaves out any sensitive records, data in applications, and the "
    "members' own logs.",
    "selection": "This export has only selected records and their corrections.",
}
Status = Literal["current", "unconfirmed", "hidden", "superseded"]


class Entry(msgspec.Struct, frozen=True):
    """An exported record. `resource_type` is empty unless the file is a FHIR resource in JSON.

    The evidence proves every field, except which of the sensitive `categories` a sensitive record has.
    """

    record: HexId
    file: str
    author: HexId
    recorded_ms: int
    status: Status
    categories: tuple[str, ...]
    media_type: str
    resource_type: str
    full_url: str
    notice: str | None


class Omission(msgspec.Struct, frozen=True):
    """Something that an export lacks. `subject` is the id of the record, consent, institution or account."""

    part: Part
    subject: HexId
    code: str
    reason: str

    def __str__(self) -> str:
        text = f"{self.part} {self.subject} ({self.code}): {self.reason}"
        return "".join(char if char.isprintable() else " " for char in text)


class Index(msgspec.Struct, frozen=True):
    """The table of contents of an export. Its records are as of block `height`, at the time `as_of_ms`."""

    format: str
    network: str
    patient: HexId
    height: int
    as_of_ms: int
    records: list[Entry]
    omissions: list[Omission]
    scope: Scope = "whole"

    @property
    def is_complete(self) -> bool:
        """Whether the export covers all of the patient's data, with nothing withheld, erased or missing because a node
        did not answer.
        """
        return self.scope == "whole" and not self.omissions


class Signature(msgspec.Struct, frozen=True):
    """The exporter's signature over `manifest_digest`, which covers the files that the ledger cannot prove."""

    key: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
    signature: Annotated[bytes, msgspec.Meta(min_length=64, max_length=64)]


class Facts(NamedTuple):
    """What the ledger's state says about one record, such as its patient and whether it is erased. `bundle_size` is
    None while the record's bundle is incomplete.
    """

    record: records.Record
    patient: bytes
    is_general: bool
    is_erased: bool
    bundle_size: int | None
    rank: int
    later: bytes | None
    written: writing.Written | None = None

    @property
    def is_readable(self) -> bool:
        """Whether the record is part of the chart, which means that its bundle is complete and it is not erased."""
        return self.bundle_size is not None and not self.is_erased


def facts_of(state: StateReader, identifier: bytes) -> Facts | None:
    """Read a record's patient, erasure status, bundle size and next version from ledger state. Return None if the
    ledger does not have the record.
    """
    record = records.RECORDS.get(state, identifier)
    compartment = None if record is None else records.COMPARTMENTS.get(state, record.compartment)
    if record is None or compartment is None:
        return None
    bundle = records.BUNDLES.get(state, record.author, record.bundle)
    version = corrections.VERSIONS.get(state, identifier)
    write_basis = writing.WRITTEN.get(state, record.author, record.bundle)
    return Facts(
        record,
        compartment.patient,
        compartment.general,
        records.is_erased(state, record),
        bundle.count if bundle is not None and bundle.complete else None,
        writing.confirmation_rank(write_basis),
        None if version is None else version.later,
        write_basis,
    )


def account_of(state: StateReader, patient: bytes) -> dict[str, object]:
    """Return the content of ACCOUNT_FILE: the patient's preferences, managing organisation and representatives."""
    account = representation.account_of(state, patient)
    return {
        "preferences": msgspec.structs.asdict(preferences.preferences_of(state, patient)),
        "manager": None if account.manager is None else account.manager.hex(),
        "representatives": [
            {
                "identity": representative.identity.hex(),
                "capacity": representative.capacity,
                "not_after_ms": representative.not_after,
            }
            for representative in account.representatives
        ],
    }


def death_of(state: StateReader, patient: bytes) -> dict[str, object]:
    """Return the content of DEATH_FILE: the patient's executor, and the institutions that attest their death."""
    executor_choice, status = death.executor_of(state, patient), vital_status.status_of(state, patient)
    executor = None
    if executor_choice is not None:
        compartments = (
            None
            if executor_choice.compartments is None
            else [compartment.hex() for compartment in executor_choice.compartments]
        )
        executor = {
            "identity": executor_choice.executor.hex(),
            "compartments": compartments,
            "days": executor_choice.days,
        }
    return {
        "executor": executor,
        "attestations": [{"institution": attester.hex()} for attester in status.attesters],
        "effective_ms": status.effective_ms,
    }


def is_guardian(state: StateReader, identity_id: bytes, patient: bytes, time_ms: int) -> bool:
    """Return whether an identity is the patient's guardian at a block time."""
    guardians = representation.current(
        representation.account_of(state, patient), representation.GUARDIAN, time_ms
    )
    return any(guardian.identity == identity_id for guardian in guardians)


def file_of(record_id: bytes, header: SignedHeader) -> str:
    """Return the path of a record's file within the export."""
    return f"{RECORDS_FOLDER}{record_id.hex()}.{_SUFFIXES.get(header.fields.media_type, 'bin')}"


def entry_of(
    files: PackageFiles,
    record_id: bytes,
    header: SignedHeader,
    ledger_facts: Facts,
    status: Status,
    categories: tuple[str, ...],
) -> Entry:
    """Describe a record whose file is in the export."""
    fields, file_name = header.fields, file_of(record_id, header)
    resource = resource_in(files, file_name) if file_name.endswith(".json") else None
    return Entry(
        record=record_id.hex(),
        file=file_name,
        author=ledger_facts.record.author.hex(),
        recorded_ms=ledger_facts.record.anchored_ms,
        status=status,
        categories=categories,
        media_type=fields.media_type,
        resource_type="" if resource is None else resource["resourceType"],
        full_url=fields.full_url,
        notice=part2_notice.notice_of(fields),
    )


def resource_in(files: PackageFiles, name: str) -> dict[str, Any] | None:
    """Parse a record's file. Return None if it is not a FHIR resource, because an author may record any bytes."""
    if files.size(name) > RESOURCE_BYTES_MAX:
        return None
    raw = files.read(name, RESOURCE_BYTES_MAX)
    try:
        value = read_json(raw, RESOURCE_DEPTH_MAX, RESOURCE_VALUES_MAX)
    except Refused:
        return None
    return value if isinstance(value, dict) and isinstance(value.get("resourceType"), str) else None


def resource_bytes(files: PackageFiles, entry: Entry) -> bytes:
    """Return a FHIR record as its author wrote it, without a byte order mark."""
    return files.read(entry.file, RESOURCE_BYTES_MAX).removeprefix(BYTE_ORDER_MARK)


def bundles_of(entries: Sequence[Entry]) -> dict[str, list[Entry]]:
    """Return the current FHIR records by the path of their Bundle.

    Each author has its own Bundle, because two institutions may use the same resource ids.
    """
    entries_by_path: dict[str, list[Entry]] = {}
    for entry in entries:
        if entry.resource_type and entry.status == "current":
            entries_by_path.setdefault(f"{FHIR_FOLDER}{entry.author}.json", []).append(entry)
    return entries_by_path


def bundle_pieces(files: PackageFiles, entries: Sequence[Entry]) -> Iterator[bytes]:
    """Yield a FHIR collection that contains these records unchanged. A repeated fullUrl is left out (rule bdl-7)."""
    yield b'{"resourceType":"Bundle","type":"collection","entry":['
    used_urls = {""}
    for index, entry in enumerate(entries):
        url = b"" if entry.full_url in used_urls else b'"fullUrl":%b,' % msgspec.json.encode(entry.full_url)
        used_urls.add(entry.full_url)
        yield b'%b\n{%b"resource":%b}' % (b"," if index else b"", url, resource_bytes(files, entry))
    yield b"\n]}\n"


def manifest_digest(chain_id: bytes, digests: Mapping[str, str]) -> Digest:
    """Return the digest that the patient signs for the payload files with these checksums."""
    return _MANIFEST.digest(chain_id, bag.manifest_of(digests))
