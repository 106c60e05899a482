"""`consilium devices` by itself, as a nurse types it."""

from __future__ import annotations

import shutil
import socket
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.devices.cli.commands import app
from consilium.applications.devices.cli.context import device_name
from consilium.applications.devices.database import schema
from consilium.applications.devices.database.store import DATABASE_FILE, DeviceDatabase
from consilium.applications.devices.model.measurements import OXYGEN
from consilium.applications.devices.tests.commands_fixtures import PETRA, here as here
from consilium.applications.devices.tests.home import bind, reading
from consilium.applications.devices.workflows.hub import Gateway
from consilium.database import open_at
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import START_MS, wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

NORTH = wallet_of("institution 0").identity.hex()
RULE = "oxygen saturation below 90 %"


def begin_anew() -> None:
    for old in Path().glob(f"{DATABASE_FILE}*"):
        shutil.rmtree(old)


async def sent(care: MemoryNetwork) -> None:
    """Petra's sensor has sent four readings. Networks in memory are new for each command, and so is the book."""
    begin_anew()
    async with DeviceDatabase(Path(DATABASE_FILE)) as book:
        owner = await book.owner(care.north.identity)
        await bind(book, care.petra.identity, device="urn:serial|4711")
        gateway = Gateway(care.north, book, owner)
        await gateway.begin()
        came = [
            reading(number, START_MS + number, value, device="urn:serial|4711", kind=OXYGEN)
            for number, value in ((1, 95), (2, 89), (4, 88), (4, 87))
        ]
        await gateway.ingest(came)


def run(*typed: str, status: int = 0) -> Any:
    return MemoryNode(sent).run(import_module(app.lazy_modules[typed[0]]).app, *typed, status=status)


def test_list_shows_each_patient_with_device_and_last_reading() -> None:
    (row,) = run("list")
    assert row["patient"] == PETRA
    assert (row["device"], row["last"], row["today"]) == ("urn:serial|4711", "oxygen saturation 88 %", 3)
    assert row["missing_today"] == 1
    assert run("list", "--silent", "24h") == []


def test_readings_shows_gaps_and_conflicting_values() -> None:
    for whose in (("4711",), ("--patient", PETRA)):
        found = run("readings", *whose, "--since", "2023-11-01")
        assert [one["number"] for one in found["readings"]] == [1, 2, 4, 4]
        assert [one["counts"] for one in found["readings"]] == [True, True, True, False]
        assert [(one["first"], one["last"]) for one in found["missing"]] == [(3, 3)]
    assert run("readings", status=2)["error"]["code"] == "cli.bad_value"
    assert run("readings", "0815", status=1)["error"]["code"] == "devices.unknown_device"


def test_querying_readings_writes_nothing_to_the_database() -> None:
    """Else a look at readings would wait for the gateway, and the gateway for it."""
    assert run("readings", "--patient", NORTH)["readings"] == []
    with open_at(Path(DATABASE_FILE), schema.SCHEMA) as database, database.read() as transaction:
        rows = transaction.execute(schema.PATIENTS.select())
        assert [transaction.decrypt(row.identity) for row in rows] == [bytes.fromhex(PETRA)]


def test_bind_release_and_stop_manage_a_device_assignment() -> None:
    bound = run("bind", "0815", "--patient", PETRA)
    assert (bound["patient"], bound["taken_up"]) == (PETRA, 0)
    assert run("bind", "4711", "--patient", PETRA, status=1)["error"]["code"] == "devices.bound_already"
    assert run("bind", "0815", "--patient", NORTH, status=1)["error"]["code"] == "devices.not_a_patient"
    assert (
        run("bind", "0815", "--patient", PETRA, "--class", "secret", status=2)["error"]["code"]
        == "cli.bad_value"
    )
    assert run("release", "4711")["patient"] == PETRA
    assert run("release", "0815", status=1)["error"]["code"] == "devices.unknown_device"
    assert run("stop", "4711")["device"] == "4711"


def test_a_serial_number_is_accepted_in_several_spellings() -> None:
    assert run("release", " 4711 ")["device"] == "4711"
    assert run("bind", "SN-0812", "--patient", PETRA, "--since", "1h")["device"] == "SN-0812"
    assert run("bind", "711", "--patient", PETRA)["device"] == "711"  # it is not the end of 4711
    with pytest.raises(Refused, match="serial number"):
        device_name(" ")
    assert "4711" in run("stop", "711", status=1)["error"]["detail"]


def test_bind_rejects_a_start_time_in_the_future() -> None:
    refused = run("bind", "0815", "--patient", PETRA, "--since", "2100-01-01", status=2)["error"]
    assert "is in the future" in refused["detail"]


def test_plan_commands_validate_their_rules_and_plan_names() -> None:
    (made,) = run("plan", "lungs", RULE, "--ask", NORTH, "--within", "20m")
    assert (made["rules"], made["responders"], made["minutes"]) == ([RULE], [NORTH], 20)
    assert run("plan", "lungs", "call me", "--ask", NORTH, status=1)["error"]["code"] == "devices.bad_rule"
    assert run("plan", "lungs", RULE, status=2)["error"]["code"] == "cli.bad_value"
    assert run("plan", "lungs", "--end", status=1)["error"]["code"] == "devices.unknown_name"
    assert run("plans") == []
    assert run("watch", "lungs", "--patient", PETRA, status=1)["error"]["code"] == "devices.unknown_name"
    assert run("flag", "lungs", "--patient", PETRA, status=1)["error"]["code"] == "devices.unknown_name"


def test_acknowledging_and_closing_fail_if_no_alert_is_open() -> None:
    assert run("looks") == []
    for act in ("answer", "close"):
        assert run(act, status=2)["error"]["code"] == "cli.bad_value"


def test_gateway_imports_a_file_and_reports_invalid_lines() -> None:
    lines = ['{"device": "4711", "run": 1, "number": 3, "value": 90, "unit": "%"}', "x"]
    Path("sent.jsonl").write_text("\n".join(lines))
    done = run("gateway", "sent.jsonl")
    assert done["kept"] == 0  # this sensor calls itself otherwise
    assert done["why"] == {"devices.bound_to_nobody": 1}
    assert [one["line"] for one in done["wrong"]] == [2]


def test_importing_a_table_requires_the_device_option() -> None:
    Path("one.jsonl").write_text(
        '{"device": "urn:serial|4711", "run": 1, "number": 5, "value": 90, "unit": "%"}'
    )
    Path("home.csv").write_text("time,glucose mg/dL\n2023-11-14T08:00:00Z,97\n")
    done = run("gateway", "one.jsonl", "home.csv", status=2)
    assert "home.csv" in done["error"]["detail"]
    assert done["kept"] == 1  # the first file stands
    assert run("gateway", "home.csv", "--device", "urn:serial|4711")["kept"] == 1


@pytest.mark.integration
def test_gateway_reports_a_port_that_is_already_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        refused = run("gateway", "--listen", port, status=2)["error"]
        assert port in refused["detail"]


def test_enrol_creates_a_wallet_for_the_gateway() -> None:
    made = run("enrol", "ward-3.wallet")
    assert Path(made["file"]).is_file()
    assert run("gateways") == []
    assert run("revoke", made["gateway"], status=1)["error"]["code"] != ""


def test_prove_rejects_an_unanchored_reading_and_verify_rejects_a_bad_file() -> None:
    refused = run("prove", "4711", "1", "--out", "one.proof", status=1)
    assert refused["error"]["code"] == "devices.not_kept"
    Path("no.proof").write_bytes(b"x")
    assert run("verify", "no.proof", status=1)["error"]["code"] == "devices.not_a_proof"
