"""The feed's benchmark alternates two checkouts, and reports each load's ratio with its range."""

import pytest

from consilium.ledger import compiled
from scripts.tooling import ROOT
from scripts.tooling.benchmark import checkouts, command, feed


def test_the_checkouts_take_turns_to_go_first(tmp_path, monkeypatch):
    (tmp_path / "src" / "consilium").mkdir(parents=True)
    measured_checkouts, current_costs_ms = [], iter((40, 60, 50))

    def run_in_turns(versions, *_arguments):
        measured_checkouts.extend(versions.values())
        costs_ms = {"baseline": 100, "current": next(current_costs_ms)}
        return {name: dict.fromkeys(feed.TARGETS, costs_ms[name]) for name in versions}

    monkeypatch.setattr(checkouts, "run_in_turns", run_in_turns)
    figures = feed.run(
        command.parse(["feed", "--without-hapi", "--against", str(tmp_path)]), lambda text: None
    )
    assert [checkout == ROOT for checkout in measured_checkouts] == [False, True, True, False, False, True]
    assert "burst: 0.50 (0.40 to 0.60), target 0.6" in figures["summary"]


@pytest.mark.integration
def test_a_program_that_pauses_lets_the_other_checkout_continue(tmp_path):
    program, log = tmp_path / "program.py", tmp_path / "log"
    program.write_text(
        "import json, os, sys\n"
        "name = os.path.basename(os.environ['PYTHONPATH'])\n"
        "for phase in '12':\n"
        "    input('\\n')\n"
        "    with open(sys.argv[1], 'a') as log:\n"
        "        log.write(name + phase)\n"
        f"print(json.dumps(dict(name=name, is_compiled={compiled.loops is not None})))\n"
    )
    figures = checkouts.run_in_turns({name: tmp_path / name for name in "ab"}, program, log)
    assert log.read_text() == "a1b1a2b2"
    assert figures == {"a": {"name": "a"}, "b": {"name": "b"}}


def test_a_folder_without_the_product_is_refused(tmp_path, capsys):
    with pytest.raises(SystemExit):
        command.parse(["feed", "--against", str(tmp_path)])
    assert "is not a checkout of Consilium" in capsys.readouterr().err
