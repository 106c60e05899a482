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
def test_a_demo_can_be_selected_by_a_prefix_or_plural_of_its_name(
    monkeypatch: pytest.MonkeyPatch, typed: str, meant: str
) -> None:
    shown: list[str] = []
    monkeypatch.setattr(application, "run_application_demo", lambda name, teller: shown.append(name))
    assert CliRunner().invoke(app, ["demo", typed]).exit_code == 0
    assert shown == [meant]


@pytest.mark.parametrize("typed", ["re", "s", "", "visitation"])
def test_an_ambiguous_or_unknown_demo_name_is_rejected(monkeypatch: pytest.MonkeyPatch, typed: str) -> None:
    monkeypatch.setattr(application, "run_application_demo", lambda name, teller: pytest.fail(name))
    assert CliRunner().invoke(app, ["demo", typed]).exit_code != 0
