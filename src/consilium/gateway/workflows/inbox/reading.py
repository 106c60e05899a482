"""What the gateway has read of a patient's new and changed records, for one clinician or team."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from consilium.client.operations.network.history import RecordLine
from consilium.database.following import Follower
from consilium.database.inbox import Kind, Part
from consilium.formats.fhir.values import parts, text
from consilium.formats.results.ranking import rank
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.workflows.inbox import notices


class Audience(NamedTuple):
    """A clinician or a team, with all of its reasons to follow a patient."""

    key: str
    clinician: bytes = b""
    team: str = ""
    followers: tuple[Follower, ...] = ()


class NewRecord(NamedTuple):
    """The current version of a new record. `baseline` is the version before the new ones, if there is one.

    `new_versions` are the ids of its new versions, the current one first.
    """

    line: RecordLine
    baseline: bytes | None
    versions: frozenset[bytes]
    new_versions: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Reading:
    """What was read for one audience.

    Attributes:
        lines: The new and changed records with their versions, and those that they refer to, by id.
        general: The patient's general compartments.
        successors: The current version, or None, of each record in an item that is no longer current.
        entries: The records that the reader was allowed to read.
        reader: Who has read them.
        is_stopped: Whether nothing was requested, because the patient has stopped the following.
        orderers: The other institution that has ordered a result and may read it, by the result's id.
        orderer_wait_ms: How long such a result waits for that institution's receipt.
        missed_ids: The records that the audience could not read when they were new.
        corrected_files: The ids of a document's files that were replaced, by the document's id.
        colleague_may_read_rest: Whether a colleague of the reader may read some of the other new records.
    """

    patient: bytes
    institution: bytes
    audience: Audience
    lines: Mapping[bytes, RecordLine]
    general: Sequence[bytes]
    news: Sequence[NewRecord]
    successors: Mapping[bytes, bytes | None]
    entries: Mapping[bytes, Entry]
    reader: bytes = b""
    is_stopped: bool = False
    orderers: Mapping[bytes, bytes] = field(default_factory=dict)
    orderer_wait_ms: int = 0
    ranking: notices.Ranking = rank
    missed_ids: Collection[bytes] = ()
    corrected_files: Mapping[bytes, bytes] = field(default_factory=dict)
    colleague_may_read_rest: bool = False

    def notices_of(self, record_id: bytes | None) -> dict[Kind, Part]:
        """Return the notices of a record, or none if it was not read."""
        if record_id not in self.entries or record_id is None:
            return {}
        is_sensitive = self.lines[record_id].compartment not in self.general
        by_kind = notices.notices_of(self.entries[record_id], is_sensitive=is_sensitive, ranking=self.ranking)
        if (file_ids := self.corrected_files.get(record_id)) is None:
            return by_kind
        return {
            kind: replace(part, corrected_files=file_ids, change="corrected")
            for kind, part in by_kind.items()
        }

    def answering(self, entry: Entry) -> list[Entry]:
        """Return a record and the reports that list it, any of which may name its order."""
        reference = f"{entry.type}/{entry.id}"
        return [entry, *self._reports_by_result.get(reference, ())]

    _reports_by_result: dict[str, list[Entry]] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        for report in self.entries.values():
            for link in (*parts(report.resource.get("result")), *parts(report.resource.get("hasMember"))):
                self._reports_by_result.setdefault(text(link.get("reference")), []).append(report)
