"""Select a network's prescribing rules: the file that its members adopted, or else the built-in one."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.applications.prescription.errors import BAD_RULES
from consilium.applications.prescription.model.rules import form
from consilium.applications.prescription.model.rules.form import Rules
from consilium.client import RpcClient, published_documents as documents
from consilium.ledger.api import Refused

ALIASES: Final = {"UK": "GB", "": form.PLAIN, "ANY": form.PLAIN}
NOT_ADOPTED_CODES: Final = frozenset({"documents.not_adopted", "documents.unknown", "documents.withdrawn"})


@dataclass(frozen=True, slots=True)
class InForce:
    """A set of rules with a description of their origin. `document` is the digest of the adopted file."""

    rules: Rules
    source: str
    document: bytes | None = None


def rules_of(country: str) -> Rules:
    """Return the built-in rules for a country code such as `DE`, or the general rules if there are none."""
    country_code = country.strip().upper()
    rules_by_country = form.shipped()
    return rules_by_country.get(ALIASES.get(country_code, country_code), rules_by_country[form.PLAIN])


async def rules_in_force(rpc: RpcClient, country: str) -> InForce:
    """Return the network's rules for a country, adopted under a name such as `prescription.de` and verified by digest.

    Raises Refused `prescription.bad_rules` if the adopted file cannot be read, because adopted rules must never be
    silently ignored.
    """
    built_in_rules = rules_of(country)
    country_code = country.strip().upper()
    country_code = ALIASES.get(country_code, country_code)
    document_name = f"prescription.{country_code.lower()}"
    try:
        digest, metadata, content = await documents.fetch_adopted(rpc, document_name)
    except Refused as refusal:
        if refusal.code not in NOT_ADOPTED_CODES:
            raise
        return InForce(
            built_in_rules,
            f"{built_in_rules.title}: built in, because the network has not adopted {document_name}",
        )
    rules = form.read(content)
    if rules.country != country_code:
        raise BAD_RULES(f"{document_name} has the rules of {rules.country}")
    return InForce(
        rules,
        f"{rules.title}: {document_name}, version {metadata.version}, as the network adopted it",
        digest,
    )
