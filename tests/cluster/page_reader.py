"""Run the shell commands of a documentation page as its reader would."""

import os
import subprocess

from tests.support.running import preloaded

COMMAND_TIMEOUT_S = 120


class PageReader:
    """Runs commands in one folder. `replacements` maps a page's placeholders to the values that replace them."""

    def __init__(self, folder, **variables):
        self.replacements = {}
        self._folder = folder
        self._environment = {**os.environ, "PATH": preloaded.search_path(), **variables}

    def run(self, commands, status=0):
        """Run commands until one fails, check the exit status, and return the standard output."""
        for placeholder, value in self.replacements.items():
            commands = commands.replace(placeholder, value)
        result = subprocess.run(
            ["bash", "-ec", commands],
            cwd=self._folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        assert result.returncode == status, f"{commands}\n{result.stdout}\n{result.stderr}"
        return result.stdout

    def start(self, command, output_file):
        """Start a command that the reader leaves running, and return its process."""
        with output_file.open("wb") as output:
            return subprocess.Popen(
                ["bash", "-c", f"exec {command}"],
                cwd=self._folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )
