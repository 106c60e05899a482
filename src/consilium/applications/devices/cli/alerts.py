"""The `consilium devices` commands that define monitoring plans and handle their alerts."""

from __future__ import annotations

from functools import partial
from secrets import token_bytes
from typing import Annotated

from consilium.appkit import (
    Answer,
    Node,
    anybody,
    argument,
    duration,
    example,
    group,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.devices import client, contract
from consilium.applications.devices.cli import context, output
from consilium.applications.devices.cli.context import AllOption, BookOption, LooksArgument, WhoOption, opened
from consilium.applications.devices.database import alerts, assignments
from consilium.applications.devices.database.alerts import Plan
from consilium.applications.devices.model.alert_rules import read_rules
from consilium.applications.devices.model.entries import SALT_BYTES
from consilium.applications.devices.workflows.hub import external_alerts, log_alert, sync_alerts
from consilium.client import Session, new_id, require_not_erased
from consilium.ledger.api import Refused

app = group()

PlanArgument = Annotated[str, argument("PLAN", "The plan's name.")]


@app.command(
    "plan",
    epilog=example(
        "consilium devices plan lungs 'oxygen saturation below 90 % in three readings in a row' --ask lee --ask kim "
        "--node demo/node-0",
        "consilium devices plan lungs --end --node demo/node-0",
    ),
)
@signed(by=anybody)
async def plan(
    session: Session,
    chosen: Node,
    name: PlanArgument,
    rules: Annotated[list[str] | None, argument("[RULE]...", "An alert rule, written as a sentence.")] = None,
    ask: WhoOption = (),  # type: ignore[assignment]
    within: Annotated[
        int,
        option("--within TIME", "How long each responder has before the alert escalates.", parser=duration),
    ] = 15 * contract.MINUTE_MS,
    end: Annotated[bool, option("--end", "End the plan.")] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Define a monitoring plan: its alert rules and the order in which responders are asked.

    A rule is a sentence, such as *systolic blood pressure above 180 mmHg* or *no reading for 24 hours*. Use `watch`
    to assign patients. The plan is recorded on the ledger before it raises any alert, but its rules are not
    readable there.
    """
    async with opened(session, chosen, book) as known:
        before = next((one for one in await known.book.ask(alerts.plans) if one.name == name), None)
        if end:
            ended = await known.book.ask(partial(alerts.plan_of, name=name))
            try:
                await client.plan(session, ended.id, bytes(32), (), 1)
            except Refused as refusal:
                # an earlier run ended the plan and was then killed
                if refusal.code != contract.UNKNOWN_PLAN.code:
                    raise
            await known.book.change(partial(alerts.drop_plan, name=name))
            return Answer({"name": name}, f"plan {name} has ended and no longer monitors any patient")
        if not rules or not ask:
            raise Refused("cli.bad_value", "give at least one rule, and a responder with --ask")
        read = read_rules(rules)
        text = "\n".join(one.text for one in read)
        salt = token_bytes(SALT_BYTES)
        made = Plan(
            name, new_id() if before is None else before.id, salt, text, ask, within // contract.MINUTE_MS
        )
        await client.plan(session, made.id, contract.rules_digest(salt, text), ask, made.minutes)
        await known.book.change(partial(alerts.keep_plan, plan=made))
        return output.plans([made], await known.book.ask(alerts.watched))


@app.command("plans", epilog=example("consilium devices plans --node demo/node-0"))
@signed(by=anybody)
async def plans(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List the monitoring plans with their rules, responders and number of patients."""
    async with opened(session, chosen, book) as known:
        return output.plans(await known.book.ask(alerts.plans), await known.book.ask(alerts.watched))


@app.command(
    "watch",
    epilog=example(
        "consilium devices watch lungs --patient ada --node demo/node-0",
        "consilium devices watch lungs --all --node demo/node-0",
    ),
)
@signed(by=anybody)
async def watch(
    session: Session,
    chosen: Node,
    name: PlanArgument,
    patient: Annotated[
        list[bytes] | None, variant(options.Patient, "The patient to monitor. Repeatable.")
    ] = None,
    everybody: Annotated[bool, option("--all", "Monitor all patients who currently have a device.")] = False,
    ends: Annotated[bool, option("--stop", "Stop monitoring these patients.")] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Start checking patients' readings against a monitoring plan."""
    async with opened(session, chosen, book) as known:
        now_ms = session.clock_ms
        if everybody:
            held = await known.book.ask(partial(assignments.held, time_ms=now_ms))
            patient = list(dict.fromkeys(one.person for one in held if one.person is not None))
        if not patient:
            raise Refused("cli.bad_value", "name patients with --patient, or give --all")
        for who in () if ends else patient:
            await require_not_erased(session, who)
        for who in patient:
            await known.book.change(partial(alerts.watch, who=who, plan=name, now_ms=now_ms, is_on=not ends))
    who_ = patient[0].hex() if len(patient) == 1 else f"{len(patient)} patients"
    told = f"Plan {name} {'ends' if ends else 'is followed from now on'} for {who_}. {output.NOT_WOKEN}"
    return Answer({"patients": [who.hex() for who in patient], "plan": name, "is_watched": not ends}, told)


@app.command("looks", epilog=example("consilium devices looks --node demo/node-0"))
@signed(by=anybody)
async def looks_(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """List open alerts with the patient, the rule, the time raised and the current responder."""
    async with opened(session, chosen, book) as known:
        waiting = await sync_alerts(session, known.book)
        found = await client.looks(session, [one.id for one in waiting])
        others = await external_alerts(session, known.book, known.owner)
        return output.looks(waiting, found, others, await session.tip_ms(), known.zone)


@app.command("flag", epilog=example("consilium devices flag lungs --patient ada --node demo/node-0"))
@signed(by=anybody)
async def flag(
    session: Session, chosen: Node, name: PlanArgument, patient: options.Patient, *, book: BookOption = None
) -> Answer:
    """Raise an alert for a patient manually, using a plan's responders."""
    await require_not_erased(session, patient)
    async with opened(session, chosen, book) as known:
        meant = await known.book.ask(partial(alerts.plan_of, name=name))
        now_ms = session.clock_ms
        async with known.book.alone():  # the gateway also raises alerts
            look = await known.book.change(
                partial(alerts.create_manual_alert, who=patient, plan=name, now_ms=now_ms)
            )
            await client.flag(session, look, meant.id)
            await known.book.change(partial(alerts.flagged, look=look, flagged_ms=now_ms))
        await log_alert(session, look, patient, meant.responders)
    return Answer(
        {"look": look.hex(), "patient": patient.hex()}, f"{look.hex()}: alert raised. {output.NOT_WOKEN}"
    )


@app.command("answer", epilog=example("consilium devices answer 5b0c --node demo/node-0 --wallet lee.wallet"))
@signed(by=anybody)
async def answer(
    session: Session,
    chosen: Node,
    look: LooksArgument = None,
    everything: AllOption = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Acknowledge an alert as its current responder. The ledger records the acknowledgement."""
    async with opened(session, chosen, book) as known:
        await sync_alerts(session, known.book)
        others = await external_alerts(session, known.book, known.owner)
        meant = await context.select_alerts(known.book, others, look, "flagged" if everything else None)
        for one, of in meant.items():
            await client.answer(session, one)
            if of is not None:
                await known.book.change(
                    partial(alerts.answered, look=one, who=session.identity, time_ms=session.clock_ms)
                )
    return output.answered(meant, others)


@app.command(
    "close",
    epilog=example(
        "consilium devices close 5b0c --note 'sensor was loose' --node demo/node-0 --wallet lee.wallet"
    ),
)
@signed(by=anybody)
async def close(
    session: Session,
    chosen: Node,
    look: LooksArgument = None,
    note: Annotated[str, option("--note TEXT", "A note on the outcome, which is added to the chart.")] = "",
    everything: AllOption = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Close an alert that needs no further attention."""
    async with opened(session, chosen, book) as known:
        await sync_alerts(session, known.book)
        others = await external_alerts(session, known.book, known.owner)
        meant = await context.select_alerts(known.book, others, look, "answered" if everything else None)
        for one, of in meant.items():
            await client.close(session, one)
            if of is not None:
                await known.book.change(partial(alerts.closed, look=one, time_ms=session.clock_ms, note=note))
    value = {"closed": [one.hex() for one in meant], "note": note}
    told = f"closed: {', '.join(one.hex() for one in meant) or 'nothing'}"
    if note and None in meant.values():
        told += (
            ". Your note was not added to a chart: send it to the institution that raised the alert, "
            "because only it knows the patient"
        )
    return Answer(value, told)
