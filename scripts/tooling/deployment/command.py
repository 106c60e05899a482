"""Deploy four institutions on separate hosts of this machine, with the commands of the operator's guide.

Each host is a network namespace, 50 ms away from the others, and runs an installed wheel behind the shipped nginx
configuration. The network starts on the previous release in strict mode, upgrades host by host, and votes for any new
rules. Each member then applies one file, and a patient takes the journey of care while one host is cut off.

The script needs Linux, root, nginx, PostgreSQL, SeaweedFS, a /usr/bin/python3 that the previous release supports, and
a checkout whose Python every user may run. It works in namespaces of its own,
which cannot reach the machine's network and disappear when it ends. The exit status is 1 if a step fails.
"""

from __future__ import annotations

import argparse
import os
import shutil
import stat
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from scripts.tooling import ROOT
from scripts.tooling.deployment import releases, servers

PROGRAMS: Final = (
    "ip",
    "ss",
    "unshare",
    "nsenter",
    "runuser",
    "setpriv",
    "systemd-sysusers",
    "openssl",
    "nginx",
    "weed",
)
ISOLATE: Final = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
REAP_CHILDREN: Final = ("sh", "-c", '"$@"; exit $?', "init")
"""The first process of a PID namespace must collect the services that have ended, which a waiting shell does."""
LOG_LINES_SHOWN: Final = 15


def missing_requirements() -> list[str]:
    """Return what this machine lacks."""
    missing = [program for program in (*PROGRAMS, releases.SYSTEM_PYTHON) if not shutil.which(program)]
    if servers.postgresql_programs() is None:
        missing.append("PostgreSQL")
    if not all(folder.stat().st_mode & stat.S_IXOTH for folder in releases.CHECKOUT_PYTHON.parents):
        missing.append(f"a Python that every user may run, in place of {releases.CHECKOUT_PYTHON}")
    if os.geteuid() != 0:
        missing.append("root privileges")
    return missing


def show_logs(folder: Path) -> None:
    """Print the end of each service's log."""
    for log in sorted(folder.glob("host-*/var/log/*.log")):
        lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        print(f"\n== {log.relative_to(folder)}", *lines, sep="\n", file=sys.stderr)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="scripts/deployment", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.parse_args()
    if missing := missing_requirements():
        parser.error(f"the deployment needs {', '.join(missing)}. See CONTRIBUTING.md.")
    os.umask(0o022)  # The services' user must be able to read the installed releases.
    releases.install_old_release()
    releases.install_checkout()
    with tempfile.TemporaryDirectory(prefix="consilium-deployment-") as name:
        folder = Path(name)
        result = subprocess.run(
            [*ISOLATE, *REAP_CHILDREN, sys.executable, "-m", "scripts.tooling.deployment", name],
            cwd=ROOT,
            env=os.environ | {"SSL_CERT_FILE": str(servers.create_authority(folder))},
            check=False,
        )
        if result.returncode != 0:
            show_logs(folder)
    return 0 if result.returncode == 0 else 1


if __name__ == "__main__":
    sys.exit(main())
