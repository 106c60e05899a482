"""What `deploy/` holds, for tests: its files, and nginx's with other ports and files than a server has."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command

from consilium.cli.main import app
from consilium.config.loader import load_config, variable_of, write_config
from consilium.config.sections import SECTIONS
from consilium.config.strict import folder_problems
from consilium.node.app.healthcheck import PORT_VARIABLE

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
NGINX = DEPLOY / "nginx" / "consilium.conf"

_WHOLE = """\
daemon off;
pid {folder}/nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
{config}
}}
"""


def nginx_for(folder: Path, certificate: tuple[str, str], ports: Mapping[int, int]) -> Path:
    """A whole configuration around ours, which listens on this machine alone. `ports` has what takes the place of each
    port of the file."""
    text = NGINX.read_text("utf-8")
    for name, path in zip(("chain.pem", "key.pem"), certificate, strict=True):
        text = text.replace(f"/etc/nginx/consilium/{name}", path)
    text = re.sub(r"listen \[::\]:\d+[^;]*;", "", text)
    text = re.sub(r"listen (\d+)", lambda found: f"listen 127.0.0.1:{ports[int(found[1])]}", text)
    text = re.sub(r"(127\.0\.0\.1):(7\d\d\d)", lambda found: f"{found[1]}:{ports[int(found[2])]}", text)
    whole = folder / "nginx.conf"
    whole.write_text(_WHOLE.format(folder=folder, config=text), "utf-8")
    return whole


def program(name: str) -> str:
    """A program of this machine, which may be where only root looks; skips the test where it is not installed."""
    found = shutil.which(name) or shutil.which(name, path="/usr/sbin:/usr/local/sbin")
    if found is None:
        pytest.skip(f"{name} is not installed")
    return found


def parse_command(words: Sequence[str]) -> None:
    """Take the arguments of a command line of ours, without running it. Raises click's errors."""
    command: Any = get_command(app)
    context = command.make_context("consilium", [], resilient_parsing=True)
    rest = list(words)
    while hasattr(command, "resolve_command"):
        name, command, rest = command.resolve_command(context, rest)
        if hasattr(command, "resolve_command"):
            context = command.make_context(name, [], parent=context, resilient_parsing=True)
    command.make_context(name, rest, parent=context)


def strict_problems(
    folder: Path, environment: Mapping[str, str], settings: Mapping[str, Mapping[str, Any]] | None = None
) -> list[str]:
    """Check that a sample turns on strict mode, and return its unsafe settings after `node init` and `backup init`."""
    path = folder / "consilium.toml"
    path.unlink(missing_ok=True)
    initial_settings = {
        "custodian": {"wallet_file": "institution.wallet"},
        "backup": {"target": "/srv/backups"},
    }
    write_config(path, {**initial_settings, **(settings or {})})
    config = load_config(path, environment)
    assert config.node.strict
    return folder_problems(config)


def unknown_variables(given: Iterable[str]) -> list[str]:
    """Those of an environment that no key of the configuration, the image's check or libpq reads."""
    known = {
        variable_of(section, key) for section, kind in SECTIONS.items() for key in kind.__struct_fields__
    }
    return sorted(set(given) - known - {PORT_VARIABLE, "PGPASSWORD"})
