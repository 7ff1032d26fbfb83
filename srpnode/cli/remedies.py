"""The remedies of `srpnode doctor` that have commands: a sentence, then a command on each line."""

import contextlib
import shlex
from pathlib import Path
from urllib.parse import urlsplit

from srpnode.daemon.health import conntrack
from srpnode.process import tcp_ports

PACKAGED_CADDYFILE = Path("/usr/share/srpnode/Caddyfile")
SOURCE_CADDYFILE = Path(__file__).parents[2] / "conf/Caddyfile"
CADDYFILE = Path("/etc/caddy/Caddyfile")
EXAMPLE_SITE = "node.example.org"
EXAMPLE_UPSTREAM = "127.0.0.1:3516"
HTTPS_PORT = 443
FROM_OUTSIDE = "if this machine cannot reach its own public address, open {}/srp/peers on another"


def for_conntrack(entries: int) -> str:
    """At boot, the setting exists in time only if the module is loaded early."""
    lines = (
        f"raise {conntrack.SETTING}, as root:",
        f"echo {conntrack.SETTING}={entries} >/etc/sysctl.d/90-conntrack.conf",
        "echo nf_conntrack >/etc/modules-load.d/conntrack.conf",
        "sysctl -p /etc/sysctl.d/90-conntrack.conf",
    )
    return "\n".join(lines)


def for_unreachable(url: str, own_url: str) -> str:
    """For a public URL that gives no response. `own_url` is that of the HTTP service itself."""
    public = urlsplit(url)
    port = public.port or HTTPS_PORT
    if public.scheme == "http":
        return f"open its TCP port in the firewalls; {FROM_OUTSIDE.format(url)}"
    if tcp_ports.has_tcp_listener(port):
        return (
            f"check that {public.hostname} points here, that TCP ports 80 and {port} are open, and "
            f"that the reverse proxy has a certificate for it; {FROM_OUTSIDE.format(url)}"
        )
    cause = f"no reverse proxy listens on TCP port {port} of this machine"
    if _is_in_caddyfile(public.netloc):
        return (
            f"{cause}; `journalctl -u caddy` may say why. Then, as root:\nsystemctl restart caddy"
        )
    upstream = urlsplit(own_url).netloc
    shipped = next((at for at in (PACKAGED_CADDYFILE, SOURCE_CADDYFILE) if at.exists()), None)
    if shipped is None:
        return f"{cause}; install one that forwards /srp/ to {upstream}"
    script = f"s/{EXAMPLE_SITE}/{public.netloc}/"
    if upstream != EXAMPLE_UPSTREAM:
        script += f";s/{EXAMPLE_UPSTREAM}/{upstream}/"
    lines = (
        f"{cause}. Unless yours runs elsewhere, point {public.hostname} here, "
        f"open TCP ports 80 and {port}, and run as root:",
        "apt install -y caddy",
        f"{shlex.join(['sed', script, str(shipped)])} >>{CADDYFILE}",  # it may have other sites
        "systemctl restart caddy",
    )
    return "\n".join(lines)


def _is_in_caddyfile(site: str) -> bool:
    with contextlib.suppress(OSError):
        return site in CADDYFILE.read_text(errors="replace").replace(",", " ").split()
    return False
