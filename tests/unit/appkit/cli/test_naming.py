"""Names in commands: what arguments mean, what is asked before somebody signs, what people and programs are shown."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Any

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli import naming
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import digits, exact, identifier, identity_id
from consilium.appkit.cli.output import Answer, table
from consilium.appkit.cli.signing import institution, signed, unsigned
from consilium.client.address_book import AddressBook
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import GENESIS_VERSION, Genesis
from consilium.ledger.validators import Validator
from consilium.runtime.display_names import KnownName

INSTITUTION = Wallet.create("institution")
GENESIS = Genesis(GENESIS_VERSION, "test", 1, [Validator(INSTITUTION.signing.public, bytes(16))], [])
ANNA, BERT, OTHER = b"\xa1" * 16, b"\xb2" * 16, b"\xc3" * 16
DIGEST = b"\xd4" * 32


class Hospital:
    """A node that knows others by name."""

    def __init__(self, *known: KnownName) -> None:
        self.known = known

    def find(self, text: str) -> Hospital:
        if text != "here":
            raise Refused("config.missing", text)
        return self

    def acquaintances(self) -> Sequence[KnownName]:
        return self.known

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Any, Genesis]]:
        yield None, GENESIS

    def institution(self) -> Wallet:
        return INSTITUTION


KNOWN = (KnownName(ANNA, "St. Anna", "its card"), KnownName(BERT, "Bert"))
app = group()


@app.command("sign")
@signed(by=institution)
async def sign(session: Session, who: Annotated[bytes, typer.Argument(parser=identity_id)]) -> Answer:
    """Somebody signs."""
    return Answer(who.hex(), f"signed for {who.hex()} as {DIGEST.hex()}")


@app.command("look")
@unsigned
async def look(session: Session, who: Annotated[bytes, typer.Argument(parser=identity_id)]) -> Answer:
    """Nobody signs."""
    rows = [(who.hex(), DIGEST.hex()), (OTHER.hex(), f"/tmp/{OTHER.hex()}.json")]
    return Answer(who.hex(), table("Them", ("who", "what"), rows))


@app.command("show")
@unsigned
async def show(
    session: Session, it: Annotated[bytes, typer.Argument(parser=identifier("a consent's id"))]
) -> Answer:
    """Something without a name."""
    return Answer(it.hex(), table("It", ("what", "value"), [("id", it.hex()), ("by", ANNA.hex())]))


@app.command("late")
@signed(by=institution)
async def late(session: Session, who: Annotated[str, typer.Argument()]) -> Answer:
    """Somebody signs for whom the command itself looks up."""
    return Answer(identity_id(who).hex(), "signed")


@pytest.fixture(autouse=True)
def book(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AddressBook:
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    return AddressBook(tmp_path / "names")


def run(*arguments: str, known: Sequence[KnownName] = KNOWN, node: str = "here", **given: Any) -> Any:
    return CliRunner().invoke(app, [*arguments, "--node", node], obj=Hospital(*known).find, **given)


@pytest.fixture
def at_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a command is told of its streams; the streams themselves stay those of the test."""

    class Streams:
        stdin = stdout = type("Terminal", (), {"isatty": staticmethod(lambda: True)})

    monkeypatch.setattr(naming, "sys", Streams)


def test_a_read_only_command_resolves_a_name_without_confirmation() -> None:
    assert ANNA.hex() in run("look", "st. anna").stdout
    assert ANNA.hex() in run("look", "a1a1a1").stdout


def test_a_signing_command_requires_confirmation_of_a_name() -> None:
    done = run("sign", "St. Anna")
    assert done.exit_code == 2
    assert "cli.unconfirmed" in done.stderr
    assert f"St. Anna is {ANNA.hex()}, vouched for by its card" in done.stderr
    done = run("sign", "St. Anna", "--yes")
    assert (done.exit_code, ANNA.hex() in done.stdout) == (0, True)
    assert "vouched for by its card" in done.stderr
    assert "vouched for by nobody" in run("sign", "Bert").stderr
    assert "cli.unconfirmed" in run("late", "St. Anna").stderr
    assert run("sign", ANNA.hex()).exit_code == run("sign", "a1a1a1a1").exit_code == 0


