"""Run Spin on the models in this folder."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

FOLDER = Path(__file__).parent
MEMORY_MB_MAX = 8_000
DEPTH_MAX = 100_000


class Search(NamedTuple):
    """The result of a search. `violation` is the assertion that failed, or empty if the search was complete."""

    violation: str
    states: int
    seconds: float


def run(folder, *command):
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


def copy_models(folder):
    for model in FOLDER.glob("*.pml"):
        shutil.copy(model, folder)


def search(folder, model, settings, *, optimise=True, edit=None):
    """Visit every state of a model, or stop at the first violation.

    `settings` are the model's macros. `edit` is a text in the models and its replacement.
    """
    copy_models(folder)
    if edit is not None:
        (edited_model,) = (path for path in folder.glob("*.pml") if edit[0] in path.read_text())
        edited_model.write_text(edited_model.read_text().replace(*edit))
    run(folder, "spin", *(f"-D{setting}" for setting in settings.split()), "-a", f"{model}.pml")
    options = ("-O1" if optimise else "-O0", "-w", "-DSAFETY", "-DNOREDUCE", f"-DMEMLIM={MEMORY_MB_MAX}")
    run(folder, "cc", *options, "-o", "pan", "pan.c")
    # Replicas stop at the bounds, so -E keeps Spin from reporting that as a deadlock.
    report = run(folder, "./pan", "-E", "-n", f"-m{DEPTH_MAX}")
    violation = re.search(r"assertion violated (.*)", report)
    is_complete = "errors: 0" in report and "not completed" not in report and "too small" not in report
    assert violation or is_complete, report
    states = re.search(r"([0-9.e+]+) states, stored", report)[1]
    seconds = re.search(r"elapsed time ([0-9.e+]+)", report)[1]
    return Search(violation[1] if violation else "", int(float(states)), float(seconds))


def replay(folder, steps):
    """Check the steps of `traces.promela`. Return Spin's report of the first step that no model allows, or ''."""
    copy_models(folder)
    (folder / "steps.pml").write_text(steps)
    report = subprocess.run(
        ["spin", "trace.pml"], cwd=folder, capture_output=True, text=True, check=False
    ).stdout
    if "assertion violated" in report:
        return report[max(report.rfind("height ", 0, report.index("assertion violated")), 0) :][:600]
    assert "all steps checked" in report, report[-2_000:]
    assert "Error" not in report, report[-2_000:]
    return ""
