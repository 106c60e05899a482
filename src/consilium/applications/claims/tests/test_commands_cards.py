"""The command with which a payer replaces a lost member card."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.claims.cli.cards import app
from consilium.applications.claims.model import cards
from consilium.applications.claims.tests.commands_fixtures import Institution, files as files
from consilium.applications.claims.tests.town import PAT, PLAN, Town, covered

pytestmark = pytest.mark.integration


def test_a_payer_replaces_a_card_by_its_member_number() -> None:
    lost: list[cards.Card] = []

    async def cover(there: Town) -> None:
        lost.append(await there.cover(covered(subscriberId="M-1001")))

    payer = Institution(PLAN, cover)
    issued = payer.type(app, "replace-card", "m1001", "--print", "new.html")
    assert issued["own"] == cards.successor(lost[-1], payer.institution()).code != lost[-1].code
    assert (issued["person"], issued["cancelled"]) == (PAT.hex(), False)
    assert issued["shown"] in Path("new.html").read_text()
    payer.refuses("claims.unknown_card", app, "replace-card", "M-1002")
