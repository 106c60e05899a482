"""`deploy/nginx`: nginx takes it, and what it tells the node's configuration can be told. `tests/cluster/test_nginx.py`
has it before a node."""

from __future__ import annotations

import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from consilium.config.loader import load_config, write_config
from tests.support.deployed import NGINX, nginx_for, program, strict_problems
from tests.support.servers.certificates import self_signed


@pytest.mark.integration
def test_nginx_accepts_the_configuration(tmp_path: Path, reserved_port) -> None:
    nginx = program("nginx")
    ports = {port: reserved_port() for port in (80, 443, 7400, 7300)}
    config = nginx_for(tmp_path, self_signed(tmp_path), ports)
    done = subprocess.run(
        [nginx, "-t", "-c", str(config), "-p", str(tmp_path)], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr


def test_the_suggested_node_settings_match_the_nginx_hosts_and_ports(tmp_path: Path) -> None:
    text = NGINX.read_text("utf-8")
    told = tomllib.loads("\n".join(re.findall(r"^#   (.*)$", text, re.M)))
    write_config(tmp_path / "consilium.toml", told)
    config = load_config(tmp_path / "consilium.toml", {})
    names = re.findall(r"^    server_name (\S+);$", text, re.M)
    assert names == [*config.rpc.hosts, config.gateway.url.split("/")[2]]
    passed = [int(port) for port in re.findall(r"proxy_pass http://127\.0\.0\.1:(\d+);", text)]
    assert passed == [config.rpc.portal_port, config.gateway.port]
    assert strict_problems(tmp_path, {}, told) == []
