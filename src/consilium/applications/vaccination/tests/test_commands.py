"""`consilium vaccination`, as people type it: at the clinic, at home and at a door."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.applications.vaccination import client, hooks
from consilium.applications.vaccination.cli import commands
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.tests.clinic import CALLED, DAY, ada, permit
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_to_json
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

ADA = ("--name", "Ada Example", "--born", "1985-03-02", "--code", "cvx|208", "--dose", "2 of 2")


@pytest.fixture(autouse=True)
def _home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


class Clinic(MemoryNode):
    """Each command finds the network with what was certified before, as it was the last time."""

    def __init__(self, *certified: Vaccination) -> None:
        super().__init__(self._prepare)
        self.certified = certified
        self.made: list[bytes] = []
        self.genesis = b""

    async def _prepare(self, care: MemoryNetwork) -> None:
        await permit(care)
        issued = [await client.certify(care.north, one) for one in self.certified]
        self.made = [certificate.write(one.certificate) for one in issued]
        self.genesis = genesis_to_json(care.harness.genesis)


def with_ada() -> Clinic:
    """A clinic that gave Ada her certificate, which is in the folder with the genesis file."""
    clinic = Clinic(ada())

    async def begin() -> None:
        async with clinic.connect():
            pass

    asyncio.run(begin())
    Path("ada.vaccination").write_bytes(clinic.made[0])
    Path("genesis.json").write_bytes(clinic.genesis)
    return clinic


def run(*arguments: str, status: int = 0) -> Any:
    """A command that needs no node."""
    done = CliRunner().invoke(commands.app, [*arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def test_a_vaccination_is_certified_shown_and_checked() -> None:
    clinic = Clinic()
    made = clinic.run(commands.app, "certify", *ADA, "--out", "ada.vaccination", "--print", "ada.html")
    Path("genesis.json").write_bytes(clinic.genesis)
    (one,) = made["certificates"]
    assert (one["file"], one["against"], one["is_new"]) == ("ada.vaccination", "COVID-19", True)
    assert Path("ada.html").read_text().count("<svg ") >= 2
    shown = run("show", "ada.vaccination", "--out", "door.vaccination")
    assert shown["fields"] == {"name": "Ada Example", "complete": "COVID-19"}
    found = run("check", "door.vaccination", "--genesis", "genesis.json")
    assert (found["valid"], found["called"], found["fields"]) == (True, CALLED, shown["fields"])
    claim, by, as_of, rest = found["says"]
    assert claim == "Ada Example is completely vaccinated: COVID-19."
    assert by.startswith(f"{CALLED} certified that on ")
    assert "as of" in as_of
    assert "corrected or withdrawn" in rest
    assert "identity card" in rest


def test_a_lot_number_that_looks_like_hex_is_shown_unchanged() -> None:
    clinic = Clinic()
    clinic.run(commands.app, "certify", *ADA, "--lot", "FF8871", "--out", "ada.vaccination")
    Path("genesis.json").write_bytes(clinic.genesis)
    done = CliRunner().invoke(commands.app, ["check", "ada.vaccination", "--genesis", "genesis.json"])
    assert ["lot", "FF8871"] in [line.split() for line in done.output.splitlines()]


def test_scanned_qr_texts_verify_with_the_disclosed_fields() -> None:
    with_ada()
    texts = run("show", "ada.vaccination", "--fields", "name, day")["pictures"]
    Path("scanned.txt").write_text("\n".join(texts))
    for given in (texts, ["scanned.txt"]):
        found = run("check", *given, "--genesis", "genesis.json")
        assert found["fields"] == {"name": "Ada Example", "day": DAY.isoformat()}
    run("show", "ada.vaccination", "--out", "door.png")
    assert (
        "scan the QR code"
        in run("check", "door.png", "--genesis", "genesis.json", status=1)["error"]["detail"]
    )


def test_certifying_a_table_writes_the_valid_rows_and_reports_the_invalid_one() -> None:
    table = (
        "name,born,cvx,dose,day\nAda Example,1985-03-02,208,2 of 2,2023-11-14\nEve,1990-01-01,,1,2023-11-14\n"
    )
    Path("today.csv").write_text(table)
    made = Clinic().run(commands.app, "certify", "today.csv", "--out", "certificates", status=1)
    assert [one["name"] for one in made["certificates"]] == ["Ada Example"]
    (refused,) = made["refused"]
    assert refused["where"] == "line 3"
    assert "has no code" in refused["detail"]
    assert [one.name for one in Path().rglob("*.vaccination")] == ["ada-example-2023-11-14.vaccination"]


def test_recertifying_reuses_the_file_name_and_a_namesake_gets_a_new_one() -> None:
    clinic = Clinic(ada())
    (one,) = clinic.run(commands.app, "certify", *ADA, "--day", "2023-11-14", status=1).values()
    assert one["code"] == "vaccination.certified_already"
    everything = (
        "--vaccine",
        "Comirnaty",
        "--product",
        "Comirnaty 30 µg",
        "--lot",
        "FF8871",
        "--place",
        "Ward 3",
    )
    again = clinic.run(commands.app, "certify", *ADA, "--day", "2023-11-14", *everything)["certificates"]
    assert [(each["file"], each["is_new"]) for each in again] == [
        ("ada-example-2023-11-14.vaccination", False)
    ]
    twin = ("--name", "Ada Example", "--born", "1985-03-03", "--code", "cvx|208", "--day", "2023-11-14")
    (other,) = clinic.run(commands.app, "certify", *twin)["certificates"]
    assert other["file"] == "ada-example-2023-11-14-2.vaccination"


def test_a_correction_keeps_the_fields_that_are_not_given() -> None:
    clinic = with_ada()
    made = clinic.run(
        commands.app, "correct", "ada.vaccination", "--lot", "FF9999", "--out", "new.vaccination"
    )
    assert made["is_new"]
    texts = certificate.read(Path("new.vaccination").read_bytes()).texts
    assert (texts["lot"], texts["place"], texts["name"]) == ("FF9999", "Ward 3", "Ada Example")
    door = run("show", "ada.vaccination", "--out", "door.vaccination")
    assert door["files"] == ["door.vaccination"]
    refused = clinic.run(commands.app, "correct", "door.vaccination", "--lot", "1", status=1)["error"]
    assert refused["code"] == "vaccination.shown_only"


def test_a_certificate_can_be_refreshed_and_withdrawn() -> None:
    clinic = with_ada()
    assert clinic.run(commands.app, "refresh", "ada.vaccination", "--out", "newer.vaccination")["valid"]
    found = run("check", "newer.vaccination", "--genesis", "genesis.json")
    assert found["as_of_ms"] >= found["certified_ms"]
    assert clinic.run(commands.app, "withdraw", "ada.vaccination")["key"]


def test_withdrawing_a_replaced_certificate_does_not_withdraw_its_replacement() -> None:
    corrected = ada()

    class Corrected(Clinic):
        async def _prepare(self, care: MemoryNetwork) -> None:
            await super()._prepare(care)
            wrong = certificate.signing_key(certificate.read(self.made[0])).public
            await client.correct(care.north, wrong, replace(corrected, lot="FF9999"))

    with_ada()
    refused = Corrected(corrected).run(commands.app, "withdraw", "ada.vaccination", status=1)["error"]
    assert refused["code"] == "vaccination.corrected"
    assert "give the newer certificate" in refused["detail"]


def test_the_genesis_option_accepts_a_folder() -> None:
    with_ada()
    assert run("check", "ada.vaccination", "--genesis", ".")["valid"]


def test_certifying_a_table_reports_how_many_rows_were_already_certified() -> None:
    table = "name,born,vaccine,dose,day\nAda Example,1985-03-02,J07BN01,2 of 2,2023-11-14\n"
    Path("today.csv").write_text(f"{table}{table.splitlines()[1]}\n")
    shown = CliRunner().invoke(commands.app, ["certify", "today.csv", "--node", "there"], obj=Clinic().find)
    assert "Certified: 1, and 1 before" in shown.output


def test_only_the_complete_certificate_yields_the_reward_key() -> None:
    with_ada()
    whole = certificate.read(Path("ada.vaccination").read_bytes())
    found = hooks.earning_key("ada.vaccination")
    assert found is not None
    assert found.public == certificate.signing_key(whole).public
    run("show", "ada.vaccination", "--out", "door.vaccination")
    with pytest.raises(Refused, match="no secret"):
        hooks.earning_key("door.vaccination")
    assert [hooks.earning_key(one) for one in ("genesis.json", "K7QM-0000", "none.txt")] == [None] * 3


def test_export_writes_a_fhir_immunization() -> None:
    with_ada()
    run("export", "ada.vaccination", "--out", "ada.json")
    found = json.loads(Path("ada.json").read_text())
    assert (found["resourceType"], found["lotNumber"]) == ("Immunization", "FF8871")


@pytest.mark.parametrize(
    ("typed", "says"),
    [
        (("--name", "Ada"), "missing: --born, --code"),
        ((*ADA[:-1], "3 of 2"), "a booster is dose 3 of 3"),
        ((*ADA, "--day", "2031-01-01"), "is in the future"),
        ((*ADA, "--day", "1980-01-01"), "the dates may be swapped"),
        (("--name", "Ada", "--born", "1985-03-02", "--code", "N02BE01"), "begin with J07"),
    ],
)
def test_invalid_certify_options_give_an_error_and_write_no_file(typed: tuple[str, ...], says: str) -> None:
    refused = Clinic().run(commands.app, "certify", *typed, status=1)["error"]
    assert refused["code"] == "vaccination.bad_entry"
    assert says in refused["detail"]
    assert not list(Path().glob("*.vaccination"))


def test_a_name_that_is_not_utf8_is_rejected_with_a_clear_message() -> None:
    refused = Clinic().run(commands.app, "certify", *ADA, "--name", "M\udcfcller", status=2)["error"]
    assert "'M?ller' is not in UTF-8" in refused["detail"]


def test_a_missing_qr_code_and_a_missing_file_give_different_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    with_ada()
    monkeypatch.setattr(qr_codes, "PART_CHARS_MAX", 900)
    texts = run("show", "ada.vaccination")["pictures"]
    refused = run("check", texts[0], "--genesis", "genesis.json", status=1)["error"]
    assert "QR code 2 of 2 is missing" in refused["detail"]
    assert (
        run("check", "ado.vaccination", "--genesis", "genesis.json", status=2)["error"]["code"]
        == "cli.unreadable"
    )
    assert run("show", "ada.vaccination", "--fields", "lott", status=2)["error"]["code"] == "cli.bad_value"


def test_the_permit_command_reports_a_rejected_permit_as_not_permitted() -> None:
    node = MemoryNode()
    made = node.run(commands.app, "permit", "00" * 16, "--called", "South", "--until", "1y", status=1)
    assert made["error"]["code"] == "vaccination.not_permitted"
