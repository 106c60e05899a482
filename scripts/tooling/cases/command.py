"""Replay a folder of cases with known answers on a real local cluster: `scripts/cases DIR --json`.

DIR has a `cases.json`, which names its application, and the files that it refers to. The exit status is 0 if all
cases agree, 1 if one differs or cannot be replayed, and 2 if there is nothing to replay.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import Console

from consilium.appkit import plugins
from consilium.runtime.logging.setup import configure_logging
from consilium.testkit.cases import Adapter
from scripts.tooling.cases import report, speed
from scripts.tooling.cases.reading import (
    BadFolder,
    KnownCase,
    name_of,
    read_case,
    read_folder,
)
from scripts.tooling.cases.replaying import replay
from scripts.tooling.cases.sharing import shared

ALL_AGREE, DIFFERENT, BAD_INPUT, INTERRUPTED = 0, 1, 2, 130
WIDTH = 160


def parse(arguments: Sequence[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/cases", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "folder", type=Path, metavar="DIR", help="a folder with cases.json and its input files"
    )
    parser.add_argument("--only", nargs="+", metavar="CASE", help="replay only the cases with these ids")
    parser.add_argument("--json", action="store_true", help="print one JSON object on standard output")
    parser.add_argument(
        "--speed",
        action="store_true",
        help="report the steps per second of a large file, compared with `scripts/bench cluster`",
    )
    parser.add_argument(
        "--keep", type=Path, metavar="FOLDER", help="leave the networks' folders and logs here"
    )
    parser.add_argument("--quiet", action="store_true", help="print no progress")
    return parser.parse_args(arguments)


def adapters() -> dict[str, type[Adapter]]:
    """Return the replay adapters of all applications that have one."""
    names = [
        name
        for name in plugins.names()
        if (plugins.installed()[name].folder / "tests" / "replay.py").is_file()
    ]
    return {name: plugins.installed()[name].module("tests.replay").Replay for name in names}


def choose(metadata: Mapping[str, Any], adapters_by_name: Mapping[str, type[Adapter]]) -> type[Adapter] | str:
    """Return the adapter for a case file, or an error message if no adapter accepts it.

    If the file names several applications, their adapters are combined.
    """
    matching_adapters = [adapter for adapter in adapters_by_name.values() if adapter.takes(metadata)]
    if matching_adapters:
        return matching_adapters[0] if len(matching_adapters) == 1 else shared(matching_adapters)
    subject = (
        f"application {metadata['application']!r}" if "application" in metadata else "no application is named"
    )
    return (
        f"{subject}, and no adapter takes it; adapters: {', '.join(adapters_by_name) or 'none'} "
        + "(src/consilium/applications/NAME/tests/replay.py)"
    )


def read(
    options: argparse.Namespace, adapters_by_name: Mapping[str, type[Adapter]]
) -> tuple[list[KnownCase], type[Adapter]]:
    """Return the selected cases and their adapter. Raises BadFolder."""
    metadata, raw_cases = read_folder(options.folder)
    named_cases = [(name_of(raw_case, index), raw_case) for index, raw_case in enumerate(raw_cases)]
    if unknown_ids := set(options.only or ()) - {name for name, _ in named_cases}:
        raise BadFolder(f"--only {min(unknown_ids)}: no such case in {options.folder}")
    adapter_or_error = choose(metadata, adapters_by_name)
    adapter_class = Adapter if isinstance(adapter_or_error, str) else adapter_or_error
    cases = [
        read_case(options.folder, metadata, name, raw_case, adapter_class)
        for name, raw_case in named_cases
        if options.only is None or name in options.only
    ]
    if isinstance(adapter_or_error, str):
        cases = [replace(case, trouble=adapter_or_error) for case in cases]
    return cases, adapter_class


def main() -> int:
    options = parse()
    configure_logging("error", "console")

    def progress(text: str) -> None:
        if not options.quiet:
            print(text, file=sys.stderr, flush=True)

    try:
        cases, adapter = read(options, adapters())
    except BadFolder as error:
        print(f"error: {error}", file=sys.stderr)
        if options.json:
            print(json.dumps({"error": str(error)}))
        return BAD_INPUT
    replay_result = asyncio.run(replay(cases, adapter, progress, options.keep))
    json_report = report.as_json(replay_result.outcomes)
    if options.speed and replay_result.large_seconds:
        json_report["speed"] = speed.compare_with_cluster(
            replay_result.large_steps / replay_result.large_seconds, progress
        )
    if options.json:
        print(json.dumps(json_report, indent=2, ensure_ascii=False))
    else:
        report.show(json_report, Console(width=None if sys.stdout.isatty() else WIDTH))
    return ALL_AGREE if json_report["agree"] == json_report["cases"] else DIFFERENT


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        print("stopped", file=sys.stderr)
        sys.exit(INTERRUPTED)
