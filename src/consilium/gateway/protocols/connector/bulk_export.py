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

from consilium.gateway.protocols.connector.capabilities import json_of
from consilium.gateway.protocols.connector.http_client import FHIR_JSON, GONE, SourceClient, SourceResponse
from consilium.gateway.protocols.connector.pages import page_of
from consilium.gateway.protocols.connector.polling import OVERLAP_S
from consilium.gateway.protocols.connector.refetch import ResourceRefetcher
from consilium.gateway.protocols.connector.search import parse_timestamp
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.gateway.protocols.connector.submission import ChangeSubmitter
from consilium.gateway.protocols.connector.versions import (
    PATIENT,
    RESOURCE_BYTES_MAX,
    Version,
    belongs_to_patient,
    is_json,
    parse_versions,
)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.net.retry_after import retry_after_s
from consilium.runtime.retry import Retry

NDJSON: Final = "application/fhir+ndjson"
POLL_MIN_S: Final = 1.0
POLL_MAX_S: Final = 120.0
POLL: Final = Retry(first_s=POLL_MIN_S, max_s=POLL_MAX_S)
EXPORT_S_MAX: Final = 24 * 60 * 60.0
FILES_MAX: Final = 100_000
FILE_BYTES_MAX: Final = 16 * 1024**3
BATCH_SIZE: Final = 500
BATCH_BYTES: Final = 16 * 1024 * 1024
_STATUS_URL_KEY: Final = "export"
_SINCE_KEY: Final = "exported"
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
        self,
        client: SourceClient,
        state_store: SyncStateStore,
        submitter: ChangeSubmitter,
        refetcher: ResourceRefetcher,
    ) -> None:
        self._client = client
        self._state_store = state_store
        self._submitter = submitter
        self._refetcher = refetcher

    async def sync(self, types: Sequence[str] = ()) -> int:
        """Submit the changes since the last export and return their number.

        Raises Refused `following.*`, or as `ChangeSubmitter.submit`.
        """
        status_url = await asyncio.to_thread(self._state_store.get_value, _STATUS_URL_KEY, "")
        if not status_url:
            status_url = await self._begin(types)
            await asyncio.to_thread(self._state_store.set_value, _STATUS_URL_KEY, status_url)
        try:
            manifest = await self._wait_for_manifest(status_url)
            change_count = await self._submit_files(manifest)
            if (transaction_time := parse_timestamp(str(manifest.get("transactionTime")))) is not None:
                await asyncio.to_thread(self._state_store.set_value, _SINCE_KEY, transaction_time.isoformat())
        except Refused as refusal:
            if refusal.code not in ("following.bad_answer", FAILED):
                raise
            await asyncio.to_thread(
                self._state_store.set_value, _STATUS_URL_KEY, ""
            )  # A new export may succeed.
            if refusal.code == FAILED:
                await self._client.delete(status_url)
            raise
        await asyncio.to_thread(self._state_store.set_value, _STATUS_URL_KEY, "")
        await self._client.delete(status_url)
        return change_count

    async def _begin(self, types: Sequence[str]) -> str:
        """Start an export and return its status URL."""
        source = self._client.source
        parameters = {"_outputFormat": NDJSON}
        if types:
            parameters["_type"] = ",".join(types)
        if since := parse_timestamp(await asyncio.to_thread(self._state_store.get_value, _SINCE_KEY, "")):
            parameters["_since"] = (since - timedelta(seconds=OVERLAP_S)).isoformat(timespec="milliseconds")
        export_url = f"{source.base}/{source.group}/$export" if source.group else f"{source.base}/$export"
        headers = {"Accept": FHIR_JSON, "Prefer": "respond-async"}
        response = await self._client.read(
            f"{export_url}?{urlencode(parameters)}", headers=headers, accepted_statuses=_NOT_OFFERED
        )
        if response.status != 202 or "Content-Location" not in response.headers:
            raise ExportUnavailable(
                "following.denied" if response.status == 403 else "following.bad_answer",
                f"$export: status {response.status} instead of 202 with a Content-Location header",
            )
        return source.resolve_url(response.headers["Content-Location"], response.url)

    async def _wait_for_manifest(self, status_url: str) -> dict[str, Any]:
        """Poll the status URL until the export finishes, and return its manifest."""
        until_s = monotonic_s() + EXPORT_S_MAX
        attempts = POLL.schedule()
        while monotonic_s() < until_s:
            response = await self._client.read(
                status_url, headers={"Accept": "application/json"}, accepted_statuses=GONE
            )
            if response.status in GONE:
                raise Refused(
                    "following.bad_answer", "the server no longer knows the export that was in progress"
                )
            if response.status != 202:
                return json_of(response, "")
            attempts.delay_s = _pause_s(response, attempts.delay_s)
            await attempts.pause()
        raise Refused(
            "following.bad_answer", f"the export did not finish within {EXPORT_S_MAX / 3600:.0f} hours"
        )

    async def _submit_files(self, manifest: dict[str, Any]) -> int:
        has_token = manifest.get("requiresAccessToken") is not False
        output_files, deletion_files = _files(manifest, "output"), _files(manifest, "deleted")
        change_count, base = 0, self._client.source.base
        # Submit shared resources first, then patients, then their records.
        for file in sorted(output_files, key=lambda file: _rank(str(file.get("type")))):
            async for versions in self._read_versions(file, has_token):
                change_count += await self._submitter.submit(versions)
        for file in deletion_files:
            async for line in self._lines(file, has_token):
                change_count += await self._refetcher.refetch(
                    page_of(line, base).deleted, is_reported_deleted=True
                )
        await self._require_complete(manifest, has_token)
        return change_count

    async def _read_versions(self, file: dict[str, Any], has_token: bool) -> AsyncIterator[list[Version]]:
        batch_lines: list[bytes] = []
        batch_bytes = line_count = 0
        async for line in self._lines(file, has_token):
            line_count += 1
            batch_lines.append(line)
            batch_bytes += len(line)
            if len(batch_lines) == BATCH_SIZE or batch_bytes > BATCH_BYTES:
                yield await self._parse_lines(batch_lines, file)
                batch_lines, batch_bytes = [], 0
        yield await self._parse_lines(batch_lines, file)
        declared_count = file.get("count")
        if isinstance(declared_count, int) and declared_count > line_count:
            raise Refused(
                "following.bad_answer", f"an export file has {line_count} lines instead of {declared_count}"
            )

    async def _parse_lines(self, lines: list[bytes], file: dict[str, Any]) -> list[Version]:
        versions, unreadable_lines = parse_versions(lines, self._client.source.base)
        await self._submitter.skip_unreadable(str(file.get("type")), unreadable_lines)
        return versions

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

    async def _lines(self, file: dict[str, Any], has_token: bool) -> AsyncGenerator[bytes]:
        """Yield the lines of an export file. Truncation raises an error; a retry skips the lines already submitted."""
        file_url = self._client.source.resolve_url(str(file.get("url", "")))
        partial_line, total_bytes = bytearray(), 0
        async with self._client.stream(file_url, headers={"Accept": NDJSON}, has_token=has_token) as response:
            async for chunk in response.content.iter_any():
                total_bytes += len(chunk)
                *lines, rest = chunk.split(b"\n")
                if lines:
                    lines[0], partial_line = bytes(partial_line) + lines[0], bytearray()
                partial_line += rest
                for line in lines:
                    if line.strip():
                        yield line
                if len(partial_line) > RESOURCE_BYTES_MAX or total_bytes > FILE_BYTES_MAX:
                    raise Refused("following.bad_answer", "an export file or one of its lines is too large")
        if partial_line.strip():
            if not is_json(bytes(partial_line)):
                raise Refused("following.bad_answer", "an export file is truncated")
            yield bytes(partial_line)


