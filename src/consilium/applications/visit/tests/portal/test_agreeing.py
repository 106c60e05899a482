"""The pages make of a slip, a letter and a clinician's wallet what the Python client makes of them."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from consilium.applications.visit.model import booking_note
from consilium.applications.visit.model.booking_note import Letter
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.applications.visit.model.session_key import derive_session_key
from consilium.client.wallet import Wallet, recovery_words
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

SLIP = BookingToken(bytes(range(16)))
WROTE = Letter("Ada Büyükşehir", "1969-03-01", "+49 30 1234", "Knie tut weh 🦵", bytes(range(16, 32)))


def test_javascript_and_python_agree_on_tokens_notes_and_session_keys(
    run_node: Callable[..., str], web_packages: None
) -> None:
    clinic, dora = Wallet.create("clinic"), Wallet.create("Dora")
    chain, offer = bytes(32), bytes(range(16))
    wrote = {"name": WROTE.name, "born": WROTE.born, "contact": WROTE.contact, "reason": WROTE.reason}
    wrote |= {"patient": (WROTE.patient or b"").hex()}
    given = {
        "code": f"https://portal.example/#/visit/{SLIP.code.lower()}",
        "sealed": booking_note.seal(WROTE, SLIP, clinic.encryption.public).hex(),
        "letter": wrote,
        "clinic": clinic.encryption.public.hex(),
        "words": recovery_words.words_of(dora),
        "chain": chain.hex(),
        "offer": offer.hex(),
    }
    script = str(Path(__file__).with_name("agreeing.mjs"))
    told = json.loads(run_node(script, given=json.dumps(given)))
    assert told["slip"] == [SLIP.code, SLIP.visit.hex(), SLIP.signing.public.hex()]
    assert told["earns"] == [SLIP.signing.public.hex(), None]
    assert told["desk"] == derive_session_key(dora, chain, offer).public.hex()
    assert told["opened"] == wrote
    sealed = bytes.fromhex(told["sealed"])
    assert len(sealed) == len(booking_note.seal(WROTE, SLIP, clinic.encryption.public))
    assert booking_note.open_as_clinic(sealed, clinic.encryption) == WROTE
    assert booking_note.open_as_patient(sealed, SLIP) == WROTE
