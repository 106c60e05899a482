"""Decide which of two versions of a resource is the newer one, whichever of them arrived first.

A converted version is ordered by its status and its sender's times. A FHIR resource is ordered by
`meta.lastUpdated`, then by `meta.versionId`, and then by its status and `issued`. Arrival decides only a tie.
"""

from __future__ import annotations

from collections.abc import Sequence

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage


def supersedes(new: RecordFingerprint, versions: Sequence[RecordFingerprint]) -> bool:
    """Return whether a version is newer than the last of a resource's known `versions`."""
    newest = versions[-1]
    if new.key:
        return _follows_by_sender(new, newest) or _is_new_value(new, versions)
    is_setback = new.stage is Stage.PRELIMINARY and newest.stage is not Stage.PRELIMINARY
    if is_setback and (0 < new.sent_ms <= newest.sent_ms or not newest.updated_ms):
        return False
    if new.updated_ms and new.updated_ms != newest.updated_ms:
        return new.updated_ms > newest.updated_ms
    if newest.withdrawal and new.updated_ms:
        return False
    if new.sequence and newest.sequence and new.sequence != newest.sequence and not newest.withdrawal:
        return new.sequence > newest.sequence
    if not _follows_by_sender(new._replace(sequence=0), newest._replace(sequence=0)):
        return False
    # Without any time, content that was replaced before comes from an older export.
    return all(new.content != one.content for one in versions)


def is_deleted_by(deletion: RecordFingerprint, newest: RecordFingerprint) -> bool:
    """Return whether a deletion applies to a resource's newest version, which it does unless it is older."""
    if not deletion.sent_ms:
        return True
    if not newest.key:
        # The `lastUpdated` of a converted resource from an earlier release is only its time of arrival.
        return bool(deletion.sequence) or deletion.sent_ms >= newest.updated_ms
    if deletion.stage is Stage.RETRACTED:
        return _follows_by_sender(deletion, newest)
    return (deletion.sent_ms, deletion.sequence) >= (newest.sent_ms, newest.sequence)


def _is_new_value(new: RecordFingerprint, versions: Sequence[RecordFingerprint]) -> bool:
    """Return whether a version has the times of a retraction, but is not what was retracted."""
    newest, retracted = versions[-1], {one.essence for one in versions} - {b""}
    is_tie = bool(newest.withdrawal) and (new.sent_ms, new.sequence) == (newest.sent_ms, newest.sequence)
    return is_tie and new.stage is not Stage.PRELIMINARY and bool(retracted) and new.essence not in retracted


def _follows_by_sender(new: RecordFingerprint, newest: RecordFingerprint) -> bool:
    if (new.stage is Stage.PRELIMINARY) != (newest.stage is Stage.PRELIMINARY):
        return newest.stage is Stage.PRELIMINARY
    if not new.sent_ms or not newest.sent_ms:
        return True
    return (new.sent_ms, new.stage, new.sequence) >= (newest.sent_ms, newest.stage, newest.sequence)
