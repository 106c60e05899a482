"""Files of any size: recorded, read by whom the ledger allows, and both once more from where they were cut off."""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import pytest

from consilium.client.custody import encrypted_files, partial_files
from consilium.client.operations.charts import access, charts, files
from consilium.client.operations.charts.decisions import KeptDecisions
from consilium.client.operations.consent import consent
from consilium.client.rpc import RpcClient, streaming
from consilium.client.session import Session
from consilium.config.sections.node import RpcSection
from consilium.contracts.kernel.classes import PSYCHIATRY
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc import streams
from consilium.node.rpc.released_files import ReleasedFiles
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.streams import VaultStreams
from consilium.storage.vault import disk as vaults, rows, streams as vault_streams
from consilium.storage.vault.disk import Vault
from consilium.testkit.memory.network import MemoryNetwork, code_of, network
from tests.support.servers.certificates import self_signed
from tests.unit.client.rpc.failover_fixtures import silent
from tests.unit.node.fake_node import FakeNode

pytestmark = [pytest.mark.integration, pytest.mark.extended]

TOKEN = "t" * 32
SIZE = 900_017
PIECE = 64 * 1024
"""Pieces so small that a file of a megabyte has many."""


class Killed(Exception):
    """Stands for `kill -9`: nobody tidies up after it."""


class Hospital(NamedTuple):
    care: MemoryNetwork
    vault: Vault
    custodian: RpcClient

    async def permit(self) -> bytes:
        now_ms = self.care.node.clock.wall_ms
        granted, _ = await consent.grant(
            self.care.patient,
            self.care.south.identity,
            ["TREAT"],
            not_before_ms=now_ms - 1,
            not_after_ms=now_ms + 86_400_000,
        )
        await self.care.tick()
        return granted

    async def sent(self, source: Path, **options: Any) -> files.SentFile:
        done = await files.send(self.care.north, self.care.petra.identity, source, **options)
        await self.care.tick()
        return done

    async def read(self, record: bytes, target: Path, **options: Any) -> files.ReadFile:
        return await files.read(self.care.south, [self.custodian], "TREAT", record, target, **options)


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (vaults, rows, vault_streams, streams):
        monkeypatch.setattr(module, "PIECE_BYTES", PIECE)
    monkeypatch.setattr(vaults, "ENVELOPE_BYTES_MAX", 256 * 1024)
    monkeypatch.setattr(streams, "BUFFER_BYTES", PIECE)
    monkeypatch.setattr(streaming, "LARGE_PIECE_BYTES", PIECE)
    monkeypatch.setattr(encrypted_files, "READ_BYTES", PIECE)
    monkeypatch.setattr(files, "BACKOFF", files.BACKOFF._replace(first_s=0.0))


@asynccontextmanager
async def opened(certificate: tuple[str, str] | None = None) -> AsyncIterator[Hospital]:
    """`north` records and is the custodian; `south` wants to read. `certificate`: files of it and of its key."""
    chain, key = certificate or ("", "")
    tls = ssl.create_default_context(cafile=chain) if chain else None
    async with network() as care:
        vault: Vault = care.custodian._envelopes  # type: ignore[assignment]
        broken: list[InvariantBroken] = []
        server = RpcServer(
            FakeNode(),
            RpcSection(tls_certificate=chain, tls_key=key),
            TOKEN,
            metrics=Metrics(),
            on_broken=broken.append,
            streams=(
                *VaultStreams(vault, broken.append).routes,
                *ReleasedFiles(care.service.release_file, vault, broken.append).routes,
            ),
        )
        url = f"{'https' if chain else 'http'}://127.0.0.1:{await server.start()}/rpc"
        care.rpc.urls = [url]  # type: ignore[attr-defined]
        care.rpc.token = TOKEN  # type: ignore[attr-defined]
        care.rpc.tls = tls  # type: ignore[attr-defined]
        try:
            yield Hospital(care, vault, RpcClient(url, tls=tls))
        finally:
            await server.stop()
        assert broken == []


