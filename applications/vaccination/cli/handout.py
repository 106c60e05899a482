"""What somebody is handed: the file of a certificate, a part of it as pictures or a page, and what is said of it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.appkit import Answer, ExitStatus, committed, error_value, qr, table
from consilium.applications.vaccination.cli import parsers, printout
from consilium.applications.vaccination.client import Issued
from consilium.applications.vaccination.errors import BAD_FILE
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import SECRET_MODE, private_folder, write_new, write_over
from consilium.ledger.api import Genesis, Refused

PAGES: Final = (".htm", ".html")


@dataclass(frozen=True, slots=True)
class Handed:
    """A certificate that was made, `where` its entry stood, and in which file it is."""

    where: str
    vaccination: Vaccination
    issued: Issued
    path: Path

    def value(self) -> dict[str, Any]:
        """For programs."""
        done = self.issued.done
        return {
            "file": str(self.path),
            "name": self.vaccination.name,
            "against": self.vaccination.about,
            "day": self.vaccination.day.isoformat(),
            "key": certificate.signing_key(self.issued.certificate).public.hex(),
            "is_new": done is not None,
            **({} if done is None else committed(done)),
        }


class Places:
    """Where the files go: the one that `--out` names; for several, a folder."""

    def __init__(self, out: Path | None, count: int) -> None:
        """Raises Refused `cli.unwritable` before anything is certified that could not be kept."""
        self._folder = out if out is not None and (count != 1 or out.is_dir()) else Path()
        self._file = None if out is None or self._folder is out else out
        if self._folder != Path():
            private_folder(self._folder)
        if self._file is not None and self._file.exists() and not _is_certificate(self._file):
            raise Refused("cli.unwritable", f"{self._file} exists, and is no certificate")

    def write(self, made: Certificate, one: Vaccination) -> Path:
        """Write it for its holder. A file of the same certificate is written anew; others stay."""
        path = self._file or parsers.file_name(self._folder, one, lambda found: _is_same(found, made))
        if path.exists() and not _is_same(path, made):
            raise Refused("cli.unwritable", f"{path} has another certificate")
        write_over(path, certificate.write(made), SECRET_MODE)
        return path


def _is_certificate(path: Path) -> bool:
    try:
        parsers.scanned([str(path)])
    except Refused:
        return False
    return True


def _is_same(path: Path, made: Certificate) -> bool:
    try:
        return parsers.scanned([str(path)]).secret == made.secret
    except Refused:
        return False


def answer(made: Sequence[Handed], refused: Sequence[tuple[str, Refused]]) -> Answer:
    """What became of each entry of a file, or of the only one."""
    if not made and not refused:
        raise BAD_FILE("it has no vaccination")
    value = {
        "certificates": [one.value() for one in made],
        "refused": [{"where": where, **error_value(one.code, one.detail)} for where, one in refused],
    }
    if len(made) == 1 and not refused:
        (one,) = made
        before = "" if one.issued.done else ", which was certified before"
        told = f"{one.path}: give it to {one.vaccination.name}{before}. Whoever has it can show what it says."
        return Answer(value, told)
    rows = [
        (
            str(one.path),
            one.vaccination.name,
            one.vaccination.about,
            "" if one.issued.done else "certified before",
        )
        for one in made
    ]
    rows += [(where, "", "", f"refused: {one.words}") for where, one in refused]
    status = ExitStatus.REFUSED if refused else ExitStatus.OK
    new = sum(one.issued.done is not None for one in made)
    head = f"Certified: {new}" + (f", and {len(made) - new} before" if new < len(made) else "")
    return Answer(value, table(head, ("file", "name", "against", "remark"), rows), status)


def page(path: Path, genesis: Genesis, several: Sequence[Certificate]) -> None:
    """Certificates as a page to print. Raises Refused `cli.unwritable`."""
    sheets = [printout.Sheet(one, verification.check(one, genesis).called) for one in several]
    printout.write(path, sheets, genesis.network)


def write_part(path: Path, part: Certificate) -> list[Path]:
    """A part of a certificate that somebody shows: as pictures by the name's end, else as a file. Raises Refused
    `cli.unwritable`."""
    if path.suffix.lower() not in qr.PICTURES:
        write_new(path, certificate.write(part), SECRET_MODE)
        return [path]
    texts = qr_codes.write(part)
    paths = (
        [path]
        if len(texts) == 1
        else [path.with_stem(f"{path.stem}-{place}") for place in range(1, len(texts) + 1)]
    )
    for text, one in zip(texts, paths, strict=True):
        qr.draw(text, one)
    return paths
