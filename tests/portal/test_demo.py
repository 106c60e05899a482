"""Somebody types `consilium demo`, follows the address at its end, and sees who read."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

READ = "Riverside read 16 records for treatment."


def consilium(*arguments: str) -> str:
    command = [str(Path(sys.executable).parent / "consilium"), *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@pytest.fixture
def address(portal_is_built: None, tmp_path: Path) -> Iterator[str]:
    """What the demonstration says at its end."""
    folder = str(tmp_path / "demo")
    try:
        yield re.findall(r"http://localhost:\S+", consilium("demo", "--folder", folder))[0]
    finally:
        consilium("demo", "--stop", "--folder", folder)


async def test_a_new_user_sees_who_read(visitor: Visitor, address: str) -> None:
    page = visitor.page
    await page.goto(address)
    await page.get_by_text("Allergy to penicillin").first.wait_for()
    await page.get_by_role("link", name="Who saw them").click()
    await page.get_by_text(READ).wait_for()
    await page.get_by_text("Checked on this device").wait_for()

    # The node goes away: what was there stays readable.
    await visitor.turn_to("wallet")
    assert await page.get_by_role("button", name="Change the passphrase").count() == 0
    await page.context.set_offline(True)
    await visitor.turn_to("access")
    await page.get_by_text("There is no answer.").wait_for()
    await page.get_by_text(READ).wait_for()
    await visitor.turn_to("records")
    await page.get_by_text("Allergy to penicillin").wait_for()
    await visitor.turn_to("sharing")
    await page.get_by_text("There is no answer.").wait_for()
    await page.context.set_offline(False)
    await page.get_by_role("button", name="Try again").click()
    await page.get_by_text("Who is allowed to read").wait_for()
    assert all("ERR_INTERNET_DISCONNECTED" in one for one in visitor.complaints)
    visitor.complaints.clear()

    # The address is used up, and the patient is invented: the page still lets this tab back in.
    await page.reload()
    await page.get_by_role("button", name="Continue as Ada").click()
    await page.locator("h1:focus").wait_for()
    await visitor.loaded()
    await page.get_by_role("button", name="Lock", exact=True).click()
    await page.get_by_role("button", name="Continue as Ada").wait_for()
