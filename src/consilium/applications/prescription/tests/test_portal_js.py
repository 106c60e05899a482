"""The portal reads slips as the Python client does."""

from __future__ import annotations

import json
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.prescription import client
from consilium.applications.prescription.model import document, slip
from consilium.applications.prescription.model.slip import Slip, View
from consilium.applications.prescription.tests.client_fixtures import given, town
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

SECRETS = (bytes(16), bytes(range(16)), b"\xff" * 16)
Do = Callable[..., Any]


@pytest.fixture
def do(run_node: Callable[..., str], web_packages: None) -> Do:
    script = str(Path(__file__).with_name("portal.mjs"))
    return lambda act, **given: json.loads(run_node(script, given=json.dumps({"do": act, **given})))


def about(one: Slip) -> dict[str, Any]:
    return {
        "code": one.code,
        "view": one.view.code,
        "key": one.signing.public.hex(),
        "document": one.document_key.hex(),
        "names": [one.name(number).hex() for number in (0, 1, 300)],
        "places": [one.place(number).hex() for number in (0, 7)],
    }


def read(code: str) -> Any:
    try:
        found: View = slip.read(code)
    except Refused as refusal:
        return f"{refusal.code}: {refusal.detail}"
    return [not isinstance(found, Slip), found.secret.hex()]


def test_javascript_and_python_derive_the_same_values_from_a_slip(do: Do) -> None:
    assert [do("about", secret=one.hex()) for one in SECRETS] == [about(Slip(one)) for one in SECRETS]


def test_javascript_and_python_parse_slip_codes_identically(do: Do) -> None:
    code = Slip(bytes(range(16))).code
    codes = [code, code.lower().replace("-", " "), f"consilium:slip/{code}", f"https://rx.example/#{code}"]
    codes += [Slip(bytes(range(16))).view.code, code.replace("0", "O"), code[:-1], f"{code[:-1]}?", ""]
    codes += [
        code[:place] + ("7" if code[place] != "7" else "8") + code[place + 1 :] for place in (0, 11, 33)
    ]
    codes += [f"ZZ{code[2:]}", f"Z{code[1:20]}Y{code[21:]}"]
    expected = [read(one) for one in codes]
    assert do("read", codes=codes) == [
        one.replace("character 'U'", "character U").replace("character '?'", "character ?")
        if isinstance(one, str)
        else one
        for one in expected
    ]


async def test_javascript_decrypts_a_prescription_and_counts_fills_like_python(do: Do) -> None:
    async with town() as here:
        issued = await here.issue(portion=Decimal(30))
        found = await client.fill(here.linden, issued.slip, given(1, 13))
        assert isinstance(found.slip, Slip)
        assert found.text is not None
        assert found.note is not None
        sealed = document.seal_text(found.slip.document_key, found.text)
        forged = document.with_signed_entry(
            found.note,
            Wallet.create("somebody"),
            bytes(32),
            pharmacy=bytes(16),
            key=found.state.key,
            entry_kind="fill",
            amount=Decimal("2.5"),
            dispenses=(),
            time_ms=1,
        )
        told = do(
            "open",
            code=found.slip.code,
            text=sealed.hex(),
            note=document.seal_note(found.slip.document_key, forged).hex(),
            chain_id=here.clinic.chain_id.hex(),
            state={"left": found.state.left, "over": found.state.over},
        )
    assert told == {
        "medicine": "Amoxicillin 500 mg",
        "written": "2026-03-02",
        "products": ["https://rx.example.org/medicine|AMX500"],
        "amount": "60",
        "isSigned": True,
        "doctor": found.text.doctor.hex(),
        "until": found.text.limits.until_ms,
        "entries": [["fill", here.linden.identity.hex(), "13"]],
        "given": 13,
        "left": 47,
        "total": 60,
    }


def test_the_patient_sees_the_dosage_of_a_request_without_a_bundle_or_an_id(do: Do) -> None:
    dosage = [{"text": "15 mg weekly"}]
    request = {"resourceType": "MedicationRequest", "dosageInstruction": dosage}
    for content in (request, {"resourceType": "Bundle", "entry": [{"resource": request}]}):
        assert do("dosage", bundle=content, request="prescription") == dosage
