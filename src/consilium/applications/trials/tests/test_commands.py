"""`consilium trials` by itself: it knows no node but the one that it is handed."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.cli import queries, queries as participant_commands, site
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.model import participant_key
from consilium.applications.trials.tests.client_fixtures import begun, enrolled
from consilium.applications.trials.tests.odm_fixtures import FILE
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, later
from tests.unit.config.strict_fixtures import in_strict_mode

pytestmark = pytest.mark.extended


class Site(MemoryNode):
    def institution(self) -> Wallet:
        return wallet_of("institution 1")


@pytest.fixture(autouse=True)
def here(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)


def test_an_invalid_argument_error_states_the_expected_format() -> None:
    node = MemoryNode()
    wrong = {
        ("lots", "25", "--source", "1,x"): "commas",
        ("leave", "TRIAL-ABCD"): "28 letters",
    }
    for typed, told in wrong.items():
        refused = node.run(queries.app, *typed, status=1 if typed[0] == "leave" else 2)
        assert told in refused["error"]["detail"]


def test_the_random_draw_matches_the_example_in_rfc_3797() -> None:
    sources = ("--source", "9319", "--source", "2,5,12,8,10", "--source", "9,18,26,34,41,45")
    found = MemoryNode().run(queries.app, "lots", "25", "--draw", "10", *sources)
    assert found["chosen"] == [17, 7, 2, 16, 25, 23, 8, 24, 19, 13]


def test_an_unknown_participant_name_or_entry_number_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """A name that nobody has, and an entry that is not there."""
    trial = "9f" * 16
    who = MemoryNode().run(site.app, "discharge", trial, "P01", status=1)
    assert "no participants yet" in who["error"]["detail"]
    entry = ("correct", trial, "3", "26", "--by", "Dr Lee")
    assert MemoryNode().run(site.app, *entry, status=1)["error"]["code"] == "trials.broken_trail"


def test_consent_with_lost_option_issues_a_new_participant_code() -> None:
    """As after a line that broke off before the code was read."""
    trial = bytes.fromhex("9f" * 16)

    async def prepare(care: MemoryNetwork) -> None:
        own = await enrolled(care, await begun(care, identifier=trial))
        async with SiteLog(Path("site.book")) as book:
            await book.save_person(Person(participant=own.participant, name="P01"))

    typed = ("consent", trial.hex(), "p01", "--book", "site.book")
    refused = Site(prepare).run(site.app, *typed, status=1)
    assert refused["error"]["code"] == "trials.name_taken"
    shutil.rmtree("site.book.database")
    made = Site(prepare).run(site.app, *typed, "--lost")
    assert participant_key.read(made["code"]).participant.hex() != made["participant"]
    assert made["valid_from_ms"] > 0


def test_a_participant_sees_and_vetoes_a_code_that_she_did_not_ask_for() -> None:
    own_key, new_key = participant_key.new(), participant_key.new()

    async def prepare(care: MemoryNetwork) -> None:
        trial, site_session, until_ms = await begun(care), care.south, later(care)
        for key in (own_key, new_key):
            signed_consent = key.consent(
                site_session.chain_id,
                trial,
                site_session.identity,
                1,
                until_ms=until_ms,
                participant=own_key.participant,
            )
            await client.consent(site_session, signed_consent)

    def run(verb: str, key: participant_key.ParticipantKey, status: int = 0) -> Any:
        return Site(prepare).run(participant_commands.app, verb, key.code, status=status)

    assert run("mine", own_key)["new_code_from_ms"] > 0
    assert run("veto", new_key, status=1)["error"]["code"] == "carried.bad_signature"
    assert run("veto", own_key)["height"] > 0


@pytest.mark.integration
@pytest.mark.parametrize("replaced_by", ["site", "participant"])
def test_a_replaced_code_can_only_withdraw(replaced_by: str) -> None:
    old_key, new_key = participant_key.new(), participant_key.new()

    async def prepare(care: MemoryNetwork) -> None:
        trial, session, until_ms = await begun(care), care.south, later(care)
        terms = (session.chain_id, trial, session.identity, 1)
        await client.consent(session, old_key.consent(*terms, until_ms=until_ms))
        if replaced_by == "site":
            signed_consent = new_key.consent(*terms, until_ms=until_ms, participant=old_key.participant)
            await client.consent(session, signed_consent)
            await care.pass_time(3 * DAY_MS + 60_000)
        else:
            replacement = old_key.replace_code(session.chain_id, new_key.signing.public, until_ms=until_ms)
            await client.replace_code(care.west, replacement)

    def run(verb: str, key: participant_key.ParticipantKey, status: int = 0) -> Any:
        return Site(prepare).run(participant_commands.app, verb, key.code, status=status)

    assert run("mine", old_key)["can_leave"]
    assert run("replace-code", old_key, status=1)["error"]["code"] == "trials.code_not_current"
    assert run("leave", old_key)["height"] > 0
    assert run("leave-with-old-code", old_key)["height"] > 0
    assert participant_key.read(run("replace-code", new_key)["code"]).secret != new_key.secret


def test_importing_a_malformed_file_fails_before_anything_is_written() -> None:
    Path("data.xml").write_bytes(FILE[:40])
    refused = MemoryNode().run(site.app, "import", "9f" * 16, "data.xml", status=2)
    assert refused["error"]["code"] == "bundle.not_xml"
    assert not Path("trials").exists()


@pytest.mark.integration
def test_a_site_sees_reconsent_deadlines_and_invalid_consents_are_rejected(tmp_path: Path) -> None:
    trial = bytes.fromhex("9f" * 16)

    async def prepare(care: MemoryNetwork) -> None:
        own = await enrolled(care, await begun(care, identifier=trial))
        await client.submit(care.north, trial, "form", b"I know of the new risk.")
        await client.approve(care.south, trial, "form", 2)
        await client.enforce(care.north, trial, 2, again_by_ms=later(care))
        shutil.rmtree(tmp_path / "site.book.database", ignore_errors=True)
        async with SiteLog(tmp_path / "site.book") as book:
            await book.save_person(Person(participant=own.participant, name="P01", of_age_ms=later(care, -1)))

    def run(verb: str, *typed: str, status: int = 1) -> Any:
        return Site(prepare).run(site.app, verb, trial.hex(), *typed, "--book", "site.book", status=status)

    (one,) = run("people", status=0)
    assert (one["name"], one["form"], one["sign_by_ms"] is None) == ("P01", 1, False)
    old = run("consent", "P02", "--form", "1")["error"]
    assert (old["code"], "form 2" in old["detail"]) == ("trials.form_over", True)
    assert run("consent", "P10", "--lost")["error"]["code"] == "trials.unknown"
    assert run("consent", "P02", "--of-age", "2011-02-15", status=2)["error"]["code"] == "cli.bad_value"
    assert run("randomise", "P01")["error"]["code"] == "trials.of_age"


@pytest.mark.integration
def test_query_commands_can_format_contract_errors_in_a_fresh_process() -> None:
    """In a process of its own: this one has imported the contract, and with it all codes."""
    program = f"import {queries.__name__} as commands; print(commands.queries.trial.UNKNOWN())"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stdout.startswith("trials.unknown: "), done.stderr


def test_strict_mode_refuses_a_participant_without_an_account() -> None:
    trial = bytes.fromhex("9f" * 16)
    node = in_strict_mode(Site(lambda care: begun(care, identifier=trial)))
    assert node.run(site.app, "consent", trial.hex(), "P01", status=1)["error"]["code"] == "policy.no_owner"
