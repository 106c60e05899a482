"""Whether the FHIR endpoint can run as `[gateway]` says: an address with a slip in it would show much later, as links
that lead nowhere, or as an app whose pages are turned away."""

from __future__ import annotations

import ipaddress
from typing import Final
from urllib.parse import urlsplit

import structlog

from consilium.config.port_owners import taken
from consilium.config.sections import GatewaySection
from consilium.gateway.mllp.settings import networks
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import is_loopback
from consilium.runtime.net.ports import is_free, is_here

WEB: Final = frozenset({"http", "https"})
END: Final = "/fhir"

_log = structlog.get_logger("gateway")


def require_sound(section: GatewaySection, *, is_tried: bool) -> None:
    """`is_tried`: a token is made that anybody may use who reads it. Raises Refused `config.invalid_value`,
    `config.port_taken`."""
    if is_tried and not is_loopback(section.host):
        raise _invalid("host", f"--try is for this machine alone, not for {section.host}")
    if not is_here(section.host):
        raise _invalid("host", f"{section.host} is no address of this machine, and no name of one")
    if section.url and not _is_base(section.url.rstrip("/")):
        raise _invalid("url", f"{section.url}: expected an address such as https://fhir.st-anna.example/fhir")
    for origin in section.origins:
        if origin != "*" and not _is_origin(origin):
            raise _invalid("origins", f"{origin}: expected one such as https://app.example, without a path")
    for network in section.hook_networks:
        try:
            ipaddress.ip_network(network)
        except ValueError as error:
            raise _invalid("hook_networks", f"{error}: expected one such as 10.20.0.0/16") from None
    if section.port and not is_free(section.host, section.port):
        raise Refused("config.port_taken", taken(section.port, "of the FHIR endpoint"))
    if section.mllp_port:
        _require_sound_mllp(section)


def _require_sound_mllp(section: GatewaySection) -> None:
    """MLLP has no login: beyond this machine, something must say who may send."""
    if not is_here(section.mllp_host):
        raise _invalid("mllp_host", f"{section.mllp_host} is no address of this machine, and no name of one")
    may_send = networks(section.mllp_senders)
    if section.mllp_clients and not section.tls_certificate:
        raise _invalid("mllp_clients", "certificates are shown over TLS: set tls_certificate too")
    if not (is_loopback(section.mllp_host) or may_send or section.mllp_clients):
        raise _invalid(
            "mllp_senders", f"name who may send messages to {section.mllp_host}, or set mllp_clients"
        )
    if section.mllp_port == section.port or not is_free(section.mllp_host, section.mllp_port):
        raise Refused("config.port_taken", taken(section.mllp_port, "for HL7 v2 messages"))


def warn_of_plain_http(section: GatewaySection) -> None:
    """Say so where other machines reach the endpoint, and what they send is not encrypted by it."""
    if section.mllp_port and not section.tls_certificate and not is_loopback(section.mllp_host):
        remedy = "set [gateway] tls_certificate, or let messages come through a tunnel alone"
        _log.warning("gateway.plain_mllp", host=section.mllp_host, remedy=remedy)
    if not section.tls_certificate and not is_loopback(section.host):
        remedy = "set [gateway] tls_certificate, or let nobody but your proxy reach this port"
        _log.warning("gateway.plain_http", host=section.host, remedy=remedy)


def _invalid(key: str, told: str) -> Refused:
    return Refused("config.invalid_value", f"[gateway] {key}: {told}")


def _is_base(url: str) -> bool:
    site = _site(url)
    return bool(site) and url.removeprefix(site).endswith(END) and not {"?", "#"} & set(url)


def _is_origin(text: str) -> bool:
    return bool(text) and text == _site(text)


def _site(url: str) -> str:
    """Scheme, host and port of an address of the web; empty where it is none."""
    try:
        parts = urlsplit(url)
        is_one = parts.scheme in WEB and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return ""
    return f"{parts.scheme}://{parts.netloc}" if is_one else ""
