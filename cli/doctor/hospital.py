"""Check the FHIR connector's last reported status of the hospital's FHIR server."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit.cli.timestamps import when
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration
from consilium.gateway.connector.status import statuses


@check(after=(configuration,))
def followed(node: Examined) -> Iterator[Finding]:
    """If a hospital FHIR server is configured, its connector is running and the server responds."""
    url = node.config.follow.url.rstrip("/")
    if not url:
        return
    status = next((one for one in statuses(node.config.data_dir) if one.get("url") == url), None)
    if status is None or not status["runs"]:
        begin = shell_command(["consilium", "gateway", "follow", "--node", node.folder])
        yield Finding("following.stopped", f"no FHIR connector is running for {url}", begin)
    elif trouble := status.get("trouble"):
        since = when(trouble["since_ms"])
        yield Finding(trouble["code"], f"{url}: {trouble['detail']}, since {since}")
