"""The walk of the README, as a nurse types it, and the demonstration, on a new cluster."""

from __future__ import annotations

import json
import re
import shlex
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.devices.demo import story as demo
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def typed() -> list[str]:
    """The lines of the section."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    return [line for line in "".join(blocks).splitlines() if line]


def echo(text: str, sign: str, name: str) -> None:
    with Path(name).open("a" if sign == ">>" else "w") as file:
        file.write(f"{text}\n")


async def test_the_readme_tutorial_runs_on_a_local_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    monkeypatch.setenv("CONSILIUM_NODE", "home/node-0")
    told, ada = {}, ""
    async with LocalCluster(4, tmp_path / "home") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in typed():
            program, *words = shlex.split(line)
            if program == "echo":  # as the shell does
                echo(*words)
            elif program == "consilium" and words[0] != "cluster":
                told[words[1]] = await desk.run(*(ada if word == "$ADA" else word for word in words))
            if "import" in told and not ada:
                ada = told["import"][0]["patient"]
        ward = cluster.institution(0).identity.hex()
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    (row,) = told["list"]
    assert (row["patient"], row["today"], row["missing_today"], row["to_look_at"]) == (ada, 4, 1, 1)
    (look,) = told["looks"]
    assert look["turn"] == ward
    assert [(one["first"], one["last"]) for one in told["readings"]["missing"]] == [(4, 4)]
    assert told["close"]["note"] == "the sensor was loose"
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert "reading 4 is missing" in story
    assert "Nurse Lee has acknowledged" in story


@pytest.mark.extended
async def test_a_running_gateway_loses_no_reading_when_the_signing_key_is_replaced(tmp_path: Path) -> None:
    def reading(number: int) -> bytes:
        return (
            json.dumps({"device": "4711", "run": 1, "number": number, "value": 95, "unit": "%"}).encode()
            + b"\n"
        )

    (tmp_path / "ada.json").write_text(
        json.dumps(
            {
                "resourceType": "Patient",
                "identifier": [{"type": {"text": "MRN"}, "system": "urn:ward", "value": "A-1"}],
            }
        )
    )
    async with LocalCluster(1) as cluster:
        desk = Desk(cluster, tmp_path)
        node = ("--node", desk.node(0))
        (imported,) = await desk.run(
            "records", "import", desk.file("ada.json"), "--patients", desk.file("patients"), *node
        )
        await desk.run("devices", "bind", "4711", "--patient", imported["patient"], *node)

        async def stored_numbers() -> list[int]:
            listing = await desk.run("devices", "readings", "--patient", imported["patient"], *node)
            return [stored_reading["number"] for stored_reading in listing["readings"]]

        async with desk.running("devices", "gateway", *node, "--json") as gateway:
            gateway.stdin.write(reading(1))
            assert await Retry(first_s=0.2, within_s=60).poll(stored_numbers)
            await desk.run("keys", "replace", *node)
            output, errors = await gateway.communicate(reading(2))
        assert gateway.returncode == 0, (output, errors)
        assert json.loads(output)["anchored"] >= 1
        assert await stored_numbers() == [1, 2]
