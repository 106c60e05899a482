"""`consilium demo NAME`: an application is found by what people call it."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from consilium.cli.demo import application
from consilium.cli.main import app


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("trial", "trials"), ("Visits", "visit"), ("claims", "claims"), ("presc", "prescription")],
)
def test_an_application_is_found_by_what_people_call_it(
    monkeypatch: pytest.MonkeyPatch, typed: str, meant: str
) -> None:
    shown: list[str] = []
    monkeypatch.setattr(application, "show", lambda name, teller: shown.append(name))
    assert CliRunner().invoke(app, ["demo", typed]).exit_code == 0
    assert shown == [meant]


@pytest.mark.parametrize("typed", ["re", "s", "", "visitation"])
def test_what_could_be_several_or_none_is_asked_for_again(
    monkeypatch: pytest.MonkeyPatch, typed: str
) -> None:
    monkeypatch.setattr(application, "show", lambda name, teller: pytest.fail(name))
    assert CliRunner().invoke(app, ["demo", typed]).exit_code != 0
