"""A bundle helps with a fault and tells of nobody: what is not known to be harmless stays out."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.cli.support import parts
from consilium.cli.support.redaction import Redactor
from consilium.config.editor import change_config
from consilium.testkit.cluster.folder import create_cluster
from tests.unit.cli.support.leaks import contents, leaks

pytestmark = pytest.mark.integration

PATIENT = "5f0c" * 8
RECORD = "91ab" * 8
CANARIES = (
    "Anna-Katharina Öttinger",
    "Öttinger",
    "9434765919",
    "943 476 5919",
    "756.9217.0769.85",
    "anna.oettinger@example.org",
    "203.0.113.77",
    "2001:db8::77",
    "correct horse battery",
    "AKIAIOSFODNN7EXAMPLE",
    "Praxis Dr. Öttinger",
    "has pneumonia since Monday",
    PATIENT,
    RECORD,
)


@pytest.fixture
def node(tmp_path: Path) -> Path:
    (only,) = create_cluster(tmp_path / "cluster", 1)
    return only.path


def gathered(folder: Path, *options: object, given: bytes | None = None) -> tuple[Path, dict[str, Any]]:
    bundle = folder.parent.parent / f"bundle-{len(list(folder.parent.parent.glob('bundle-*')))}.tar.gz"
    words = ["support", str(folder), "--out", str(bundle), "--json", *map(str, options)]
    answer = CliRunner().invoke(main.app, words, input=given)
    assert answer.exit_code == 0, answer.output
    said = json.loads(answer.stdout)
    return bundle, {one["name"]: one["problem"] for one in said["parts"]}


def secrets_of(folder: Path) -> list[str | bytes]:
    found: list[str | bytes] = [*CANARIES]
    for name in ("node.key", "rpc.token", "passphrase"):
        text = (folder / name).read_text("utf-8").strip()
        found += [text, text[:24]]
    return [*found, (folder / "node.key").read_bytes()[:16]]


def log_of(canary: str) -> list[str]:
    """Lines that nodes write, with a canary wherever something can be put in."""
    at = {"timestamp": "2026-12-24T05:52:14.123456Z", "level": "warning", "logger": "consilium.node"}
    trace = (
        f'Traceback (most recent call last):\n  File "/home/{canary}/consilium/node/app/wiring.py", line 12, in run\n'
        f"    value = {canary!r}\nValueError: {canary}\nconsilium.ledger.errors.Refused: store.full: {canary}"
    )
    members: list[dict[str, Any]] = [
        {"event": "vault.unavailable", "reason": f"the disk of {canary} is nearly full: 12 MiB are free"},
        {"event": "backup.handed_out", "by": canary},
        {"event": "rpc_internal_error", "method": canary, "reference": canary, "exception": trace},
        {"event": canary, canary: 7, "name": canary, "peer": canary, "code": canary, "program": canary},
        {"event": "p2p.dial_failed", "peer_name": canary, "error": f"Cannot connect to {canary}:443"},
        {"event": "node.started", "height": 38, "detail": {"who": [canary], canary: canary}},
    ]
    plain = [f"05:52:14  {canary} is unreachable: timeout ({canary})", canary, trace]
    return [
        *(json.dumps({**at, **one}, ensure_ascii=number % 2 == 0) for number, one in enumerate(members)),
        *plain,
    ]


def test_no_secret_or_personal_data_leaks_from_the_log_or_configuration(node: Path) -> None:
    (node / "node.log").write_text("\n".join(line for one in CANARIES for line in log_of(one)), "utf-8")
    change_config(
        node / "consilium.toml",
        {
            "node.name": "Praxis Dr. Öttinger",
            "s3.access_key_id": "AKIAIOSFODNN7EXAMPLE",
            "s3.prefix": "anna.oettinger@example.org",
            "login.client_id": "correct horse battery",
        },
    )
    bundle, problems = gathered(node)
    assert leaks(bundle, secrets_of(node)) == []
    assert leaks(bundle, ["vault.unavailable"])  # it is what is searched
    assert problems["log.ndjson"] == problems["configuration.json"] == ""


def test_a_redacted_log_keeps_events_and_code_locations(node: Path) -> None:
    (node / "node.log").write_text("\n".join(log_of("Öttinger")), "utf-8")
    log = [json.loads(line) for line in contents(gathered(node)[0])["log.ndjson"].splitlines()]
    assert log[0]["event"] == "vault.unavailable"
    assert log[0]["reason"] == "the disk of … is nearly full: 12 MiB are free"
    assert log[0]["timestamp"] == "2026-12-24T05:52:14.123456Z"
    assert log[2]["exception"].splitlines() == [
        "node/app/wiring.py:12",
        "ValueError: …",
        "Refused: store.full: …",
    ]
    assert log[5]["height"] == 38
    assert {"at": "05:52:14", "said": "… is unreachable: … (…)"} in log


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("[Errno 28] No space left on device: '/srv/Öttinger'", "[Errno 28] No space left on device"),
        ("/srv/Öttinger/chain: IO error: No space left on device", "…: …: No space left on device"),
        ("store.full", "store.full"),
        ("the disk of /srv/Öttinger is read-only", "the disk of … is read-only"),
        ("Öttinger", "…"),
        ("rose", "…"),
        ("9434765919", "…"),
        ("12, 4, 87", "…"),
        ("", ""),
    ],
)
def test_redaction_keeps_only_the_programs_own_message_text(text: str, shown: str) -> None:
    assert Redactor().text(text) == shown


def test_a_large_number_is_kept_only_in_a_count_or_measurement_field() -> None:
    harmless = Redactor()
    assert harmless.redact_fields({"height": 9_434_765, "number": 9_434_765_919, "rose_of_anna": 1}) == {
        "height": 9_434_765,
        "number": "…",
    }


def test_an_id_has_the_same_alias_throughout_the_bundle() -> None:
    harmless = Redactor()
    harmless.set_alias("node 2", "ab" * 32, "north")
    assert harmless.text("ab" * 32) == harmless.text(f"{'ab' * 8}…") == harmless.text("north") == "node 2"
    first, second = harmless.text(PATIENT), harmless.text(RECORD)
    assert first != second
    assert harmless.value("patient", PATIENT) == first
    assert harmless.text("waiting for north: 2 of 4 validators reachable, 3 are needed").startswith(
        "waiting for node 2: 2 of 4"
    )


def test_only_the_end_of_a_large_log_is_included(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(parts, "LOG_BYTES_MAX", 2_000)
    lines = [json.dumps({"event": "node.started", "height": height}) for height in range(1_000)]
    (node / "node.log").write_text("\n".join(lines), "utf-8")
    log = [json.loads(line) for line in contents(gathered(node)[0])["log.ndjson"].splitlines()]
    assert log[-1] == {"event": "node.started", "height": 999}
    assert 10 < len(log) < 100


def test_the_log_can_be_read_from_standard_input(node: Path) -> None:
    bundle, problems = gathered(node, "--log", "-", given=b'{"event": "node.started", "height": 7}\n')
    assert json.loads(contents(bundle)["log.ndjson"]) == {"event": "node.started", "height": 7}
    assert problems["log.ndjson"] == ""


def test_a_bundle_is_created_even_if_the_node_is_broken(node: Path) -> None:
    """What cannot be read says why in its place; everything else is there."""
    sound = contents(gathered(node)[0])
    (node / "data" / "chain" / "CURRENT").write_bytes(b"nonsense\n")
    bundle, problems = gathered(node)
    assert problems["chain.json"] == "store.corrupt"
    assert "store.corrupt" in contents(bundle)["doctor.json"].decode()
    (node / "consilium.toml").write_text("[node]\nnaem = 'Öttinger'\n", "utf-8")
    bundle, problems = gathered(node)
    assert problems["configuration.json"] == "config.unknown_key"
    assert problems["about.json"] == ""
    shutil.rmtree(node / "data")
    (node / "consilium.toml").unlink()
    bundle, problems = gathered(node)
    assert leaks(bundle, secrets_of(node)) == []
    assert contents(bundle).keys() == sound.keys()


def test_an_unwritable_output_path_is_reported(node: Path, tmp_path: Path) -> None:
    taken = tmp_path / "taken"
    taken.write_text("mine", "utf-8")
    for path in (taken, tmp_path / "nowhere" / "file"):
        answer = CliRunner().invoke(main.app, ["support", str(node), "--out", str(path)])
        assert answer.exit_code == 2
        assert "--out" in answer.stderr
    assert taken.read_text("utf-8") == "mine"


def test_the_bundle_is_private_and_contains_no_local_paths(node: Path) -> None:
    bundle, _ = gathered(node)
    assert bundle.stat().st_mode & 0o777 == 0o600
    assert leaks(bundle, [str(node.parent)]) == []


def test_the_suggested_tar_command_is_shell_quoted(node: Path, tmp_path: Path) -> None:
    path = tmp_path / "of 'ours' $(touch x).tar.gz"
    answer = CliRunner().invoke(main.app, ["support", str(node), "--out", str(path)])
    assert shlex.split(answer.stdout.splitlines()[-1]) == ["tar", "-xOzf", str(path)]


def test_the_suggested_tar_command_works_for_a_name_with_a_colon(
    node: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    answer = CliRunner().invoke(main.app, ["support", str(node), "--out", "06:00.tar.gz"])
    shown = subprocess.run(shlex.split(answer.stdout.splitlines()[-1]), capture_output=True, check=True)
    assert b'"version"' in shown.stdout


def test_a_folder_without_a_node_gives_no_bundle(node: Path, tmp_path: Path) -> None:
    for folder in (node.parent, tmp_path):
        answer = CliRunner().invoke(main.app, ["support", str(folder), "--out", str(tmp_path / "bundle")])
        assert answer.exit_code == 2
    assert not (tmp_path / "bundle").exists()
