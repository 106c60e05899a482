"""Patients see what their devices measured: the days from their charts, with their gaps."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.model.measurements import DIASTOLIC, SYSTOLIC
from consilium.applications.devices.model.readings import Value
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, reading
from consilium.applications.devices.workflows import daily_record
from consilium.applications.devices.workflows.daily_record import DayContent
from consilium.client.operations.records.records import Payload, import_records
from consilium.contracts.kernel.classes import GENERAL
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

MIDNIGHT_MS = 1_772_406_000_000  # 2026-03-02, Berlin
BERLIN = ZoneInfo("Europe/Berlin")
NAMES = {1: ("urn:serial|D1",), 2: ("urn:serial|D2",)}


def glucose(number: int) -> StoredReading:
    taken_ms = MIDNIGHT_MS + number * 5 * MINUTE_MS
    value = 130 + 70 * (1 if 90 < number < 130 else 0) - abs(number % 60 - 30)
    mark = ReadingFlag.LATE if 200 < number < 212 else ReadingFlag(0)
    came = reading(number, taken_ms, value, device="urn:serial|D1", arrived_ms=taken_ms + 2 * HOUR_MS)
    return StoredReading(1, 1, number, taken_ms, mark, 0, 1, came)


def pressure(number: int, hour: int, high: int, low: int) -> StoredReading:
    taken_ms = MIDNIGHT_MS + hour * HOUR_MS
    came = reading(number, taken_ms, high, device="urn:serial|D2", kind=SYSTOLIC)
    lower = Value(kind=DIASTOLIC.names("mm[Hg]"), number=Decimal(low), unit="mm[Hg]")
    return StoredReading(
        2, 1, number, taken_ms, ReadingFlag(0), 0, 1, replace(came, values=(*came.values, lower))
    )


async def test_a_patient_sees_a_day_of_readings_in_the_portal(one_node: Any, visitor: Visitor) -> None:
    session, patient = one_node.session(0), one_node.patient.wallet
    day = [glucose(number) for number in range(288) if not 140 < number < 160]
    gap = Gap(1, 1, 141, 159, day[140].moment_ms, day[141].moment_ms)
    day += [pressure(1, 8, 141, 90), pressure(2, 20, 132, 84)]
    for shift in (0, 1):
        moved = [one._replace(moment_ms=one.moment_ms + shift * DAY_MS) for one in day]
        start_ms = MIDNIGHT_MS + shift * DAY_MS
        gaps = [gap] if shift else []
        found = DayContent(date(2026, 3, 2 + shift), start_ms, start_ms + DAY_MS, moved, gaps, [], NAMES)
        raw = daily_record.build_record(found, patient.identity, session.identity, BERLIN, start_ms + DAY_MS)
        await import_records(
            session, patient.identity, [Payload(raw, daily_record.header(found), (GENERAL,))], unsorted=True
        )

    await visitor.log_in(one_node, patient, "measured")
    page = visitor.page
    await page.get_by_role("heading", name="Blood sugar").wait_for()
    await page.get_by_text("269 readings from").wait_for()
    await page.get_by_text("Nothing was measured, or never arrived, between 11:40 and 13:20.").wait_for()
    await page.get_by_text("11 readings that arrived late").wait_for()
    await page.get_by_role("heading", name="Blood pressure").wait_for()
    await visitor.look("measured")
    await page.get_by_role("combobox", name="Day").select_option("2026-03-02")
    await page.wait_for_url("**/measured/2026-03-02")
    await page.get_by_role("heading", name="Blood sugar").wait_for()
