"""The display names of institutions and of the institution's own staff. Patients have no names here."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.appkit.route_context import Context
from consilium.gateway.protocols.smart.store import Store
from consilium.runtime.clock import wall_ms


async def known_names(context: Context, status: Mapping[str, Any]) -> dict[str, str]:
    """Return the display names of staff and institutions by hexadecimal id.

    `status` is the result of `node.status`, which lists the institutions that run validators.
    """
    people = await context.database.run(lambda: Store(context.database, wall_ms).people())
    names = {person.practitioner.hex(): person.name or person.subject for person in people}
    for validator in status["validators"]:
        if name := context.institution_name(bytes.fromhex(validator["institution"])) or validator.get("name"):
            names[validator["institution"]] = name
    return names
