"""Build the wheel and install it as a user does, with pip's choice of dependencies, and run its commands."""

import asyncio
import json
import os
import subprocess
import sys
import venv
from contextlib import asynccontextmanager

from tests.support.suites import PROJECT

PIP_TIMEOUT_S = 900
COMMAND_TIMEOUT_S = 240
VISIBLE_WITHIN_S = 120
POLL_S = 0.3
PASSPHRASE = "a sentence of several words"


def install_wheel(folder):
    """Install the checkout's wheel into a new environment in a folder, and return that environment's `bin`."""
    venv.create(folder / "environment", with_pip=True, symlinks=True)
    programs = folder / "environment" / "bin"

    def pip(*arguments):
        command = [programs / "pip", "--quiet", "--disable-pip-version-check", *arguments]
        subprocess.run(
            command, cwd=folder, env=users_environment(programs), timeout=PIP_TIMEOUT_S, check=True
        )

    pip("wheel", "--no-deps", "--wheel-dir", "dist", PROJECT)
    pip("install", *(folder / "dist").glob("*.whl"))
    return programs


def users_environment(programs):
    """Return this process's environment without anything that leads to the checkout or its packages."""
    variables = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("CONSILIUM_", "PYTHON", "PYTEST", "VIRTUAL_ENV"))
    }
    folders = [folder for folder in os.environ["PATH"].split(os.pathsep) if not folder.startswith(sys.prefix)]
    return variables | {"PATH": os.pathsep.join([str(programs), *folders])}


class Terminal:
    """Runs the installed programs in one folder outside the checkout."""

    def __init__(self, programs, folder):
        self.folder = folder
        self._programs = programs
        self._environment = users_environment(programs) | {"XDG_STATE_HOME": str(folder / "state")}

    async def run(self, program, *arguments, status=0, **variables):
        """Run a program, check its exit status unless that is None, and return its standard output."""
        result = await asyncio.to_thread(
            subprocess.run,
            [self._programs / program, *map(str, arguments)],
            cwd=self.folder,
            env=self._environment | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
        )
        assert status in (None, result.returncode), f"{program} {arguments}\n{result.stdout}\n{result.stderr}"
        return result.stdout

    async def consilium(self, words, *arguments, status=0, **variables):
        """Run a command, whose first words are given as one string, and return its JSON result."""
        output = await self.run("consilium", *words.split(), *arguments, "--json", status=status, **variables)
        return json.loads(output)

    async def as_person(self, words, *arguments, status=0):
        """Run a command for somebody who types the passphrase of a wallet."""
        return await self.consilium(words, *arguments, status=status, CONSILIUM_PASSPHRASE=PASSPHRASE)

    @asynccontextmanager
    async def gateway(self, node):
        """Run a node's gateway, and provide what it prints when it is ready."""
        async with self.server("gateway", "start", node, "--json") as process:
            yield json.loads(await asyncio.wait_for(process.stdout.readuntil(b"\n}\n"), COMMAND_TIMEOUT_S))

    @asynccontextmanager
    async def server(self, *arguments):
        """Run a node or a gateway until the block ends."""
        process = await asyncio.create_subprocess_exec(
            *(self._programs / "consilium", *arguments, "--stop-on-eof"),
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        try:
            yield process
        finally:
            process.stdin.close()
            try:
                await asyncio.wait_for(process.wait(), COMMAND_TIMEOUT_S)
            except TimeoutError:
                process.kill()
                raise


async def eventually(ask, condition=bool):
    """Return the first answer that meets a condition. Institutions learn of a block at different times."""
    deadline_s = asyncio.get_running_loop().time() + VISIBLE_WITHIN_S
    while not condition(answer := await ask()):
        assert asyncio.get_running_loop().time() < deadline_s, answer
        await asyncio.sleep(POLL_S)
    return answer


async def send_over_mllp(message, port):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"\x0b" + message.replace("\n", "\r").encode() + b"\x1c\r")
    reply = await asyncio.wait_for(reader.readuntil(b"\x1c\r"), VISIBLE_WITHIN_S)
    writer.close()
    await writer.wait_closed()
    return reply.decode()
