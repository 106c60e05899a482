"""Pictures as people ask for them: of a patient's readings, and of a file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.applications.devices.cli.patients import app
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.measurements import SYSTOLIC
from consilium.applications.devices.tests.home import HOUR_MS, MINUTE_MS, bind, clock, reading
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

START_MS = 1_772_409_600_000  # 2026-03-02T00:00Z


def run(*arguments: str | Path, status: int = 0) -> Any:
    done = CliRunner().invoke(app, ["plot-file", *map(str, arguments), "--zone", "UTC", "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout or done.stderr)


@pytest.fixture
def table(tmp_path: Path) -> Path:
    file = tmp_path / "home.csv"
    rows = (f"2026-03-{day:02} 08:00,{120 + day},{80 + day},70" for day in range(1, 20))
    file.write_text("\n".join(["time,SYS,DIA,pulse", *rows]))
    return file


@pytest.mark.integration
def test_a_file_of_readings_is_plotted_without_a_node(table: Path, tmp_path: Path) -> None:
    said = run(table, "--out", tmp_path / "home.png", "--target", "90-135")
    assert (said["what"], said["others"]) == ("pressure", ["pulse"])
    assert "1 March 2026 to 19 March 2026 (UTC)" in said["words"]
    assert (tmp_path / "home.png").read_bytes().startswith(b"\x89PNG")
    said = run(
        table, "--out", tmp_path / "pulse.svg", "--what", "pulse", "--since", "2026-03-05", "--days", "2"
    )
    assert said["words"].startswith("Pulse, per minute: 5 March 2026 to 6 March 2026 (UTC). 2 readings")


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        (["--out", "home.pdf"], "must end in .png or .svg"),
        (["--out", "home.png", "--what", "glucose"], "choose one of pressure, pulse"),
        (["--out", "home.png", "--target", "high"], "such as 70-180"),
        (["--out", "home.png", "--since", "2027-01-01"], "no readings in this period"),
    ],
)
def test_plot_file_explains_why_it_cannot_draw_a_plot(
    table: Path, given: list[str], reason: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    assert reason in run(table, *given, status=2)["error"]["detail"]


async def ward(care: MemoryNetwork, file: Path) -> None:
    """Petra's pressure each hour of a morning, one missing, one late, by a clock that is an hour ahead."""
    async with DeviceDatabase(file) as book:
        await book.owner(care.north.identity)
        await bind(book, care.petra.identity)
        await book.take([clock(START_MS + HOUR_MS, START_MS)], START_MS)
        for number in (1, 2, 3, 5, 6):
            taken_ms = START_MS + (number + 1) * HOUR_MS
            arrived_ms = taken_ms + (2 * HOUR_MS if number == 6 else -HOUR_MS + MINUTE_MS)
            one = reading(number, taken_ms, 120 + number, kind=SYSTOLIC, arrived_ms=arrived_ms)
            await book.take([one], arrived_ms)


def test_a_patients_day_is_plotted_from_the_database(tmp_path: Path) -> None:
    node = MemoryNode(lambda care: ward(care, tmp_path / "book.sqlite"))
    patient = wallet_of("petra").identity.hex()
    said = node.run(app, "plot", "--patient", patient, "--since", "2026-03-02", "--out", str(tmp_path / "day.png"),
                    "--book", str(tmp_path / "book.sqlite"))  # fmt: skip
    assert said["what"] == "pressure"
    assert "5 readings on 1 day" in said["words"]
    assert "No readings from 03:00 to 05:00 (2 h)." in said["words"]
    assert "1 reading arrived late. The time of 5 readings was corrected." in said["words"]
