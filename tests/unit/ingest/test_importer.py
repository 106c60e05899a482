"""A bundle into a chart by one call: a new patient is enrolled, and nothing happens for a bundle that is bad."""

from __future__ import annotations

import json
from unittest.mock import patch

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import NAMES
from consilium.ingest.matching.reconciliation import own_lines, read_own_record
from consilium.ingest.readers.hl7v2.resources import orders, reports
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network
from consilium.testkit.synthetic.labelled import generate_labelled
from tests.unit.ingest.sources import hl7, report


async def test_a_new_patient_gets_a_chart_with_every_record() -> None:
    made = generate_labelled(3)
    kept: list[Wallet] = []
    async with network() as care:
        north = care.north
        ada = Wallet.create("Ada", "patient")
        imported = await sdk.fhir.import_bundle(north, ada, made.raw, save=kept.append)
        assert len(imported.records) >= len(made.expected)
        assert len(set(imported.compartments)) > 1
        assert [one.identity for one in kept] == [ada.identity]
        again = await sdk.fhir.import_bundle(north, ada, made.raw)
        assert (again.bundle, again.skipped) == (b"", len(imported.records))
        assert (again.records, again.compartments) == (imported.records, imported.compartments)
        forced = await sdk.fhir.import_bundle(north, ada, made.raw, again=True)
        assert set(forced.records).isdisjoint(imported.records)
        assert len(kept) == 1


async def test_earlier_records_and_the_institutions_table_determine_categories() -> None:
    """A later record takes the class of the earlier one that it refers to, and the institution's own codes count."""
    patient = {"resourceType": "Patient", "id": "1", "identifier": [{"system": "urn:mrn", "value": "7"}]}
    subject = {"reference": "Patient/1"}
    condition = {
        "resourceType": "Condition",
        "id": "c",
        "subject": subject,
        "code": {"coding": [{"system": "urn:own", "code": "X1"}]},
    }
    report = {
        "resourceType": "Observation",
        "id": "o",
        "status": "final",
        "subject": subject,
        "code": {"text": "Count"},
        "focus": [{"reference": "Condition/c"}],
    }
    own = b'\xef\xbb\xbf{"version": 1, "codes": {"urn:own": {"hiv": ["X1"]}}}'
    async with network() as care:
        ada = Wallet.create("Ada", "patient")

        async def classes(*resources: object, **given: object) -> sdk.fhir.Recorded:
            entries = [{"resource": one} for one in (patient, *resources)]
            raw = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
            return await sdk.fhir.import_bundle(care.north, ada, raw, save=lambda _: None, **given)  # type: ignore[arg-type]

        first = await classes(condition, classification=own)
        assert [NAMES[one] for one in first.classes[1]] == ["hiv"]
        assert first.unserved  # nobody else was given: sensitive records do not open yet
        later = await classes(report, earlier=first.sensitive)
        assert later.classes[1] == first.classes[1]
        assert (await classes(report | {"id": "without-earlier"})).classes[1] == first.classes[1]
        assert (await classes(report | {"id": "unrelated", "focus": [subject]})).classes[1] == first.classes[
            0
        ]
        with pytest.raises(Refused, match=r"bundle\."):
            await classes({**report, "status": 7})
        part = await classes(condition, {**report, "status": 7}, partial=True)
        assert len(part.records) == 2
        assert "status" in part.left_out[0]


async def test_a_refused_import_does_not_enrol_the_patient() -> None:
    async with network() as care:
        north = care.north
        ada = Wallet.create("Ada", "patient")
        with pytest.raises(Refused, match=r"bundle\."):
            await sdk.fhir.import_bundle(north, ada, b'{"resourceType": "Bundle"}', save=lambda _: None)
        made = generate_labelled(3)
        assert await code_of(sdk.fhir.import_bundle(north, ada, made.raw)) == "records.unknown_compartment"
        assert await code_of(north.identity_of(ada.identity)) == "identity.unknown"


async def test_hl7_messages_are_ordered_and_unapplied_changes_are_reported() -> None:
    results = report(10, "F", {"2823-3": 6.8}) + report(8, "P", {"2823-3": 4.0})
    order = hl7("RDE^O11", 8, "ORC|NW|P1", "RXE||855332^Warfarin^RXNORM|5||mg")
    async with network() as care:
        ada = Wallet.create("Ada", "patient")
        first = await sdk.fhir.import_bundle(care.north, ada, (results + order).encode(), save=lambda _: None)
        assert (first.skipped, first.unapplied) == (2, ())
        stopped = await sdk.fhir.import_bundle(care.north, ada, hl7("RDE^O11", 9, "ORC|DC|P1").encode())
        assert (stopped.unapplied, stopped.corrected) == ((), 1)
        unknown = await sdk.fhir.import_bundle(care.north, ada, hl7("RDE^O11", 9, "ORC|DC|P2").encode())
        assert unknown.unapplied == ("Order P2: no earlier record was changed",)


@pytest.mark.parametrize("is_repeated", [True, False])
async def test_records_of_an_earlier_converter_are_neither_doubled_nor_missed_by_a_change(
    is_repeated,
) -> None:
    """Version 0.5.0 did not convert ORC-8 and OBR-29, so its records differ from a new conversion of their messages."""

    def result(hour, status, value):
        request = f"OBR|1|P3|F3|2823-3^Potassium^LN|||202603100600+0000{'|' * 18}{status}||||P1"
        return hl7("ORU^R01", hour, request, f"OBX|1|NM|2823-3^Potassium^LN||{value}||||||{status}")

    messages = hl7("ORM^O01", 8, "ORC|NW|P2||||||P1", "OBR|1|P2||2951-2^Sodium^LN") + result(8, "F", 6.8)
    changes = hl7("ORM^O01", 9, "ORC|OC|P2") + result(9, "C", 4.1)
    async with network() as care:
        ada = Wallet.create("Ada", "patient")
        with (
            patch.object(orders, "parent_orders", lambda _: []),
            patch.object(reports, "parent_orders", lambda _: []),
        ):
            await sdk.fhir.import_bundle(care.north, ada, messages.encode(), save=lambda _: None)
        for content in (*[messages] * is_repeated, changes):
            assert (await sdk.fhir.import_bundle(care.north, ada, content.encode())).unapplied == ()
        await care.tick()
        lines = [line for line in await own_lines(care.north, ada.identity) if line.later is None]
        resources = [(await read_own_record(care.north, line.record)).resource for line in lines]
        assert sorted(
            (resource["resourceType"], resource["status"])
            for resource in resources
            if resource["resourceType"] not in ("Patient", "DocumentReference")
        ) == [("DiagnosticReport", "corrected"), ("Observation", "corrected"), ("ServiceRequest", "revoked")]
