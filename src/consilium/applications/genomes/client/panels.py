"""Publish a panel, and fetch the panel that the network has adopted."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

import msgspec

from consilium.applications.genomes.formats import panels
from consilium.applications.genomes.formats.splitting import region_names
from consilium.applications.genomes.model.panel import Panel
from consilium.client import Session, published_documents

DOCUMENT_NAME: Final = "genomes.panel"


async def publish_panel(session: Session, folder: Path, version: int) -> bytes:
    """Validate a panel and publish it under the name `genomes.panel`, so that the network can adopt it.

    Args:
        session: The publishing institution's session.
        folder: The folder with the panel's files.
        version: A number that is higher than the institution's earlier versions.

    Returns:
        The document's digest.

    Raises:
        Refused: `genomes.bad_panel`, and as `documents.publish`.
    """
    files = await asyncio.to_thread(panels.read_files, folder)
    region_names(await asyncio.to_thread(panels.load_panel, files))
    content = msgspec.json.encode(files)
    digest, _ = await published_documents.publish(
        session, content, DOCUMENT_NAME, version, "application/json"
    )
    return digest


async def adopted_panel(session: Session) -> Panel:
    """Fetch the panel that the network has adopted.

    Args:
        session: Any session.

    Returns:
        The validated panel.

    Raises:
        Refused: `documents.not_adopted` or `genomes.bad_panel`.
    """
    _, _, content = await published_documents.fetch_adopted(session.rpc, DOCUMENT_NAME)
    return await asyncio.to_thread(panels.decode_document, content)
