"""`consilium governance rules`, `switch` and `agree`: show and upgrade the network's protocol and contract versions."""

from __future__ import annotations

from typing import Annotated, Any, Final

import typer

from consilium.appkit import plugins
from consilium.appkit.cli.commands import CommandGroup
from consilium.appkit.cli.inputs import time_from_now, when
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import institution, signed, unsigned
from consilium.client.operations.network import rules
from consilium.client.operations.network.rules import Overview
from consilium.client.session import Session
from consilium.contracts.network.rules import AHEAD_MS_MAX, Switch
from consilium.ledger.errors import Refused

app = CommandGroup()

KEY_CHARS: Final = 12
"""The length of the node key prefix in tables. `--json` shows the full key."""


@app.command("rules", epilog=example("consilium governance rules --node demo/node-0"))
@unsigned
async def show(session: Session) -> Answer:
    """List the network's active, scheduled and lapsed protocol and contract versions."""
    seen = await rules.overview(session.rpc)
    validators = (await session.rpc.status())["validators"]
    waiting = [_value(one, validators) for one in seen.waiting]
    value = {
        "in_force": [{"name": one.name, "version": one.version} for one in seen.in_force],
        "waiting": waiting,
        "lapsed": [{"name": one.name, "version": one.version, "from_ms": one.from_ms} for one in seen.lapsed],
        "can_switch": seen.can_switch,
    }
    rows = [(one.name, str(one.version), "in force", "") for one in seen.in_force]
    rows += [
        (one["name"], _version(one["version"]), f"from {when(one['from_ms'])}", _standing(one, validators))
        for one in waiting
    ]
    rows += [(one.name, _version(one.version), "lapsed", when(one.from_ms)) for one in seen.lapsed]
    return Answer(value, table("The network's rules", ("rules", "version", "standing", ""), rows))


@app.command(
    "switch",
    epilog=example(
        "consilium governance switch prescription --from 7d --node demo/node-0",
        "consilium governance switch prescription --off --from 7d --node demo/node-0",
    ),
)
@signed(by=institution)
async def switch(
    session: Session,
    report: Report,
    name: Annotated[str, argument("NAME", "An application's name, or `shared` for the core protocol.")],
    version: Annotated[
        int | None,
        option("--version", "The version to activate.", min=1, show_default="the newest installed version"),
    ] = None,
    from_ms: Annotated[
        int | None,
        option(
            "--from TIME",
            "The activation time: 7d, a date (end of day, UTC), or 2026-12-31T18:00:00+01:00.",
            parser=time_from_now,
            show_default="the time already proposed",
        ),
    ] = None,
    off: Annotated[bool, option("--off", "Deactivate the application.")] = False,
) -> Answer:
    """Propose or approve the activation of a protocol or contract version, as the node's institution."""
    seen = await rules.overview(session.rpc)
    wanted = _running(name, seen) if off else _version_of(name, version)
    known = next((one for one in seen.waiting if (one.name, one.version) == (name, wanted)), None)
    at_ms = _time(from_ms, known, seen.time_ms)
    if from_ms is not None and at_ms != from_ms:
        report.note(f"it is already proposed for {when(at_ms)}, so your approval is for that time")
    told = await rules.switch(session, name, wanted, at_ms)
    value = {
        "name": told.name,
        "version": told.version,
        "from_ms": told.from_ms,
        "approving": told.approving,
        "equipped": told.equipped,
        "needed": told.needed,
    }
    what = f"{name}, version {wanted}," if wanted else f"{name} off"
    counts = (
        f"{told.approving} approve and {told.equipped} have installed it"
        if wanted
        else f"{told.approving} approve"
    )
    return Answer(value, f"{what} from {when(told.from_ms)}: {counts}, of {told.needed} required validators")


@app.command("agree", epilog=example("consilium governance agree --node demo/node-0"))
@signed(by=institution)
async def agree(session: Session) -> Answer:
    """Vote to enable protocol upgrades on a network that the first release created. Upgrade all nodes first."""
    counted = await rules.agree(session)
    value = {"approving": counted.approving, "needed": counted.needed, "outcome": counted.outcome}
    return Answer(
        value, f"{counted.outcome}: {counted.approving} of {counted.needed} required validators approve"
    )


def _version_of(name: str, version: int | None) -> int:
    """Return the requested version, or the newest installed one.

    Raises:
        Refused: `rules.unknown` if it is not installed, because the voter's own node could not run it.
    """
    known = plugins.rulebook().versions()
    versions = known.get(name, [])
    if not versions or (version is not None and version not in versions):
        asked = repr(name) if version is None else f"{name!r}, version {version}"
        has = ", ".join(f"{one} {max(known[one])}" for one in known)
        raise Refused("rules.unknown", f"{asked}; this program has {has}")
    return version or max(versions)


def _running(name: str, seen: Overview) -> int:
    """Return version 0, which means deactivation.

    Raises `Refused` (`rules.not_running`) if the name is neither active nor scheduled.
    """
    running = {one.name for one in seen.in_force} | {one.name for one in seen.waiting if one.version}
    if name not in running:
        raise Refused("rules.not_running", f"{name!r}; the network runs {', '.join(sorted(running))}")
    return 0


def _time(from_ms: int | None, known: Switch | None, now_ms: int) -> int:
    """Return the activation time.

    An approval uses the proposed time, because a relative time would differ for each voter.
    """
    if known is not None:
        return known.from_ms
    if from_ms is None:
        raise typer.BadParameter(
            "this version has not been proposed yet: give its activation time with --from"
        )
    if not now_ms < from_ms <= now_ms + AHEAD_MS_MAX:
        raise Refused("rules.bad_time", f"{when(from_ms)}; the network's time is {when(now_ms)}")
    return from_ms


def _value(switch: Switch, validators: list[dict[str, Any]]) -> dict[str, Any]:
    """Return a scheduled upgrade as JSON, with the institutions yet to approve and the validators yet to install it."""
    approvals = [one.hex() for one in switch.approvals]
    equipped = [one.hex() for one in switch.equipped]
    institutions = dict.fromkeys(one["institution"] for one in validators)
    return {
        "name": switch.name,
        "version": switch.version,
        "from_ms": switch.from_ms,
        "approvals": approvals,
        "equipped": equipped,
        "is_accepted": switch.is_accepted,
        "is_equipped": switch.is_equipped,
        "unapproved": [one for one in institutions if one not in approvals],
        "unequipped": [one["key"] for one in validators if one["key"] not in equipped]
        if switch.version
        else [],
    }


def _standing(value: dict[str, Any], validators: list[dict[str, Any]]) -> str:
    """Describe an upgrade's status and who has yet to act.

    Outdated nodes are listed even with a quorum, because they will halt.
    """
    said = [
        "agreed" if value["is_accepted"] and value["is_equipped"] else "lapses unless a quorum agrees in time"
    ]
    if not value["is_accepted"]:
        said += ["to approve:", *(f"  institution {one}" for one in value["unapproved"])]
    if value["unequipped"]:
        of = {one["key"]: one["institution"] for one in validators}
        said += [
            "to be upgraded:",
            *(f"  node {one[:KEY_CHARS]}… of {of[one]}" for one in value["unequipped"]),
        ]
    return "\n".join(said)


def _version(version: int) -> str:
    return str(version) if version else "off"
