"""`consilium prescription` by itself, as clerks, doctors and patients type it."""

from __future__ import annotations

import asyncio
import json
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit import StoreLocation
from consilium.appkit.cli import signing
from consilium.applications.prescription import client
from consilium.applications.prescription.cli.commands import app
from consilium.applications.prescription.formats import fhir, orders, typed_orders as typed
from consilium.applications.prescription.formats.slip_files import SlipFiles
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.limits import limits_of, rules_of
from consilium.applications.prescription.tests.client_fixtures import Town, given
from consilium.applications.prescription.tests.commands_fixtures import (
    AMOXICILLIN,
    LINDEN,
    SLIP,
    files as files,
    issued,
    node,
)
from consilium.applications.prescription.tests.fhir_fixtures import bundle, raw, request
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.client.session import Session
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import START_MS, wallet_of
from tests.support.clinical_vectors import decision
from tests.unit.config.strict_fixtures import in_strict_mode

HARBOUR = ("--wallet", "harbour.wallet", "--slips", "harbour")


async def filled(here: Town) -> None:
    await client.fill(here.linden, slips.Slip(SLIP.secret), given(1))


async def released(here: Town) -> None:
    await client.release(here.linden, slips.Slip(SLIP.secret).view)


def test_issue_creates_a_prescription_from_options_and_prints_the_slip() -> None:
    done = node().run(app, "issue", "--doctor", "lee.wallet", *AMOXICILLIN, "--print", "slip.html")
    (one,) = done["slips"]
    assert (one["code"], one["medicine"], one["patient"]) == (SLIP.code, "Amoxicillin 500 mg", "Ada Example")
    assert (one["total"], one["unit"], one["says"]) == ("20", "capsule", "not collected")
    assert [card["summary"] for card in done["cards"]] == [
        "Not checked: the patient's chart is not available"
    ]
    page = Path("slip.html").read_text()
    assert all(text in page for text in (SLIP.code, "20 capsules", "Amoxicillin 500 mg", "<svg"))
    assert (
        asyncio.run(SlipStore(StoreLocation(Path("slips"))).find(one["slip"])) == SLIP.view
    )  # the practice cannot claim it


@pytest.mark.parametrize(
    ("typed", "says"),
    [
        ((), "give a file"),
        (("--medicine", "Amoxicillin"), "give a file"),
        (("rx.json", "--medicine", "Amoxicillin"), "already gives"),
    ],
)
def test_issue_rejects_missing_or_conflicting_options(typed: tuple[str, ...], says: str) -> None:
    refused = node().run(app, "issue", *typed, "--doctor", "lee.wallet", status=2)
    assert says in refused["error"]["detail"]


@pytest.mark.parametrize("country", ["DE", "US"])
def test_a_typed_last_day_is_the_same_date_in_every_country(country: str) -> None:
    typed_day = ("--until", "2023-12-31", "--country", country)
    (one,) = node().run(app, "issue", "--doctor", "lee.wallet", *AMOXICILLIN, *typed_day)["slips"]
    assert one["last_day"] == "2023-12-31"


def test_issue_names_the_requests_that_it_skips_and_prints_the_dosage() -> None:
    active = request(1, dosageInstruction=[{"text": "One <red> capsule"}], authoredOn="2023-11-14")
    del active["dispenseRequest"]["validityPeriod"]
    Path("orders.json").write_bytes(raw(bundle(active, request(2, status="stopped"))))
    done = node().run(app, "issue", "orders.json", "--doctor", "lee.wallet", "--print", "slip.html")
    assert len(done["slips"]) == 1
    assert done["skipped"] == [{"request": "rx2", "medicine": "Amoxicillin", "status": "stopped"}]
    assert "One &lt;red&gt; capsule" in Path("slip.html").read_text()


def test_show_prints_a_structured_dosage() -> None:
    timing = {"repeat": {"frequency": 1, "period": 7, "periodUnit": "d"}}
    dosage = {"doseAndRate": [{"doseQuantity": {"value": 15, "unit": "mg"}}], "timing": timing}
    order = request(1, dosageInstruction=[dosage], authoredOn="2023-11-14")
    del order["dispenseRequest"]["validityPeriod"]
    written = fhir.read_prescription(raw(order))

    async def issued_weekly(here: Town) -> None:
        await client.issue(here.clinic, here.doctor, written, limits_of(written, rules_of("any")))

    assert node(issued_weekly).run(app, "show", "--slip", SLIP.code)["directions"] == "15 mg every 7 days"


