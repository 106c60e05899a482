"""The portal reads, shows and checks certificates as the Python client does."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from consilium.applications.vaccination import client
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, fields, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.tests.clinic import ada, clinic
from consilium.ledger.genesis import Genesis, genesis_to_json
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

Do = Callable[..., Any]


@pytest.fixture
def do(run_node: Callable[..., str], web_packages: None) -> Do:
    script = str(Path(__file__).with_name("portal.mjs"))
    return lambda genesis, **given: json.loads(
        run_node(script, given=json.dumps({"genesis": genesis_to_json(genesis).decode(), **given}))
    )


async def made() -> tuple[Certificate, Certificate, Genesis]:
    """Ada's, and the same with a later state."""
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        return whole, await client.refresh(care.south, whole), care.north.genesis


def told(one: Certificate, genesis: Genesis) -> dict[str, Any]:
    checked = verification.check(one, genesis)
    return {
        "texts": checked.texts,
        "institution": checked.institution.hex(),
        "called": checked.called,
        "key": checked.key.hex(),
        "root": checked.root.hex(),
        "certifiedMs": checked.certified_ms,
        "stoodMs": checked.stood_ms,
    }


@pytest.mark.extended
async def test_javascript_and_python_disclose_and_verify_certificates_identically(do: Do) -> None:
    whole, later, genesis = await made()
    for one in (whole, later):
        raw = certificate.write(one)
        found = do(genesis, file=raw.hex())
        assert found["file"] == raw.hex()
        assert found["earns"] == certificate.signing_key(one).public.hex()
        for names in (fields.ENTRY_CHECK_FIELDS, ("day", "lot"), fields.NAMES):
            found = do(genesis, file=raw.hex(), names=names)
            part = certificate.show(one, names)
            assert found["checked"] == told(part, genesis)
            assert bytes.fromhex(found["file"]) == certificate.write(part)
            assert qr_codes.read(found["pictures"]) == part
            assert do(genesis, texts=qr_codes.write(part))["checked"] == told(part, genesis)


async def test_javascript_rejects_invalid_certificates_with_the_python_error_codes(
    do: Do, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole, _, genesis = await made()
    door = certificate.show(whole, fields.ENTRY_CHECK_FIELDS)
    other = msgspec.structs.replace(genesis, network="another")
    renamed = msgspec.structs.replace(door.shown[0], text="Eve")
    forged = msgspec.structs.replace(door, shown=[renamed, door.shown[1]])
    refused = {
        "vaccination.not_proved": do(genesis, file=certificate.write(forged).hex()),
        "vaccination.other_network": do(other, file=certificate.write(door).hex()),
        "vaccination.shown_only": do(genesis, file=certificate.write(door).hex(), names=["lot"]),
        "vaccination.no_certificate": do(genesis, file=certificate.write(door)[:-5].hex()),
    }
    assert {code: found.get("code") for code, found in refused.items()} == {code: code for code in refused}
    monkeypatch.setattr(qr_codes, "PART_CHARS_MAX", 700)
    assert do(genesis, texts=qr_codes.write(door)[1:])["missing"] == [1]