@pytest.fixture
async def hospital() -> AsyncIterator[Hospital]:
    async with opened() as made:
        yield made


@pytest.fixture
def scan(tmp_path: Path) -> Path:
    folder = tmp_path / "scans"
    folder.mkdir()
    (folder / "scan.dcm").write_bytes(os.urandom(SIZE))
    return folder / "scan.dcm"


def names(folder: Path) -> list[str]:
    return sorted(one.name for one in folder.iterdir())


def same(one: Path, other: Path) -> bool:
    return one.read_bytes() == other.read_bytes()


def fill(path: Path, size: int) -> None:
    path.write_bytes(os.urandom(size))


def begin(source: Path, size: int) -> None:
    """What an earlier attempt left."""
    source.with_name("read.part").write_bytes(source.read_bytes()[:size])


def requests(hospital: Hospital) -> int:
    """How often somebody asked the ledger for something."""
    return hospital.care.rpc.calls.count("submit")


def killing(after: int) -> Callable[[int, int], None]:
    """Ends a transfer once so many bytes are through."""

    def progress(done: int, total: int) -> None:
        if done >= after:
            raise Killed

    return progress


async def test_a_file_is_transferred_over_tls_with_the_clients_trusted_certificate(
    scan: Path, tmp_path: Path
) -> None:
    async with opened(self_signed(tmp_path)) as hospital:
        await hospital.permit()
        sent = await hospital.sent(scan)
        await hospital.read(sent.record, tmp_path / "read.dcm")
    assert same(scan, tmp_path / "read.dcm")


