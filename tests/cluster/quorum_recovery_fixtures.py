"""Fixtures and sample data that `test_quorum_recovery.py` shares with other test modules."""

import asyncio
import os
import shutil

import aiohttp
from typer.testing import CliRunner

from consilium.cli.context.nodes import target
from consilium.cli.main import app
from consilium.client.operations.network import operators
from consilium.client.wallet.file import LOCAL_COST, Wallet, save
from consilium.runtime.files import SECRET_MODE, write_atomically
from tests.cluster.founded_network import command, session_at, wait_status
from tests.cluster.runbook_fixtures import blocks
from tests.support.running import preloaded

RECOVER, CONFIRM, DIVERGED = "Recover the network", "Confirm a recovery", "A node that missed a recovery"


class Operators:
    """Types the runbook's lines in the folder above each institution's node."""

    def __init__(self, network):
        self.network = network

    async def type(self, name, line):
        if line == "systemctl start consilium":
            self.network.start(name)
        elif line == "systemctl stop consilium":
            if name in self.network.running:
                self.network.kill(name)
        else:
            process = await asyncio.create_subprocess_shell(
                line,
                cwd=self.network.folders[name].parent,
                env={
                    **os.environ,
                    "COLUMNS": "400",
                    "PATH": preloaded.search_path(),
                },
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
            )
            output = (await process.communicate())[0].decode()
            assert process.returncode in ((0, 1) if "doctor" in line else (0,)), f"{name}: {line}\n{output}"
            return output
        return ""

    async def follow(self, name, section, block=0, suffix=""):
        return "".join([await self.type(name, line + suffix) for line in blocks(section, "sh")[block]])

    async def declare(self, name, folder):
        """Give an institution two operators, and return the options that name each one's wallet."""
        node, passphrase_file = self.network.folders[name], folder / "operators.passphrase"
        write_atomically(passphrase_file, b"a sentence of several words", SECRET_MODE)
        wallet_options = []
        async with session_at(node) as session:
            wallets = [Wallet.create(person) for person in ("anna", "ben")]
            for wallet in wallets:
                save(wallet, folder / wallet.label, passphrase_file.read_text(), LOCAL_COST)
                wallet_options.append(
                    ("--wallet", folder / wallet.label, "--passphrase-file", passphrase_file)
                )
            acceptances = [
                operators.acceptance(session.chain_id, session.identity, wallet.signing) for wallet in wallets
            ]
            await operators.declare(session, acceptances)
        return wallet_options

    async def adopt_offline_key(self, name, folder):
        """Give an institution an offline key, and return the command that registered it."""
        node, request, signed = (
            self.network.folders[name],
            folder / f"{name}.request",
            folder / f"{name}.signed",
        )
        key = ("--key-file", folder / f"{name}.key", "--passphrase-file", node / "passphrase")
        offline_key = (await command("keys", "offline", "create", *key))["offline_key"]
        await command("keys", "online", "request", "--node", node, "--out", request)
        await command("keys", "offline", "sign", request, *key, "--out", signed, "--yes")
        adoption = ("keys", "offline", "adopt", signed, "--node", node, "--offline-key", offline_key)
        await command(*adoption)
        return adoption

    async def restore(self, names):
        for name in names:
            await self.type(name, "systemctl stop consilium")
        for name in names:
            shutil.rmtree(self.network.folders[name])
        await asyncio.gather(*(self.follow(name, RECOVER) for name in names))

    async def until(self, name, condition):
        return await wait_status(self.network.folders[name], condition)


async def attempt(*words):
    """Run a command that may fail, and return its output."""
    done = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, words), "--json"])
    return done.output


async def gauge(folder, name):
    node = target(str(folder))
    async with aiohttp.request(
        "GET", f"{node.url}/metrics", headers={"Authorization": f"Bearer {node.token}"}
    ) as reply:
        return next(
            float(line.split()[1]) for line in (await reply.text()).splitlines() if line.startswith(name)
        )