def test_issue_rejects_an_unknown_country_and_lists_the_known_ones() -> None:
    typed_country = ("--country", "Germany")
    refused = node().run(app, "issue", "--doctor", "lee.wallet", *AMOXICILLIN, *typed_country, status=2)
    assert "DE, GB, US" in refused["error"]["detail"]


def test_after_a_partial_fill_the_first_four_characters_identify_the_slip() -> None:
    typed = SLIP.code.lower().replace("-", " ")
    done = node(issued).run(app, "fill", "--slip", typed, "--amount", "20 tablets", *LINDEN)
    assert (done["given"], done["left"], done["state"], done["slip"]) == (
        "20",
        "40",
        "claimed",
        SLIP.code[:9],
    )
    assert done["says"].endswith("20 of 60 tablets dispensed")
    rest = node(issued, filled).run(app, "fill", "--slip", SLIP.code[:4], *LINDEN)
    assert (rest["given"], rest["state"], rest["says"]) == ("60", "filled", "60 tablets dispensed")


def test_a_repeated_fill_is_rejected_once_and_accepted_on_the_next_attempt() -> None:
    there, twenty = node(issued, filled), ("fill", "--slip", SLIP.code, "--amount", "20", *LINDEN)
    refused = there.run(app, *twenty, status=1)["error"]
    assert refused["code"] == "prescription.given_meanwhile"
    assert "20 of 60 tablets dispensed" in refused["detail"]
    assert there.run(app, *twenty)["given"] == "40"


@pytest.mark.parametrize(
    ("hours", "is_reversed", "warns"),
    [(0, False, True), (5, False, True), (25, False, False), (0, True, False)],
)
def test_a_second_fill_within_a_day_says_how_to_undo_it(
    hours: int, is_reversed: bool, warns: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wait(here: Town) -> None:
        if is_reversed:
            await client.reverse(here.linden, slips.read(SLIP.code))
        here.care.node.clock.wall_ms += hours * 3_600_000
        await here.days(0)

    arguments = ["fill", "--slip", SLIP.code, "--amount", "20", *LINDEN, "--node", "there"]
    first = CliRunner().invoke(app, arguments, obj=node(issued).find)
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS + hours * 3_600_000)
    second = CliRunner().invoke(app, arguments, obj=node(issued, filled, wait).find)
    assert (first.exit_code, second.exit_code) == (0, 0)
    warning = "had already dispensed 20 tablet within the last 24 hours"
    assert [warning in " ".join(run.stderr.split()) for run in (first, second)] == [False, warns]


def test_issue_reports_a_missing_file_as_unreadable() -> None:
    refused = node().run(app, "issue", "none.json", "--doctor", "lee.wallet", status=2)
    assert refused["error"]["code"] == "cli.unreadable"


def test_an_error_reports_whether_the_ledger_or_the_client_rejected_the_fill() -> None:
    there = node(issued, filled)
    refused = there.run(app, "fill", "--slip", SLIP.code, *HARBOUR, status=1)
    assert (refused["error"]["code"], refused["refused_by"]) == ("prescription.not_the_holder", "ledger")
    there.run(app, "fill", "--slip", SLIP.code, *LINDEN, status=1)  # it gave some just now
    refused = there.run(app, "fill", "--slip", SLIP.code, "--amount", "41", *LINDEN, status=1)
    assert (refused["error"]["code"], refused["refused_by"]) == (
        "prescription.more_than_prescribed",
        "reader",
    )
    assert "after checking the signed prescription" in refused["error"]["detail"]
    refused = there.run(app, "fill", "--slip", SLIP.code, "--amount", "20 ml", *LINDEN, status=1)
    assert refused["error"]["code"] == "prescription.other_unit"


def test_a_patient_wallet_cannot_sign_a_prescription_transaction() -> None:
    refused = node(issued).run(
        app, "cancel", "--for-patient", "--slip", SLIP.code, "--wallet", "petra.wallet", status=2
    )
    assert "link the slip to the patient" in refused["error"]["detail"]
    done = node(issued).run(app, "cancel", "--for-patient", "--slip", SLIP.code, *HARBOUR)
    assert done["says"] == "cancelled, never collected"


