"""Ask the gateway that runs from the node's folder whether it can record."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Final

import aiohttp
import msgspec

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.own_files import configuration
from consilium.config import gateway_address

TIMEOUT_S: Final = 6.0
ANSWER_BYTES_MAX: Final = 16_384
_LOOPBACK_BY_WILDCARD: Final = {"0.0.0.0": "127.0.0.1", "::": "::1", "": "127.0.0.1"}


class _Health(msgspec.Struct):
    cannot_record: str = ""


@check(after=(configuration,))
def gateway(node: ExaminedNode) -> Iterator[Finding]:
    """If a gateway runs from the node's folder, it can record writes."""
    if (address := gateway_address.published(node.config.data_dir)) is None:
        return
    section = node.config.gateway
    host = _LOOPBACK_BY_WILDCARD.get(section.host, section.host)
    scheme, authority = "https" if section.tls_certificate else "http", f"[{host}]" if ":" in host else host
    if problem := asyncio.run(_recording_problem(f"{scheme}://{authority}:{address.port}/health")):
        yield Finding("receiving.cannot_record", problem)


async def _recording_problem(url: str) -> str:
    """Return why the gateway cannot record, or an empty string if it can or if it has stopped."""
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as http,
            # The certificate names the public host, and the request carries no secret.
            http.get(url, ssl=False, allow_redirects=False) as response,
        ):
            return msgspec.json.decode(
                await response.content.read(ANSWER_BYTES_MAX), type=_Health
            ).cannot_record
    except aiohttp.ClientError, TimeoutError, msgspec.DecodeError:
        return ""
