"""`slips list`: what an application writes to show somebody what stands for them."""

from __future__ import annotations

from consilium.appkit.active_items import standing
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.listing import listing
from consilium.appkit.cli.output import Answer
from consilium.appkit.cli.signing import anybody, signed
from consilium.client.session import Session
from tests.unit.contracts.samples import slips

app = group()


@app.command("list")
@signed(by=anybody)
async def list_(session: Session) -> Answer:
    """List the slips that this pharmacy holds."""
    return listing(
        "slips", await standing(session, slips.HELD, slips.SLIPS), "state", "clinic", "fill_until_ms"
    )
