"""The display names of institutions and of the institution's own staff. Patients have no names here."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.appkit.route_context import Context
from consilium.gateway.smart.store import Store
from consilium.runtime.clock import wall_ms


async def known_names(context: Context, status: Mapping[str, Any]) -> dict[str, str]:
    """Return names by hexadecimal id. `status` is the node's, which names the institutions that run validators."""
    people = await context.database.run(lambda: Store(context.database, wall_ms).people())
    names = {one.practitioner.hex(): one.name or one.subject for one in people}
    for one in status["validators"]:
        if name := context.institution_name(bytes.fromhex(one["institution"])) or one.get("name"):
            names[one["institution"]] = name
    return names
