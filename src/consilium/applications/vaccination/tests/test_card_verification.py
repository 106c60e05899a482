"""Reading and verifying other issuers' SMART Health Cards."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given, strategies as st
from typer.testing import CliRunner

from consilium.applications.vaccination.cli import commands
from consilium.applications.vaccination.formats import readers
from consilium.applications.vaccination.formats.health_cards import (
    detection,
    inputs,
    jws,
    qr_codes,
    trust,
    verification,
)
from consilium.applications.vaccination.tests.card_issuer import (
    ISS,
    ISSUED_S,
    OtherIssuer,
    base64url,
    claims,
    deflate,
    numeric,
)
from consilium.formats import strict
from consilium.ledger.errors import Refused

DATA = Path(os.environ.get("CONSILIUM_TEST_DATA", Path(__file__).parents[6] / "shared" / "data"))
SHARED = DATA / "formats" / "health-cards"
EXPECTED = json.loads((SHARED / "expected.json").read_text())["files"] if SHARED.is_dir() else {}
ISSUER = OtherIssuer()
CARD = ISSUER.sign(claims())
NOW_S = ISSUED_S + 1_000


def verify(*arguments: object, status: int) -> Any:
    done = CliRunner().invoke(commands.app, ["verify", *map(str, arguments), "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def facts(card: dict[str, Any]) -> dict[str, Any]:
    """Return a result in the form of expected.json."""
    return {
        **card,
        **{name: str(card[name]) for name in ("nbf", "exp") if card.get(name)},
        "patient": {name: card["patient"][name] for name in ("family", "given", "born")},
        "doses": [{name: one[name] for name in ("code", "date", "lot", "status")} for one in card["doses"]],
    }


@pytest.mark.skipif(not EXPECTED, reason="set CONSILIUM_TEST_DATA to the folder of test data")
@pytest.mark.parametrize("name", EXPECTED)
def test_each_public_file_gives_the_expected_result(name: str) -> None:
    expected, raw = EXPECTED[name], (SHARED / name).read_bytes()
    issuers = trust.load(SHARED / "issuer" / "jwks.json", "https://spec.smarthealth.cards/examples/issuer")
    assert detection.is_health_card(raw)
    if "refuse" in expected:
        with pytest.raises(Refused, match=expected["refuse"]):
            inputs.read(raw)
        return
    found = verification.describe(inputs.read(raw), issuers, 1_720_000_000)
    if "url" in expected:
        assert found["link"] == {"exp": None, **{one: expected[one] for one in ("url", "flag", "label")}}
        decrypted = inputs.read((SHARED / expected["encrypted"]).read_bytes(), raw.decode())
        assert decrypted.resource == json.loads((SHARED / expected["decrypted"]).read_bytes())
        content = facts(verification.describe(decrypted, issuers, 0)["content"])
        assert (content["patient"], content["resources"]) == (expected["patient"], expected["resources"])
        return
    for card, wanted in zip(found["cards"], expected["cards"], strict=True):
        if "refuse" in wanted:
            assert card["status"] != "valid"
            assert wanted["refuse"].removesuffix(", zip or kid") in card["reason"]
            assert "patient" not in card
            continue
        listed = [one.partition(".")[0] for issuer in issuers.values() for one in issuer.crls[0].rids]
        actual = facts(card) | {"rid_listed": card["rid"] in listed}
        assert {one: actual[one] for one in wanted} == wanted
        assert card["status"] == "valid"


@pytest.mark.parametrize(
    "text",
    [
        CARD,
        f"{CARD[:70]}\r\n{CARD[70:]}\r\n",
        json.dumps({"verifiableCredential": [CARD]}),
        json.dumps(
            {
                "resourceType": "Parameters",
                "parameter": [{"name": "verifiableCredential", "valueString": CARD}],
            }
        ),
        f"SHC:/{numeric(CARD)}\n",
        f"shc:/2/2/{numeric(CARD[300:])}\r\nshc:/1/2/{numeric(CARD[:300])}shc:/2/2/{numeric(CARD[300:])}",
        f"]Q1shc:/{numeric(CARD)}",
        f"QR-Code:shc:/1/2/{numeric(CARD[:300])}\nQR-Code:shc:/2/2/{numeric(CARD[300:])}\n",
    ],
    ids=["jws", "wrapped", "file", "parameters", "qr", "chunks", "symbology identifier", "zbar"],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_form_and_encoding_gives_the_same_card(text: str, encoding: str) -> None:
    assert detection.is_health_card(text.encode(encoding))
    assert inputs.read(text.encode(encoding)).cards == (CARD,)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("shc:/1/3/5676\nshc:/3/3/5676", "these are missing: 2"),
        ("shc:/1/2/5676 shc:/1/2/5677 shc:/2/2/56", "different cards"),
        ("shc:/3/2/5676", "no QR code 3 of 2"),
        ("shc:/567", "pairs of digits"),
        ('{"verifiableCredential": [1]}', r"verifiableCredential\[0\]"),
        ('{"resourceType": "Parameters"}', "no card"),
        (json.dumps({"verifiableCredential": ["a"] * 101}), "limit is 100"),
    ],
)
def test_a_malformed_input_is_refused_with_its_reason(text: str, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        inputs.read(text.encode())


FORGER = OtherIssuer()
VERDICTS = {
    "good": (CARD, "valid", ""),
    "issued after the revocation": (ISSUER.sign(claims("before")), "valid", ""),
    "prefix of a revoked rid": (ISSUER.sign(claims("gon")), "valid", ""),
    "revoked": (ISSUER.sign(claims("gone")), "revoked", "revoked"),
    "issued before the revocation": (ISSUER.sign(claims("after")), "revoked", "revoked"),
    "expired": (ISSUER.sign(claims(exp=NOW_S - 1)), "expired", "2023-11-14"),
    "early": (ISSUER.sign(claims(nbf=NOW_S + 3_600)), "not-yet-valid", "not valid before"),
    "milliseconds": (ISSUER.sign(claims(nbf=ISSUED_S * 1000)), "malformed", "milliseconds"),
    "other issuer": (ISSUER.sign(claims(iss="https://other.example")), "untrusted", "not on the trust list"),
    "other kid": (ISSUER.sign(claims(), kid="other"), "untrusted", "no key"),
    "own key in the header": (FORGER.sign(claims(), jwk=FORGER.jwk()), "bad-signature", "does not verify"),
    "no algorithm": (ISSUER.sign(claims(), alg="none"), "malformed", "must be ES256"),
    "critical header": (ISSUER.sign(claims(), crit=["x"], x=1), "bad-signature", "does not verify"),
    "not a health card": (ISSUER.sign(claims(vc={"type": []})), "malformed", "vc.type"),
    "not compressed": (ISSUER.sign(json.dumps(claims()).encode()), "malformed", "DEFLATE"),
    "expands too far": (ISSUER.sign(deflate(b" " * 20_000_000)), "malformed", "expands to more than"),
    "deeply nested": (ISSUER.sign(deflate(b"[" * 100_000)), "malformed", "cannot be read"),
    "repeated key": (ISSUER.sign(deflate(b'{"iss":"a","iss":"b"}')), "malformed", "cannot be read"),
}


@pytest.mark.parametrize("case", VERDICTS)
def test_card_verification_reports_why_a_card_is_invalid(case: str, tmp_path: Path) -> None:
    card, status, reason = VERDICTS[case]
    rids = "gone", f"before.{ISSUED_S}", f"after.{ISSUED_S + 1}"
    found = verification.verify(card, trust.load(ISSUER.write_trust_list(tmp_path / "list", *rids)), NOW_S)
    assert found["status"] == status
    assert reason in found["reason"]


def test_a_card_is_not_valid_if_the_revocation_list_is_outdated(tmp_path: Path) -> None:
    issuers = trust.load(ISSUER.write_trust_list(tmp_path / "list", crl_version=2))
    assert verification.verify(ISSUER.sign(claims("x")), issuers, NOW_S)["status"] == "revocation-unknown"


@pytest.mark.parametrize(("change", "reason"), [({"d": "AA"}, "private key"), ({"x": "AA"}, "not a point")])
def test_an_unusable_key_set_is_refused(change: dict[str, str], reason: str, tmp_path: Path) -> None:
    (tmp_path / "jwks.json").write_text(json.dumps({"keys": [ISSUER.jwk(**change)]}))
    with pytest.raises(Refused, match=reason):
        trust.load(tmp_path / "jwks.json", ISS)


def test_the_command_verifies_scanned_chunks_and_fails_for_a_revoked_card(tmp_path: Path) -> None:
    trusted = ISSUER.write_trust_list(tmp_path / "list", "gone")
    chunks = f"]Q1shc:/2/2/{numeric(CARD[300:])}", f"shc:/1/2/{numeric(CARD[:300])}"
    (card,) = verify(*chunks, "--trust", trusted, status=0)["cards"]
    assert (card["issuer"], card["patient"]["name"]) == ("Lakeside Pharmacy", "Chidi Okafor")
    cards = verify(CARD, ISSUER.sign(claims("gone")), "--trust", trusted, status=1)["cards"]
    assert [one["status"] for one in cards] == ["valid", "revoked"]
    shown = CliRunner().invoke(commands.app, ["verify", CARD, "--trust", str(trusted)]).output
    assert "2023-10-01: COVID-19 (207), lot M42" in shown


def test_a_smart_health_links_file_is_decrypted_and_its_cards_are_verified(tmp_path: Path) -> None:
    key, nonce = os.urandom(32), os.urandom(12)
    header = base64url(b'{"alg":"dir","enc":"A256GCM","zip":"DEF","cty":"application/smart-health-card"}')
    content = json.dumps({"verifiableCredential": [CARD]}).encode() + b" " * 300_000
    sealed = AESGCM(key).encrypt(nonce, deflate(content), header.encode())
    file = tmp_path / "file.txt"
    file.write_text(".".join((header, "", *map(base64url, (nonce, sealed[:-16], sealed[-16:])))))
    link = "shlink:/" + base64url(
        json.dumps({"url": "https://files.example/1", "key": base64url(key)}).encode()
    )
    trusted = ISSUER.write_trust_list(tmp_path / "list")
    for given_key in (link, base64url(key)):
        assert (
            verify(file, "--trust", trusted, f"--link={given_key}", status=0)["cards"][0]["status"] == "valid"
        )
    with pytest.raises(Refused, match="cannot be decrypted"):
        inputs.read(file.read_bytes(), base64url(os.urandom(32)))
    assert base64url(key) not in json.dumps(verify(link, "--trust", trusted, status=1))


def test_convert_verifies_only_if_it_has_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (file := tmp_path / "card.txt").write_text(CARD)
    with strict.collect() as notes:
        read: Any = readers.convert(file)
    assert (read["cards"][0]["signature"], read["cards"][0]["doses"][0]["lot"]) == ("not verified", "M42")
    assert "NOT verified" in notes.lines[0]
    monkeypatch.setenv(trust.PATH_VARIABLE, str(ISSUER.write_trust_list(tmp_path / "list")))
    read = readers.convert(file)
    assert read["cards"][0]["status"] == "valid"


@given(st.text("ABCxyz019-_.", min_size=1, max_size=30), st.integers(1, 200))
def test_qr_text_round_trips_within_the_chunk_limit(part: str, repeats: int) -> None:
    texts = qr_codes.write(part * repeats)
    assert qr_codes.read("\n".join(reversed(texts))) == [part * repeats]
    limit = qr_codes.SINGLE_CHARS_MAX if len(texts) == 1 else qr_codes.CHUNK_CHARS_MAX
    assert all(len(one.rpartition("/")[2]) <= 2 * limit for one in texts)


def test_the_longest_single_card_fits_a_qr_code_of_version_22() -> None:
    (text,) = qr_codes.write("e" * qr_codes.SINGLE_CHARS_MAX)
    assert b'width="113"' in qr_codes.image(text, scale=1)  # 105 modules and the quiet zone


@given(st.recursive(st.none() | st.integers() | st.text(max_size=3), st.lists), st.data())
def test_a_signed_card_with_odd_content_is_described_without_an_exception(
    odd: Any, data: st.DataObject
) -> None:
    payload = claims()
    entry = data.draw(st.sampled_from(payload["vc"]["credentialSubject"]["fhirBundle"]["entry"]))
    entry["resource"][data.draw(st.sampled_from(sorted(entry["resource"])))] = odd
    assert verification.summarise(jws.decode(ISSUER.sign(payload)).bundle).keys() == {
        "patient",
        "resources",
        "doses",
    }