def test_the_confirmation_error_shows_the_full_id_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Streams:
        stdin = type("Pipe", (), {"isatty": staticmethod(lambda: False)})
        stdout = type("Terminal", (), {"isatty": staticmethod(lambda: True)})

    monkeypatch.setattr(naming, "sys", Streams)
    monkeypatch.setenv("FORCE_COLOR", "1")
    told = run("sign", "St. Anna").stderr
    assert "cli.unconfirmed" in told
    assert f"St. Anna is {ANNA.hex()}" in " ".join(told.split())


@pytest.mark.usefixtures("at_a_terminal")
def test_a_name_is_confirmed_by_a_prompt_on_a_terminal() -> None:
    assert run("sign", "St. Anna", input="y\n").exit_code == 0
    done = run("sign", "St. Anna", input="n\n")
    assert (done.exit_code, "signed" in done.stdout) == (1, False)


def test_an_address_book_name_needs_confirmation_only_if_it_is_not_unique(book: AddressBook) -> None:
    book.set_name(OTHER, "Dr Lee")
    assert run("sign", "Dr Lee").exit_code == 0
    impostor = KnownName(BERT, "Dr. L\u0435e")
    done = run("sign", "Dr Lee", known=[impostor])
    assert "others have the same name: b2b2b2b2" in done.stderr
    assert done.exit_code == 2


def test_an_ambiguous_name_is_rejected_with_the_matching_ids() -> None:
    done = run("sign", "St. Anna", "--yes", known=[*KNOWN, KnownName(OTHER, "ST ANNA")])
    assert (done.exit_code, "cli.ambiguous" in done.stderr) == (2, True)
    assert (
        "a1a1a1a1 (St. Anna, vouched for by its card), c3c3c3c3 (ST ANNA, vouched for by nobody)"
        in done.stderr
    )


def test_an_unknown_name_is_rejected_with_similar_names() -> None:
    done = run("look", "St. Ana")
    assert (done.exit_code, "similar names: St. Anna" in done.stderr) == (2, True)
    assert "config.missing" in run("look", "St. Anna", node="elsewhere").stderr


def test_piped_output_contains_full_ids(book: AddressBook) -> None:
    assert f"signed for {ANNA.hex()} as {DIGEST.hex()}\n" == run("sign", ANNA.hex()).stdout
    assert not book.path.exists()


@pytest.mark.usefixtures("at_a_terminal")
def test_a_terminal_shows_names_and_prefixes_that_later_commands_accept(book: AddressBook) -> None:
    assert run("sign", ANNA.hex()).stdout == f"signed for St. Anna as {DIGEST.hex()}\n"
    shown = run("look", BERT.hex()).stdout
    assert "Bert?" in shown
    assert "d4d4d4d4 " in shown
    assert "c3c3c3c3 " in shown
    assert f"/tmp/{OTHER.hex()}.json" in shown
    assert {one.id for one in book.entries()} == {ANNA, BERT, OTHER, DIGEST}
    whole = run("show", "c3c3c3c3").stdout
    assert OTHER.hex() in whole
    assert f"St. Anna, {ANNA.hex()}" in whole
    assert run("look", BERT.hex(), "--long").stdout.count(BERT.hex()) == 1
    assert run("show", "e5e5e5e5").exit_code == 2


@pytest.mark.usefixtures("at_a_terminal")
def test_ids_are_shown_in_full_if_the_address_book_cannot_be_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AddressBook, "is_writable", lambda book: False)
    assert OTHER.hex() in run("look", BERT.hex()).stdout


def test_names_are_not_resolved_outside_a_command() -> None:
    assert sys.stdout is not None
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        identity_id("St. Anna")


@pytest.mark.usefixtures("at_a_terminal")
def test_values_that_must_be_compared_are_never_abbreviated(book: AddressBook) -> None:
    book.remember([DIGEST])
    assert digits(32, "a key")("d4d4d4d4" * 8) == exact(32, "a key")("d4d4d4d4" * 8) == DIGEST
    with naming.naming((), None) as called:
        assert digits(32, "a key")("d4d4d4d4") == DIGEST
        with pytest.raises(Refused, match=r"cli\.bad_value"):
            exact(32, "a key")("d4d4d4d4")
        assert called.readable(naming.Whole(ANNA.hex())) == ANNA.hex()
        assert called.readable(ANNA.hex()) == "a1a1a1a1"
