"""Mints access tokens in an application's backend."""

import math
import re
import time
from uuid import UUID

from srpnode import parse
from srpnode.core import tokens

SECRET_BYTES = 32
ISSUER_MAX = 32
VALID_S_MAX = 50 * 366 * 86_400


def mint(
    secret: str | bytes,
    user: str | int | UUID,
    *,
    issuer: str = "node",
    valid_for: float | str = 3600,
) -> str:
    """An access token for a user of a private node. Raises ValueError.

    secret     the content of the issuer's secret file, or its 32 bytes
    user       any user ID; the token has a keyed hash of it, unless it is a short name
    issuer     the name of the [[issuer]]
    valid_for  seconds, or a duration such as "12h"
    """
    key = _read_secret(secret)
    if isinstance(user, bool) or not isinstance(user, str | int | UUID) or user == "":
        raise parse.InputError("a user ID: a text, an integer or a UUID", user, "user")
    if not re.fullmatch(tokens.NAME, issuer) or len(issuer) > ISSUER_MAX:
        raise ValueError(f"issuer: must be 1 to {ISSUER_MAX} letters, digits, - or _")
    valid_s = parse.seconds(valid_for, "valid_for")
    if not 0 < valid_s <= VALID_S_MAX:
        raise parse.InputError("a duration of up to 50 years", valid_for, "valid_for")
    subject = tokens.subject_of(key, issuer, str(user))
    return tokens.derive(key, f"{issuer}:{math.ceil(time.time() + valid_s)}:{subject}").text


def _read_secret(secret: str | bytes) -> bytes:
    if isinstance(secret, bytes) and len(secret) == SECRET_BYTES:
        return secret
    text = parse.file_text(secret, "replace") if isinstance(secret, bytes) else str(secret)
    if not re.fullmatch("[0-9a-fA-F]{64}", text := text.lstrip("\ufeff").strip()):
        raise ValueError("secret: must be the 64 hexadecimal digits in the issuer's secret file")
    return bytes.fromhex(text)
