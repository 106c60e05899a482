"""A command opens the institution's database with the institution's wallet, whoever signs."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from consilium.appkit import StoreLocation
from consilium.client.wallet import Wallet
from consilium.database import StoreSchema, open_database
from tests.support.databases import institution_config

pytestmark = pytest.mark.extended

SCHEMA = StoreSchema("empty")


class Node:
    def __init__(self, folder):
        self.folder, self.wallet, self.opened = folder, Wallet.create(""), 0

    def institution(self):
        self.opened += 1
        return self.wallet


@pytest.mark.parametrize("is_own", [True, False])
def test_only_the_institutions_wallet_creates_and_opens_its_database(tmp_path, is_own):
    config, node = institution_config(tmp_path), Node(tmp_path)
    session = SimpleNamespace(wallet=node.wallet if is_own else Wallet.create(""))
    for _ in range(2):
        StoreLocation.of(session, node, "notes").open(SCHEMA).close()
    assert node.opened == (1 if is_own else 2)
    open_database(config, node.wallet).close()


def test_a_store_outside_the_node_folder_gets_a_separate_database(tmp_path):
    institution_config(tmp_path / "node")
    node = Node(tmp_path / "node")
    location = StoreLocation.of(SimpleNamespace(wallet=node.wallet), node, "notes", tmp_path / "mine")
    with location.open(SCHEMA) as database:
        assert (location.is_in_node_folder, database.folder) == (False, tmp_path / "mine.database")
    assert node.opened == 0


@pytest.mark.integration
def test_an_applications_commands_and_client_do_not_import_sqlalchemy():
    program = """
import importlib, pkgutil, sys
from consilium.appkit import plugins
for plugin in plugins.installed().values():
    plugin.module(plugin.manifest.client)
    for module in pkgutil.iter_modules([str(plugin.folder / "cli")]):
        importlib.import_module(f"{plugin.package}.cli.{module.name}")
        assert "sqlalchemy" not in sys.modules, f"{plugin.package}.cli.{module.name}"
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
