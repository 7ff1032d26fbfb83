"""What the log asks of the process around it: a small file, and the operator's journal."""

from typing import Any


class Keeper:
    """Keeps nothing. The HTTP service substitutes its state directory and its journal."""

    def read(self) -> Any:
        """What write() got before the restart, or None."""

    def write(self, data: Any) -> None:
        """Saves JSON data, with best effort."""

    def log_removal(self, text: str) -> None:
        """Records that much history was removed."""

    def log_no_history(self, cluster: bytes, name: str | None) -> None:
        """Records a client of an application without history. `name` is known if configured."""

    def log_unknown_host(self, host: str) -> None:
        """Records a client that has dialled a host which history does not accept."""

    def show_address(self, address: str) -> str:
        """A client's address, as far as the operator wants it shown."""
        return address
