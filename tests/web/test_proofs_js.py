"""What the page of proofs says of files that prove nothing here: of another network, cut off, or none of ours."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

GOLDEN = Path(__file__).resolve().parents[1] / "golden" / "ledger" / "receipts.json"


def test_each_proof_file_is_classified_by_its_type_and_validity(
    run_node: Callable[..., str], web_packages: None
) -> None:
    golden = json.loads(GOLDEN.read_text("utf-8"))
    by_name = {one["name"]: one for one in golden["receipts"]}
    good = by_name["state present"]
    home = golden["genesis"][good["genesis"]]
    (elsewhere,) = [text for text in golden["genesis"].values() if text != home][:1]

    def said(known: list[str], **files: bytes) -> dict[str, list[str | None]]:
        given = {"files": {name: raw.hex() for name, raw in files.items()}, "genesis": known}
        return json.loads(run_node("proofs.mjs", given=json.dumps(given)))

    raw = bytes.fromhex(good["receipt"])
    assert said([elsewhere], foreign=raw) == {"foreign": ["receipt", "other"]}
    found = said(
        [elsewhere, home],
        good=raw,
        cut=raw[:-1],
        changed=raw[:200] + bytes([raw[200] ^ 1]) + raw[201:],
        trusting=bytes.fromhex(by_name["state under a trusted top"]["receipt"]),
        genesis=home.encode(),
        half=home.encode()[:300],
        edited=home.replace('"time_ms": 1', '"time_ms": 2', 1).encode(),
        wallet=b"consilium wallet 2\nabc",
        certificate=b"consilium erasure certificate 1\n\x98\x01",
        later=b"consilium erasure certificate 9\n\x98\x09",
        accounting=b'{"format": "consilium-accounting", "version": 1, "patient": "x"}',
        odd=b'{"format": "consilium-accounting", "version": 1, "entries": [null], "receipt": "", "patient": "%s"}'
        % (b"ab" * 16),
        letter=b"Dear auditor",
        nothing=b"",
    )
    assert found == {
        "good": ["receipt", "state"],
        "cut": ["receipt", "damaged"],
        "changed": ["receipt", "damaged"],
        "trusting": ["receipt", "trust"],
        "genesis": ["genesis", None],
        "half": ["damaged", None],
        "edited": ["damaged", None],
        "wallet": ["wallet", None],
        "certificate": ["certificate", "damaged"],
        "later": ["certificate", "newer"],
        "accounting": ["accounting", "damaged"],
        "odd": ["accounting", "damaged"],
        "letter": ["unknown", None],
        "nothing": ["empty", None],
    }
