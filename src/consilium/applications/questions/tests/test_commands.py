"""`consilium questions` by itself, as hospitals and researchers type it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli import signing
from consilium.applications.questions import client
from consilium.applications.questions.cli.commands import app
from consilium.applications.questions.model import design, rows
from consilium.applications.questions.model.rows import Row
from consilium.applications.questions.tests.study import COLUMNS, LIST, Study, asthma, raw
from consilium.testkit.memory.chain import START_MS
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

pytestmark = [pytest.mark.integration, pytest.mark.extended]

AT = ("--shelf", "shelf", "--until", "90d")


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS)  # the network in memory has a clock of its own
    monkeypatch.chdir(tmp_path)


def write(people: Sequence[Row]) -> None:
    """The file has the patients of this network, who are others in the next."""
    lines = rows.to_csv(design.design_of({"columns": COLUMNS}), people).decode().splitlines()
    patients = ["patient", *(one.patient.hex() for one in people)]
    Path("all.csv").write_text("".join(f"{one},{line}\n" for one, line in zip(patients, lines, strict=True)))


class Hospital:
    """North, with seven patients who have asthma. Each command finds the study as it was published."""

    def __init__(self, said: dict[str, Any], women: int = 4, men: int = 3) -> None:
        self.said, self.sexes, self.document = said, (women, men), ""
        self.node = MemoryNode(self._prepare)
        self.node.run(app, "tables")  # makes the study, and the file

    async def _prepare(self, care: MemoryNetwork) -> None:
        study = Study(care, Path("study"))
        await study.patients(care.north, asthma(*self.sexes))
        write(study.rows(care.north))
        self.document = (await client.publish(care.south, raw(self.said))).hex()
        await care.tick()

    def run(self, *arguments: str, status: int = 0) -> Any:
        return self.node.run(app, *arguments, status=status)


def test_check_previews_the_counts_and_open_creates_a_table() -> None:
    hospital = Hospital(LIST)
    found = hospital.run("check", hospital.document, "--data", "all.csv")
    assert [(one["group"], one["count"]) for one in found["counts"]] == [
        ("diagnoses asthma", 7),
        ("sex female", 4),
        ("sex male", 3),
        ("diagnoses asthma", 7),
    ]
    opened = hospital.run("open", "Asthma", hospital.document, "--data", "all.csv", *AT)
    assert len(opened["table"]) == 32
    assert Path("shelf", "questions.database").stat().st_mode & 0o777 == 0o700


def test_open_rejects_an_identifying_question_and_suggests_an_alternative() -> None:
    questions = [{"count": {}}, {"count": {"sex": "female"}}]
    hospital = Hospital({**LIST, "questions": questions}, women=6, men=1)
    error = hospital.run("open", "Asthma", hospital.document, "--data", "all.csv", *AT, status=1)["error"]
    assert error["code"] == "questions.singles_out"
    assert (
        "question 2: with question 1 it gives away a small group; without sex it is answered"
        in error["detail"]
    )


def test_check_requires_exactly_one_nonempty_source_of_patients() -> None:
    hospital = Hospital(LIST)
    Path("nobody").mkdir()
    for given in ((), ("--charts", "nobody"), ("--data", "all.csv", "--charts", "all.csv")):
        error = hospital.run("check", hospital.document, *given, status=1)["error"]
        assert error["code"] == "questions.bad_data"


def test_cost_shows_the_margin_of_error_and_epsilon() -> None:
    done = CliRunner().invoke(
        app, ["cost", "100000", "--answers", "2", "--node", "there"], obj=MemoryNode().find
    )
    assert "± 4.4 patients" in done.output
    assert json.loads(json.dumps(MemoryNode().run(app, "cost", "5000")))["epsilon"] == pytest.approx(
        0.397, abs=1e-3
    )


def test_all_charts_reads_every_consenting_patient() -> None:
    hospital = Hospital({"columns": {"sex": {}}, "smallest": 3, "questions": [{"count": {}}]})
    found = hospital.run("check", hospital.document, "--all-charts")
    assert [one["count"] for one in found["counts"]] == [7]


def test_an_institution_refuses_an_inquiry() -> None:
    inquiry = bytes(range(16))

    async def prepare(care: MemoryNetwork) -> None:
        study = Study(care, Path("study"))
        await study.patients(care.north, asthma(4, 3))
        table = await study.open(care.north)
        await client.ask(care.west, [table.id], identifier=inquiry)

    assert MemoryNode(prepare).run(app, "refuse", inquiry.hex(), "--shelf", "shelf") == {
        "inquiry": inquiry.hex()
    }
