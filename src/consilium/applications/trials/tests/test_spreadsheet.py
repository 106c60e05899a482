"""What a study nurse keeps in a spreadsheet, taken into the site's book."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from consilium.applications.trials.cli import parsers
from consilium.applications.trials.client import data_entry, data_import, queries, results
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.formats import spreadsheet
from consilium.applications.trials.tests.client_fixtures import enrolled, running
from consilium.ledger.errors import Refused

TABLE = "Participant;Visit;Größe;pain;by\r\nP01;visit 1;171,5;6;Dr Lee\r\n;;;;\r\nP02;visit 1;;5;\r\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("separator", [";", "\t"])
def test_a_table_parses_the_same_in_every_encoding_and_separator(encoding: str, separator: str) -> None:
    raw = TABLE.replace(";", separator).encode(encoding)
    assert spreadsheet.is_table(raw)
    found = [(one.subject, one.what, one.value, one.by) for one in spreadsheet.read(raw)]
    assert found == [
        ("P01", "visit 1/Größe", "171,5", "Dr Lee"),
        ("P01", "visit 1/pain", "6", "Dr Lee"),
        ("P02", "visit 1/pain", "5", ""),
    ]


@pytest.mark.parametrize(
    "table",
    [
        f"sep=;\r\n{TABLE}",
        f"Pain study, week 12;;;;\r\n\r\n{TABLE}",
        TABLE.replace("\r\n", "\r"),
        TABLE.replace("Participant", "Subject ID").replace(";", " | "),
        TABLE.replace(";;;;", TABLE.partition("\r")[0]),
    ],
)
def test_extra_formatting_in_a_table_does_not_change_its_values(table: str) -> None:
    assert spreadsheet.read(table.encode()) == spreadsheet.read(TABLE.encode())


@pytest.mark.parametrize(
    ("table", "told"),
    [
        ("", "participant"),
        ("who,pain\nP01,6\n", "participant"),
        ("participant,pain,Pain\nP01,6,7\n", "two columns"),
        ("participant,pain\n,6\n", "line 2"),
        ("participant,pain\nP01,6,7\n", "line 2"),
        ('participant,note\nP01,"fine\nP02,well\n', "quotation mark"),
        ("PK\x03\x04\0", "save it as CSV"),
    ],
)
def test_an_invalid_table_is_rejected_with_the_reason(table: str, told: str) -> None:
    with pytest.raises(Refused, match=told):
        spreadsheet.read(table.encode())


async def test_reimporting_changes_nothing_and_a_changed_value_needs_a_reason(tmp_path: Path) -> None:
    async with running() as (care, made):
        own = await enrolled(care, made)
        async with SiteLog(tmp_path / "south.book") as book:
            await book.save_person(Person(participant=own.participant, name="P01"))

            async def take(table: str) -> list[str]:
                found = await data_import.take(care.south, book, spreadsheet.read(table.encode()))
                return [
                    "taken" if one.entry else one.refusal.code if one.refusal else "known" for one in found
                ]

            assert await take("participant,pain\np01,6\nP09,5\n") == ["taken", "trials.unknown"]
            assert await take("participant,pain\nP01,6\n") == ["known"]
            assert await take("participant,Pain\nP01,5\n") == ["trials.no_reason"]
            assert await take("participant,pain,reason\nP01,5,misread\n") == ["taken"]
        assert [(one.value, one.reason) for one in book.entries] == [("6", ""), ("5", "misread")]


@pytest.mark.parametrize(
    ("values", "count", "mean"),
    [(["71,5", "70.5", ""], 2, "71.00"), (["8,500", "900"], 2, "None"), (["3,250", "2,75"], 2, "3.00")],
)
def test_a_mean_skips_removed_values_and_does_not_guess_thousands_separators(
    values: list[str], count: int, mean: str
) -> None:
    (row,) = results.summaries([("weight", 0, one) for one in values])
    assert (row.arms[0].values, str(row.arms[0].mean)) == (count, mean)


def test_a_national_identifier_file_is_read_in_windows_encodings(tmp_path: Path) -> None:
    found = set()
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        (tmp_path / "number.txt").write_text("gb-nhs: 943 476 5919\r\n", encoding)
        found.add(parsers.number_in(tmp_path / "number.txt").encoded)
    assert len(found) == 1


async def test_the_ledger_is_asked_once_for_a_participants_values(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as (care, made), SiteLog(tmp_path / "south.book") as book:
        await book.save_person(Person(participant=(await enrolled(care, made)).participant, name="P01"))
        monkeypatch.setattr(data_entry, "CACHE_TTL_S", 600)
        monkeypatch.setattr(queries, "participant", asked := AsyncMock(wraps=queries.participant))
        await data_import.take(care.south, book, spreadsheet.read(b"participant,a,b,c\nP01,1,2,3\n"))
        assert (len(book.entries), asked.await_count) == (3, 1)
