"""The complete wording of notifications. No text names a person, an institution or the kind of event."""

from __future__ import annotations

from typing import Final, NamedTuple


class Message(NamedTuple):
    """The title and the text of a notification."""

    title: str
    body: str
    is_urgent: bool = False


_NON_URGENT: Final = {
    "en": Message("News in your patient portal", "Log in to see what is new."),
    "de": Message("Neues in Ihrem Patientenportal", "Melden Sie sich an, um zu sehen, was es Neues gibt."),
}
_URGENT: Final = {
    "en": Message(
        "Please check your patient portal today",
        "Something needs your attention. Log in as soon as you can.",
        is_urgent=True,
    ),
    "de": Message(
        "Bitte schauen Sie heute in Ihr Patientenportal",
        "Etwas erfordert Ihre Aufmerksamkeit. Melden Sie sich so bald wie möglich an.",
        is_urgent=True,
    ),
}
_LOST_REQUEST: Final = {
    "en": Message(
        "Please repeat your recent request",
        "A technical failure has lost a request of yours that was still waiting. Log in today, and make it again.",
        is_urgent=True,
    ),
    "de": Message(
        "Bitte wiederholen Sie Ihren letzten Antrag",
        "Durch eine technische Störung ist ein offener Antrag von Ihnen verloren gegangen. "
        "Melden Sie sich heute an und stellen Sie ihn erneut.",
        is_urgent=True,
    ),
}
_HOW_TO_STOP: Final = {
    "en": "To stop these emails, log in and go to Settings, then Notifications.",
    "de": "Sie können diese E-Mails im Portal unter Einstellungen, Benachrichtigungen abbestellen.",
}
_CONFIRMATION: Final = {
    "en": Message(
        "Confirm your email address",
        "Your code is {code}. Enter it in the patient portal within one hour.\n\n"
        "If you did not ask for this code, you can ignore this email.",
    ),
    "de": Message(
        "Bestätigen Sie Ihre E-Mail-Adresse",
        "Ihr Code lautet {code}. Geben Sie ihn innerhalb einer Stunde im Patientenportal ein.\n\n"
        "Wenn Sie keinen Code angefordert haben, können Sie diese E-Mail ignorieren.",
    ),
}


def news(language: str, *, is_urgent: bool) -> Message:
    """Return the generic notification text in a language, in its urgent or non-urgent form."""
    return (_URGENT if is_urgent else _NON_URGENT)[language]


def lost_request(language: str) -> Message:
    """Return the text that asks a person to repeat a request."""
    return _LOST_REQUEST[language]


def as_email(message: Message, language: str, portal_url: str) -> Message:
    """Add the portal's address, and how to unsubscribe."""
    return message._replace(
        body="\n\n".join(filter(None, (message.body, portal_url, _HOW_TO_STOP[language])))
    )


def confirmation(language: str, code: str) -> Message:
    """Return the email that asks a person to confirm their address."""
    message = _CONFIRMATION[language]
    return message._replace(body=message.body.format(code=code))
