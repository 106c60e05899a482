"""A practice, a pharmacy and a patient on a network in memory, for the tests of deliveries and orders."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from consilium.appkit import Desk, PatientRequest
from consilium.applications.prescription import client
from consilium.applications.prescription.database.schema import SCHEMA
from consilium.applications.prescription.formats import orders
from consilium.applications.prescription.model import permits
from consilium.applications.prescription.model.delivery import NewOrder
from consilium.applications.prescription.model.document import with_account
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.client_fixtures import town
from consilium.applications.prescription.tests.messages import order_for_ada
from consilium.applications.prescription.workflows import calls
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.client import new_id
from consilium.testkit.memory import network
from consilium.testkit.memory.network import DAY_MS, later


class Journey:
    """A practice and a pharmacy, which share one database in these tests, and a patient."""

    def __init__(self, here, database, pharmacist):
        self.here, self.database, self.patient = here, database, here.care.patient.identity
        self.practice = DispensingPoint.at(Desk(here.clinic, here.doctor.identity, Path("absent"), database))
        self.logged_reads = []
        self.desk = Desk(here.linden, pharmacist, Path("absent"), database, self.logged_reads.extend)

    async def prescribe(self, medicine="Amoxicillin 500 mg", *, has_account=True, **elements):
        clinic = self.here.clinic
        request = order_for_ada(
            self.patient, clinic.clock_ms, medicationCodeableConcept={"text": medicine}, **elements
        )
        ((prescription, limits, _),) = await orders.parse_orders(
            clinic, json.dumps(request).encode(), "", None, None
        )
        account = self.patient if has_account else None
        return await self.practice.issue(
            lambda keep: client.issue(
                clinic, self.here.doctor, with_account(prescription, account), limits, keep=keep
            ),
            account,
        )

    def call(self, name, value=None, **changes):
        request = PatientRequest(
            patient=self.patient,
            signer=self.patient,
            capacity="patient",
            is_registered=True,
            time_ms=self.here.clinic.clock_ms,
            value=value,
        )
        with self.database.write() as transaction:
            return calls.CALLS[name].handler(transaction, replace(request, **changes))

    async def send(self, slip, allergies=None, pharmacy=None, *, chart=None, stop=None, **changes):
        pharmacy = pharmacy or self.here.linden.identity
        permit = await client.allow(self.here.harbour, slip, pharmacy, later(self.here.care, DAY_MS))
        new_order = NewOrder(new_id().hex(), permits.write(permit).decode(), allergies, chart, stop)
        self.call("send", new_order, **changes)
        return new_order

    def order_states(self, **changes):
        return [(status.state, status.reason) for status in self.call("inbox", **changes).orders]

    async def worklist(self):
        return await staff.held(self.desk, staff.Nothing())


@pytest.fixture
async def journey(database):
    database.prepare(SCHEMA)
    async with town() as here:
        pharmacist = await network.staff(here.linden, "sam")
        await client.accredit(here.clinic, pharmacist.identity, "dispense", later(here.care, 365 * DAY_MS))
        yield Journey(here, database, pharmacist.identity)
