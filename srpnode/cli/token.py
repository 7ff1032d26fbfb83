"""The command `srpnode token`: mints an access token. It needs no running node."""

import argparse
import json
import math
import os
import sys
import time

from srpnode.config import issuers
from srpnode.config.load import load
from srpnode.config.schema import Config, Issuer
from srpnode.core import tokens
from srpnode.daemon.state.issuers import generated_files, load_secret
from srpnode.errors import OperatorError
from srpnode.process.state_dir import running_control_socket


def token(options: argparse.Namespace) -> int:
    """Prints a token. Raises OperatorError."""
    config = load(options.config).config
    issuer = _choose_issuer(config, options.issuer)
    if not options.subject:
        raise OperatorError("the user ID is empty; name the user")
    is_new = not all(map(os.path.exists, generated_files(config)))
    secret = load_secret(config, issuer)
    subject = tokens.subject_of(secret, issuer.name, options.subject)
    if {options.subject, subject} & {*issuer.revoked}:
        raise OperatorError(f"{options.subject} is listed in `revoked`; choose another name")
    if is_new and running_control_socket(config.state_dir):
        print("warning: the secret is new; run `srpnode reload` to use it", file=sys.stderr)
    expires_s = math.ceil(time.time() + options.seconds)
    text = tokens.derive(secret, f"{issuer.name}:{expires_s}:{subject}").text
    result = {"token": text, "subject": f"{issuer.name}:{subject}", "expires": expires_s}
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
