"""The command `srpnode token`: mints an access token. It needs no running node."""

import argparse
import json
import math
import time

from srpnode.config import issuers
from srpnode.config.load import load
from srpnode.config.schema import Config, Issuer
from srpnode.core import tokens
from srpnode.daemon.issuers import load_secret
from srpnode.errors import OperatorError


def token(options: argparse.Namespace) -> int:
    """Prints a token. Raises OperatorError."""
    config = load(options.config).config
    issuer = _choose_issuer(config, options.issuer)
    if options.subject in issuer.revoked:
        raise OperatorError(f"{options.subject} is listed in `revoked`; choose another name")
    expires_s = math.ceil(time.time() + options.seconds)
    prefix = f"{issuer.name}:{expires_s}:"
    try:
        if "/" in options.subject:  # would read as a guest's expiry
            raise ValueError
        text = tokens.derive(load_secret(config, issuer), prefix + options.subject).text
    except ValueError:
        most = tokens.CLAIMS_MAX - len(prefix)
        raise OperatorError(f"the name must be 1 to {most} letters, digits, - or _") from None
    result = {"token": text, "subject": f"{issuer.name}:{options.subject}", "expires": expires_s}
    print(json.dumps(result, indent=2) if options.json else text)
    return 0


def _choose_issuer(config: Config, name: str | None) -> Issuer:
    known = {issuer.name: issuer for issuer in issuers.effective(config)}
    if not known:
        raise OperatorError("this node takes no tokens; set require_token = true in [access]")
    if name is None and len(known) == 1:
        (name,) = known
    if name is None or name not in known:
        raise OperatorError(f"name an issuer with --issuer: {', '.join(known)}")
    return known[name]