def _failure(line: bytes) -> str:
    """Return the type of the first issue in an OperationOutcome that may mean missing data, or an empty string."""
    try:
        issues = msgspec.json.decode(line, type=_Outcome).issue
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return "unknown"
    for issue in issues:
        if issue.severity != "information" and not (
            issue.severity == "warning" and issue.code in _HARMLESS_WARNINGS
        ):
            return issue.code if re.fullmatch(r"[a-z-]{1,20}", issue.code) else "unknown"
    return ""


def _files(manifest: dict[str, Any], list_name: str) -> list[dict[str, Any]]:
    """Return a file list from the manifest. Raises Refused `following.bad_answer` if it is malformed."""
    files = manifest.get(list_name) or []
    if (
        not isinstance(files, list)
        or len(files) > FILES_MAX
        or not all(isinstance(file, dict) for file in files)
    ):
        raise Refused(
            "following.bad_answer", f"{list_name} in the export manifest is not a valid list of files"
        )
    return files


def _rank(resource_type: str) -> int:
    return 1 if resource_type == PATIENT else 2 if belongs_to_patient(resource_type) else 0


def _pause_s(response: SourceResponse, default_s: float) -> float:
    return max(retry_after_s(response.headers, POLL_MAX_S, default_s), POLL_MIN_S)
