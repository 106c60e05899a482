"""Read the files of a folder that a running store may be changing."""

from pathlib import Path

ATTEMPTS_MAX = 100


def contents_of(folder: Path) -> dict[str, bytes]:
    """Return every file below a folder by its relative path.

    If a compaction deletes a file meanwhile, its rows are in a new file, so the whole folder is read again.
    """
    for _ in range(ATTEMPTS_MAX):
        try:
            paths = [path for path in folder.rglob("*") if not path.is_dir() and not path.is_socket()]
            return {str(path.relative_to(folder)): path.read_bytes() for path in paths}
        except FileNotFoundError:
            continue
    raise AssertionError(f"the files of {folder} keep changing")
