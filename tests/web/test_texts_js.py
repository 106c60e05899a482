"""The portal's words: every language has all of them, with the same values to fill in, in the portal's own pages and in
those that applications bring."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PLACES = (ROOT / "web" / "portal", *sorted((ROOT / "src/consilium/applications").glob("*/portal")))
ALL = """
const files = JSON.parse(process.argv[1]);
const texts = {};
for (const file of files) {
  const more = (await import(file)).default;
  const twice = Object.keys(more).find((key) => key in texts
    && JSON.stringify(texts[key]) !== JSON.stringify(more[key]));
  if (twice) throw new Error(`${file}: ${twice} has another text already`);
  Object.assign(texts, more);
}
console.log(JSON.stringify(texts));
"""
COMMENT = re.compile(r"^\s*(//|/?\*).*$", re.MULTILINE)
USED = re.compile(r"""\bt\("([\w.]+)\"""")


def test_both_languages_define_every_text_key_that_the_scripts_use(node_program: Path) -> None:
    english, german = (texts_in(language, node_program) for language in ("en", "de"))
    assert german == english
    scripts = [
        COMMENT.sub("", path.read_text("utf-8")) for place in PLACES for path in place.rglob("*.[jt]s")
    ]
    used = {key for script in scripts for key in USED.findall(script)}
    assert sorted(used - english.keys()) == []


def texts_in(language: str, node_program: Path) -> dict[str, set[str]]:
    """The values that each text is filled with, by its key."""
    files = [str(path) for place in PLACES for path in sorted(place.rglob(f"texts/*{language}.[jt]s"))]
    command = [str(node_program), "--input-type=module", "--eval", ALL, json.dumps(files)]
    found = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return {key: set(re.findall(r"\{\w+\}", json.dumps(text))) for key, text in found.items()}
