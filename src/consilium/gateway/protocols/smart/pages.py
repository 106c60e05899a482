"""HTML pages for the login flow: patient selection, errors and the demo login.

The Content Security Policy omits `form-action`, because browsers also apply it to the redirect back to the
application.

Source: W3C Content Security Policy Level 3.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable
from html import escape
from typing import Final

from aiohttp import web

from consilium.gateway.protocols.smart.logins import PatientPrompt
from consilium.gateway.protocols.smart.patients import NAME_CHARS_MAX

STYLE: Final = """
:root{color-scheme:light dark;--ink:#1a2b33;--paper:#fff;--ground:#eef3f4;--line:#9fb1b8;--act:#0b6070;--on:#fff}
@media(prefers-color-scheme:dark){:root{--ink:#e6eef0;--paper:#18242a;--ground:#0e171b;--line:#5b6f77;--act:#7fd0de;
--on:#0e171b}}
*{box-sizing:border-box}
body{margin:0;min-height:100vh;display:grid;place-items:center;padding:1rem;background:var(--ground);color:var(--ink);
font:1.0625rem/1.5 system-ui,sans-serif}
main{width:100%;max-width:30rem;padding:2rem;background:var(--paper);border-radius:.75rem}
h1{margin:0 0 .75rem;font-size:1.5rem;line-height:1.25}
p{margin:0 0 1.25rem;overflow-wrap:anywhere}
label{display:block;margin-bottom:.375rem;font-weight:600}
input,select{width:100%;min-height:2.75rem;margin-bottom:1.25rem;padding:.5rem .75rem;font:inherit;color:inherit;
background:var(--paper);border:1px solid var(--line);border-radius:.375rem}
button{min-height:2.75rem;padding:.5rem 1.25rem;font:inherit;font-weight:600;color:var(--on);background:var(--act);
border:0;border-radius:.375rem;cursor:pointer}
h2{margin:1.5rem 0 .5rem;font-size:1.125rem}
.match{display:block;width:100%;margin-bottom:.5rem;text-align:start;overflow-wrap:anywhere;color:inherit;
background:var(--paper);border:1px solid var(--line)}
.match small{display:block;font-weight:400}
:focus-visible{outline:3px solid var(--act);outline-offset:2px}
.wrong{padding-left:.75rem;border-left:4px solid #c2410c}
"""
_DIGEST: Final = base64.b64encode(hashlib.sha256(STYLE.encode()).digest()).decode()
HEADERS: Final = {
    "Content-Security-Policy": f"default-src 'none'; style-src 'sha256-{_DIGEST}'; base-uri 'none'; "
    "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-store",
}


def page(title: str, body: str, status: int = 200) -> web.Response:
    """Return an HTML page. `body` must already be escaped."""
    text = (
        f'<!doctype html><html lang="en"><head><meta charset="utf-8"><title>{escape(title)}</title>'
        f'<meta name="viewport" content="width=device-width"><style>{STYLE}</style></head>'
        f"<body><main><h1>{escape(title)}</h1>{body}</main></body></html>"
    )
    return web.Response(status=status, text=text, content_type="text/html", headers=HEADERS)


def failed(sentence: str, remedy: str = "", status: int = 400) -> web.Response:
    """Return an error page, for errors that cannot be sent to the application."""
    paragraphs_html = "".join(f"<p>{escape(text)}</p>" for text in (sentence, remedy) if text)
    return page("You could not be logged in", paragraphs_html, status)


def patient_selection_page(prompt: PatientPrompt) -> web.Response:
    """Return the patient selection page, with the matches of the previous search."""
    form_start = (
        '<form method="post" action="patient">'
        f'<input type="hidden" name="choice" value="{escape(prompt.choice)}">'
    )
    error_html = (
        f'<p class="wrong" role="alert">{escape(prompt.error_message)}</p>' if prompt.error_message else ""
    )
    buttons_html = "".join(
        f'<button class="match" name="patient" value="{escape(match.id)}"><bdi>{escape(match.name)}</bdi>'
        f"<small>{escape(match.details)}</small></button>"
        for match in prompt.matches.patients
    )
    matches_html = f"{form_start}<h2>Choose the patient</h2>{buttons_html}</form>" if buttons_html else ""
    if not prompt.matches.is_complete:
        matches_html += "<p>Other patients may match too. Add a date of birth or a record number.</p>"
    return page(
        "Which patient?",
        f"<p>{escape(prompt.application)} opens the chart of one patient.</p>{error_html}{form_start}"
        '<label for="patient">Name, date of birth, record number or ID</label>'
        f'<input id="patient" name="patient" value="{escape(prompt.typed_text)}" required autofocus '
        f'autocomplete="off" spellcheck="false" maxlength="{NAME_CHARS_MAX}">'
        f"<button>Find the patient</button></form>{matches_html}",
        400 if prompt.error_message else 200,
    )


def demo_login_page(state: str, people: Iterable[tuple[str, str]]) -> web.Response:
    """Return the passwordless demo login page."""
    options_html = "".join(
        f'<option value="{escape(subject)}">{escape(name)}</option>' for subject, name in people
    )
    return page(
        "Who are you?",
        '<p class="wrong">This login is for trying things out: it asks for no password. It works on this computer '
        "alone.</p>"
        f'<form action="callback"><input type="hidden" name="state" value="{escape(state)}">'
        f'<label for="subject">Log in as</label><select id="subject" name="subject">{options_html}</select>'
        "<button>Log in</button></form>",
    )
