"""`scripts/bench genomes`: measure the time and peak memory of the commands that stream a whole-genome VCF.

Each command runs in its own process, and its peak is the resident set size that the kernel reports when it exits.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from consilium.appkit import demo_actors
from consilium.appkit.cli.inputs import PASSPHRASE_VARIABLE
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats.builds import CHROMOSOME_LENGTHS
from consilium.applications.genomes.formats.libraries import library
from consilium.client import wallet as wallets
from consilium.testkit.local_cluster import LocalCluster
from scripts.benchmark.files import run_command

PASSPHRASE: Final = "the passphrase of a benchmark"
CALLS: Final = 4_096
"""The number of different calls from which the lines are drawn."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    parser.add_argument("--lines", type=int, default=5_000_000, help="lines in the VCF (default 5,000,000)")


async def run(chosen: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Call, import and export a generated genome on a network of one node."""
    os.environ[PASSPHRASE_VARIABLE] = PASSPHRASE
    with tempfile.TemporaryDirectory(prefix="consilium-genomes-") as name:
        vcf, wallet, key, out = (
            f"{name}/{file}" for file in ("genome.vcf", "wallet", "key.pub", "genome.c4gh")
        )
        found: dict[str, Any] = {"vcf_bytes": await asyncio.to_thread(_write_files, Path(name), chosen.lines)}
        async with LocalCluster(1) as cluster:
            patient, node = await demo_actors.patient(cluster.session(0)), str(cluster.nodes[0].path)
            await asyncio.to_thread(
                wallets.save, patient.wallet, Path(wallet), PASSPHRASE, wallets.Cost(1, 8 * 1024)
            )
            commands = {
                "call": (vcf, "--panel", name),
                "import": (vcf, "--panel", name, "--patient", patient.identity.hex(), "--node", node),
                "export": ("--to", key, "--out", out, "--wallet", wallet, "--node", node),
            }
            for command, words in commands.items():
                progress(f"genomes {command}")
                await cluster.wait_level()
                found[command] = await run_command(("genomes", command, *words))
    return found


def _write_files(folder: Path, lines: int) -> int:
    """Write the sample panel, a key pair, and a VCF with evenly spaced variants. Return the VCF's size."""
    for name, text in sample.PANEL_FILES.items():
        (folder / name).write_text(text)
    library("crypt4gh.keys.c4gh").generate(folder / "key.sec", folder / "key.pub", None, None)
    noise, step = random.Random(1), sum(CHROMOSOME_LENGTHS.values()) // lines
    calls = [_call(noise) for _ in range(CALLS)]
    with (folder / "genome.vcf").open("w") as file:
        file.write(sample.HEADER)
        for chromosome, length in CHROMOSOME_LENGTHS.items():
            file.writelines(
                f"{chromosome}\t{at}\t{noise.choice(calls)}" for at in range(1, length, max(step, 1))
            )
        return file.tell()


def _call(noise: random.Random) -> str:
    """Return the columns after POS, with the fields that GATK writes."""
    ref, alt = noise.sample("ACGT", 2)
    first, second, quality = noise.randint(8, 30), noise.randint(8, 30), noise.randint(100, 999)
    info = f"AC=1;AF=0.5;AN=2;DP={first + second};FS={noise.random():.3f};MQ=60;QD={noise.uniform(2, 30):.2f}"
    values = f"0/1:{first},{second}:{first + second}:99:{quality},0,{noise.randint(100, 999)}"
    return f".\t{ref}\t{alt}\t{quality}\tPASS\t{info}\tGT:AD:DP:GQ:PL\t{values}\n"
