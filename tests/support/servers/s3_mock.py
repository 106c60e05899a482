"""An S3-compatible store for tests, in this process, that speaks as the test has it: stores differ, and break.

Enough of the protocol for one bucket; signatures are not checked. `Dialect` says in what it differs from Amazon's.
"""

from __future__ import annotations

import base64
import hashlib
import itertools
import re
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit
from xml.sax.saxutils import escape

MARKER = None
"""The body of a delete marker."""


@dataclass
class Dialect:
    versions: str = ""
    """As GetBucketVersioning says: "", "Enabled"."""
    lists_versions: bool = True
    lists_uploads: bool = True
    demands_md5: bool = False
    refuses_checksums: bool = False
    empty_pages: bool = False
    page: int = 1_000
    ends_lists: bool = True
    """Or says that a list goes on, and not where."""
    locked: set[str] = field(default_factory=set)
    """Keys whose versions may not be deleted."""
    keeps: set[str] = field(default_factory=set)
    """Keys whose deletion is answered with success, and nothing else happens."""
    loses_completions: int = 0
    """So many completions are done, and the connection breaks before the answer."""
    forgets_completed: bool = True
    """A completion that is repeated is told that there is no such upload."""
    fails_completions: int = 0
    """So many are answered with 200 and an error inside."""
    ignores_ranges: bool = False
    fails_all: str = ""
    """With this code."""
    maintained: frozenset[str] = frozenset()
    """Requests with these methods meet a proxy, which has a page for them: a success."""
    silent: bool = False
    """Takes every connection, and says nothing."""
    dribbles: bool = False
    """Answers with a byte now and then."""


class Store:
    def __init__(self, url: str, dialect: Dialect) -> None:
        self.url = url
        self.dialect = dialect
        self.objects: dict[str, list[tuple[str, bytes | None]]] = {}
        """Versions by key, the newest last."""
        self.uploads: dict[str, tuple[str, dict[int, bytes]]] = {}
        self.requests: list[tuple[str, str, dict[str, str]]] = []
        self.lock = threading.RLock()
        self.ids = (f"id-{number}" for number in itertools.count())
        self.ended = threading.Event()

    def current(self, key: str) -> bytes | None:
        versions = self.objects.get(key)
        return versions[-1][1] if versions else None

    def put(self, key: str, body: bytes | None) -> None:
        kept = self.objects.setdefault(key, [])
        if self.dialect.versions != "Enabled":
            kept[:] = [one for one in kept if one[0] != "null"]
        kept.append((next(self.ids) if self.dialect.versions == "Enabled" else "null", body))

    def names(self) -> list[str]:
        return sorted(key for key in self.objects if self.current(key) is not None)


