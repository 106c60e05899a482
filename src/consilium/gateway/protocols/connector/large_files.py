"""Store the inline files of a resource that is too large for the ingestion queue, as a raw upload would be stored.

For example, a DocumentReference has a scan of 40 MiB in `data`. The scan becomes a content record, a Binary names that
record, and the document refers to the Binary. The Binary gets the document's sensitivity categories.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.content_ids import CONTENT_URN, new_content_id
from consilium.client.crypto.envelope import MEDIA_TYPE_CHARS_MAX
from consilium.client.documents import listings
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import Database
from consilium.formats.fhir.values import objects
from consilium.gateway.shared.files.storing import Content, ContentStore
from consilium.ingest.classification.imaging import security_labels
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.queue.api import Change
from consilium.ingest.queue.patients import document, minimal_patient
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.validation.bundle import RESOURCE_BYTES_MAX, Entry
from consilium.ingest.validation.problems import refuse
from consilium.ledger.errors import Refused

PIECE_BYTES: Final = 1024 * 1024
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


class _File(NamedTuple):
    binary: dict[str, Any]
    content_id: bytes
    content: bytes


def is_too_large(change: Change) -> bool:
    """Return whether the ingestion queue would refuse a change because of its size."""
    return len(change.resource or b"") > RESOURCE_BYTES_MAX


class LargeFiles:
    """Stores the files of one server's resources. The constructor blocks."""

    def __init__(self, session: Session, database: Database, store: ContentStore, base: str) -> None:
        self._journal = IntakeJournal(database)
        self._classifier = ImportClassifier(session, self._journal, table_of(database.config))
        self._store = store
        self._base = base

    async def stored(
        self, account: bytes, patient_reference: str, changes: Sequence[Change]
    ) -> tuple[Change, ...]:
        """Store the files of the changes that are too large, and return the changes with Binaries in their place.

        Raises:
            Refused: `bundle.*`, or as `ContentStore.store`.
        """
        resources: dict[str, dict[str, Any]] = {}
        files_by_owner: dict[str, list[_File]] = {}
        for change in changes:
            if change.resource is not None:
                resource = resources[change.reference] = await asyncio.to_thread(
                    listings.parse_object, change.resource
                )
                if is_too_large(change):
                    files_by_owner[change.reference] = await asyncio.to_thread(
                        _take_files, resource, patient_reference
                    )
        payloads, table = await self._classified(account, resources), self._classifier.table
        files = {f"Binary/{file.binary['id']}": file for files in files_by_owner.values() for file in files}
        for owner, own_files in files_by_owner.items():
            labels = security_labels(set(payloads[owner].classes) - {GENERAL}, table)
            for file in own_files if owner not in files else ():
                file.binary["meta"] = {
                    "security": labels or [{"system": table.confidentiality_system, "code": "N"}]
                }
        binaries = {name: file.binary for name, file in files.items()}
        payloads = await self._classified(account, resources | binaries)
        for name, (binary, content_id, content) in files.items():
            media_type = binary["contentType"][:MEDIA_TYPE_CHARS_MAX]
            pieces = (content[start : start + PIECE_BYTES] for start in range(0, len(content), PIECE_BYTES))
            header = msgspec.structs.replace(payloads[name].header, media_type=media_type)
            await self._store.store(
                account, payloads[name].classes, [Content(pieces, len(content), header, content_id)]
            )
        return (
            *(Change(name, payloads[name].raw) for name in binaries.keys() - resources.keys()),
            *(
                Change(change.reference, payloads[change.reference].raw, change.is_error)
                if is_too_large(change)
                else change
                for change in changes
            ),
        )

    async def _classified(self, account: bytes, resources: dict[str, dict[str, Any]]) -> dict[str, Payload]:
        """Validate and classify resources as the queue will, and return their payloads by reference."""

        def prepare() -> tuple[list[Entry], str]:
            entries = []
            for index, (name, resource) in enumerate(resources.items()):
                raw, url = _encoder.encode(resource), f"{self._base}/{name}"
                if faults := check(Resource(raw, "", url)).faults:
                    raise refuse(faults)
                entries.append(
                    Entry(index, url, resource["resourceType"], resource["id"], (0, len(raw)), raw)
                )
            return entries, RecordIndex(self._journal.recorded(account)).birth_date

        entries, birth_date = await asyncio.to_thread(prepare)
        bundle = document(minimal_patient(account).person, entries).bundle
        return dict(
            zip(
                resources,
                (await self._classifier.prepare(bundle, account, birth_date)).payloads,
                strict=False,
            )
        )


def _take_files(resource: dict[str, Any], patient_reference: str) -> list[_File]:
    """Replace a resource's larger inline files by references to Binaries, and return them. This is CPU-heavy."""
    files = []
    for element in list(objects(resource)):
        data, media_type = element.get("data"), element.get("contentType")
        if (
            not isinstance(data, str)
            or not isinstance(media_type, str)
            or len(data) <= listings.INLINE_CHARS_MAX
        ):
            continue
        try:
            content, content_id = (
                base64.b64decode("".join(element.pop("data").split()), validate=True),
                new_content_id(),
            )
        except ValueError:
            raise Refused("bundle.invalid_resource", "an inline file is not valid base64") from None
        binary = element
        if element is not resource:
            if element.get("resourceType") == "Binary":
                raise Refused(
                    "bundle.oversized", "a contained Binary is too large, so serve it as its own resource"
                )
            owner = f"{resource['resourceType']}/{resource['id']} ".encode()
            binary = {"resourceType": "Binary", "id": hashlib.sha256(owner + content).hexdigest()}
            binary |= {"contentType": media_type, "securityContext": {"reference": patient_reference}}
            element |= {"url": f"Binary/{binary['id']}", "size": len(content)}
        title = element.get("title")
        facts = listings.FileFacts(
            CONTENT_URN + content_id.hex(), len(content), title if isinstance(title, str) else media_type
        )
        binary["_data"] = facts.as_element()
        files.append(_File(binary, content_id, content))
    return files
