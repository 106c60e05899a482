"""Send email through the operator's SMTP server. The functions block."""

from __future__ import annotations

import re
import smtplib
import ssl
from contextlib import closing, suppress
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import Final

from email_validator import EmailNotValidError, validate_email

from consilium.config.sections.services import NotificationsSection
from consilium.ledger.errors import Refused
from consilium.node.services.notifications.messages import Message
from consilium.node.services.notifications.outcomes import Attempt, Outcome
from consilium.runtime.files import read_secret
from consilium.runtime.net.outbound import DIRECT, Outbound

TIMEOUT_S: Final = 15.0
ADDRESS_CODES: Final = frozenset({501, 550, 551, 553, 556})
"""The reply codes for an unknown or invalid mailbox (RFC 5321, RFC 7504)."""
ADDRESS_STATUSES: Final = frozenset(
    {b"5.1.0", b"5.1.1", b"5.1.2", b"5.1.3", b"5.1.4", b"5.1.6", b"5.1.10", b"5.2.1"}
)
"""The same as enhanced status codes (RFC 3463, RFC 7505). A policy, a full mailbox or a bad sender can be repaired."""

_ENHANCED_STATUS: Final = re.compile(rb"[45]\.\d{1,3}\.\d{1,3}")
_QUOTED_ADDRESS: Final = re.compile(rb"\S+@\S+")
_OPERATORS_FAULT: Final = re.compile(rb"relay|sender|auth|5\.7\.\d", re.IGNORECASE)
"""Servers also use an address's codes to reject the sender, to require a login, or to refuse to relay."""


def normalised(address: str) -> str:
    """Return an address in ASCII. Raises Refused `notifications.bad_address`."""
    try:
        validated_email = validate_email(address.strip(), allow_smtputf8=False, check_deliverability=False)
    except EmailNotValidError:
        raise Refused("notifications.bad_address") from None
    if "=?" in validated_email.local_part:  # A mail header would decode this as another address (RFC 2047).
        raise Refused("notifications.bad_address")
    return str(validated_email.ascii_email)


def send(
    section: NotificationsSection, folder: Path, address: str, message: Message, outbound: Outbound = DIRECT
) -> Attempt:
    """Send an email. Of `outbound`, only the certificate authorities apply."""
    email = EmailMessage()
    email["From"], email["To"], email["Subject"] = section.sender, address, message.title
    email["Date"] = formatdate(usegmt=True)
    email["Message-ID"] = make_msgid(domain=section.sender.rpartition("@")[2])
    email["Auto-Submitted"] = "auto-generated"
    email.set_content(message.body, cte="quoted-printable")
    try:
        tls = (
            ssl.create_default_context(cafile=folder / section.smtp_ca_file)
            if section.smtp_ca_file
            else outbound.tls()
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
        code, reply = next(iter(error.recipients.values()))
        return Attempt(
            Outcome.REJECTED if _is_recipients_fault(code, reply) else Outcome.RETRY, f"SMTP {code}"
        )
    except smtplib.SMTPResponseException as error:
        return Attempt(
            Outcome.RETRY, f"SMTP {error.smtp_code}"
        )  # The operator can repair a login or a relay rule.
    except ssl.SSLCertVerificationError as error:
        return Attempt(Outcome.RETRY, f"the server's TLS certificate was rejected: {error.verify_message}")
    except OSError as error:
        return Attempt(Outcome.RETRY, type(error).__name__)
    except Refused as refusal:
        return Attempt(Outcome.RETRY, refusal.code)
    return Attempt(Outcome.SENT)


def _is_recipients_fault(code: int, reply: bytes) -> bool:
    """Return whether a reply to RCPT TO rejects the address itself, so that neither time nor the operator can help."""
    if code < 500 or _OPERATORS_FAULT.search(_QUOTED_ADDRESS.sub(b"", reply)):
        return False
    if enhanced_status := _ENHANCED_STATUS.match(reply):
        return enhanced_status[0] in ADDRESS_STATUSES
    return code in ADDRESS_CODES


def _connect(section: NotificationsSection, tls: ssl.SSLContext) -> smtplib.SMTP:
    host, port, own_name = section.smtp_host, section.smtp_port, section.sender.rpartition("@")[2]
    if section.smtp_security == "tls":
        return smtplib.SMTP_SSL(host, port, own_name, timeout=TIMEOUT_S, context=tls)
    return smtplib.SMTP(host, port, own_name, timeout=TIMEOUT_S)
