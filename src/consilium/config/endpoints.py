"""List the listeners and servers through which a configuration connects to other machines."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Literal, NamedTuple

from yarl import URL

from consilium.client.witnessing.policy import POLICY_BYTES_MAX, WitnessPolicy
from consilium.config.hybrid_tls import database_servers
from consilium.config.sections import Config
from consilium.config.sections.values import host_and_port
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded
from consilium.runtime.net.listener import is_loopback


class Endpoint(NamedTuple):
    """A server, with the setting that names it and the way in which a connection to it begins."""

    setting: str
    host: str
    port: int
    protocol: Literal["tls", "https", "starttls", "postgresql", "plain", "listener"]


def remote_endpoints(config: Config) -> list[Endpoint]:
    """Return the endpoints whose traffic leaves this machine."""
    return [endpoint for endpoint in _endpoints(config) if endpoint.host and not is_loopback(endpoint.host)]


def _endpoints(config: Config) -> Iterator[Endpoint]:
    rpc, gateway, mail = config.rpc, config.gateway, config.notifications
    yield Endpoint("p2p.host", config.p2p.host, config.p2p.port, "listener")
    for setting, host, port, certificate in (
        ("rpc.host", rpc.host, rpc.port, rpc.tls_certificate),
        ("rpc.portal_host", rpc.portal_host, rpc.portal_port, rpc.tls_certificate),
        ("gateway.host", gateway.host, gateway.port, gateway.tls_certificate),
        ("gateway.mllp_host", gateway.mllp_host, gateway.mllp_port, gateway.tls_certificate),
    ):
        if port or setting in ("rpc.host", "gateway.host"):  # For these two, 0 asks for a free port.
            yield Endpoint(setting, host, port, "listener" if certificate else "plain")
    for peer in config.p2p.peers:
        yield Endpoint("p2p.peers", peer.host, peer.port, "tls")
    for server in database_servers(config):
        yield Endpoint(
            "database.url", server.host, server.port, "postgresql" if server.requires_tls else "plain"
        )
    yield Endpoint(
        "notifications.smtp_host",
        mail.smtp_host,
        mail.smtp_port,
        "plain" if mail.smtp_security == "none" else mail.smtp_security,
    )
    with suppress(ValueError):  # The address is empty, or the gateway reports it when it starts.
        yield Endpoint("telemetry.audit_address", *host_and_port(config.telemetry.audit_address), "tls")
    for setting, address in _urls(config):
        with suppress(ValueError):
            url = URL(address)
            yield Endpoint(
                setting, url.raw_host or "", url.port or 0, "https" if url.scheme == "https" else "plain"
            )


def _urls(config: Config) -> Iterator[tuple[str, str]]:
    if config.s3.bucket:
        yield "s3.endpoint", config.s3.endpoint or _amazon_url(config.s3.region)
    if config.backup.target.startswith("s3://"):
        yield "backup.endpoint", config.backup.endpoint or _amazon_url(config.backup.region)
    yield from (("node.listeners", url) for url in config.node.listeners)
    yield "gateway.node", config.gateway.node
    yield "gateway.url", config.gateway.url
    yield "notifications.portal_url", config.notifications.portal_url
    yield from (("patients.institutions", address) for address in config.patients.institutions)
    yield "follow.url", config.follow.url
    yield "follow.token_url", config.follow.token_url
    yield "login.issuer", config.login.issuer
    yield "telemetry.traces_url", config.telemetry.traces_url
    yield "witnesses.timestamp_url", config.witnesses.timestamp_url
    if config.witnesses.policy_file:
        with suppress(Refused):  # The node's status reports a policy that cannot be read.
            policy = WitnessPolicy.parse(
                read_bounded(config.folder / config.witnesses.policy_file, POLICY_BYTES_MAX)
            )
            yield from (("witnesses.policy_file", witness.url) for witness in policy.witnesses.values())


def _amazon_url(region: str) -> str:
    return f"https://s3.{region}.amazonaws.com"