async def test_a_file_is_recorded_and_read_with_a_consent(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    assert names(scan.parent) == ["scan.dcm"], "nothing is left beside it"
    target = scan.with_name("read")
    assert await code_of(hospital.read(done.record, target)) == "access.not_allowed"
    await hospital.permit()
    read = await hospital.read(done.record, target)
    assert same(target, scan)
    assert (read.size, read.header.fields.resource_id, read.header.fields.media_type) == (
        SIZE,
        "scan.dcm",
        "application/dicom",
    )
    assert names(scan.parent) == ["read", "scan.dcm"]


@pytest.mark.parametrize("size", [0, 1, 247, 248, 249, 65_527, 65_528, 65_529, 131_064, 131_065, 524_288])
async def test_files_of_every_size_round_trip_and_resume(size: int, hospital: Hospital, scan: Path) -> None:
    fill(scan, size)
    done = await hospital.sent(scan)
    await hospital.permit()
    target = scan.with_name("read")
    for there in {0, size // 2, size}:
        begin(scan, there)
        assert (await hospital.read(done.record, target)).size == size
        assert same(target, scan)


async def test_a_download_does_not_wait_for_an_unresponsive_custodian(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    async with silent() as (url, _), asyncio.timeout(20):
        nodes = [RpcClient(url), hospital.custodian]
        read = await files.read(hospital.care.south, nodes, "TREAT", done.record, scan.with_name("read"))
    assert same(read.path, scan)


async def test_an_interrupted_download_resumes_under_the_same_decision(
    hospital: Hospital, scan: Path
) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    target = scan.with_name("read")
    with pytest.raises(Killed):
        await hospital.read(done.record, target, progress=killing(SIZE // 2))
    assert not target.exists()
    there = scan.with_name("read.part").stat().st_size
    assert SIZE // 2 <= there < SIZE
    asked = requests(hospital)
    seen: list[int] = []
    await hospital.read(done.record, target, progress=lambda done, total: seen.append(done))
    assert requests(hospital) == asked, "the decision stands: it is not asked for again"
    assert seen[0] > SIZE // 3, "what was there is not fetched again"
    assert same(target, scan)
    assert names(scan.parent) == ["read", "scan.dcm"]


async def test_a_download_requests_a_new_decision_if_the_old_one_has_ended(
    hospital: Hospital, scan: Path
) -> None:
    done = await hospital.sent(scan)
    granted = await hospital.permit()
    target = scan.with_name("read")
    told: list[str] = []
    decisions = KeptDecisions(scan.parent, lambda asked, why: told.append(why.code))
    with pytest.raises(Killed):
        await hospital.read(done.record, target, progress=killing(1), decisions=decisions)
    await hospital.care.pass_time(access.access.RELEASE_WINDOW_MS + 60_000)
    with pytest.raises(Killed):
        await hospital.read(done.record, target, progress=killing(SIZE // 2), decisions=decisions)
    assert told == ["access.window_closed"]
    await consent.revoke(hospital.care.patient, granted)
    await hospital.permit()
    await hospital.read(done.record, target, decisions=decisions)
    assert told == ["access.window_closed", "access.consent_ended"]
    assert same(target, scan)


async def test_a_partial_file_from_another_record_is_replaced(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    scan.with_name("read.part").write_bytes(os.urandom(SIZE // 2))
    read = await hospital.read(done.record, scan.with_name("read"))
    assert same(read.path, scan)


async def test_a_corrupt_download_does_not_create_the_target_file(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    row = hospital.vault._row(done.envelope)
    assert row is not None
    key = vaults.schema.piece_key(row.stream, 7)
    piece = hospital.vault._store.get(key)
    assert piece is not None
    hospital.vault._store.write([(key, piece[:-1] + bytes([piece[-1] ^ 1]))], sync=False)
    target = scan.with_name("read")
    assert await code_of(hospital.read(done.record, target)) == "sealing.damaged"
    assert not target.exists()
    hospital.vault._store.write([(key, piece)], sync=False)
    assert (await hospital.read(done.record, target)).size == SIZE


async def test_a_file_that_the_vault_drops_before_its_anchor_commits_is_uploaded_again(
    hospital: Hospital, scan: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    corrections = files.correction_operations

    async def collect_envelopes(*arguments: Any) -> Any:
        assert (
            hospital.vault.forget([digest for digest, size in hospital.vault.digests() if size > SIZE]) == 1
        )
        return await corrections(*arguments)

    monkeypatch.setattr(files, "correction_operations", collect_envelopes)
    done = await hospital.sent(scan)
    await hospital.permit()
    assert same((await hospital.read(done.record, scan.with_name("read"))).path, scan)


async def test_an_interrupted_upload_resumes(
    hospital: Hospital, scan: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = vault_streams.ResumableUpload.write

    def until_half(self: vault_streams.ResumableUpload, piece: bytes) -> None:
        if self.size >= SIZE // 2:
            raise Refused("vault.unavailable")
        write(self, piece)

    with monkeypatch.context() as patched:
        patched.setattr(vault_streams.ResumableUpload, "write", until_half)
        with pytest.raises(Refused):
            await hospital.sent(scan)
    assert hospital.vault.totals().envelopes == 0
    assert names(scan.parent) == [".scan.dcm.sealed", ".scan.dcm.sending", "scan.dcm"]
    seen: list[int] = []
    done = await hospital.sent(scan, progress=lambda done, total: seen.append(done))
    assert seen[0] >= SIZE // 2, "what the vault has is not sent again"
    assert names(scan.parent) == ["scan.dcm"]
    await hospital.permit()
    assert (await hospital.read(done.record, scan.with_name("read"))).size == SIZE


async def test_a_retry_after_a_lost_response_does_not_record_the_file_twice(
    hospital: Hospital, scan: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lost(self: encrypted_files.StagedFile) -> None:
        raise Killed

    with monkeypatch.context() as patched:
        patched.setattr(encrypted_files.StagedFile, "delete", lost)
        with pytest.raises(Killed):
            await hospital.sent(scan)
    await hospital.care.tick()
    submitted = requests(hospital)
    await hospital.sent(scan)
    assert requests(hospital) == submitted
    assert hospital.vault.totals().envelopes == 1


async def test_a_changed_file_is_encrypted_again(hospital: Hospital, scan: Path) -> None:
    with pytest.raises((Killed, Refused)):
        await hospital.sent(scan, progress=killing(SIZE // 2))
    fill(scan, SIZE + 1)
    assert (await hospital.sent(scan)).size == SIZE + 1


async def test_insufficient_disk_space_is_reported_before_the_transfer(
    hospital: Hospital, scan: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    with monkeypatch.context() as patched:
        patched.setattr(partial_files, "RESERVE_BYTES", 2**60)
        assert await code_of(hospital.read(done.record, scan.with_name("read"))) == "cli.no_room"
        assert await code_of(hospital.sent(scan)) == "cli.no_room"
    with monkeypatch.context() as patched:
        patched.setattr(streams, "FREE_BYTES_MIN", 2**60)
        assert await code_of(hospital.sent(scan)) == "vault.no_room"
    with monkeypatch.context() as patched:
        patched.setattr(files, "FILE_BYTES_MAX", SIZE - 1)
        assert await code_of(hospital.sent(scan)) == "sealing.too_large"
    assert await code_of(hospital.sent(scan.parent)) == "cli.unreadable"
    assert await code_of(hospital.sent(scan.with_name("none"))) == "cli.unreadable"


async def test_two_transfers_cannot_write_the_same_file(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    with partial_files.PartFile(scan.with_name("read")):
        assert await code_of(hospital.read(done.record, scan.with_name("read"))) == "cli.unwritable"
    with encrypted_files.StagedFile(scan, scan.parent):
        assert await code_of(hospital.sent(scan)) == "cli.unwritable"


async def test_a_chart_lists_the_records_that_are_too_large_for_memory(
    hospital: Hospital, scan: Path
) -> None:
    done = await hospital.sent(scan)
    notes = await hospital.care.import_notes(2)
    await hospital.permit()
    care = hospital.care
    (part,) = [
        one
        async for one in charts.read_patient(
            care.south,
            care.rpc,
            "TREAT",
            care.petra.identity,
            with_files=True,  # type: ignore[arg-type]
        )
    ]
    assert sorted(one.record for one in part.opened) == sorted(notes.records)
    assert (part.files, part.withheld) == ((done.record,), ())
    chart = await charts.read_chart(care.south, care.rpc, "TREAT", care.petra.identity, partial=True)  # type: ignore[arg-type]
    assert [(one.record, one.refusal.code) for one in chart.withheld] == [(done.record, "vault.oversized")]


async def test_a_read_with_large_file_listing_works_with_a_node_that_lacks_that_option(
    hospital: Hospital,
) -> None:
    notes = await hospital.care.import_notes(2)
    await hospital.permit()

    class Earlier:
        async def release(self, *given: Any, **options: Any) -> Any:
            if options:
                raise Refused("rpc.invalid_params", "envelope_bytes_max")
            return await hospital.care.rpc.release(*given)

    parts = charts.read_records(hospital.care.south, Earlier(), "TREAT", notes.records, with_files=True)  # type: ignore[arg-type]
    assert [len(one.opened) async for one in parts] == [2]


async def test_a_general_consent_does_not_give_access_to_a_sensitive_file(
    hospital: Hospital, scan: Path
) -> None:
    done = await hospital.sent(scan, classes=(PSYCHIATRY,))
    await hospital.permit()
    assert await code_of(hospital.read(done.record, scan.with_name("read"))) == "access.not_allowed"


async def test_an_unauthorised_reader_cannot_download_a_file(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    asked = await access.request(hospital.care.south, "TREAT", record_ids=[done.record])

    async def fetched(session: Session) -> files.ReadFile:
        return await files.fetch(session, asked, [hospital.custodian], done.record, scan.with_name("read"))

    assert await code_of(fetched(hospital.care.west)) == "custodian.bad_signature"
    other = await files.send(hospital.care.north, hospital.care.petra.identity, scan)
    await hospital.care.tick()
    unnamed = files.fetch(
        hospital.care.south, asked, [hospital.custodian], other.record, scan.with_name("read")
    )
    assert await code_of(unnamed) == "access.not_allowed"


async def test_a_custodian_rejects_a_malformed_request(hospital: Hospital, scan: Path) -> None:
    done = await hospital.sent(scan)
    await hospital.permit()
    asked = await access.request(hospital.care.south, "TREAT", record_ids=[done.record])
    digest = access.release_digest(hospital.care.south.chain_id, asked.transaction, 0)
    signature = hospital.care.south.wallet.signing.sign(digest)
    url = f"{hospital.custodian.urls[0].removesuffix('/rpc')}/release/{asked.transaction.hex()}/0/{done.record.hex()}"
    signed = {streaming.SIGNATURE_HEADER: signature.hex()}
    async with aiohttp.ClientSession() as http:
        for headers, code in (
            ({}, "custodian.bad_signature"),
            ({streaming.SIGNATURE_HEADER: "?" * 128}, "custodian.bad_signature"),
            ({**signed, "Range": f"bytes={2**40}-"}, "rpc.invalid_params"),
            ({**signed, "Range": "bytes=-5"}, "rpc.invalid_params"),
            ({**signed, "Range": "lines=1-2"}, "rpc.invalid_params"),
        ):
            async with http.get(url, headers=headers) as response:
                assert (response.status, (await response.json())["error"]["code"]) == (400, code)
        async with http.get(url, headers=signed) as response:
            assert (response.status, len(await response.read())) == (200, hospital.vault.size(done.envelope))
        async with http.get(url, headers={**signed, "Range": "bytes=5-9"}) as response:
            assert (response.status, len(await response.read())) == (206, 5)


async def test_a_vault_rejects_an_upload_with_an_invalid_content_range(hospital: Hospital) -> None:
    url = f"{hospital.custodian.urls[0].removesuffix('/rpc')}/vault/{bytes(32).hex()}"
    token = {"Authorization": f"Bearer {TOKEN}"}
    async with aiohttp.ClientSession(headers=token) as http:
        for part, code in (
            ("bytes 5-9/10", "rpc.invalid_params"),
            ("bytes 0-8/10", "rpc.invalid_params"),
            ("bytes nonsense", "rpc.invalid_params"),
            (f"bytes 0-{2**40 - 1}/{2**40}", "vault.oversized"),
            ("bytes 0-4/5", "sealing.damaged"),
        ):
            async with http.put(url, data=b"12345", headers={"Content-Range": part}) as response:
                assert (await response.json())["error"]["code"] == code
    assert hospital.vault.totals().envelopes == 0


async def test_an_envelope_fetched_in_rpc_pieces_equals_the_stored_one(
    hospital: Hospital, scan: Path
) -> None:
    """For who reaches the custodian by way of another node (`custodian.piece`)."""
    done = await hospital.sent(scan)
    await hospital.permit()
    south = hospital.care.south
    asked = await access.request(south, "TREAT", record_ids=[done.record])
    await hospital.care.tick()
    signature = south.wallet.signing.sign(access.release_digest(south.chain_id, asked.transaction, 0))
    whole = b"".join(hospital.vault.read(done.envelope) or ())
    found = b""
    while len(found) < len(whole):
        piece = await hospital.care.service.release_piece(
            asked.transaction, 0, signature, done.record, len(found), 3 * PIECE + 1
        )
        assert piece.size == len(whole)
        assert 0 < len(piece.data) <= 3 * PIECE + 1
        found += piece.data
    assert found == whole
    beyond = await hospital.care.service.release_piece(
        asked.transaction, 0, signature, done.record, len(whole) + 1, 9
    )
    assert beyond.data == b""


@pytest.mark.parametrize("name", ["letter.pdf", "CT: head #2.pdf", "result?.pdf"])
def test_a_file_name_is_not_read_as_a_url(name):
    assert files.header_of(Path(name)) == files.HeaderFields("Binary", name, "application/pdf")
