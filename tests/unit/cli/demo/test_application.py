"""`consilium demo NAME`: an application shows itself on a network of its own."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.appkit import plugins
from consilium.appkit.demo_output import Stage
from consilium.cli.demo import application
from consilium.cli.main import app
from consilium.client.rpc import RpcClient

ended: list[str] = []


class Network:
    """Stands in for a `LocalCluster`."""

    def __init__(self, size: int, *, names: tuple[str, ...], prepare: object) -> None:
        assert size == len(names)
        self.names = names

    async def __aenter__(self) -> Network:
        return self

    async def __aexit__(self, *_: object) -> None:
        ended.append(self.names[0])

    def session(self, place: int) -> Any:
        return SimpleNamespace(name=self.names[place], rpc=RpcClient("http://127.0.0.1:1"))


async def tell(stage: Stage) -> None:
    stage.teller.tell(f"{stage.sessions[1].name} is here.")


def test_an_application_demo_runs_on_a_temporary_network(monkeypatch: pytest.MonkeyPatch) -> None:
    demo = SimpleNamespace(INSTITUTIONS=("Hillside", "Linden"), tell=tell)
    monkeypatch.setattr(application, "LocalCluster", Network)
    monkeypatch.setitem(sys.modules, "consilium.applications.visit.demo.story", demo)
    done = CliRunner().invoke(app, ["demo", "visits"])
    assert (done.exit_code, ended.pop()) == (0, "Hillside")
    assert "2 institutions start a network on this computer: Hillside and Linden." in done.stdout
    assert "Linden is here." in done.stdout
    assert done.stdout.endswith("`consilium visit --help` has a command for each step.\n")


@pytest.mark.parametrize("typed", [("nobody",), ("prescription", "--stop"), ("prescription", "--once")])
def test_invalid_demo_arguments_exit_with_status_2(typed: tuple[str, ...]) -> None:
    done = CliRunner().invoke(app, ["demo", *typed])
    assert done.exit_code == 2


def test_every_application_demo_declares_institutions_and_a_story() -> None:
    for name in plugins.demos():
        plugin = plugins.installed()[name]
        demo = plugin.module(str(plugin.manifest.demo))
        assert len(demo.INSTITUTIONS) >= 2
        assert demo.tell.__module__ == demo.__name__
