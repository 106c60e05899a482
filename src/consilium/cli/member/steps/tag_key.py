"""Set up the key for tags, with which the providers find each other's patients."""

from __future__ import annotations

from consilium.cli.member.run import Run
from consilium.client.discovery.calls import Members
from consilium.client.discovery.tags import set_up_key
from consilium.client.operations.consent import sharing
from consilium.client.rpc import patients
from consilium.client.session import Session
from consilium.ledger.errors import Refused


def set_up_tag_key(run: Run) -> None:
    """Fetch or generate the key if the members have chosen a default for sharing, and this one is a provider."""
    if not run.is_online or not (providers := run.on_ledger(_providers_if_key_is_missing)):
        return

    async def set_up(session: Session) -> None:
        await set_up_key(await Members.of(session), providers)

    try:
        run.change("Set up the key with which the providers find patients.", lambda: run.on_ledger(set_up))
    except Refused as refusal:
        run.wait(
            "member",
            f"The key with which the providers find patients waits for the other providers' nodes ({refusal.code}). "
            "The gateway sets it up once they run.",
        )


async def _providers_if_key_is_missing(session: Session) -> list[bytes]:
    rule = await sharing.rule(session)
    if rule is None or session.identity not in rule.providers or await patients.tag_key(session.rpc):
        return []
    return rule.providers
