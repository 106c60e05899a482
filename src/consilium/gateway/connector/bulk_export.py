"""Fetch changes from the source server by Bulk Data `$export` with `_since`, for all patients or one Group.

The status URL is stored, so a restarted process resumes the same export. The position advances to the export's
`transactionTime` only after the queue has stored every line of every file, and only if the server reports no
error. An incomplete export is requested again.

Source: FHIR Bulk Data Access 2.0.0, export.html.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from datetime import timedelta
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from consilium.gateway.connector.capabilities import json_of
from consilium.gateway.connector.http_client import FHIR_JSON, GONE, SourceClient, SourceResponse
from consilium.gateway.connector.pages import page_of
from consilium.gateway.connector.polling import OVERLAP_S
from consilium.gateway.connector.refetch import ResourceRefetcher
from consilium.gateway.connector.search import moment
from consilium.gateway.connector.state_store import SyncStateStore
from consilium.gateway.connector.submission import ChangeSubmitter
from consilium.gateway.connector.versions import PATIENT, Version, is_json, is_own, readable
from consilium.ingest.validation.bundle import RESOURCE_BYTES_MAX
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

NDJSON: Final = "application/fhir+ndjson"
ASK_MIN_S: Final = 1.0
ASK_MAX_S: Final = 120.0
POLL: Final = Retry(first_s=ASK_MIN_S, max_s=ASK_MAX_S)
EXPORT_S_MAX: Final = 24 * 60 * 60.0
FILES_MAX: Final = 100_000
FILE_BYTES_MAX: Final = 16 * 1024**3
TOGETHER: Final = 500
TOGETHER_BYTES: Final = 16 * 1024 * 1024
_RUNS: Final = "export"
_SINCE: Final = "exported"
FAILED: Final = "following.export_failed"
_NOT_OFFERED: Final = frozenset({400, 403, 404, 405, 422, 501})
"""The statuses with which servers answer a kind of export that they do not offer to this client."""
_HARMLESS_WARNINGS: Final = frozenset({"informational", "not-supported"})


class ExportUnavailable(Refused):
    """The server did not start the export. Searches may still work."""


class _Issue(msgspec.Struct):
    severity: str
    code: str = ""


class _Outcome(msgspec.Struct):
    issue: list[_Issue]


class BulkExportClient:
    """Runs Bulk Data exports on the source server and submits their resources."""

    def __init__(
        self, asking: SourceClient, known: SyncStateStore, handing: ChangeSubmitter, again: ResourceRefetcher
    ) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing
        self._again = again

    async def follow(self, types: Sequence[str] = ()) -> int:
        """Submit the changes since the last export and return their number.

        Raises Refused `following.*`, or as `ChangeSubmitter.take`.
        """
        status = await asyncio.to_thread(self._known.said, _RUNS, "")
        if not status:
            status = await self._begin(types)
            await asyncio.to_thread(self._known.say, _RUNS, status)
        try:
            manifest = await self._manifest(status)
            changed = await self._take(manifest)
            if (until := moment(str(manifest.get("transactionTime")))) is not None:
                await asyncio.to_thread(self._known.say, _SINCE, until.isoformat())
        except Refused as refusal:
            if refusal.code not in ("following.bad_answer", FAILED):
                raise
            await asyncio.to_thread(self._known.say, _RUNS, "")  # A new export may succeed.
            if refusal.code == FAILED:
                await self._asking.delete(status)
            raise
        await asyncio.to_thread(self._known.say, _RUNS, "")
        await self._asking.delete(status)
        return changed

    async def _begin(self, types: Sequence[str]) -> str:
        """Start an export and return its status URL."""
        source = self._asking.source
        asked = {"_outputFormat": NDJSON}
        if types:
            asked["_type"] = ",".join(types)
        if since := moment(await asyncio.to_thread(self._known.said, _SINCE, "")):
            asked["_since"] = (since - timedelta(seconds=OVERLAP_S)).isoformat(timespec="milliseconds")
        where = f"{source.base}/{source.group}/$export" if source.group else f"{source.base}/$export"
        headers = {"Accept": FHIR_JSON, "Prefer": "respond-async"}
        answer = await self._asking.read(f"{where}?{urlencode(asked)}", headers=headers, also=_NOT_OFFERED)
        if answer.status != 202 or "Content-Location" not in answer.headers:
            raise ExportUnavailable(
                "following.denied" if answer.status == 403 else "following.bad_answer",
                f"$export: status {answer.status} instead of 202 with a Content-Location header",
            )
        return source.within(answer.headers["Content-Location"], answer.url)

    async def _manifest(self, status: str) -> dict[str, Any]:
        """Poll the status URL until the export finishes, and return its manifest."""
        until_s = monotonic_s() + EXPORT_S_MAX
        attempts = POLL.schedule()
        while monotonic_s() < until_s:
            answer = await self._asking.read(status, headers={"Accept": "application/json"}, also=GONE)
            if answer.status in GONE:
                raise Refused(
                    "following.bad_answer", "the server no longer knows the export that was in progress"
                )
            if answer.status != 202:
                return json_of(answer, "")
            attempts.delay_s = _pause_s(answer, attempts.delay_s)
            await attempts.pause()
        raise Refused(
            "following.bad_answer", f"the export did not finish within {EXPORT_S_MAX / 3600:.0f} hours"
        )

    async def _take(self, manifest: dict[str, Any]) -> int:
        has_token = manifest.get("requiresAccessToken") is not False
        output, deleted = _files(manifest, "output"), _files(manifest, "deleted")
        changed, base = 0, self._asking.source.base
        # Submit shared resources first, then patients, then their records.
        for one in sorted(output, key=lambda one: _rank(str(one.get("type")))):
            async for some in self._versions(one, has_token):
                changed += await self._handing.take(some)
        for one in deleted:
            async for line in self._lines(one, has_token):
                changed += await self._again.look(page_of(line, base).deleted, is_told_gone=True)
        await self._require_complete(manifest, has_token)
        return changed

    async def _versions(self, file: dict[str, Any], has_token: bool) -> AsyncIterator[list[Version]]:
        some: list[bytes] = []
        size = count = 0
        async for line in self._lines(file, has_token):
            count += 1
            some.append(line)
            size += len(line)
            if len(some) == TOGETHER or size > TOGETHER_BYTES:
                yield await self._readable(some, file)
                some, size = [], 0
        yield await self._readable(some, file)
        said = file.get("count")
        if isinstance(said, int) and said > count:
            raise Refused("following.bad_answer", f"an export file has {count} lines instead of {said}")

    async def _readable(self, lines: list[bytes], file: dict[str, Any]) -> list[Version]:
        found, unread = readable(lines, self._asking.source.base)
        await self._handing.skip_unreadable(str(file.get("type")), unread)
        return found

    async def _require_complete(self, manifest: dict[str, Any], has_token: bool) -> None:
        """Raise Refused `following.export_failed` if the server reports that it left something out."""
        if not isinstance(manifest.get("output"), list) or _files(manifest, "link"):
            raise Refused(FAILED, "the manifest does not list all files")
        for file in _files(manifest, "error"):
            async with aclosing(self._lines(file, has_token)) as lines:
                async for line in lines:
                    if code := _failure(line):
                        # The server's own words are omitted, because they may identify a patient.
                        raise Refused(FAILED, f"the server reported an issue of the type `{code}`")

    async def _lines(self, file: dict[str, Any], has_token: bool) -> AsyncGenerator[bytes, None]:
        """Yield the lines of an export file. Truncation raises an error; a retry skips the lines already submitted."""
        address = self._asking.source.within(str(file.get("url", "")))
        rest, size = b"", 0
        async with self._asking.opened(address, headers={"Accept": NDJSON}, has_token=has_token) as answer:
            async for part in answer.content.iter_any():
                size += len(part)
                *lines, rest = (rest + part).split(b"\n")
                for line in lines:
                    if line.strip():
                        yield line
                if len(rest) > RESOURCE_BYTES_MAX or size > FILE_BYTES_MAX:
                    raise Refused("following.bad_answer", "an export file or one of its lines is too large")
        if rest.strip():
            if not is_json(rest):
                raise Refused("following.bad_answer", "an export file is truncated")
            yield rest


def _failure(line: bytes) -> str:
    """Return the type of the first issue in an OperationOutcome that may mean missing data, or an empty string."""
    try:
        issues = msgspec.json.decode(line, type=_Outcome).issue
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return "unknown"
    for one in issues:
        if one.severity != "information" and not (
            one.severity == "warning" and one.code in _HARMLESS_WARNINGS
        ):
            return one.code if re.fullmatch(r"[a-z-]{1,20}", one.code) else "unknown"
    return ""


def _files(manifest: dict[str, Any], name: str) -> list[dict[str, Any]]:
    """Return a file list from the manifest. Raises Refused `following.bad_answer` if it is malformed."""
    found = manifest.get(name) or []
    if (
        not isinstance(found, list)
        or len(found) > FILES_MAX
        or not all(isinstance(one, dict) for one in found)
    ):
        raise Refused("following.bad_answer", f"{name} in the export manifest is not a valid list of files")
    return found


def _rank(kind: str) -> int:
    return 1 if kind == PATIENT else 2 if is_own(kind) else 0


def _pause_s(answer: SourceResponse, otherwise_s: float) -> float:
    said = answer.headers.get("Retry-After", "")
    return (
        min(max(float(said[:6]), ASK_MIN_S), ASK_MAX_S) if said.isascii() and said.isdigit() else otherwise_s
    )
