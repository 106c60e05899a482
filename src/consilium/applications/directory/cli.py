"""The `consilium directory` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    argument,
    committed,
    example,
    group,
    institution,
    nobody,
    one_line,
    options,
    signed,
    table,
    variant,
    when,
)
from consilium.applications.directory import client, contract
from consilium.applications.directory.formats import listing
from consilium.client import Session, read_given
from consilium.formats import as_utf8

app = group()

Until = Annotated[int | None, variant(options.Until, "When the listing lapses: within 90 days, the default.")]


@app.command("list", epilog=example("consilium directory list listing.json --node demo/node-0"))
@signed(by=institution)
async def list_(
    session: Session,
    file: Annotated[Path, argument("FILE", "A FHIR Bundle of Plan-Net resources, in JSON.")],
    until_ms: Until = None,
) -> Answer:
    """Publish or replace your institution's listing. Anyone can read it."""
    bundle = as_utf8(read_given(file, contract.LISTING_BYTES_MAX))
    return _confirmation(await client.list(session, bundle, until_ms))


@app.command("renew", epilog=example("consilium directory renew --node demo/node-0"))
@signed(by=institution)
async def renew(session: Session, until_ms: Until = None) -> Answer:
    """Confirm that your institution's listing is still correct, so that it does not lapse."""
    return _confirmation(await client.renew(session, until_ms))


@app.command("unlist", epilog=example("consilium directory unlist --node demo/node-0"))
@signed(by=institution)
async def unlist(session: Session) -> Answer:
    """Remove your institution's listing."""
    return Answer(committed(await client.unlist(session)), "The listing is removed")


@app.command("show", epilog=example("consilium directory show --node demo/node-0"))
@signed(by=nobody)
async def show(session: Session) -> Answer:
    """Show the current listings, with their services, licensed clinicians and free slots."""
    values, rows = [], []
    for one in await client.listings(session):
        services = [
            str(each.get("name", each["id"])) for each in listing.of_type(one.resources, "HealthcareService")
        ]
        clinicians = len(listing.of_type(one.resources, "Practitioner"))
        slots = len({slot.id for schedule in one.schedules for slot in schedule.slots})
        owner, until_ms = one.institution.hex(), one.listed.until_ms
        counts = {"clinicians": clinicians, "free_slots": slots, "problem": one.problem or None}
        values.append({"institution": owner, "until_ms": until_ms, "services": services, **counts})
        rows.append((owner, one_line(one.problem or ", ".join(services)), clinicians, slots, when(until_ms)))
    columns = ("institution", "services", "clinicians", "free slots", "lapses")
    return Answer(values, table("Directory", columns, rows) if rows else "No institution is listed")


def _confirmation(listed: contract.Listed) -> Answer:
    value = {"document": listed.document.hex(), "until_ms": listed.until_ms}
    return Answer(value, f"The listing lapses on {when(listed.until_ms)}, unless you renew it")
