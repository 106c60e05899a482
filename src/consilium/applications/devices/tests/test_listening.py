"""Messages come from files and from a port, and each sender hears what became of them."""

from __future__ import annotations

import asyncio
import io
import json
from datetime import UTC
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.devices.database.days import ReadingFlag, readings
from consilium.applications.devices.tests.home import Home, home
from consilium.applications.devices.workflows.file_import import import_file
from consilium.applications.devices.workflows.listener import (
    HOST,
    Tally,
    ingest_lines,
    ingest_stream,
    serving,
)

TABLE = """time,glucose mg/dL
2023-11-14T08:00:00Z,97
2023-11-14T08:05:00Z,99
2023-11-14T08:05:00Z,99
2023-11-14T08:10:00Z,101
"""


async def take_file(at, raw, zone, device, tally):
    path = at.book.database.folder.parent / "readings"
    path.write_bytes(raw)
    return await import_file(at.gateway, path, zone, device, tally)


def line(number: int, **more: Any) -> bytes:
    return json.dumps(
        {"device": "serial|D1", "number": number, "value": 97, "unit": "mg/dL", **more}
    ).encode()


@pytest.mark.integration
async def test_the_listener_replies_to_each_line_with_its_outcome(tmp_path: Path) -> None:
    async with home(tmp_path) as at, serving(at.gateway, 0, UTC, Tally()) as port:
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(
            b"\n".join([line(1), line(1), line(2, device="nobody's"), b"x", line(3)]) + b"\n" + line(4)
        )
        writer.write_eof()
        answers = [json.loads(one) for one in (await reader.read()).splitlines()]
        writer.close()
        assert [next(iter(one)) for one in answers] == [
            "kept",
            "repeated",
            "refused",
            "error",
            "kept",
            "kept",
        ]
        assert answers[2]["why"]["code"] == "devices.bound_to_nobody"


async def test_a_line_without_a_device_is_rejected_without_affecting_the_others(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        tally, observation = (
            Tally(),
            {"resourceType": "Observation", "status": "final", "code": {"text": "x"}},
        )
        observation |= {"effectiveDateTime": "2023-11-14T08:00:00Z", "valueQuantity": {"value": 1}}
        sent = [line(1), line(2, device=" "), json.dumps(observation).encode(), line(3)]
        answers = await ingest_lines(at.gateway, sent, UTC, tally)
        assert [next(iter(one)) for one in answers] == ["kept", "error", "error", "kept"]


async def test_importing_a_table_again_stores_only_its_new_readings(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        first, second = Tally(), Tally()
        await take_file(at, TABLE.encode(), UTC, ("serial|D1",), first)
        longer = TABLE.replace("glucose mg/dL\n", "glucose mg/dL\n2023-11-14T07:55:00Z,95\n")
        await take_file(at, longer.encode(), UTC, ("serial|D1",), second)
        assert first.value["kept"] == 4
        assert (second.value["kept"], second.value["repeated"]) == (1, 4)


async def test_invalid_lines_of_a_file_are_reported_by_number(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        tally = Tally()
        wrong = await take_file(at, b"\n".join([line(1), b"{}", line(2)]), UTC, (), tally)
        assert [one["line"] for one in wrong] == [2]
        assert tally.value["kept"] == 2


async def test_readings_are_still_accepted_after_the_clock_resets_to_1970(tmp_path: Path) -> None:
    """A battery was changed, and the device counts from 1970."""

    def taken(number: int) -> bytes:
        return line(number, taken=f"1970-01-01T00:0{number}:00Z")

    async with home(tmp_path) as at:
        now_ms = at.now_ms
        clocks = [line(0, clock=one) for one in ("1970-01-01T00:05:00Z", None)]
        sent = [taken(1), clocks[0], taken(2), clocks[1], taken(3)]
        answers = await ingest_lines(at.gateway, sent, UTC, Tally())
        assert [next(iter(one)) for one in answers] == ["kept", "clocks", "kept", "clocks", "kept"]
        kept = await at.book.ask(
            lambda file: readings(file, file.database.patient_ref(at.care.petra.identity), 0, 2**62)
        )
    assert {one.number: (now_ms - one.moment_ms) // 60_000 for one in kept} == {1: 0, 2: 3, 3: 0}
    assert [one.number for one in kept if ReadingFlag.UNTIMED in one.marks] == [1, 3]


async def test_a_json_lines_file_is_recognised_even_if_its_first_line_is_invalid(tmp_path: Path) -> None:
    async with home(tmp_path) as at:
        wrong = await take_file(at, b"\n".join([line(1, taken="soon"), line(2)]), UTC, (), Tally())
        assert [(one["line"], "`taken`" in one["error"]["detail"]) for one in wrong] == [(1, True)]


async def test_the_last_line_of_standard_input_is_read_without_a_newline(tmp_path: Path, capsys: Any) -> None:
    async def take(at: Home, raw: bytes) -> Tally:
        tally = Tally()
        await ingest_stream(at.gateway, io.BufferedReader(io.BytesIO(raw)), UTC, tally)  # type: ignore[arg-type]
        return tally

    async with home(tmp_path) as at:
        assert (await take(at, line(1) + b"\n\nx\n" + line(2))).value["kept"] == 2
        assert "malformed" in capsys.readouterr().err


@pytest.mark.integration
async def test_the_listener_stops_while_a_sender_is_connected(tmp_path: Path) -> None:
    async with home(tmp_path) as at, asyncio.timeout(10):
        async with serving(at.gateway, 0, UTC, Tally()) as port:
            reader, writer = await asyncio.open_connection(HOST, port)
            writer.write(line(1) + b"\n")
            assert json.loads(await reader.readline()) == {"kept": 1}
        assert await reader.read() == b""
        writer.close()
