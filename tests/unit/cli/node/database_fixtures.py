"""Fixtures and sample data that `test_database.py` shares with other test modules."""

import json

from typer.testing import CliRunner

from consilium.cli.doctor import database_checks
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.main import app
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.directory import Directory

ADA = b"a" * 16


def run(*arguments, status=0):
    done = CliRunner().invoke(app, [*map(str, arguments), "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def opened(folder):
    config = node_config(folder)
    return open_database(config, open_wallet(config))


def diagnosed(folder):
    try:
        return [one.code for one in database_checks.database(ExaminedNode(folder))]
    except Refused as refusal:
        return [refusal.code]


def new_node(folder, url=""):
    run(
        "node",
        "init",
        folder,
        "--name",
        "North",
        "--address",
        "127.0.0.1:7100",
        "--rpc",
        "127.0.0.1:7200",
        "--generate-passphrase",
    )
    run("node", "set", folder, f"database.url={url}")
    assert diagnosed(folder) == []
    with opened(folder) as database:
        Directory(database).register(ADA, b"locator", b"sealed", "patient", 1)
    return folder
