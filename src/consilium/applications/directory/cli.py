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

Until = Annotated[int | None, variant(options.Until, "When the listing expires. Default and limit: 90 days.")]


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
    json_rows, rows = [], []
    for published_listing in await client.listings(session):
        service_names = [
            str(service.get("name", service["id"]))
            for service in listing.of_type(published_listing.resources, "HealthcareService")
        ]
        clinician_count = len(listing.of_type(published_listing.resources, "Practitioner"))
        slot_count = len({slot.id for schedule in published_listing.schedules for slot in schedule.slots})
        institution_hex, until_ms = (
            published_listing.institution.hex(),
            published_listing.state_entry.until_ms,
        )
        counts = {
            "clinicians": clinician_count,
            "free_slots": slot_count,
            "problem": published_listing.problem or None,
        }
        json_rows.append(
            {"institution": institution_hex, "until_ms": until_ms, "services": service_names, **counts}
        )
        rows.append(
            (
                institution_hex,
                one_line(published_listing.problem or ", ".join(service_names)),
                clinician_count,
                slot_count,
                when(until_ms),
            )
        )
    columns = ("institution", "services", "clinicians", "free slots", "lapses")
    return Answer(json_rows, table("Directory", columns, rows) if rows else "No institution is listed")


def _confirmation(listing_state: contract.Listed) -> Answer:
    json_value = {"document": listing_state.document.hex(), "until_ms": listing_state.until_ms}
    return Answer(json_value, f"The listing lapses on {when(listing_state.until_ms)}, unless you renew it")
