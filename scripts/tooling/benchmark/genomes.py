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
from scripts.tooling.benchmark.files import run_command

PASSPHRASE: Final = "the passphrase of a benchmark"
CALLS: Final = 4_096
"""The number of distinct variant calls from which the VCF's lines are drawn."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    parser.add_argument("--lines", type=int, default=5_000_000, help="lines in the VCF (default 5,000,000)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Call, import and export a generated genome on a network of one node."""
    os.environ[PASSPHRASE_VARIABLE] = PASSPHRASE
    with tempfile.TemporaryDirectory(prefix="consilium-genomes-") as folder_name:
        vcf_path, wallet_path, key_path, export_path = (
            f"{folder_name}/{file}" for file in ("genome.vcf", "wallet", "key.pub", "genome.c4gh")
        )
        figures: dict[str, Any] = {
            "vcf_bytes": await asyncio.to_thread(_write_files, Path(folder_name), arguments.lines)
        }
        async with LocalCluster(1) as cluster:
            patient, node_folder = await demo_actors.patient(cluster.session(0)), str(cluster.nodes[0].path)
            await asyncio.to_thread(
                wallets.save, patient.wallet, Path(wallet_path), PASSPHRASE, wallets.Cost(1, 8 * 1024)
            )
            commands = {
                "call": (vcf_path, "--panel", folder_name),
                "import": (
                    vcf_path,
                    "--panel",
                    folder_name,
                    "--patient",
                    patient.identity.hex(),
                    "--node",
                    node_folder,
                ),
                "export": (
                    "--to",
                    key_path,
                    "--out",
                    export_path,
                    "--wallet",
                    wallet_path,
                    "--node",
                    node_folder,
                ),
            }
            for command, command_arguments in commands.items():
                progress(f"genomes {command}")
                await cluster.wait_level()
                figures[command] = await run_command(("genomes", command, *command_arguments))
    return figures


def _write_files(folder: Path, line_count: int) -> int:
    """Write the sample panel, a key pair, and a VCF with evenly spaced variants. Return the VCF's size."""
    for name, text in sample.PANEL_FILES.items():
        (folder / name).write_text(text)
    library("crypt4gh.keys.c4gh").generate(folder / "key.sec", folder / "key.pub", None, None)
    rng, step = random.Random(1), sum(CHROMOSOME_LENGTHS.values()) // line_count
    variant_calls = [_variant_columns(rng) for _ in range(CALLS)]
    with (folder / "genome.vcf").open("w") as file:
        file.write(sample.HEADER)
        for chromosome, length in CHROMOSOME_LENGTHS.items():
            file.writelines(
                f"{chromosome}\t{position}\t{rng.choice(variant_calls)}"
                for position in range(1, length, max(step, 1))
            )
        return file.tell()


def _variant_columns(rng: random.Random) -> str:
    """Return a random variant's VCF columns after POS, with the fields that GATK writes."""
    ref, alt = rng.sample("ACGT", 2)
    ref_depth, alt_depth, quality = rng.randint(8, 30), rng.randint(8, 30), rng.randint(100, 999)
    info = (
        f"AC=1;AF=0.5;AN=2;DP={ref_depth + alt_depth};FS={rng.random():.3f};MQ=60;QD={rng.uniform(2, 30):.2f}"
    )
    values = f"0/1:{ref_depth},{alt_depth}:{ref_depth + alt_depth}:99:{quality},0,{rng.randint(100, 999)}"
    return f".\t{ref}\t{alt}\t{quality}\tPASS\t{info}\tGT:AD:DP:GQ:PL\t{values}\n"
