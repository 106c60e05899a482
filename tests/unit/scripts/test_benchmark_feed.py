"""The feed's benchmark alternates two checkouts, and reports each load's ratio with its range."""

import pytest

from scripts.tooling import ROOT
from scripts.tooling.benchmark import checkouts, command, feed


def test_the_checkouts_take_turns_to_go_first(tmp_path, monkeypatch):
    (tmp_path / "src" / "consilium").mkdir(parents=True)
    measured_checkouts, current_costs_ms = [], iter((40, 60, 50))

    def run_program(checkout, *_arguments):
        measured_checkouts.append(checkout)
        return dict.fromkeys(feed.TARGETS, next(current_costs_ms) if checkout == ROOT else 100)

    monkeypatch.setattr(checkouts, "run_program", run_program)
    figures = feed.run(
        command.parse(["feed", "--without-hapi", "--against", str(tmp_path)]), lambda text: None
    )
    assert [checkout == ROOT for checkout in measured_checkouts] == [False, True, True, False, False, True]
    assert "burst: 0.50 (0.40 to 0.60), target 0.6" in figures["summary"]


def test_a_folder_without_the_product_is_refused(tmp_path, capsys):
    with pytest.raises(SystemExit):
        command.parse(["feed", "--against", str(tmp_path)])
    assert "is not a checkout of Consilium" in capsys.readouterr().err
