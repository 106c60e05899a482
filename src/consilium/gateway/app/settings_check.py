"""Validate `[gateway]` at start-up. A mistyped URL would otherwise appear later as broken links or CORS failures."""

from __future__ import annotations

import ipaddress
from typing import Final
from urllib.parse import urlsplit

import structlog

from consilium.config.port_owners import describe_port_conflict
from consilium.config.sections.gateway import GatewaySection
from consilium.gateway.protocols.mllp.settings import networks
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import is_loopback
from consilium.runtime.net.ports import is_free, is_local_host

WEB_SCHEMES: Final = frozenset({"http", "https"})
BASE_URL_SUFFIX: Final = "/fhir"

_log = structlog.get_logger("gateway")


def validate_gateway_settings(section: GatewaySection, *, has_dev_token: bool) -> None:
    """Validate the section. `has_dev_token` means that a development token is in use, which requires a loopback host.

    Raises:
        Refused: `config.invalid_value` or `config.port_taken`.
    """
    if has_dev_token and not is_loopback(section.host):
        raise _invalid("host", f"--try works only on a loopback address, not on {section.host}")
    if not is_local_host(section.host):
        raise _invalid("host", f"{section.host} is not an address or host name of this machine")
    if section.url and not _is_base(section.url.rstrip("/")):
        raise _invalid("url", f"{section.url}: expected an address such as https://fhir.st-anna.example/fhir")
    for origin in section.origins:
        if origin != "*" and not _is_origin(origin):
            raise _invalid(
                "origins", f"{origin}: expected an origin such as https://app.example, without a path"
            )
    for network in section.hook_networks:
        try:
            ipaddress.ip_network(network)
        except ValueError as error:
            raise _invalid("hook_networks", f"{error}: expected a network such as 10.20.0.0/16") from None
    if section.port and not is_free(section.host, section.port):
        raise Refused("config.port_taken", describe_port_conflict(section.port, "of the FHIR endpoint"))
    if section.mllp_port:
        _validate_mllp_settings(section)


def _validate_mllp_settings(section: GatewaySection) -> None:
    """Validate the MLLP settings. MLLP has no login, so a non-loopback listener must restrict its senders."""
    if not is_local_host(section.mllp_host):
        raise _invalid("mllp_host", f"{section.mllp_host} is not an address or host name of this machine")
    sender_networks = networks(section.mllp_senders)
    if section.mllp_clients and not section.tls_certificate:
        raise _invalid("mllp_clients", "client certificates require TLS: set tls_certificate too")
    if not (is_loopback(section.mllp_host) or sender_networks or section.mllp_clients):
        raise _invalid(
            "mllp_senders", f"list the senders that may connect to {section.mllp_host}, or set mllp_clients"
        )
    if section.mllp_port == section.port or not is_free(section.mllp_host, section.mllp_port):
        raise Refused("config.port_taken", describe_port_conflict(section.mllp_port, "for HL7 v2 messages"))


def warn_of_plain_http(section: GatewaySection) -> None:
    """Log a warning if a listener is reachable from other machines without TLS."""
    if section.mllp_port and not section.tls_certificate and not is_loopback(section.mllp_host):
        remedy = "set [gateway] tls_certificate, or accept messages only through an encrypted tunnel"
        _log.warning("gateway.plain_mllp", host=section.mllp_host, remedy=remedy)
    if not section.tls_certificate and not is_loopback(section.host):
        remedy = "set [gateway] tls_certificate, or allow only your proxy to reach this port"
        _log.warning("gateway.plain_http", host=section.host, remedy=remedy)


def _invalid(key: str, reason: str) -> Refused:
    return Refused("config.invalid_value", f"[gateway] {key}: {reason}")


def _is_base(url: str) -> bool:
    site = _site(url)
    return bool(site) and url.removeprefix(site).endswith(BASE_URL_SUFFIX) and not {"?", "#"} & set(url)


def _is_origin(text: str) -> bool:
    return bool(text) and text == _site(text)


def _site(url: str) -> str:
    """Return the origin (scheme, host and port) of an HTTP URL, or an empty string if it is invalid."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in WEB_SCHEMES and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return ""
    return f"{parts.scheme}://{parts.netloc}" if is_valid else ""
