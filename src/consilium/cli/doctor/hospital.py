"""Check the status of the hospital's FHIR server, as the FHIR connector last reported it."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit.cli.timestamps import when
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration
from consilium.config.institution_wallet import open_wallet
from consilium.database.layout import was_created
from consilium.ledger.errors import Refused


@check(after=(configuration,))
def fhir_connector(node: ExaminedNode) -> Iterator[Finding]:
    """If a hospital FHIR server is configured, its connector is running and the server responds."""
    url = node.config.follow.url.rstrip("/")
    if not url:
        return
    status = None
    if was_created(node.config):
        from consilium.database import open_database
        from consilium.gateway.protocols.connector.status import statuses

        try:
            with open_database(node.config, open_wallet(node.config)) as database:
                status = next(
                    (
                        connector_status
                        for connector_status in statuses(database)
                        if connector_status.get("url") == url
                    ),
                    None,
                )
        except Refused:
            return  # The check of the database reports its faults, and `doctor` never prompts for a passphrase.
    if status is None or not status["runs"]:
        start_command = shell_command(["consilium", "gateway", "follow", "--node", node.folder])
        yield Finding("following.stopped", f"no FHIR connector is running for {url}", start_command)
    elif problem := status.get("trouble"):
        since = when(problem["since_ms"])
        yield Finding(problem["code"], f"{url}: {problem['detail']}, since {since}")