def test_repeating_an_unconfirmed_fill_dispenses_only_once() -> None:
    """The line dies when the clerk has pressed the key; the ledger has it. The clerk types it again."""

    async def broken_off(here: Town) -> None:
        async def keep(unfinished: Any) -> None:
            await SlipStore(StoreLocation(Path("linden"))).save(unfinished)

        await client.fill(here.linden, slips.Slip(SLIP.secret), given(1), keep=keep)

    there = node(issued, broken_off)
    done = there.run(app, "fill", "--slip", SLIP.code, "--amount", "20", *LINDEN)
    assert (done["given"], done["left"]) == ("20", "40")
    assert SlipFiles(Path("linden")).get(SLIP).stored_slip.unfinished is None


def test_a_pharmacy_still_sees_what_it_dispensed_after_releasing_the_slip() -> None:
    node(issued).run(app, "fill", "--slip", SLIP.code, "--amount", "20", *LINDEN)
    done = node(issued, filled).run(app, "release", "--slip", SLIP.code[:4], *LINDEN)
    assert (done["state"], done["medicine"], done["says"]) == (
        "issued",
        "Amoxicillin 500 mg",
        "20 of 60 tablets dispensed",
    )


def test_list_combines_slips_with_the_chart_and_checks_interactions() -> None:
    Path("chart").mkdir()
    warfarin = {
        "resourceType": "MedicationStatement",
        "id": "w1",
        "status": "active",
        "medicationCodeableConcept": {"text": "Warfarin", "coding": [{"system": "urn:a", "code": "B01"}]},
    }
    copied = {"resourceType": "MedicationRequest", "id": "rx1", "status": "active"}
    Path("chart/1.json").write_text(json.dumps(warfarin))
    Path("chart/2.json").write_text(json.dumps({"resourceType": "Bundle", "entry": [{"resource": copied}]}))
    Path("chart/index.json").write_text("[]")
    Path("table.csv").write_text("first,second,severity,sentence\nAMX500,B01,serious,Bleeding.\n")
    there = node(issued, filled)
    there.run(app, "show", "--slip", SLIP.code, "--keep", "--slips", "ada")
    assert asyncio.run(SlipStore(StoreLocation(Path("ada"))).find(SLIP.code[:4])) == SLIP
    listed = there.run(app, "list", "--slips", "ada", "--chart", "chart", "--interactions", "table.csv")
    assert [one["medicine"] for one in listed["medicines"]] == ["Amoxicillin 500 mg", "Warfarin"]
    assert listed["interactions"][0]["severity"] == "serious"
    assert listed["not_in_table"] == []
    arguments = ["list", "--slips", "ada", "--chart", "chart", "--node", "there"]
    assert "This list may be incomplete." in CliRunner().invoke(app, arguments, obj=there.find).stderr


@pytest.mark.parametrize(
    ("row", "statuses", "has_note"),
    [
        ({"confirmed": True}, ["stopped"], False),
        ({"confirmed": False}, ["active"], False),
        ({"confirmed": True, "patient_supplied": True}, ["active"], False),
        ({"file": "other.json"}, ["stopped"], True),
    ],
)
def test_list_applies_only_a_confirmed_stop_or_says_that_it_cannot_verify_it(row, statuses, has_note) -> None:
    Path("chart").mkdir()
    request = {"resourceType": "MedicationRequest", "status": "active", "authoredOn": "2020-01-01"}
    Path("chart/1.json").write_text(json.dumps(request | {"medicationCodeableConcept": {"text": "Ramipril"}}))
    Path("chart/2.json").write_text(json.dumps(decision("stop", "Ramipril", "2020-02-01")))
    Path("chart/index.json").write_text(json.dumps([{"file": "2.json", **row}]))
    there, arguments = node(), ["list", "--slips", "ada", "--chart", "chart"]
    assert [medicine["status"] for medicine in there.run(app, *arguments)["medicines"]] == statuses
    notes = CliRunner().invoke(app, [*arguments, "--node", "there"], obj=there.find).stderr
    assert ("cannot verify" in " ".join(notes.split())) == has_note


def test_list_shows_a_practice_how_much_was_dispensed() -> None:
    asyncio.run(SlipStore(StoreLocation(Path("slips"))).save_summary(SLIP))
    lee = wallet_of("lee").identity.hex()
    (one,) = node(issued, filled, released).run(app, "list", "--doctor", lee)["medicines"]
    assert one["says"] == "20 of 60 tablets dispensed"
    assert node(issued).run(app, "list", "--doctor", "00" * 16)["medicines"] == []