@contextmanager
def s3_mock(dialect: Dialect | None = None, *, certificate: tuple[str, str] | None = None) -> Iterator[Store]:
    """`certificate`: files of the chain and of its key."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
    server.daemon_threads = True
    server.block_on_close = False
    scheme = "http"
    if certificate is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*certificate)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        scheme = "https"
    store = Store(f"{scheme}://127.0.0.1:{server.server_port}", dialect or Dialect())
    server.store = store  # type: ignore[attr-defined]
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True)
    thread.start()
    try:
        yield store
    finally:
        store.ended.set()
        server.shutdown()
        server.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        pass

    def handle_one_request(self) -> None:
        try:
            super().handle_one_request()
        except ConnectionError, ssl.SSLError:
            self.close_connection = True

    def _serve(self) -> None:
        self.store: Store = self.server.store  # type: ignore[attr-defined]
        parts = urlsplit(self.path)
        self.query = {
            name: values[0] for name, values in parse_qs(parts.query, keep_blank_values=True).items()
        }
        _, _, self.key = unquote(parts.path).lstrip("/").partition("/")
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {name.lower(): value for name, value in self.headers.items()}
        with self.store.lock:
            self.store.requests.append((self.command, self.path, headers))
        dialect = self.store.dialect
        if dialect.silent:
            self.store.ended.wait()
            self.close_connection = True
            return
        if dialect.dribbles:
            self._dribble()
            return
        if self.command in dialect.maintained:
            self._answer(200, b"<html><body>We are back soon.</body></html>", {"Content-Type": "text/html"})
            return
        if dialect.fails_all:
            self._error(400, dialect.fails_all)
            return
        if dialect.refuses_checksums and any(
            name.startswith(("x-amz-checksum", "x-amz-sdk-checksum", "x-amz-trailer")) for name in headers
        ):
            self._error(501, "NotImplemented")
            return
        if (self.body and dialect.demands_md5 and "uploadId" not in self.query) or "content-md5" in headers:
            given = headers.get("content-md5", "")
            if given != base64.b64encode(hashlib.md5(self.body).digest()).decode():
                self._error(400, "BadDigest" if given else "MissingContentMD5")
                return
        with self.store.lock:
            getattr(self, f"_{self.command.lower()}")()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    # ---- objects

    def _put(self) -> None:
        if "partNumber" in self.query:
            _, parts = self.store.uploads.get(self.query["uploadId"], ("", None))
            if parts is None:
                self._error(404, "NoSuchUpload")
                return
            parts[int(self.query["partNumber"])] = self.body
        else:
            self.store.put(self.key, self.body)
        self._answer(200, headers={"ETag": f'"{hashlib.md5(self.body).hexdigest()}"'})

    def _head(self) -> None:
        found = self.store.current(self.key) if self.key else b""  # without a key it is the bucket
        self._answer(200 if found is not None else 404, found or b"")

    def _get(self) -> None:
        if not self.key:
            self._list()
            return
        found = self.store.current(self.key)
        if found is None:
            self._error(404, "NoSuchKey")
            return
        span = re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", ""))
        if span is None or self.store.dialect.ignores_ranges:
            self._answer(200, found)
        elif int(span[1]) >= len(found):
            self._error(416, "InvalidRange")
        else:
            first, last = int(span[1]), min(int(span[2]), len(found) - 1)
            self._answer(
                206, found[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(found)}"}
            )

    def _delete(self) -> None:
        dialect, version = self.store.dialect, self.query.get("versionId")
        if "uploadId" in self.query:
            known = self.store.uploads.pop(self.query["uploadId"], None)
            if known is None:
                self._error(404, "NoSuchUpload")
                return
        elif self.key in dialect.keeps:
            pass
        elif version is not None or not dialect.versions:
            if self.key in dialect.locked:
                self._error(403, "AccessDenied")
                return
            kept = [one for one in self.store.objects.get(self.key, []) if version and one[0] != version]
            self.store.objects[self.key] = kept
            if not kept:
                del self.store.objects[self.key]
        else:
            self.store.put(self.key, MARKER)
        self._answer(204)

    def _post(self) -> None:
        if "uploads" in self.query:
            upload = next(self.store.ids)
            self.store.uploads[upload] = self.key, {}
            self._xml(
                f"<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>"
            )
            return
        dialect, upload = self.store.dialect, self.query["uploadId"]
        if dialect.fails_completions:
            dialect.fails_completions -= 1
            self._xml("<Error><Code>InternalError</Code><Message>Try again.</Message></Error>")
            return
        if upload not in self.store.uploads:
            self._error(404, "NoSuchUpload")
            return
        key, parts = self.store.uploads[upload]
        self.store.put(key, b"".join(parts[number] for number in sorted(parts)))
        if dialect.forgets_completed:
            del self.store.uploads[upload]
        if dialect.loses_completions:
            dialect.loses_completions -= 1
            self.close_connection = True
            return
        self._xml(
            f'<CompleteMultipartUploadResult><Key>{escape(key)}</Key><ETag>"x-1"</ETag></CompleteMultipartUploadResult>'
        )

    # ---- lists

    def _list(self) -> None:
        dialect, store, below = self.store.dialect, self.store, self.query.get("prefix", "")
        if "versioning" in self.query:
            self._xml(
                f"<VersioningConfiguration><Status>{dialect.versions}</Status></VersioningConfiguration>"
            )
        elif "versions" in self.query:
            if not dialect.lists_versions:
                self._error(501, "NotImplemented")
                return
            rows = [
                f"<{kind}><Key>{escape(key)}</Key><VersionId>{version}</VersionId></{kind}>"
                for key in sorted(store.objects)
                if key.startswith(below)
                for version, body in store.objects[key]
                for kind in ("DeleteMarker" if body is MARKER else "Version",)
            ]
            self._page("ListVersionsResult", rows, "key-marker", "NextKeyMarker")
        elif "uploads" in self.query:
            if not dialect.lists_uploads:
                self._error(501, "NotImplemented")
                return
            rows = [
                f"<Upload><Key>{escape(key)}</Key><UploadId>{upload}</UploadId></Upload>"
                for upload, (key, _) in store.uploads.items()
                if key.startswith(below)
            ]
            self._page("ListMultipartUploadsResult", rows, "key-marker", "NextKeyMarker")
        else:
            rows = [
                f"<Contents><Key>{escape(key)}</Key><Size>1</Size></Contents>"
                for key in store.names()
                if key.startswith(below)
            ]
            self._page("ListBucketResult", rows, "continuation-token", "NextContinuationToken")

    def _page(self, name: str, rows: list[str], marker: str, following: str) -> None:
        """With `empty_pages`, every other page has nothing. A marker is "place" or "place-full"."""
        dialect = self.store.dialect
        at, _, full = self.query.get(marker, "0").partition("-")
        first = int(at)
        if dialect.empty_pages and not full:
            shown, last, rest = [], first, f"{first}-full"
        else:
            shown, last = rows[first : first + dialect.page], first + dialect.page
            rest = str(last)
        if last >= len(rows) and not (dialect.empty_pages and not full) and dialect.ends_lists:
            self._xml(f"<{name}><IsTruncated>false</IsTruncated>{''.join(shown)}</{name}>")
            return
        to = f"<{following}>{rest}</{following}>" if dialect.ends_lists else ""
        self._xml(f"<{name}><IsTruncated>true</IsTruncated>{to}{''.join(shown)}</{name}>")

    # ---- answers

    def _xml(self, text: str) -> None:
        self._answer(200, text.encode(), {"Content-Type": "application/xml"})

    def _error(self, status: int, code: str) -> None:
        self._answer(status, f"<Error><Code>{code}</Code><Message>No.</Message></Error>".encode())

    def _answer(self, status: int, body: bytes = b"", headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        if status != 204:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def _dribble(self) -> None:
        self.close_connection = True
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")
        while not self.store.ended.is_set():
            self.wfile.write(b" ")
            time.sleep(0.05)
