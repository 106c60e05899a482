"""Commands of acts: whose options they take, who then signs, and how they end."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Any

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE, identity_id
from consilium.appkit.cli.output import Answer, ExitStatus, Report
from consilium.appkit.cli.signing import Made, Second, anybody, institution, person, signed, unsigned
from consilium.cli.identity import teams
from consilium.client import wallet as wallets
from consilium.client.operations.consent import treatment
from consilium.client.operations.identity import attestation
from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.wallet import Cost, Wallet
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import GENESIS_VERSION, Genesis
from consilium.ledger.validators import Validator
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork

INSTITUTION, LEE, KIM = Wallet.create("institution"), Wallet.create("lee"), Wallet.create("kim")
GENESIS = Genesis(GENESIS_VERSION, "test", 1, [Validator(LEE.signing.public, bytes(16))], [])
PASSPHRASE = "a sentence of words"
OTHER = "5b" * 16


class Unasked:
    """A node that no test asks anything: it counts who connects."""

    def __init__(self) -> None:
        self.connected = 0

    def find(self, text: str) -> Unasked:
        if text != "here":
            raise Refused("config.missing", text)
        return self

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Any, Genesis]]:
        self.connected += 1
        yield None, GENESIS

    def institution(self) -> Wallet:
        return INSTITUTION


app = group()


def _two(
    first: Annotated[str, typer.Option("--first")], last: Annotated[str, typer.Option("--last")] = "z"
) -> str:
    if first == last:
        raise typer.BadParameter("they are the same")
    return first + last


@app.command("any")
@signed(by=anybody)
async def by_anybody(session: Session, who: Annotated[bytes, typer.Argument(parser=identity_id)]) -> Answer:
    """Somebody signs."""
    return Answer({"signer": session.identity.hex(), "who": who.hex()}, "somebody [signed]")


@app.command("person")
@signed(by=person)
async def by_person(
    session: Session,
    two: Annotated[str, Made(_two)],
    own: Annotated[str, typer.Option("--own")] = "",
    *,
    behind: Annotated[str, typer.Option("--behind")] = "",
) -> Answer:
    """A person signs."""
    return Answer({"signer": session.identity.hex(), "two": two}, "done")


@app.command("attest")
@signed(by=institution)
async def attest(session: Session, second: Second, patient: options.Patient, until: options.Until) -> Answer:
    """Two sign."""
    body = treatment.relationship(patient, until, None)
    return await second.submit(session, "treatment.attest", body, {"about": "it"}, "attested")


@app.command("look")
@unsigned
async def look(session: Session, report: Report) -> Answer:
    """Nobody signs."""
    report.note("looking")
    assert session.identity not in {one.identity for one in (INSTITUTION, LEE, KIM)}
    return Answer([], "nothing is there", ExitStatus.REFUSED)


@app.command("fail")
@unsigned
async def fail(session: Session) -> Answer:
    """It is refused."""
    raise Refused("consent.unknown", OTHER)


@pytest.fixture(autouse=True)
def wallet_files(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv(PASSPHRASE_VARIABLE, PASSPHRASE)
    monkeypatch.chdir(tmp_path)
    for name, wallet in {"lee.wallet": LEE, "kim.wallet": KIM}.items():
        wallets.save(wallet, Path(name), PASSPHRASE, Cost(1, 8 * 1024))


def run(*arguments: str, status: int = 0, node: Unasked | None = None) -> Any:
    done = CliRunner().invoke(app, [*arguments, "--node", "here", "--json"], obj=(node or Unasked()).find)
    assert done.exit_code == status, done.output
    assert "Traceback" not in done.stderr
    return json.loads(done.stdout)


def test_the_given_wallet_signs_and_the_institution_is_the_default() -> None:
    assert run("any", OTHER)["signer"] == INSTITUTION.identity.hex()
    assert run("any", OTHER, "--wallet", "lee.wallet")["signer"] == LEE.identity.hex()
    assert run("any", OTHER, "--wallet", "lee.wallet", "--as", OTHER)["signer"] == OTHER
    assert run("person", "--first", "a", "--wallet", "kim.wallet")["signer"] == KIM.identity.hex()
    assert run("person", "--first", "a", status=2)["error"]["code"] == "cli.bad_value"


def test_the_text_result_is_printed_without_interpreting_markup() -> None:
    done = CliRunner().invoke(app, ["any", OTHER, "--node", "here"], obj=Unasked().find)
    assert (done.exit_code, done.stdout) == (0, "somebody [signed]\n")


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("any", "12"), "cli.bad_value"),
        (("any", "did:key:z6Mkx"), "did.malformed"),
        (("any", OTHER, "--wallet", "none"), "wallet.missing"),
        (("attest", "--patient", OTHER, "--until", "soon"), "cli.bad_value"),
        (("attest", "--patient", OTHER, "--until", "1d", "--second-wallet", "none"), "wallet.missing"),
        (("person", "--first", "a", "--last", "a", "--wallet", "lee.wallet"), "cli.bad_value"),
    ],
)
def test_invalid_input_is_rejected_before_the_node_is_contacted(
    arguments: tuple[str, ...], code: str
) -> None:
    node = Unasked()
    assert run(*arguments, status=2, node=node)["error"]["code"] == code
    assert node.connected == 0


def test_a_missing_node_folder_is_an_error() -> None:
    done = CliRunner().invoke(app, ["look", "--node", "elsewhere"], obj=Unasked().find)
    assert (done.exit_code, done.stdout) == (2, "")
    assert "config.missing" in done.stderr


def test_an_error_or_a_result_status_sets_the_exit_status() -> None:
    assert run("fail", status=1)["error"]["code"] == "consent.unknown"
    assert run("look", status=1) == []


def test_an_operation_with_two_signers_is_written_as_a_draft() -> None:
    given = ("attest", "--patient", OTHER, "--until", "2030-01-01", "--draft", "it.draft")
    assert run(*given) == {"about": "it", "draft": "it.draft", "operation": "treatment.attest"}
    draft = attestation.draft_from_json(Path("it.draft").read_bytes())
    assert (bytes(draft.sender), draft.attestation) == (INSTITUTION.identity, None)
    assert run(*given, status=2)["error"]["code"] == "cli.unwritable"


def test_required_options_are_listed_before_optional_ones() -> None:
    command = typer.main.get_group(app).commands["person"]
    names = [one.opts[0] for one in command.params]
    assert names == [
        "--node",
        "--wallet",
        "--first",
        "--own",
        "--last",
        "--as",
        "--passphrase-file",
        "--behind",
        "--json",
        "--long",
    ]
    assert "--yes" in [one.opts[0] for one in typer.main.get_group(app).commands["any"].params]


def test_a_signing_command_waits_until_its_transaction_is_certified() -> None:
    """State is read as certified: the command waits for that."""
    awaited: list[bool] = []

    async def watched(care: MemoryNetwork) -> None:
        wait = care.rpc.wait

        async def noted(transaction: bytes, timeout_s: float = 20, certified: bool = False) -> Committed:
            awaited.append(certified)
            return await wait(transaction, timeout_s, certified)

        care.rpc.wait = noted  # type: ignore[method-assign]

    asked = ("form", "--kind", "role", "--node", "here")
    assert CliRunner().invoke(teams.app, asked, obj=MemoryNode(watched).find).exit_code == 0
    assert awaited == [True]
