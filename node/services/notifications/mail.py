"""Send email through the operator's SMTP server. The functions block."""

from __future__ import annotations

import smtplib
import ssl
from contextlib import closing, suppress
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import Final

from email_validator import EmailNotValidError, validate_email

from consilium.config.sections import NotificationsSection
from consilium.ledger.errors import Refused
from consilium.node.services.notifications.messages import Message
from consilium.node.services.notifications.outcomes import Outcome
from consilium.runtime.files import read_secret

TIMEOUT_S: Final = 15.0


def normalised(address: str) -> str:
    """Return an address in ASCII. Raises Refused `notifications.bad_address`."""
    try:
        validated_email = validate_email(address.strip(), allow_smtputf8=False, check_deliverability=False)
    except EmailNotValidError:
        raise Refused("notifications.bad_address") from None
    if "=?" in validated_email.local_part:  # A mail header would decode this as another address (RFC 2047).
        raise Refused("notifications.bad_address")
    return str(validated_email.ascii_email)


def send(section: NotificationsSection, folder: Path, address: str, message: Message) -> tuple[Outcome, str]:
    """Send an email, and return the outcome with a reason that contains no personal data."""
    email = EmailMessage()
    email["From"], email["To"], email["Subject"] = section.sender, address, message.title
    email["Date"] = formatdate(usegmt=True)
    email["Message-ID"] = make_msgid(domain=section.sender.rpartition("@")[2])
    email["Auto-Submitted"] = "auto-generated"
    email.set_content(message.body, cte="quoted-printable")
    try:
        tls = ssl.create_default_context(
            cafile=folder / section.smtp_ca_file if section.smtp_ca_file else None
        )
        with closing(_connect(section, tls)) as server:
            if section.smtp_security == "starttls":
                server.starttls(context=tls)
            if section.smtp_user:
                server.login(section.smtp_user, read_secret(folder / section.smtp_password_file))
            server.send_message(email, section.sender, [address])
            with suppress(OSError):  # The server has accepted the email, so a retry would send it twice.
                server.quit()
    except smtplib.SMTPRecipientsRefused as error:
        code = next(iter(error.recipients.values()))[0]
        return Outcome.REJECTED if code >= 500 else Outcome.RETRY, f"SMTP {code}"
    except smtplib.SMTPResponseException as error:
        return Outcome.RETRY, f"SMTP {error.smtp_code}"  # The operator can repair a login or a relay rule.
    except OSError as error:
        return Outcome.RETRY, type(error).__name__
    except Refused as refusal:
        return Outcome.RETRY, refusal.code
    return Outcome.SENT, ""


def _connect(section: NotificationsSection, tls: ssl.SSLContext) -> smtplib.SMTP:
    host, port, own_name = section.smtp_host, section.smtp_port, section.sender.rpartition("@")[2]
    if section.smtp_security == "tls":
        return smtplib.SMTP_SSL(host, port, own_name, timeout=TIMEOUT_S, context=tls)
    return smtplib.SMTP(host, port, own_name, timeout=TIMEOUT_S)
