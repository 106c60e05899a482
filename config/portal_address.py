"""Where browsers find a node's portal. They have no cryptography and no passkeys but on this computer, or by HTTPS
under a name (W3C Secure Contexts): any other address would show a page that cannot work.
"""

from __future__ import annotations

import ipaddress
import ssl
from typing import Final

import aiohttp

from consilium.config.addresses import own_tls, rpc_url
from consilium.config.loader import Config, read_ports
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import LOOPBACK

TIMEOUT_S: Final = 5.0
HTTPS_PORT: Final = 443


async def address(config: Config) -> str:
    """The portal of a node of this computer. Raises Refused `rpc.unreachable`, `portal.no_name`, `portal.missing`."""
    own = rpc_url(config)
    port = read_ports(config.ports_path)["rpc"]
    if config.rpc.tls_certificate:
        shown = _named(config.rpc.hosts, port)
    elif is_here(config.rpc.host):
        shown = f"http://{LOOPBACK}:{port}/"
    else:
        raise Refused("portal.no_name", f"{config.folder} listens on {config.rpc.host} without a certificate")
    await require_pages(f"{own}/", own_tls(config))
    return shown


def addresses(config: Config) -> tuple[str, ...]:
    """All by which browsers may come, as logins send people back to them. What stands behind a proxy is there too."""
    port = read_ports(config.ports_path)["rpc"]
    names = [one for one in config.rpc.hosts if _is_name(one)]
    named = [url for one in names for url in dict.fromkeys((f"https://{one}/", f"https://{one}:{port}/"))]
    here = (
        [f"http://{LOOPBACK}:{port}/"] if not config.rpc.tls_certificate and is_here(config.rpc.host) else []
    )
    return tuple(here + named)


def is_here(host: str) -> bool:
    """Whether a node that listens there is reached under `localhost`."""
    try:
        found = ipaddress.ip_address(host)
    except ValueError:
        return host == LOOPBACK
    return found.is_loopback or found.is_unspecified


async def require_pages(url: str, tls: ssl.SSLContext | None = None) -> None:
    """Raises Refused `portal.missing` where a node has none, `rpc.unreachable`."""
    limit = aiohttp.ClientTimeout(total=TIMEOUT_S)
    try:
        async with (
            aiohttp.ClientSession(timeout=limit) as session,
            session.get(url, ssl=tls or True, allow_redirects=False) as answer,
        ):
            if answer.status != 200 or answer.content_type != "text/html":
                raise Refused("portal.missing", url)
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Refused("rpc.unreachable", f"{url}: {error or 'no answer'}") from None


def _named(hosts: list[str], port: int) -> str:
    for host in hosts:
        if _is_name(host):
            return f"https://{host}/" if port == HTTPS_PORT else f"https://{host}:{port}/"
    raise Refused("portal.no_name", "`hosts` in [rpc] names none")


def _is_name(host: str) -> bool:
    """Rather than an address: passkeys and certificates belong to names."""
    return host != "*" and not host.replace(".", "").isdigit() and ":" not in host
