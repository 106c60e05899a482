"""`consilium gateway follow`: the FHIR connector, which imports changes from the hospital's FHIR server."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from consilium.appkit.cli import options
from consilium.appkit.cli.output import Answer, example, reporting, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.custodians import custodian_targets
from consilium.cli.context.nodes import node_config, target
from consilium.cli.gateway.wallet import gateway_wallet
from consilium.config.sections.gateway import FollowSection
from consilium.gateway import errors  # noqa: F401 (declares `following.bad_source`)
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony

if TYPE_CHECKING:
    from consilium.config.loader import Config
    from consilium.gateway.protocols.connector.source import Source

EPILOG: Final = example(
    "consilium gateway follow https://ehr.st-anna.example/fhir --node demo/node-0",
    "consilium gateway follow --node demo/node-0 --status",
    "consilium gateway follow --node demo/node-0 --new-key follow.jwk",
)


def follow(
    node: options.NodeFolder,
    url: Annotated[
        str, argument("[URL]", "The FHIR server's base URL.", show_default="`url` in `[follow]`")
    ] = "",
    client_id: Annotated[str, option("--client-id ID", "The connector's client id at that server.")] = "",
    key: Annotated[Path | None, option("--key FILE", "The connector's private key, as JWK or PEM.")] = None,
    group: Annotated[str, option("--group Group/ID", "Import only the patients in this Group.")] = "",
    opted_out: Annotated[
        list[str] | None,
        option("--opted-out Group/ID", "A Group or List of patients to exclude. Repeatable."),
    ] = None,
    custodian: options.Custodian = None,
    once: Annotated[bool, option("--once", "Exit after importing the server's current contents.")] = False,
    confirm_gone: Annotated[
        bool,
        option(
            "--confirm-gone",
            "Confirm that resources missing from the server were deleted, however many there are.",
        ),
    ] = False,
    status: Annotated[bool, option("--status", "Show the connector's status and exit.")] = False,
    new_key: Annotated[
        Path | None,
        option(
            "--new-key FILE",
            "Write a new private key to this file, print the public key to register at the server, and exit.",
        ),
    ] = None,
    as_json: options.Json = False,
) -> None:
    """Continuously import new, corrected and deleted resources from the hospital's FHIR server.

    The connector resumes from where it stopped and never imports a change twice. `[follow]` in the node's
    configuration has these settings and more.
    """
    with reporting(as_json, is_look_up=status) as report:
        if new_key is not None:
            report.answer(_generate_key(new_key))
            return
        node_target = target(str(node)) if not status else None
        config = (
            node_config(node) if node_target is None or node_target.config is None else node_target.config
        )
        if node_target is None:
            report.answer(_status(config))
            return
        source, tls = _build_source(config, url, client_id, key, group, opted_out)

        from consilium.config.hybrid_tls import enforce_hybrid_tls
        from consilium.gateway.app import connector_process
        from consilium.gateway.app.sidecar import SidecarConfig

        enforce_hybrid_tls(config)
        sidecar_config = SidecarConfig(
            config,
            ceremony.read_genesis(config.genesis_path),
            gateway_wallet(config),
            node_target,
            custodian_targets(custodian),
        )
        try:
            change_count = connector_process.follow(
                sidecar_config, source, tls=tls, is_once=once, is_confirmed=confirm_gone
            )
        except connector_process.ItemsOpen as items_open:
            summary_text = f"changes since the last run: {items_open.changed}"
            json_output = {"url": source.base, "changed": items_open.changed, "review": items_open.waiting}
            report.stands(json_output, lambda console: console.print(summary_text))
            raise
        if once:
            report.answer(
                Answer(
                    {"url": source.base, "changed": change_count},
                    f"changes since the last run: {change_count}",
                )
            )


def _build_source(
    config: Config, url: str, client_id: str, key: Path | None, group: str, opted_out: list[str] | None
) -> tuple[Source, ssl.SSLContext | None]:
    """Build the connector's settings from the command's options and the `[follow]` section.

    The section is ignored if its `url` names a different server from the command line.

    Raises:
        Refused: `config.*`, or `following.bad_source`, also if a configured patient list would be ignored.
    """
    from consilium.gateway.protocols.connector import keys
    from consilium.gateway.protocols.connector.source import Source

    section = config.follow
    if url and section.url and url.rstrip("/") != section.url.rstrip("/"):
        for setting, option_value in (("opted_out", opted_out), ("group", group)):
            if getattr(section, setting) and not option_value:
                raise Refused(
                    "following.bad_source",
                    f"`{setting}` in `[follow]` applies to {section.url}, not to {url}: omit the address, or give "
                    f"--{setting.replace('_', '-')}, or set CONSILIUM_FOLLOW_{setting.upper()} to an empty value if "
                    "this server has no such list",
                )
        section = FollowSection()
    if not (url or section.url):
        raise Refused(
            "following.bad_source", "give the server's URL as an argument, or set `url` in `[follow]`"
        )
    key_path = key or (config.folder / section.key_file if section.key_file else None)
    source = Source(
        url=section.url or url,
        client_id=client_id or section.client_id,
        key=None if key_path is None else keys.read(key_path),
        token_url=section.token_url,
        scope=section.scope,
        hosts=tuple(section.hosts),
        group=group or section.group,
        opted_out=tuple(dict.fromkeys([*section.opted_out, *(opted_out or ())])),
        types=tuple(section.types),
        by=section.by,
        every_s=section.every_s,
    )
    if not section.ca_file:
        return source, None
    ca_path = config.folder / section.ca_file
    try:
        return source, ssl.create_default_context(cafile=ca_path)
    except (OSError, ssl.SSLError) as error:
        raise Refused("following.bad_source", f"{ca_path}: {error}") from None


def _generate_key(path: Path) -> Answer:
    from consilium.gateway.protocols.connector import keys

    try:
        public_key_set = keys.public_set(keys.make(path))
    except FileExistsError:
        raise Refused(
            "following.bad_source", f"{path} already exists: a key file is never overwritten"
        ) from None
    except OSError as error:
        raise Refused("following.bad_source", f"{path}: {error.strerror}") from None
    return Answer(public_key_set, json.dumps(public_key_set, indent=1))


def _status(config: Config) -> Answer:
    """Return the connector's status for every server that this node has imported from."""
    from consilium.cli.context.nodes import wallet_of
    from consilium.database import open_database
    from consilium.gateway.protocols.connector.status import statuses

    with open_database(config, wallet_of(config)) as database:
        connector_statuses = statuses(database)
    rows = [(name, value) for status in connector_statuses for name, value in _status_rows(status)]
    return Answer(
        connector_statuses, table(f"FHIR connectors: {len(connector_statuses)}", ("what", ""), rows)
    )


def _status_rows(status: dict[str, Any]) -> Iterator[tuple[str, str]]:
    resource_counts, problem = status["resources"], status.get("trouble")
    yield "server", status.get("url", "")
    yield "follows", "yes" if status["runs"] else "no: start `consilium gateway follow`"
    yield "last full sync", when(status["round_ms"]) if status.get("round_ms") else "not yet"
    if problem:
        retry_text = f"; next attempt at {when(problem['again_ms'])}" if status["runs"] else ""
        yield (
            "waits",
            f"{problem['code']}: {problem['detail']}, since {when(problem['since_ms'])}{retry_text}",
        )
    yield "resources", ", ".join(f"{outcome} {count}" for outcome, count in resource_counts.items()) or "none"
    if status["review"]:
        yield "open review items", f"{status['review']}: run `consilium review list`"
    for field in ("types_left_out", "left_out"):
        for name, reason in status.get(field, {}).items():
            yield "left out", f"{name}: {reason}"
    for old_id, surviving_id in status.get("merged", {}).items():
        yield "merged", f"{old_id} was merged into {surviving_id}"
