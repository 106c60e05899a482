"""The address at which clients reach a gateway."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from consilium.config import gateway_address
from consilium.config.loader import Config
from consilium.config.sections.gateway import GatewaySection


def public_url(section: GatewaySection, port: int) -> str:
    """Return the base URL of a gateway that listens on this port. It ends in `/fhir`."""
    return (
        section.url.rstrip("/") or f"{'https' if section.tls_certificate else 'http'}://localhost:{port}/fhir"
    )


@contextmanager
def published(config: Config, port: int, url: str) -> Iterator[None]:
    """Tell the node's portal the gateway's address for the duration of the block."""
    if config.gateway.node:  # The node is on another machine, and takes the URL from its configuration.
        yield
        return
    address = gateway_address.GatewayAddress(port, url)
    gateway_address.publish_address(config.data_dir, address)
    try:
        yield
    finally:
        gateway_address.remove_address(config.data_dir, address)
