"""Install the pinned third-party tools of the conformance tests into the user's cache, and build their commands.

Each folder is named after the digest of its pins, so checkouts with different pins do not disturb each other.
`python -m tests.conformance.tools` installs everything.
"""

from __future__ import annotations

import base64
import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

from scripts.tooling.distribution import portal_build

HERE = Path(__file__).parent
INSTALL_TIMEOUT_S = 600
JAVA_RELEASE = "25"
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
COPY_ARTIFACT = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"
KEYCLOAK_VERSION = "26.7.3"
FHIR_PACKAGES = {
    "hl7.fhir.uv.ips@2.0.0": (
        "4PWToJ9b1FgXsm9DIvHiU6HO9Z5m75jxk0e0MXOmhFlf2m2slk/d6RoiSYIChKJlvmtJ7GbRftt7PphlwmZcbQ==",
        r"(StructureDefinition|ValueSet)-[\w-]+",
    ),
    "hl7.fhir.uv.extensions.r4@5.3.0-ballot-tc1": (
        "mhPmWj0dZvIC7JQLkqxT42/UpoIyYwFtSiIZbhX/ArfX96hR5oTqNvAUvMD+dMH45m4mGMQ19WyCZFpP1OLEbQ==",
        r"StructureDefinition-(allergyintolerance-abatement|flag-priority|individual-(genderIdentity|pronouns))",
    ),
}
"""Each package's SHA-512 digest, and the definitions that the International Patient Summary needs from it."""
EXAMPLE_PACKAGES = {
    "hl7.fhir.r4.examples@4.0.1": (
        "DXBdIZOeQaSKIgCU7w6HOC7sw/6BzylmipLkBW4f//pT+Bc94x+8LImwTdvaNThPJoOzpBzvxAzNqjeu3X/zLw==",
        r"PlanDefinition-[\w-]+",
    ),
}
"""The package of HL7's examples with its digest, and the examples that the tests of care plans apply."""
OHIF_PACKAGE = "@ohif/app@3.14.1"
OHIF_DIGEST = "B5b+CpmzK6TJ9iMCk7D0+sEYgVMg05F/NXyQ69tC/IJtaalkqjCvKUJX8diR5E9G/iWDLBP/yFT8DtrnIFyO/A=="
JVM_FLAGS = (
    *("-XX:TieredStopAtLevel=1", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
    *("-XX:+UseSerialGC", "-Xms1500m", "-Xmn300m", "-Xmx3g", "-XX:MetaspaceSize=512m", "-Xss4m"),
)
"""The programs are short-lived, so the optimising compiler would cost more than it saves. Their libraries are pinned
and need no verification. The heap starts large, because the JVM runs a full collection each time that it grows.
"""


class InstallationError(Exception):
    """A package manager failed. Tests report this as a failure, and do not skip."""


def missing_java() -> str:
    """Return a message if the Java toolchain is incomplete, and "" otherwise."""
    missing = [name for name in ("java", "javac", "mvn") if shutil.which(name) is None]
    return f"PATH has no {', '.join(missing)}. Install JDK {JAVA_RELEASE} and Maven 3.10." if missing else ""


def java_command(source: Path, *arguments: object) -> list[str]:
    """Return the command that runs a single-file Java program with the libraries of pom.xml."""
    options = ("--source", JAVA_RELEASE, "-cp", f"{java_libraries()}/*")
    return ["java", *JVM_FLAGS, *options, str(source), *map(str, arguments)]


def java_libraries() -> Path:
    """Return the folder that holds the JAR files of pom.xml."""

    def install(folder: Path) -> None:
        shutil.copy(HERE / "pom.xml", folder)
        _run(folder, "mvn", "--batch-mode", "--quiet", COPY_DEPENDENCIES, "-DoutputDirectory=lib")

    return _cached("java", (HERE / "pom.xml").read_bytes(), install) / "lib"


def keycloak() -> Path:
    """Return the folder of a Keycloak server that is built for an in-memory database, and so starts faster."""

    def install(folder: Path) -> None:
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz"
        _run(folder, "mvn", "--batch-mode", "--quiet", COPY_ARTIFACT, artifact, "-DoutputDirectory=.")
        path = folder / f"keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz"
        with tarfile.open(path) as archive:
            archive.extractall(folder, filter="data")
        path.unlink()
        script = f"keycloak-{KEYCLOAK_VERSION}/bin/kc.sh"
        _run(folder, "env", "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1", script, "build", "--db=dev-mem")

    return _cached("keycloak", KEYCLOAK_VERSION.encode(), install) / f"keycloak-{KEYCLOAK_VERSION}"


def node_modules() -> Path:
    """Return the `node_modules` folder that holds the packages of package-lock.json."""

    def install(folder: Path) -> None:
        for name in ("package.json", "package-lock.json"):
            shutil.copy(HERE / name, folder)
        _npm(folder, "ci", "--ignore-scripts", "--no-engine-strict")

    return _cached("npm", (HERE / "package-lock.json").read_bytes(), install) / "node_modules"


def node_environment() -> dict[str, str]:
    """Return an environment in which `require` finds the packages of package-lock.json."""
    return {**os.environ, "NODE_PATH": str(node_modules())}


def run_script(node_tools, name, value):
    """Pass a value as JSON to one of this folder's Node.js scripts, and return its JSON output."""
    node, environment = node_tools
    done = subprocess.run(
        [node, HERE / name],
        input=json.dumps(value),
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-2_000:]
    return json.loads(done.stdout)


def profiles() -> Path:
    """Return the folder that holds the definitions from FHIR_PACKAGES.

    They cannot be in package.json, because they declare FHIR packages as dependencies that npm does not have.
    """
    return _unpacked("profiles", FHIR_PACKAGES)


def plan_definitions() -> Path:
    """Return the folder that holds HL7's example PlanDefinitions."""
    return _unpacked("examples", EXAMPLE_PACKAGES)


def ohif() -> Path:
    """Return the folder of the built OHIF viewer."""

    def install(folder: Path) -> None:
        path = _packed(folder, OHIF_PACKAGE, OHIF_DIGEST)
        with tarfile.open(path) as archive:
            members = [member for member in archive if not member.name.endswith(".map")]
            archive.extractall(folder, members, filter="data")
        path.unlink()

    return _cached("ohif", OHIF_DIGEST.encode(), install) / "package/dist"


def _packed(folder: Path, package: str, digest: str) -> Path:
    _npm(folder, "pack", "--ignore-scripts", package)
    path = folder / f"{re.sub('[@/]', '-', package.removeprefix('@'))}.tgz"
    if base64.b64encode(hashlib.sha512(path.read_bytes()).digest()).decode() != digest:
        raise InstallationError(f"The archive of {package} does not have the pinned digest.")
    return path


def _unpacked(name: str, packages: dict[str, tuple[str, str]]) -> Path:
    def install(folder: Path) -> None:
        for package, (digest, wanted) in packages.items():
            path = _packed(folder, package, digest)
            with tarfile.open(path) as archive:
                for member in archive:
                    if re.fullmatch(rf"package/{wanted}\.json", member.name):
                        (folder / Path(member.name).name).write_bytes(archive.extractfile(member).read())
            path.unlink()

    return _cached(name, repr(packages).encode(), install)


def _cached(name: str, pins: bytes, install: Callable[[Path], None]) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "consilium" / "conformance"
    folder = cache / f"{name}-{hashlib.sha256(pins).hexdigest()[:12]}"
    cache.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.is_dir():
            partial = folder.with_suffix(".partial")
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir()
            install(partial)
            partial.rename(folder)
    return folder


def _npm(folder: Path, *arguments: str) -> None:
    node = portal_build.node()
    _run(folder, str(node), str(node.parents[1] / "lib/node_modules/npm/bin/npm-cli.js"), *arguments)


def _run(folder: Path, *command: str) -> None:
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S, check=False
    )
    if done.returncode != 0:
        raise InstallationError(f"{' '.join(command)} failed:\n{(done.stdout + done.stderr)[-3_000:]}")


def main() -> int:
    """Install every tool that this machine can run."""
    try:
        node_modules()
        profiles()
        plan_definitions()
        if reason := missing_java():
            print(f"The conformance tests that need Java will be skipped. {reason}", file=sys.stderr)
        else:
            java_libraries()
    except (InstallationError, portal_build.CannotBuild, subprocess.TimeoutExpired) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
