"""A founder's folder, and an invitation from it."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from consilium.client.wallet.file import LOCAL_COST
from consilium.config.loader import Config
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.node.membership.invitations.invitation import Invitation
from consilium.node.membership.invitations.issuing import issue

DAY_MS = 24 * 60 * 60 * 1_000


@pytest.fixture
def host(tmp_path: Path) -> Config:
    """The folder of a founder whose node does not run."""
    place = NodeEndpoints("west.example:7100", ("127.0.0.1", 7100), ("127.0.0.1", 9))
    card = ceremony.make_folder(
        tmp_path / "west", "west", place, "a passphrase", passphrase_file="x", cost=LOCAL_COST
    )
    return ceremony.join(tmp_path / "west", ceremony.build_genesis("west", [card], 1_700_000_000_000), [], {})


@pytest.fixture
def invitation(host: Config) -> Invitation:
    return invited(host)


def invited(host: Config, name: str = "St. Anna") -> Invitation:
    ends_ms = time.time_ns() // 1_000_000 + DAY_MS
    return issue(host, name, "validator", ["author", "custodian"], ends_ms, rules={"shared": 4})
