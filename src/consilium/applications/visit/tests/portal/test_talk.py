"""Two browsers talk, without the portal: what a server between them can do, and what a closed page does."""

from __future__ import annotations

import json
import re

import pytest

from consilium.applications.visit.tests.portal.alone import Alone
from consilium.applications.visit.tests.portal.talkers import Room, enter, sees, side_of, talkers as talkers
from tests.portal.conftest import browser_program as browser_program
from tests.web.conftest import web_packages as web_packages

PATIENT, CLINICIAN = 0, 1
FINGERPRINT = re.compile(r"(a=fingerprint:sha-256 )[0-9A-F]{2}")


@pytest.mark.extended
async def test_video_call_connects_and_survives_a_reload_or_a_change_of_device(
    talkers: Alone, web_packages: None
) -> None:
    room = Room()
    _, doctor = await side_of(talkers, room, CLINICIAN)
    first, patient = await side_of(talkers, room, PATIENT)
    for one in (doctor, patient):
        await sees(one)
    assert await patient.evaluate("() => talk.write('I hear you.')")
    await doctor.wait_for_function("() => talk.lines.some((one) => !one.isOwn && one.text === 'I hear you.')")

    await enter(patient, PATIENT)  # the page is loaded anew
    for one in (patient, doctor):
        await sees(one)
    await first.close()
    await doctor.locator("body[data-state=away]").wait_for()
    _, phone = await side_of(talkers, room, PATIENT)
    await sees(phone)
    _, tablet = await side_of(talkers, room, PATIENT)
    await phone.locator("body[data-state=elsewhere]").wait_for()
    await sees(tablet)
    await tablet.evaluate("() => talk.end()")
    await doctor.locator("body[data-state=left]").wait_for()


def another_fingerprint(side: int, text: str) -> list[str]:
    return [FINGERPRINT.sub(lambda found: f"{found[1]}{'00' if found[0][-2:] != '00' else '01'}", text)]


def twice(side: int, text: str) -> list[str]:
    return [text, text]


def as_the_other(side: int, text: str) -> list[str]:
    """With a key that the visit does not name: the fingerprint is the server's own, and so is the signature."""
    presence, to, number, words, _ = json.loads(text)
    return [json.dumps([presence, to, number, words, "ab" * 64])]


@pytest.mark.extended
async def test_video_call_is_aborted_if_the_server_tampers_with_signaling(
    talkers: Alone, web_packages: None
) -> None:
    for between in (another_fingerprint, twice, as_the_other):
        room = Room(lambda side, text, between=between: between(side, text) if side == CLINICIAN else [text])
        _, doctor = await side_of(talkers, room, CLINICIAN)
        _, patient = await side_of(talkers, room, PATIENT)
        await patient.locator("body[data-state='visit.talk_changed']").wait_for()
        for one in (doctor, patient):
            assert "talking" not in await one.evaluate("() => seen"), between.__name__
            await one.close()

    room = Room()
    _, doctor = await side_of(talkers, room, CLINICIAN)
    (said,) = await room.hear(PATIENT, 0)
    await room.say(PATIENT, said)  # what somebody said comes back to them
    await doctor.locator("body[data-state='visit.talk_changed']").wait_for()
