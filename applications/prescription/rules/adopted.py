"""Which rules hold in a network: the file that its institutions adopted, or else the one that comes with a program."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.applications.prescription.errors import BAD_RULES
from consilium.applications.prescription.rules import form
from consilium.applications.prescription.rules.form import Rules
from consilium.client import RpcClient, published_documents as documents
from consilium.ledger.api import Refused

ALIASES: Final = {"UK": "GB", "": form.PLAIN, "ANY": form.PLAIN}
NONE: Final = frozenset({"documents.not_adopted", "documents.unknown", "documents.withdrawn"})


@dataclass(frozen=True, slots=True)
class InForce:
    """Rules, and where they are from, for people. `document` is the digest of the adopted file."""

    rules: Rules
    source: str
    document: bytes | None = None


def rules_of(country: str) -> Rules:
    """The rules that come with the program for a country (`DE`); the plain ones where it has none."""
    name = country.strip().upper()
    known = form.shipped()
    return known.get(ALIASES.get(name, name), known[form.PLAIN])


async def rules_in_force(rpc: RpcClient, country: str) -> InForce:
    """The rules for a country in the network of this node. They are adopted under `prescription.` and the country, such
    as `prescription.de`; the bytes are checked against the digest.

    Raises Refused `prescription.bad_rules` where the adopted file is none that this program can read: rules that hold
    are never left out in silence.
    """
    shipped = rules_of(country)
    wanted = country.strip().upper()
    wanted = ALIASES.get(wanted, wanted)
    name = f"prescription.{wanted.lower()}"
    try:
        digest, about, content = await documents.fetch_adopted(rpc, name)
    except Refused as refusal:
        if refusal.code not in NONE:
            raise
        return InForce(shipped, f"{shipped.title}: as this program has it, for the network adopted no {name}")
    rules = form.read(content)
    if rules.country != wanted:
        raise BAD_RULES(f"{name} has the rules of {rules.country}")
    return InForce(
        rules, f"{rules.title}: {name}, version {about.version}, as the network adopted it", digest
    )
