"""Fixtures and sample data that `test_ward.py` shares with other test modules."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from playwright.async_api import Page

from consilium.client.wallet import Wallet
from tests.portal.visitor import CHEAP, PASSPHRASE

DAY_MS = 86_400_000
ALLERGY = {"resourceType": "AllergyIntolerance", "code": {"text": "Penicillin"}}


def chart() -> bytes:
    """Somebody with an allergy."""
    resources: list[dict[str, Any]] = [{"resourceType": "Patient", "name": [{"text": "Ada Byron"}]}, ALLERGY]
    urls = [f"urn:uuid:00000000-0000-4000-8000-00000000000{number}" for number in (1, 2)]
    resources[1] = {**ALLERGY, "patient": {"reference": urls[0]}}
    entries = [{"fullUrl": url, "resource": one} for url, one in zip(urls, resources, strict=True)]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


async def sign(page: Page, wallet: Wallet, folder: Path) -> None:
    """With the key that somebody's licence is bound to."""
    file = folder / f"{wallet.label}.wallet"
    file.write_bytes(wallet.sealed(PASSPHRASE, CHEAP))
    await page.get_by_label("The wallet file").set_input_files(file)
    await page.get_by_label("Its passphrase").fill(PASSPHRASE)
    await page.get_by_role("button", name=re.compile("^Sign")).click()
