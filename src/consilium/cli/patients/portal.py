"""`consilium portal`: show the patient portal's address, or save the portal as a single file."""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path
from typing import Annotated

from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.client.user_files import write_new
from consilium.ledger.errors import Refused

EPILOG = example(
    "consilium portal demo/node-0",
    "consilium portal --save portal.html",
    "consilium portal --check portal.html",
)


@reported
def portal(
    node: Annotated[Path | None, argument("[NODE]", "The node's folder.")] = None,
    save: Annotated[
        Path | None,
        option(
            "--save FILE",
            "Save the portal as one file, to open from disk or host elsewhere, and print its SHA-256.",
        ),
    ] = None,
    check: Annotated[
        Path | None,
        option("--check FILE", "Check that a saved portal file is identical to this release's."),
    ] = None,
) -> Answer:
    """Show the address of the portal in which patients view their records and manage consent.

    The node serves the portal itself. Other devices need HTTPS and a host name to reach it.
    """
    from consilium.cli.context.nodes import node_config
    from consilium.config.portal_address import address
    from consilium.node.portal.pages import require_same, single_file

    if node is None and save is None and check is None:
        raise Refused("cli.bad_value", "give a node's folder, or a file with --save or --check")
    json_output = {}
    if check is not None:
        json_output = {"checked": str(check), "sha256": require_same(check)}
    if save is not None:
        page = single_file()
        write_new(save, page)
        json_output = {"file": str(save), "sha256": hashlib.sha256(page).hexdigest()}
    if node is not None:
        json_output["address"] = asyncio.run(address(node_config(node)))
    lines = [f"{check} is the page of this version."] if check is not None else []
    lines += [f"{json_output['sha256']}  {save}"] if save is not None else []
    return Answer(json_output, "\n".join([*lines, *([json_output["address"]] if node is not None else [])]))
