"""`consilium register` by itself, as sponsors, ethics committees and journalists type it."""

from __future__ import annotations

import json
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit import plugins
from consilium.appkit.cli import signing
from consilium.applications.register import client, contract
from consilium.applications.register.cli import output as words
from consilium.applications.register.cli.commands import app
from consilium.applications.register.client.queries import TrialHistory, VersionDetails
from consilium.applications.register.formats import readers
from consilium.applications.register.model import dates, registration
from consilium.applications.register.tests.samples import PAIN, SAID_MS, made, study
from consilium.contracts.descriptions import describe_entry
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.memory.chain import START_MS
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

NUMBER = "NCT99000001"
PROTOCOL = b"Everything about the trial"
LATER = made(status="RECRUITING", updated="2022-06-01", primary=[{**PAIN, "timeFrame": "4 weeks"}])
DRAFT = (
    "--title",
    "Walking",
    "--sponsor",
    "North Hospital",
    "--outcome",
    "Pain; 12 weeks",
    "--start",
    "2027-03",
)


@pytest.fixture(autouse=True)
def files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(signing, "wall_ms", lambda: START_MS)  # the network in memory has a clock of its own
    monkeypatch.chdir(tmp_path)
    Path("protocol.txt").write_bytes(PROTOCOL)
    Path("trial.json").write_text(json.dumps(study()))


class Told:
    """A trial of another institution, with a closed protocol; `node` is where this one asks."""

    genesis: Genesis

    def __init__(self) -> None:
        self.trial = self.code = ""
        self.node = MemoryNode(self._prepare)

    async def _prepare(self, care: MemoryNetwork) -> None:
        taken = await client.enter(care.south, [made(), LATER])
        closed = await client.commit(care.south, "protocol", PROTOCOL, taken[0].trial)
        await client.approve(care.west, taken[0].trial, 1, date(2022, 1, 5))
        await care.tick()
        self.genesis = care.harness.genesis
        self.trial, self.code = closed.trial.hex(), closed.code.hex()

    def run(self, *arguments: str, status: int = 0) -> Any:
        return self.node.run(app, *arguments, status=status)

    def says(self, *arguments: str) -> str:
        """To people."""
        done = CliRunner().invoke(app, [*arguments, "--node", "there"], obj=self.node.find)
        assert done.exit_code == 0, done.output
        return " ".join(done.output.split())


def refused(node: Any, code: str, *arguments: str) -> str:
    error = node.run(*arguments, status=1)["error"]
    assert error["code"] == code
    return str(error["detail"])


# --- whoever looks ----------------------------------------------------------------------------------------------------


def test_show_reports_a_trials_registration_timing_outcome_change_and_versions() -> None:
    told = Told()
    shown = told.says("show", "https://clinicaltrials.gov/study/nct99000001")
    for sentence in (
        "registered on 2022-01-10, 50 days before the start (2022-03-01).",
        "Version 2 changed the primary outcome while recruiting, on 2022-06-01 according to its registry, "
        f"and was recorded here on {dates.day_of(START_MS)}: was: Pain on a 0-10 scale [12 weeks]",
        "from 2022-01-05",
        "not published yet",
    ):
        assert sentence in shown
    (found,) = told.run("show", NUMBER)
    assert found["facts"]["registered"] == {"day": "2022-01-10", "verdict": "before", "days": -50}
    assert [one["version"] for one in found["versions"]] == [1, 2, 3]


def test_a_sponsors_text_cannot_inject_lines_or_terminal_escapes() -> None:
    """Else a registration could bring facts of its own, or wipe others off the screen."""
    forged = "protocol\n- It was registered on 2020-01-01\x1b[2K"
    papers = {"largeDocumentModule": {"largeDocs": [{"label": forged, "date": "2022-01-02"}]}}
    found = registration.build_registration(study() | {"documentSection": papers})
    version = contract.TrialVersion("registration", SAID_MS, None, bytes(32), bytes(32), None)
    said = VersionDetails(1, version, (), None, found)
    shown = str(
        words.format_details(
            [TrialHistory(bytes(16), contract.Trial(bytes(16), [], 1, SAID_MS), (said,))]
        ).shown
    )
    assert "published the protocol - It was" in shown
    assert "\x1b" not in shown
    with pytest.raises(Refused, match="is not a date"):
        made(start=f"2022-03-01T{forged}")


