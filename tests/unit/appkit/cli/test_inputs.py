"""What commands accept, and the clear line for what they do not."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from consilium.appkit.cli import inputs
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime import files

NOW_MS = 1_800_000_000_000


def _ms(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp()) * 1000


def test_an_identity_is_parsed_from_its_id_or_its_did() -> None:
    wallet = Wallet.create("x")
    assert inputs.identity_id(wallet.identity.hex()) == wallet.identity
    assert inputs.identity_id(wallet.identity.hex().upper()) == wallet.identity
    assert inputs.identity_id(wallet.did) == wallet.identity


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("", "cli.bad_value"),
        ("00", "cli.bad_value"),
        ("0" * 31, "cli.bad_value"),
        ("0" * 33, "cli.bad_value"),
        ("g" * 32, "cli.bad_value"),
        ("0x" + "0" * 30, "cli.bad_value"),
        ("did:key:z6Mkx", "did.malformed"),
        ("did:web:example.org", "did.malformed"),
    ],
)
def test_an_invalid_identity_is_rejected(text: str, code: str) -> None:
    with pytest.raises(Refused) as refused:
        inputs.identity_id(text)
    assert refused.value.code == code


def test_an_encryption_key_is_rejected_as_an_identity() -> None:
    from consilium.client.wallet.did import did_of_encryption_key

    with pytest.raises(Refused, match="signing key"):
        inputs.identity_id(did_of_encryption_key(Wallet.create("x").encryption_public))


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [
        ("90s", NOW_MS + 90_000),
        ("15m", NOW_MS + 900_000),
        ("15 min", NOW_MS + 900_000),
        ("15 minutes", NOW_MS + 900_000),
        ("12h", NOW_MS + 43_200_000),
        ("12 hours", NOW_MS + 43_200_000),
        ("1 day", NOW_MS + 86_400_000),
        ("30d", NOW_MS + 30 * 86_400_000),
        ("2w", NOW_MS + 14 * 86_400_000),
        ("1y", NOW_MS + 365 * 86_400_000),
        ("2026-12-31", _ms("2027-01-01T00:00:00+00:00")),
        ("2024-02-29", _ms("2024-03-01T00:00:00+00:00")),
        ("2026-12-31T18:00:00+01:00", _ms("2026-12-31T17:00:00+00:00")),
        ("2026-12-31T18:00:00Z", _ms("2026-12-31T18:00:00+00:00")),
        ("2026-12-31 18:00:00Z", _ms("2026-12-31T18:00:00+00:00")),
    ],
)
def test_durations_dates_and_times_are_parsed_into_milliseconds(text: str, expected_ms: int) -> None:
    assert inputs.moment(text, NOW_MS) == expected_ms


def test_a_date_may_contain_a_month_name() -> None:
    for text in ("31 October 2026", "31-OCT-2026", "31. 10. 2026"):
        assert inputs.beginning(text) == _ms("2026-10-31T00:00:00+00:00")
        assert inputs.moment(text, NOW_MS) == _ms("2026-11-01T00:00:00+00:00")


def test_a_date_as_a_start_time_means_the_start_of_that_day() -> None:
    assert inputs.beginning("2022-03-01") == _ms("2022-03-01T00:00:00+00:00")
    assert inputs.beginning("2022-03-01T09:00:00+01:00") == _ms("2022-03-01T08:00:00+00:00")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "tomorrow",
        "0d",
        "-3d",
        "3",
        "d",
        "30D",
        "2026-13-01",
        "2026-02-30",
        "2026-12-31T18:00:00",
        "9999-12-31",
    ],
)
def test_an_invalid_time_is_rejected(text: str) -> None:
    with pytest.raises(Refused) as refused:
        inputs.moment(text, NOW_MS)
    assert refused.value.code == "cli.bad_value"


def test_times_are_shown_in_utc() -> None:
    assert inputs.when(_ms("2026-12-31T18:00:00+01:00")) == "2026-12-31 17:00:00 UTC"
    assert inputs.when(2**63) == f"{2**63} ms"
    assert datetime.fromtimestamp(0, UTC).year == 1970


def test_a_passphrase_comes_from_file_then_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(inputs.PASSPHRASE_VARIABLE, raising=False)
    file = tmp_path / "passphrase"
    files.create_secret(file, "from the file")
    assert inputs.passphrase(file, "w") == "from the file"
    monkeypatch.setenv(inputs.PASSPHRASE_VARIABLE, "from the environment")
    assert inputs.passphrase(file, "w") == "from the file"
    assert inputs.passphrase(None, "w") == "from the environment"


def test_a_missing_passphrase_is_an_error_without_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(inputs.PASSPHRASE_VARIABLE, raising=False)
    with pytest.raises(Refused) as refused:
        inputs.passphrase(None, "ada.wallet")
    assert (refused.value.code, refused.value.detail) == ("cli.no_passphrase", "for ada.wallet")


def test_a_prompt_refuses_a_common_passphrase(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(inputs.PASSPHRASE_VARIABLE, raising=False)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("typer.prompt", lambda *_, **__: "password123")
    with pytest.raises(Refused, match=r"wallet\.weak_passphrase"):
        inputs.passphrase(None, "ada.wallet", confirm=True)


def test_a_passphrase_that_others_can_read_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "passphrase"
    file.write_text("open")
    file.chmod(0o644)
    with pytest.raises(Refused) as refused:
        inputs.passphrase(file, "w")
    assert refused.value.code == "config.insecure_file"


def test_a_missing_wallet_is_reported_before_the_passphrase_prompt(tmp_path: Path) -> None:
    with pytest.raises(Refused) as refused:
        inputs.open_wallet(tmp_path / "no.wallet", None)
    assert refused.value.code == "wallet.missing"


def test_the_node_is_checked_once_before_any_passphrase_prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    """What else can be refused is refused first, and checked once."""
    asked: list[str] = []
    monkeypatch.delenv(inputs.PASSPHRASE_VARIABLE, raising=False)
    monkeypatch.setattr(inputs.sys.stdin, "isatty", lambda: True, raising=False)
    monkeypatch.setattr(inputs.typer, "prompt", lambda *_, **__: asked.append("passphrase") or "typed")
    with inputs.asking_after(lambda: asked.append("node")):
        inputs.passphrase(None, "one.wallet")
        inputs.passphrase(None, "other.wallet")
    assert asked == ["node", "passphrase", "passphrase"]

    def unreachable() -> None:
        raise Refused("rpc.unreachable")

    with inputs.asking_after(unreachable), pytest.raises(Refused, match=r"rpc\.unreachable"):
        inputs.passphrase(None, "one.wallet")
    assert len(asked) == 3
