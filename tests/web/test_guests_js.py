"""The browser opens the golden link by which a patient shares, and seals what the Python client opens."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from consilium.client.crypto import boxes
from consilium.client.documents import share_link
from consilium.contracts.access import consent
from consilium.contracts.people import guests
from consilium.contracts.records import takeover
from consilium.ledger import codec

GOLDEN = Path(__file__).resolve().parents[1] / "golden" / "client" / "guest-link.json"
PATIENT, GUEST, DOOR, CONSENT, GENERAL = (bytes([number]) * 16 for number in range(1, 6))
MADE_MS, SHUT_MS, NOW_MS, END_MS = 100, 200, 300, 400


@pytest.fixture(scope="module")
def link() -> dict[str, Any]:
    """The golden link."""
    return json.loads(GOLDEN.read_text("utf-8"))


def test_python_and_javascript_read_each_others_share_link_data(
    client: Callable[..., Any], link: dict[str, Any]
) -> None:
    given = {name: link[name] for name in ("token", "letter", "patient_secret")}
    found = client("guest_letter", passcode="047119", **given)  # as the guest types it
    assert {name: found[name] for name in ("door", "place", "answer", "digest")} == {
        name: link[name] for name in ("door", "place", "answer", "digest")
    }
    assert found["own"] == {"secret": link["token"], "passcode": link["passcode"], "label": link["label"]}
    classes = dict(zip(link["compartments"], ["general", "hiv"], strict=True))
    assert found["shared"] == {
        **{name: link[name] for name in ("root", "patient", "label", "name")},
        "classes": classes,
    }

    again, first = bytes.fromhex(found["again"]), bytes.fromhex(link["letter"])
    secret, answer = share_link.secret_in(link["token"]), bytes.fromhex(link["answer"])
    patient = boxes.box_key_of(bytes.fromhex(link["patient_secret"]))
    assert share_link.open_own(again, patient) == share_link.open_own(first, patient)
    assert share_link.open_shared(again, secret, answer) == share_link.open_shared(first, secret, answer)


@pytest.mark.parametrize(
    ("before", "after"), [("", "."), ("", ")."), ("https://hospital.example/#/open/", ">, she wrote")]
)
def test_a_link_opens_despite_extra_characters_from_a_mail_program(
    client: Callable[..., Any], link: dict[str, Any], before: str, after: str
) -> None:
    secret = share_link.secret_in(link["token"])
    assert share_link.secret_in(f"{before}{link['token']}{after}") == secret
    given = {name: link[name] for name in ("passcode", "letter", "patient_secret")}
    found = client("guest_letter", token=f"{link['token']}{after}", **given)
    assert found["door"] == link["door"]


@pytest.mark.parametrize(
    "passcode",
    [
        " 047-119\n",
        "047\u2013119",
        "\u2068047\u00a0119\u2069",
        "\ufeff047\u2011119",
        "\u0660\u0664\u0667 \u0661\u0661\u0669",  # Arabic
        "\u06f0\u06f4\u06f7\u06f1\u06f1\u06f9",  # Persian
        "\uff10\uff14\uff17\uff0d\uff11\uff11\uff19",  # full width
        "\U0001d7e2\U0001d7e6\U0001d7e9\U0001d7e3\U0001d7e3\U0001d7eb",  # as mathematicians print them
    ],
)
def test_a_share_link_passcode_is_accepted_in_different_typed_and_pasted_forms(
    client: Callable[..., Any], link: dict[str, Any], passcode: str
) -> None:
    assert share_link.answer_of(share_link.secret_in(link["token"]), passcode).hex() == link["answer"]
    given = {name: link[name] for name in ("token", "letter", "patient_secret")}
    assert client("guest_letter", passcode=passcode, **given)["answer"] == link["answer"]


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        ({"passcode": "047118"}, "sealing.damaged"),
        ({"token": "AAECAwQFBgcICQoLDA0OD"}, "guest.bad_link"),
        ({"token": "AAECAwQFBgcICQoLDA0ODx"}, "guest.bad_link"),
    ],
)
def test_wrong_share_link_inputs_are_rejected_with_their_error_code(
    client: Callable[..., Any], link: dict[str, Any], changed: dict[str, str], code: str
) -> None:
    given = {name: link[name] for name in ("token", "passcode", "letter", "patient_secret")}
    assert client("guest_letter", **{**given, **changed}) == {"refused": code}


@pytest.mark.parametrize(
    ("code", "told"), [("letters.not_yours", "guest.over"), ("letters.not_here", "letters.not_here")]
)
def test_a_link_that_expires_during_passcode_entry_is_reported_as_ended(
    client: Callable[..., Any], link: dict[str, Any], code: str, told: str
) -> None:
    assert client("refused_link", token=link["token"], code=code) == {"refused": told}


@pytest.mark.parametrize(
    ("changed", "now_ms", "standing", "until"),
    [
        ({}, NOW_MS, "active", END_MS),
        ({}, END_MS, "over", END_MS),
        ({"revoked_ms": SHUT_MS}, NOW_MS, "ended", SHUT_MS),
        ({"generation": 0}, NOW_MS, "ended", SHUT_MS),
    ],
    ids=["open", "over", "consent revoked", "account taken over"],
)
def test_a_link_that_no_longer_grants_access_is_not_shown_as_open(
    client: Callable[..., Any], changed: dict[str, int], now_ms: int, standing: str, until: int
) -> None:
    provision = consent.Provision(0, consent.PERMIT, [GUEST], ["PATRQT"], [GENERAL], 0, END_MS, False)
    granting = consent.GrantConsent(CONSENT, PATIENT, [provision])
    told = [
        event("guest.invited", MADE_MS, guests.GuestChanged(GUEST, DOOR, END_MS)),
        event("consent.granted", MADE_MS, granting),
        event("takeover.completed", SHUT_MS, takeover.TakenOver(bytes(32), 1)),
    ]
    granted = {
        "patient": PATIENT.hex(),
        "provisions": [{"effect": "permit", "actors": [GUEST.hex()], "compartments": [GENERAL.hex()]}],
        "granted_by": PATIENT.hex(),
        "generation": 1,
        "parent": None,
        "granted_ms": MADE_MS,
        "revoked_ms": None,
    }
    state = {
        f"guest {DOOR.hex()}": {"patient": PATIENT.hex(), "guest": GUEST.hex(), "not_after": END_MS},
        f"identity {GUEST.hex()}": {"since_ms": MADE_MS},
        f"account {PATIENT.hex()}": {"generation": 1},
        f"consent {CONSENT.hex()}": {**granted, **changed},
    }
    (found,) = client("links", patient=PATIENT.hex(), told=told, state=state, now_ms=now_ms)
    assert (found["standing"], found["until"], found["madeMs"]) == (standing, until, MADE_MS)


def event(kind: str, time_ms: int, data: codec.Wire) -> dict[str, Any]:
    said = {"kind": kind, "subjects": [PATIENT.hex()], "transaction": "00" * 32, "operation": 0}
    return {
        "cursor": "0.0",
        "event": {**said, "time_ms": time_ms, "data": b64encode(codec.encode(data)).decode()},
    }
