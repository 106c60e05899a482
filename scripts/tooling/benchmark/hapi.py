"""Run HAPI FHIR's JPA server on a private PostgreSQL server. The first run downloads it from Maven Central."""

from __future__ import annotations

import asyncio
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import psutil  # type: ignore[import-untyped]

from scripts.tooling.benchmark import postgresql, probe
from scripts.tooling.benchmark.fhir_load import Server

SOURCES: Final = Path(__file__).with_name("hapi_server")
CLASS_PATH_GOAL: Final = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"
JAVA_OPTIONS: Final = (
    "-Xms2g",
    "-Xmx2g",
    "-XX:-UseDynamicNumberOfCompilerThreads",  # `_compiler_cpu_s` cannot see a thread that has ended.
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
)
START_TIMEOUT_S: Final = 900.0


def missing() -> str | None:
    """Return why HAPI cannot run here, or None if it can."""
    for program in ("java", "javac", "mvn"):
        if shutil.which(program) is None:
            return f"HAPI needs Java 25 and Maven 3.10, but `{program}` is not on PATH"
    return postgresql.missing()


@asynccontextmanager
async def running() -> AsyncIterator[Server]:
    """Run HAPI with an empty database. Raises RuntimeError if it cannot be built or started.

    Its CPU time leaves out Java's compiler threads, because a server that has run for days no longer compiles.
    """
    class_path = await asyncio.to_thread(_build)
    async with postgresql.running() as database:
        with tempfile.TemporaryFile() as log:
            process = await asyncio.create_subprocess_exec(
                "java",
                *JAVA_OPTIONS,
                f"-Ddatabase.url={database.jdbc_url}",
                *("-cp", class_path, "Launcher"),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )

            def cpu_s() -> dict[str, float]:
                java_s = probe.tree_cpu_s(process.pid) - _compiler_cpu_s(process.pid)
                return {"server": java_s, "database": database.cpu_s()}

            try:
                async with asyncio.timeout(START_TIMEOUT_S):
                    url = (await process.stdout.readline() if process.stdout else b"").decode().strip()
                if not url.startswith("http"):
                    log.seek(0)
                    raise RuntimeError(
                        f"HAPI did not start: {url}{log.read()[-6_000:].decode(errors='replace')}"
                    )
                yield Server(url, cpu_s, prepare=database.analyse)
            finally:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()


def _build() -> str:
    """Download the packages and compile the launcher, unless the cache has them. Return the class path."""
    project, source = SOURCES / "pom.xml", SOURCES / "Launcher.java"
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "consilium-peers"
    folder = cache / f"hapi-{hashlib.sha256(project.read_bytes() + source.read_bytes()).hexdigest()[:16]}"
    packages_file, is_built = folder / "packages", (folder / "Launcher.class").exists()
    if not is_built or not all(map(os.path.exists, packages_file.read_text("utf-8").split(os.pathsep))):
        folder.mkdir(parents=True, exist_ok=True)
        _run("mvn", "-B", "-q", "-f", str(project), CLASS_PATH_GOAL, f"-Dmdep.outputFile={packages_file}")
        _run("javac", "--release=25", "-cp", packages_file.read_text("utf-8"), "-d", str(folder), str(source))
    return f"{folder}{os.pathsep}{packages_file.read_text('utf-8')}"


def _run(*command: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise RuntimeError(f"{command[0]} failed: {(result.stdout + result.stderr)[-3_000:]}")


def _compiler_cpu_s(pid: int) -> float:
    total_s = 0.0
    for thread in psutil.Process(pid).threads():
        with suppress(OSError):
            if "Compiler" in Path(f"/proc/{pid}/task/{thread.id}/comm").read_text(encoding="utf-8"):
                total_s += thread.user_time + thread.system_time
    return total_s