def test_show_lists_the_trials_if_several_match() -> None:
    async def prepare(care: MemoryNetwork) -> None:
        await client.enter(care.north, [made(), made(number="NCT99000002", title="Walking on stairs")])
        await care.tick()

    told = (
        CliRunner().invoke(app, ["show", "walking", "--node", "there"], obj=MemoryNode(prepare).find).output
    )
    assert ("2 trials" in told, "Facts" in told) == (True, False)


def test_find_matches_words_and_compare_lists_the_changes() -> None:
    told = Told()
    assert [one["trial"] for one in told.run("find", "WALKING", "north")] == [told.trial]
    assert told.run("find", "bread") == []
    (step,) = told.run("compare", told.trial[:6])["steps"]
    assert {one["what"] for one in step["changes"]} >= {"status"}
    assert told.run("compare", NUMBER, "--from", "2", "--to", "1")["steps"][0]["version"] == 1
    assert "not a readable registration" in refused(told, "register.unknown", "compare", NUMBER, "--to", "3")
    refused(told, "register.unknown", "show", "NCT00000000")


def test_check_matches_a_committed_file_only_with_its_code() -> None:
    told = Told()
    assert told.run("check", "protocol.txt", NUMBER, status=1)["versions"] == []
    (found,) = told.run("check", "protocol.txt", NUMBER, "--code", told.code)["versions"]
    assert (found["version"], found["said_ms"] > START_MS) == (3, True)


@pytest.mark.parametrize("form", ["ctgov", "xml", "tables", "r4", "r5"])
def test_an_exported_registration_can_be_read_back_in_every_format(form: str) -> None:
    written = Told().run("export", NUMBER, "--form", form, "--version", "1", "--out", "first")["files"]
    assert len(written) == (2 if form == "tables" else 1)
    (again,) = readers.read([Path(one).read_bytes() for one in written])
    assert (again.numbers, again.title) == ([NUMBER], made().title)


def test_a_receipt_proves_a_versions_document_type_and_file_hash() -> None:
    told = Told()
    done = told.run("receipt", NUMBER, "1", "--out", "first.receipt")
    proved = verify_receipt(Path("first.receipt").read_bytes(), told.genesis)
    said = contract.VERSIONS.decode(proved.value or b"")
    assert (said.paper, (said.file or b"").hex()) == ("registration", done["sha256"])
    words = describe_entry(proved.key or b"", proved.value or b"", registry=plugins.registry())
    assert "  paper: registration" in words


# --- who owns a trial -------------------------------------------------------------------------------------------------


def draft(*arguments: str, status: int = 0) -> Any:
    done = CliRunner().invoke(app, ["draft", *arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def test_draft_builds_a_registration_from_options_or_an_earlier_file() -> None:
    draft(*DRAFT, "--people", "120", "--out", "first.json")
    draft("--from", "first.json", "--status", "recruiting", "--out", "second.json")
    first, second = (readers.read([Path(f"{one}.json").read_bytes()])[0] for one in ("first", "second"))
    assert (first.status.overall_status, second.status.overall_status) == ("NOT_YET_RECRUITING", "RECRUITING")
    assert (second.target, second.title) == (120, "Walking")
    found = MemoryNode().run(app, "enter", "first.json", "second.json")
    assert [one["version"] for one in found] == [1, 2]


@pytest.mark.parametrize(
    ("said", "code"),
    [
        (("--title", "Walking"), "register.incomplete"),
        ((*DRAFT, "--start", "soon"), "register.bad_member"),
        ((*DRAFT, "--status", "paused"), "register.bad_member"),
    ],
)
def test_draft_rejects_invalid_options_and_writes_no_file(said: tuple[str, ...], code: str) -> None:
    assert draft(*said, "--out", "new.json", status=1)["error"]["code"] == code
    assert not Path("new.json").exists()


def test_enter_reads_several_files_and_skips_a_duplicate() -> None:
    Path("more.json").write_text(
        json.dumps({"studies": [study(number="NCT99000002"), study(number="NCT99000003")]})
    )
    found = MemoryNode().run(app, "enter", "trial.json", "more.json", "trial.json")
    assert [(one["name"], one["version"], one["is_new"]) for one in found] == [
        ("NCT99000001", 1, True),
        ("NCT99000002", 1, True),
        ("NCT99000003", 1, True),
        ("NCT99000001", 1, False),
    ]


def own() -> MemoryNode:
    """Where this institution has a trial, with a closed protocol."""

    async def prepare(care: MemoryNetwork) -> None:
        await client.enter(care.south, [made()])  # which has the same number, and is none of its business
        (taken,) = await client.enter(care.north, [made()])
        await client.commit(care.north, "protocol", PROTOCOL, taken.trial)
        await care.tick()

    return MemoryNode(prepare)


def test_amend_publishes_a_document_and_rejects_an_unsupported_file_type() -> None:
    Path("plan.md").write_text("How it will be counted")
    done = own().run(app, "amend", NUMBER, "plan.md", "--as", "plan")
    assert (done["version"], done["is_new"]) == (3, True)
    assert not own().run(app, "amend", NUMBER, "trial.json")["is_new"]
    Path("plan.docx").write_bytes(b"x")
    assert own().run(app, "amend", NUMBER, "plan.docx", "--as", "plan", status=2)["error"]["code"] == (
        "cli.bad_value"
    )


def test_a_committed_file_can_be_published_only_if_it_is_unchanged() -> None:
    known = own().run(app, "commit", "protocol.txt", "--trial", NUMBER)
    assert (known["version"], known["is_new"], len(known["code"])) == (2, False, 32)
    assert own().run(app, "open", NUMBER, "protocol.txt")["version"] == 2
    Path("protocol.txt").write_bytes(PROTOCOL + b"\n")
    assert own().run(app, "open", NUMBER, "protocol.txt", status=1)["error"]["code"] == "register.other_file"
    new = MemoryNode().run(app, "commit", "protocol.txt")
    assert (new["version"], new["is_new"]) == (1, True)


def test_commit_requires_a_registration_in_canonical_form() -> None:
    """To the last byte it is what will be published."""
    loose = MemoryNode().run(app, "commit", "trial.json", "--as", "registration", status=1)
    assert loose["error"]["code"] == "register.not_in_form"
    draft("--from", "trial.json", "--out", "closed.json")
    assert MemoryNode().run(app, "commit", "closed.json", "--as", "registration")["is_new"]


# --- ethics committees ------------------------------------------------------------------------------------------------


def test_approving_an_unpublished_version_requires_its_file_and_code() -> None:
    told = Told()
    done = told.run("approve", NUMBER, "2", "--from", "2022-06-10")
    assert (done["version"], done["from_day"]) == (2, "2022-06-10")
    refused(told, "register.unread", "approve", NUMBER, "3")
    refused(told, "register.other_file", "approve", NUMBER, "3", "--file", "protocol.txt")
    assert told.run("approve", NUMBER, "3", "--file", "protocol.txt", "--code", told.code)["version"] == 3
    refused(told, "register.not_approved", "revoke", NUMBER, "1")
    refused(told, "register.unknown", "approve", NUMBER, "9")


def test_a_committee_never_approves_another_institutions_trial_by_its_number() -> None:
    """Whoever enters a trial under a number has it there first, and a sponsor may go by that of another registry."""

    async def prepare(care: MemoryNetwork) -> None:
        own = study(number="")
        own["protocolSection"]["identificationModule"] |= {
            "orgStudyIdInfo": {"id": "ISRCTN12345678"},
            "secondaryIdInfos": [{"id": NUMBER}],
        }
        await client.enter(care.south, [registration.build_registration(own)])
        await client.enter(care.west, [LATER])
        await care.tick()

    error = MemoryNode(prepare).run(app, "approve", NUMBER, "1", status=2)["error"]
    assert error["code"] == "cli.ambiguous"


def test_a_committee_can_revoke_its_approval() -> None:
    async def prepare(care: MemoryNetwork) -> None:
        (taken,) = await client.enter(care.south, [made()])
        await client.approve(care.north, taken.trial, 1, date(2022, 1, 5))
        await care.tick()

    assert MemoryNode(prepare).run(app, "revoke", NUMBER, "1")["version"] == 1
