"""Tell whether a laboratory's or a radiologist's English or German comment calls a result critical.

For example, "Critical K called to RN Jones" does. "No acute, urgent, or critical findings", "Critical value: >6.0" and
"Critical values are phoned to the ward" do not.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from consilium.formats.clinical.records import fold

CRITICAL_WORDS: Final = r"crit|pani[ck]|kritisch|alarmwert|extremwert|lebensbedrohlich|life.threatening"
"""Every comment that calls a result critical has one of these."""

_CLAUSE_END: Final = re.compile(r";|\n|\.\s|\s[-\u2013]\s|\b(?:but|aber|jedoch)\b")
_MENTION: Final = re.compile(
    r"\b(?:(?P<noun>(?:panik|alarm|extrem)wert[a-z]*)|crit(?:ical(?:ly)?)?|panic|(?:hoch)?kritisch[a-z]*"
    r"|lebensbedrohlich[a-z]*|life.threatening)\b"
    r"(?! (?:care|ill|illness|disorders?|attacks?|access)\b)"
    r"(?P<subject> (?:lab[a-z]* |test |high |low )?(?:values?|results?|findings?"
    r"|(?:labor)?(?:wert|befund|ergebnis)[a-z]*)\b"
    r"| (?:high|low|elevated|erhoe?ht|erniedrigt|hoch|hohe|niedrig|tief)[a-z]*)?"
)
_NEGATION_BEFORE: Final = re.compile(
    r"\b(?:no|not|non|without|nicht|kein[a-z]*|ohne)"
    r"(?:[ ,/-]+(?:an?|any|acute|additional|emergent|evidence of|further|new|other|significant|unexpected|urgent|and|or"
    r"|considered|findings?|akute[a-z]?|dringliche[a-z]?|neue[a-z]?|weitere[a-z]?|hinweis auf|oder|und))*[ ,/-]+$"
)
_NEGATION_AFTER: Final = re.compile(
    r"[ :=?-]*(?:(?:is|are|was|were) )?(?:none|no|nein|keine?[rs]?|n/a|absent|not (?:seen|identified|present))"
    r"(?: (?:seen|identified|noted))?[ .!]*$"
)
_LIMIT_AFTER: Final = re.compile(r"[ :=]*(?:is |are |ab |uber |unter |above |below )?[<>\u2264\u2265]")
_NOTIFICATION: Final = re.compile(
    r"\b(?:called|(?:tele)?phoned|paged|notified|informed|communicated|discussed|reported to|read.?back"
    r"|telefonisch|durchgegeben|informiert|mitgeteilt|gemeldet)\b"
)
_POLICY: Final = re.compile(r"\b(?:are|(?:will|must|shall|should) be|if|werden|wird|wenn|falls)\b")
_OCCASION: Final = re.compile(r"\d[:.]\d\d\b|\b(?:dr|rn)\b")
"""A time or a person makes a sentence a report, even if it reads like a policy."""
_MARGIN_CHARS: Final = 120


def announces_critical_result(comment: str) -> bool:
    """Return whether a comment says that a result is critical."""
    return any(True for _ in _announcements(comment))


def reports_notification(comment: str) -> bool:
    """Return whether a comment says that staff have passed on a critical result."""
    return any(_announcements(comment))


def _announcements(comment: str) -> Iterator[bool]:
    """Yield, for each announcement, whether it reports a notification. A line break may only wrap a sentence."""
    for wording in {comment, comment.replace("\n", " ")}:
        for clause in map(fold, _CLAUSE_END.split(wording)):
            for mention in _MENTION.finditer(clause):
                before = clause[max(0, mention.start() - _MARGIN_CHARS) : mention.start()]
                after = clause[mention.end() : mention.end() + _MARGIN_CHARS]
                if _NEGATION_BEFORE.search(before) or _NEGATION_AFTER.match(after):
                    continue
                context = f"{before} {after}"
                if _NOTIFICATION.search(context):
                    if not _POLICY.search(context) or _OCCASION.search(context):
                        yield True
                elif (
                    mention["noun"] or mention["subject"] or not context.strip(" !*.:")
                ) and not _LIMIT_AFTER.match(after):
                    yield False