def test_a_permit_lets_one_pharmacy_claim() -> None:
    linden, there = wallet_of("institution 1").identity.hex(), node(issued)
    until = ("--until", "2023-11-16")
    there.run(app, "allow", linden, "--slip", SLIP.code, *until, "--out", "linden.permit")
    assert SLIP.code not in Path("linden.permit").read_text()
    claimed = there.run(app, "claim", "--permit", "linden.permit", *LINDEN)
    assert (claimed["state"], claimed["medicine"]) == ("claimed", "Amoxicillin 500 mg")
    refused = there.run(app, "claim", "--permit", "linden.permit", *HARBOUR, status=1)
    assert refused["error"]["code"] == "carried.other_carrier"


def test_transfer_prints_a_read_only_code_with_which_the_recipient_can_fill() -> None:
    harbour = wallet_of("institution 2").identity.hex()
    there = node(issued, filled)
    moved = there.run(app, "transfer", harbour, "--slip", SLIP.code, *LINDEN)
    assert (moved["pharmacy"], moved["code"]) == (harbour, SLIP.view.code)

    async def transferred(here: Town) -> None:
        await client.transfer(here.linden, slips.Slip(SLIP.secret).view, here.harbour.identity)

    done = node(issued, filled, transferred).run(app, "fill", "--slip", moved["code"], *HARBOUR)
    assert done["says"] == "60 tablets dispensed"


def test_fill_without_an_amount_dispenses_the_reported_quantity() -> None:
    async def reported(here: Town) -> None:
        await client.report(here.linden, slips.Slip(SLIP.secret).view, given(2, 15))

    there = node(issued, filled, reported)
    says = there.run(app, "show", "--slip", SLIP.code)["says"]
    assert says.endswith("which is preparing 15 tablets; 20 of 60 tablets dispensed")
    done = there.run(app, "fill", "--slip", SLIP.code, *LINDEN)
    assert (done["given"], done["left"]) == ("35", "25")


def test_supply_records_an_offline_dispensing_and_shows_the_excess() -> None:
    there = node(issued, filled)
    typed_at = ("--amount", "50", "--at", "2023-11-14T08:00+01:00")
    done = there.run(app, "supply", "--slip", SLIP.code, *typed_at, *HARBOUR)
    assert done["says"] == "70 of 60 tablets dispensed, 10 more than prescribed"


def test_show_exports_a_prescription_as_fhir_json_or_xml() -> None:
    async def ordered(here: Town) -> None:
        amount = typed.Amount(Decimal(60), "tablets")
        order = typed.Order("Amoxicillin 500 mg", None, amount, 0, 0, "Ada Example", None, True)
        (one,) = await orders.parse_orders(here.clinic, order, "Lee", None, None)
        await client.issue(here.clinic, here.doctor, one.prescription, one.limits)

    there = node(ordered, filled)
    there.run(app, "show", "--slip", SLIP.code, "--fhir", "rx.json")
    kinds = [one["resource"]["resourceType"] for one in json.loads(Path("rx.json").read_text())["entry"]]
    assert kinds == ["MedicationRequest", "MedicationDispense", "Task"]
    there.run(app, "show", "--slip", SLIP.code, "--fhir", "rx.xml")
    assert "<MedicationDispense" in Path("rx.xml").read_text()


def test_a_slip_can_be_recovered_after_issue_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The line dies while a prescription is issued. Its patient gets the slip all the same, and only one."""

    send = Session.send

    async def dead(session: Session, signed: Any, **settings: Any) -> Any:
        if signed.value.operations[0].name == "prescription.issue":
            raise Refused("rpc.timeout", "no answer")
        return await send(session, signed, **settings)

    with monkeypatch.context() as line:
        line.setattr(Session, "send", dead)
        refused = node().run(app, "issue", "--doctor", "lee.wallet", *AMOXICILLIN, status=3)
    assert refused["error"]["code"] == "rpc.timeout"
    ((called, kept),) = SlipFiles(Path("slips")).all_slips()
    assert kept.unfinished is not None
    found = node().run(app, "show", "--slip", called)
    assert (found["code"], found["says"]) == (SLIP.code, "not collected")
    assert [one.unfinished for _, one in SlipFiles(Path("slips")).all_slips()] == [None]


def test_strict_mode_refuses_to_prescribe_without_a_drug_table() -> None:
    refused = in_strict_mode(node()).run(app, "issue", "--doctor", "lee.wallet", *AMOXICILLIN, status=1)
    assert refused["error"]["code"] == "prescription.no_drug_table"
