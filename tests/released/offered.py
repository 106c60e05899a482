"""What the program offers to other programs, a line for each name, and what of it is gone.

A program that was written then relies on names, and on what it passes by place or by name. So a line says no more:

    function await consilium.sdk.consenting.revoke: session consent
    command consent revoke: <1> * --node=X [--wallet=X] [--json]
    method state.get: key
    key rpc.port
    metric consilium_height
    error access.consent_ended

In brackets stands what may be left out, behind `*` what goes by name only. An option that may be given again stands
twice, the second time with dots. `offered.txt` has the lines of the released program; `make.py` wrote it.
"""

from __future__ import annotations

import inspect
import json
import pkgutil
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import aiohttp
import typer
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.testkit.local_cluster import LocalCluster

RECORDED = Path(__file__).with_name("offered.txt")
Offered = dict[str, str]
"""What each name takes; nothing where it is not called."""


def recorded(*kinds: str) -> Offered:
    """What the released program offered, of these kinds."""
    lines = RECORDED.read_text(encoding="utf-8").splitlines()
    return {
        name: takes for name, _, takes in (line.partition(": ") for line in lines) if name.split()[0] in kinds
    }


def gone(before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """Names that are offered no more, and calls that were good and are refused now."""
    found = []
    for name, taken in before.items():
        if name not in now:
            found.append(f"{name} is gone")
            continue
        old, new = taken.split(), now[name].split()
        places = [[_bare(one) for one in takes[: (*takes, "*").index("*")]] for takes in (old, new)]
        if places[1][: len(places[0])] != places[0]:
            found.append(f"{name} takes {places[1]} by place, and took {places[0]}")
        found += [f"{name} does not take {one}" for one in _bare_all(old) - _bare_all(new)]
        found += [f"{name} needs {one} now" for one in set(new) - set(old) if one == _bare(one) != "*"]
    return sorted(found)


def _bare(parameter: str) -> str:
    return parameter.strip("[]")


def _bare_all(parameters: Iterable[str]) -> set[str]:
    return {_bare(one) for one in parameters} - {"*"}


# --- functions and classes --------------------------------------------------------------------------------------------


def functions(paths: Iterable[str]) -> Offered:
    """Those of these functions, classes and members that there are."""
    found = {}
    for path in paths:
        try:
            value = pkgutil.resolve_name(path)
        except ImportError, AttributeError:
            continue
        awaited = "await " if inspect.iscoroutinefunction(value) else ""
        found[f"function {awaited}{path}"] = " ".join(_parameters(value)) if callable(value) else ""
    return found


def _parameters(function: Any) -> Iterator[str]:
    is_by_name = False
    for one in inspect.signature(function).parameters.values():
        if one.kind is one.KEYWORD_ONLY and not is_by_name:
            is_by_name = True
            yield "*"
        if one.name != "self":
            is_needed = one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
            yield one.name if is_needed else f"[{one.name}]"


# --- commands and errors ----------------------------------------------------------------------------------------------


def commands() -> Offered:
    """Every command, with its arguments and options."""
    return {f"command {name}": " ".join(_typed(one)) for name, one in _commands(typer.main.get_command(app))}


def _commands(group: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    for name, one in group.commands.items():
        if hasattr(one, "commands"):
            yield from _commands(one, f"{path}{name} ")
        else:
            yield path + name, one


def _typed(command: Any) -> Iterator[str]:
    arguments = [one for one in command.params if one.param_type_name == "argument"]
    for place, one in enumerate(arguments, start=1):
        name = f"<{place}>{'...' if one.nargs == -1 else ''}"
        yield name if one.required else f"[{name}]"
    yield "*"
    for one in command.params:
        if one in arguments:
            continue
        for option in (*one.opts, *one.secondary_opts):
            name = option if one.is_flag else f"{option}=X"
            yield name if one.required else f"[{name}]"
            if one.multiple:
                yield f"[{name}...]"


def errors() -> Offered:
    """Every code of a refusal."""
    listed = json.loads(CliRunner().invoke(app, ["error", "--json"]).stdout)
    return {f"error {one['code']}": "" for one in listed}


# --- what a running node says -----------------------------------------------------------------------------------------


async def of_node(cluster: LocalCluster) -> Offered:
    """Methods, metrics and keys of the configuration, by what a node answers and what it wrote."""
    folder = cluster.folder / "node-0"
    port = json.loads((folder / "data/ports.json").read_text("utf-8"))["rpc"]
    async with aiohttp.ClientSession() as session, session.get(f"http://127.0.0.1:{port}/metrics") as answer:
        exposition = await answer.text()
    configuration = (folder / "consilium.toml").read_text("utf-8")
    return methods(await cluster.clients[0].call("rpc.discover")) | metrics(exposition) | keys(configuration)


def methods(discovered: Mapping[str, Any]) -> Offered:
    """The methods in an answer of `rpc.discover`; one that takes several sets of parameters has a line for each."""
    found = {}
    for method in discovered["methods"]:
        shapes = list(_shapes(method["params"], method["params"].get("$defs", {})))
        for shape in shapes:
            needed = shape.get("required", ())
            takes = [one if one in needed else f"[{one}]" for one in shape.get("properties", {})]
            name = f"method {method['name']}"
            if len(shapes) > 1:
                name += f" {shape['properties']['kind']['enum'][0]}"
                takes.insert(0, "*")
            found[name] = " ".join(takes)
    return found


def _shapes(schema: Mapping[str, Any], kinds: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    if "$ref" in schema:
        yield from _shapes(kinds[schema["$ref"].rpartition("/")[2]], kinds)
    elif "anyOf" in schema:
        for one in schema["anyOf"]:
            yield from _shapes(one, kinds)
    else:
        yield schema


def metrics(exposition: str) -> Offered:
    """The series in an answer of `GET /metrics`."""
    return {
        f"metric {name}": "" for name in re.findall(r"^# TYPE (\w+)(?<!_created) ", exposition, re.MULTILINE)
    }


def keys(configuration: str) -> Offered:
    """Every key of a configuration that the program wrote: those that have their default stand there as comments."""
    found, section = {}, ""
    for line in configuration.splitlines():
        if header := re.fullmatch(r"\[(\w+)\]", line):
            section = header[1]
        elif key := re.match(r"(?:# )?(\w+) = ", line):
            found[f"key {section}.{key[1]}"] = ""
    return found
