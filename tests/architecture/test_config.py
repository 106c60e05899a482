"""Every key of the configuration has an effect: something reads it. `scripts/docs` writes the page."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path
from typing import get_type_hints

import msgspec
import pytest

from consilium.config.sections import SECTIONS, Config
from tests.architecture.rules import parse, product_files, source_of, walk

TAKES_CONFIG = re.compile(r"\bconfig: Config\b")


@cache
def _attributes(path: Path) -> set[str]:
    return {node.attr for node in walk(parse(path)) if isinstance(node, ast.Attribute)}


def _is_read(key: str) -> bool:
    """Return whether the node, its FHIR endpoint or a section's own property reads an attribute of this name."""
    paths = product_files("node", "gateway", "config", "ingest", "cli", "runtime", "testkit")
    return any(f".{key}" in source_of(path) and key in _attributes(path) for path in paths)


def test_every_configuration_section_that_the_code_reads_exists() -> None:
    """`config.s3` without a section would end every node at its start, and nothing else."""
    names = set(Config.__struct_fields__)
    read = {
        node.attr
        for path in product_files("node", "config")
        if TAKES_CONFIG.search(path.read_text(encoding="utf-8"))
        for node in walk(parse(path))
        if isinstance(node, ast.Attribute) and ast.unparse(node.value) in ("config", "self._config")
    }
    assert sorted(read - names - set(dir(Config))) == []
    assert names == {"folder", *SECTIONS}


@pytest.mark.parametrize("section", SECTIONS)
def test_every_configuration_key_has_a_description(section: str) -> None:
    hints = get_type_hints(SECTIONS[section], include_extras=True)
    told = {
        key: [meta.description for meta in hint.__metadata__ if isinstance(meta, msgspec.Meta)]
        for key, hint in hints.items()
    }
    assert [
        key for key, texts in told.items() if not any(text and text.endswith(".") for text in texts)
    ] == []


@pytest.mark.parametrize("section", SECTIONS)
def test_every_configuration_key_is_used_by_the_code(section: str) -> None:
    assert [key for key in SECTIONS[section].__struct_fields__ if not _is_read(key)] == []
