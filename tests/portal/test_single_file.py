"""The portal as one file on a disk: it talks to a node that lets it, and says it in a sentence where one does not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.node.portal.pages import single_file
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

WILLING = 1


async def test_a_user_can_log_in_from_a_portal_page_opened_from_disk(
    two_nodes: Any, visitor: Visitor, tmp_path: Path
) -> None:
    settings = two_nodes.nodes[WILLING].path / "consilium.toml"
    await two_nodes.kill(WILLING)
    settings.write_text(
        settings.read_text("utf-8").replace("# cors_origins = []", 'cors_origins = ["null"]'), "utf-8"
    )
    await two_nodes.restart(WILLING)

    page = visitor.page
    (tmp_path / "portal.html").write_bytes(single_file())
    await page.goto((tmp_path / "portal.html").as_uri())
    for node, answer in ((0, "There is no answer"), (WILLING, "I have a wallet file")):
        await page.get_by_label("Address").fill(two_nodes.clients[node].urls[0])
        await page.get_by_role("button", name="Continue").click()
        await page.get_by_text(answer).wait_for()
    assert all("CORS" in one or "ERR_FAILED" in one for one in visitor.complaints)
    visitor.complaints.clear()

    await visitor.open_file(two_nodes.patient.wallet)
    await visitor.loaded()
    await page.get_by_role("link", name="Settings").wait_for()
